//! Settings of an election, as the scripts need them. `config/leader.rs` reads them from the files.

use crate::election::VotingRules;
use crate::model::Text;
use crate::tasks::floating::AddressConfig;
use std::sync::Arc;
use std::time::Duration;

/// Configuration of an election on this member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectionConfig {
    /// Name of the election and of its tag.
    pub name: Text,
    /// Script that runs when this member becomes the leader, and then once per `interval` while it leads.
    pub start: Text,
    /// Script that undoes `start`.
    pub stop: Text,
    pub interval: Duration,
    pub address: Option<Arc<AddressConfig>>,
    /// Name of the health check of the leader's service.
    pub check: Option<Text>,
    pub if_check_fails: IfCheckFails,
    /// Whether this member only votes, and never becomes the leader.
    pub is_witness: bool,
    pub rules: VotingRules,
}

/// Consequence of a failed check for this member: the setting `last_resort`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfCheckFails {
    Withdraw,
    /// The member leads only while no member with a passing check can.
    LeadAsLastResort,
}

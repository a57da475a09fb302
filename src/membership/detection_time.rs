//! Agreement of all members on the setting `detection_time`.
//!
//! Members are allowed to pause briefly, but an agent with a shorter detection time than the rest of the cluster would
//! report such a pause as a failure. Each member therefore announces its detection time with its protocol versions, and
//! all members apply the longest one.
//!
//! HashiCorp agents and members without the setting announce no detection time. While the cluster has such members, the
//! default of the profile applies. HashiCorp agents need this longer time, because their gossip delivers refutations
//! slowly.
//!
//! An agent that stops without leaving also announces no detection time in its last message (`shutdown.rs`). The other
//! members fall back to the longer default, which gives the service time to restart before it is reported as failed.
//!
//! Detection times above the default are not imposed on other members. Otherwise a single malicious member could stop
//! failure detection in the whole cluster.

use super::row::Row;
use super::table::Members;
use crate::model::{Moment, Versions, format_duration};

impl Members {
    /// Adopts the longest failure detection time that any active member announces. If this slows down the configured
    /// detection, logs which member is responsible.
    pub(super) fn adapt_detection_time(&mut self, now: Moment) {
        let Some(configured) = &self.configured else { return };
        let Some(slowest) = self.slowest_detection_level() else { return };
        let config = if slowest < self.local_row().versions.detection_time_level() {
            configured.with_slowest_detection_time(Versions::detection_time_of_level(slowest))
        } else {
            (**configured).clone()
        };
        if config.probe_interval == self.config.probe_interval {
            return;
        }
        let wanted = format_duration(configured.detection_time.unwrap_or_default());
        let is_limited = config.probe_interval != configured.probe_interval;
        self.config = config;
        if !is_limited {
            return log::info!(target: "memberlist", "The detection time is now {wanted}, as configured");
        }
        let is_slowest = |row: &&Row| row.is_active() && row.versions.detection_time_level() == slowest;
        let Some(row) = self.rows().find(is_slowest) else { return };
        let is_native = row.versions.supports_native_dialect();
        let why =
            if is_native { "has a longer one or none" } else { "is a HashiCorp agent, or has just stopped" };
        let name = row.name.clone();
        let current = self.config.probe_interval * 5;
        self.warn_rate_limited(&name, "detection time", now, |_| {
            let current = format_duration(current);
            format!("The detection time is {current} instead of {wanted}, because '{name}' {why}")
        });
    }
}

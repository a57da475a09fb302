//! Compatibility checks of the protocol versions that members announce.

use super::table::Members;
use crate::model::{Moment, NodeName, Versions};
use crate::telemetry::counters;
use crate::wire::message::{PeerRow, PeerState, PushPull};
use std::net::SocketAddr;

impl Members {
    /// Returns whether a member with these versions can belong to this cluster. If not, logs a warning and counts the
    /// refusal.
    ///
    /// Each member is checked separately. In contrast, memberlist checks all members of a push/pull together, so a
    /// single incompatible member prevents all joins and syncs.
    pub(super) fn is_compatible(
        &mut self,
        node: &NodeName,
        addr: SocketAddr,
        theirs: &Versions,
        now: Moment,
    ) -> bool {
        let Err(why) = check_compatibility(theirs, self.config.native_only) else { return true };
        match why.as_str() {
            NATIVE_ONLY_REASON => counters::REFUSED_DIALECT.inc(),
            _ => counters::REFUSED_MALFORMED.inc(),
        }
        self.warn_rate_limited(node, "versions", now, |_| {
            format!("Ignoring what is said of '{node}' ({addr}): {why}")
        });
        false
    }

    /// Returns a reason to reject the whole push/pull if it lists active members other than this agent and all of them
    /// are incompatible. Such a join would have no effect, so the operator should see an error. A single compatible
    /// member is enough to accept the push/pull.
    pub fn incompatibility_reason(&self, theirs: &PushPull) -> Option<String> {
        let is_active = |row: &&PeerRow| matches!(row.state, PeerState::Alive | PeerState::Suspect);
        let others = theirs.rows.iter().filter(is_active).filter(|row| row.node != self.me);
        let mut first = None;
        for row in others {
            let why = check_compatibility(&row.versions, self.config.native_only).err()?;
            first.get_or_insert_with(|| format!("'{}' ({}) cannot be a member: {why}", row.node, row.addr));
        }
        first
    }
}

/// Reason to refuse a member that does not support the native dialect.
const NATIVE_ONLY_REASON: &str = "it does not speak the native dialect and native_only is set";

/// Checks whether this agent and a member that announces the versions `theirs` support each other's protocols. Returns
/// the reason if they do not.
///
/// Versions that memberlist's `verifyProtocol` considers incompatible are rejected too. Otherwise this agent would
/// broadcast the member's alive message, and the HashiCorp agents that add the member could no longer sync with each
/// other.
pub(super) fn check_compatibility(theirs: &Versions, native_only: bool) -> Result<(), String> {
    let ours = Versions::OURS;
    let v = theirs;
    let memberlist = [v.protocol_cur, v.protocol_min, v.protocol_max];
    let serf = [v.delegate_cur, v.delegate_min, v.delegate_max];
    let is_in_range = |[version, min, max]: [u8; 3]| (min..=max).contains(&version);
    if v.protocol_min == 0 || !is_in_range(memberlist) || !is_in_range(serf) {
        return Err(format!(
            "its protocol versions make no sense (memberlist {} of {} to {}, Serf {} of {} to {})",
            memberlist[0], memberlist[1], memberlist[2], serf[0], serf[1], serf[2]
        ));
    }
    let our_memberlist = [ours.protocol_cur, ours.protocol_min, Versions::MEMBERLIST_MAX];
    let our_serf = [ours.delegate_cur, ours.delegate_min, ours.delegate_max];
    for (protocol, theirs, ours) in [("memberlist", memberlist, our_memberlist), ("Serf", serf, our_serf)] {
        let [version, min, max] = theirs;
        let [our_version, our_min, our_max] = ours;
        if !is_in_range([version, our_min, our_max]) || !is_in_range([our_version, min, max]) {
            return Err(format!(
                "it speaks {protocol} protocol {version} (of {min} to {max}), this agent speaks {our_version} (of {our_min} \
                 to {our_max})"
            ));
        }
    }
    if native_only && !v.supports_native_dialect() {
        return Err(NATIVE_ONLY_REASON.to_string());
    }
    Ok(())
}

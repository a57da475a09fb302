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
        match why {
            Incompatibility::NotNative => counters::REFUSED_DIALECT.inc(),
            Incompatibility::Inconsistent { .. } | Incompatibility::Unsupported { .. } => {
                counters::REFUSED_MALFORMED.inc()
            }
        }
        self.warn_rate_limited(node, "versions", now, |_| {
            format!("Ignoring what is said of '{node}' ({addr}): {why}")
        });
        false
    }

    /// Returns an error message if none of the members in a push/pull is compatible with this agent. Only active
    /// members other than this agent are considered. Such a join would add nobody, so it has to fail visibly.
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

/// The version of a protocol that a member uses, and the range that it supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct VersionRange {
    current: u8,
    min: u8,
    max: u8,
}

impl VersionRange {
    fn supports(self, version: u8) -> bool {
        (self.min..=self.max).contains(&version)
    }
}

/// Reason why a member cannot belong to this cluster.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Incompatibility {
    #[error(
        "its protocol versions make no sense (memberlist {} of {} to {}, Serf {} of {} to {})",
        .memberlist.current, .memberlist.min, .memberlist.max, .serf.current, .serf.min, .serf.max
    )]
    Inconsistent { memberlist: VersionRange, serf: VersionRange },
    #[error(
        "it speaks {protocol} protocol {} (of {} to {}), this agent speaks {} (of {} to {})",
        .theirs.current, .theirs.min, .theirs.max, .ours.current, .ours.min, .ours.max
    )]
    Unsupported { protocol: &'static str, theirs: VersionRange, ours: VersionRange },
    #[error("it does not speak the native dialect and native_only is set")]
    NotNative,
}

/// Checks whether this agent and a member that announces the versions `theirs` support each other's protocols. Returns
/// the reason if they do not.
///
/// The versions must also pass memberlist's `verifyProtocol` check. If this agent accepted a member that fails it,
/// gossip would add the member to the tables of HashiCorp agents. All push/pulls between those agents would then fail
/// that check.
pub(super) fn check_compatibility(theirs: &Versions, native_only: bool) -> Result<(), Incompatibility> {
    let memberlist = memberlist_range(theirs);
    let serf = serf_range(theirs);
    if memberlist.min == 0 || !memberlist.supports(memberlist.current) || !serf.supports(serf.current) {
        return Err(Incompatibility::Inconsistent { memberlist, serf });
    }
    let our_memberlist = VersionRange { max: Versions::MEMBERLIST_MAX, ..memberlist_range(&Versions::OURS) };
    let our_serf = serf_range(&Versions::OURS);
    for (protocol, theirs, ours) in [("memberlist", memberlist, our_memberlist), ("Serf", serf, our_serf)] {
        if !ours.supports(theirs.current) || !theirs.supports(ours.current) {
            return Err(Incompatibility::Unsupported { protocol, theirs, ours });
        }
    }
    if native_only && !theirs.supports_native_dialect() {
        return Err(Incompatibility::NotNative);
    }
    Ok(())
}

fn memberlist_range(versions: &Versions) -> VersionRange {
    VersionRange { current: versions.protocol_cur, min: versions.protocol_min, max: versions.protocol_max }
}

fn serf_range(versions: &Versions) -> VersionRange {
    VersionRange { current: versions.delegate_cur, min: versions.delegate_min, max: versions.delegate_max }
}

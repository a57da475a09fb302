//! Methods of the membership table that track unanswered probes, to detect that this agent is cut off (`contact.rs`).

use super::Members;
use crate::membership::contact::{Contact, Silence};
use crate::membership::row::Row;
use crate::model::{Moment, NodeName};
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// Number of consecutive probes without any response after which this agent considers itself cut off, even if it still
/// lists other members as alive.
const MAX_SILENT_PROBES: u32 = 3;

impl Members {
    pub fn contact(&self) -> Contact {
        let Some(silence) = &self.silence else { return Contact::Connected };
        let lost = silence.reaped.len() + self.rows_failed_in_silence().take(2).count();
        let peers = self.num_active().saturating_sub(1);
        Contact::from_lost_peer_count(
            lost + if lost > 0 || silence.probes >= MAX_SILENT_PROBES { peers } else { 0 },
        )
    }

    fn rows_failed_in_silence(&self) -> impl Iterator<Item = &Row> {
        let since = self.silence.as_ref().map_or(Moment::NEVER, |silence| silence.since);
        self.failed_rows().rev().take_while(move |row| row.state_since >= since)
    }

    /// Records that another host has responded.
    pub(in crate::membership) fn record_contact(&mut self) {
        if self.silence.take().is_some() {
            // The change log reports connectivity only together with a changed row. Touch this agent's own row, so that
            // the end of the isolation is reported.
            self.change_local_row(|_| ());
        }
    }

    /// Records that `peer` has refused a reconnect attempt. The refusal shows that its host is reachable. If `peer` is
    /// one of the members that failed when this agent was cut off, the network works again, and the isolation ends.
    /// Probes could not reveal this, because failed members are not probed.
    ///
    /// Any other refusal is ignored. It may come from this host itself, or from a host on the same side of the
    /// partition.
    pub(crate) fn record_refusal(&mut self, peer: SocketAddr) {
        if peer.ip() != self.local_row().addr.ip()
            && self.rows_failed_in_silence().any(|row| row.addr == peer)
        {
            self.record_contact();
        }
    }

    /// Handles a `force-leave` of a member that has already been reaped. The loss of that member may have suggested
    /// that this agent is cut off. The operator has confirmed that the member is really gone, so its loss no longer
    /// counts.
    pub(in crate::membership) fn give_up_reaped_member(&mut self, name: &NodeName) {
        let was_awaited = self.silence.as_mut().is_some_and(|silence| silence.reaped.remove(name));
        if was_awaited && self.contact() == Contact::Connected {
            self.record_contact();
        }
    }

    /// Records that a failed member is being reaped. If the member failed during the current series of unanswered
    /// probes, its name is kept as evidence that this agent may be cut off.
    pub(in crate::membership) fn record_reaped_failure(&mut self, name: &NodeName, failed_at: Moment) {
        if let Some(silence) = self.silence.as_mut().filter(|silence| failed_at >= silence.since) {
            silence.reaped.insert(name.clone());
        }
    }

    /// Records that a probe has ended without a response from any host. `sent` is the time at which the probe started.
    pub(in crate::membership) fn record_silent_probe(&mut self, sent: Moment) {
        let silence = self.silence.get_or_insert(Silence { since: sent, probes: 0, reaped: BTreeSet::new() });
        silence.probes = silence.probes.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tests::{S, TestMember, name};

    #[test]
    fn only_members_that_have_fallen_silent_count() {
        let mut me = TestMember::with(&["a", "b", "c"]);
        let addr = |me: &TestMember, member| me.members.row(name(member)).unwrap().addr;
        me.dead("a", 1, "b");
        me.now += S(10);
        me.members.record_silent_probe(me.now);
        assert_eq!(me.members.contact(), Contact::Connected);
        me.dead("b", 1, "me");
        assert_eq!(me.members.contact(), Contact::Isolated, "nobody has responded since b became a suspect");
        me.members.record_refusal(addr(&me, "a"));
        assert_eq!(me.members.contact(), Contact::Isolated, "a has failed earlier");
        me.members.record_refusal(addr(&me, "b"));
        assert_eq!(me.members.contact(), Contact::Connected);
        (0..MAX_SILENT_PROBES).for_each(|_| me.members.record_silent_probe(me.now + S(1)));
        assert_eq!(me.members.contact(), Contact::LostOnlyPeer);
    }
}

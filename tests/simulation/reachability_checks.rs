//! Checks that members which can reach each other are never reported as failed to each other.
//!
//! The check is off while more than 10 % of the datagrams are lost, or while datagrams are delayed, and shortly after a
//! pause or a cut (`serf help known limitations`, `serf help timings`).

use crate::membership_checks::MembershipViolation;
use crate::process::{Pid, Process};
use crate::world::World;
use serf::model::{MemberEvent, MemberEventKind, Moment, NodeName};
use std::net::SocketAddr;
use std::time::Duration;

impl World {
    /// Returns the time after a fault during which failures may still be reported. A suspicion timeout can expire just
    /// before the refutation arrives.
    fn aftermath(&self) -> Duration {
        self.config.probe_interval * 2
    }

    /// Checks that a member that is reported as failed is not reachable from the reporting process.
    pub(crate) fn check_failure(&self, pid: Pid, event: &MemberEvent) -> Result<(), MembershipViolation> {
        let subject = &event.member.name;
        let is_judged = event.kind == MemberEventKind::Failed && !self.expects_false_failures;
        if !is_judged || !self.can_reach(pid, subject, event.member.addr) {
            return Ok(());
        }
        Err(MembershipViolation::ReachableMemberFailed { subject: subject.clone() })
    }

    /// Returns whether a process and a member have been running for longer than the aftermath and could reach each
    /// other and the same other members. A member that only some others can reach may be declared failed by the rest.
    fn can_reach(&self, pid: Pid, subject: &NodeName, addr: SocketAddr) -> bool {
        let since = Moment::ZERO + self.now.since(Moment::ZERO + self.aftermath());
        let is_steady = |process: &Process| {
            let has_joined = process.node.as_ref().is_some_and(|node| node.members().num_active() > 1);
            // A process whose first join has taken long has had no time to refute what happened before its start.
            let is_member = has_joined && process.meets_others_at <= since;
            is_member && process.is_active() && !process.paused && process.runs_since <= since
        };
        let observer = &self.processes[pid];
        let Some(other) = self.at(addr).map(|pid| &self.processes[pid]) else { return false };
        // A member refutes suspicions only if the accuser is in its table.
        let knows_observer =
            other.node.as_ref().is_some_and(|node| node.members().row(&observer.name).is_some());
        let is_sound = |a, b| self.network.is_sound_since(since, a, b);
        let mut others =
            self.processes.iter().filter(|process| process.is_active()).map(|process| process.addr);
        other.name == *subject
            && knows_observer
            && !self.is_unreliable(subject)
            && is_steady(observer)
            && is_steady(other)
            && is_sound(observer.addr, addr)
            && others.all(|third| is_sound(observer.addr, third) == is_sound(addr, third))
    }
}

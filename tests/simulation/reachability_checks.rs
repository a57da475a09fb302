//! Checks that members which can reach each other are never reported as failed to each other.
//!
//! The check is off while more than 10 % of the datagrams are lost, or while datagrams are delayed, and shortly after a
//! pause or a cut. It also excuses a host whose new address the failed member does not know yet, and counts the false
//! failures that a cut in one direction causes (`serf help known limitations`, `serf help timings`).

use crate::membership_checks::MembershipViolation;
use crate::process::{Pid, Process};
use crate::world::World;
use serf::model::{MemberEvent, MemberEventKind, Moment, NodeName};
use std::net::SocketAddr;

/// Name under which the tally counts the false failures that a cut in one direction has caused.
pub(crate) const ONE_WAY_FAILURES: &str = "false failures during a cut in one direction";

impl World {
    /// Returns the moment since which a link or a process has to have worked. Failures may still be reported shortly
    /// after a fault, because a suspicion timeout can expire just before the refutation arrives.
    fn start_of_aftermath(&self) -> Moment {
        Moment::ZERO + self.now.since(Moment::ZERO + self.config.probe_interval * 2)
    }

    /// Checks that a member that is reported as failed is not reachable from the reporting process.
    pub(crate) fn check_failure(&mut self, pid: Pid, event: &MemberEvent) -> Result<(), MembershipViolation> {
        let subject = &event.member.name;
        let is_judged = event.kind == MemberEventKind::Failed && !self.expects_false_failures;
        if !is_judged || !self.can_reach(pid, subject, event.member.addr) {
            return Ok(());
        }
        if self.hears_false_accusers(pid, event.member.addr) {
            self.tally.count(ONE_WAY_FAILURES);
            return Ok(());
        }
        Err(MembershipViolation::ReachableMemberFailed { subject: subject.clone() })
    }

    /// Returns whether a process receives packets from members that receive none from `addr`. These members declare the
    /// member at `addr` failed, and the process accepts their dead message if the refutation is late.
    fn hears_false_accusers(&self, pid: Pid, addr: SocketAddr) -> bool {
        let was_cut = |from, to| self.network.was_cut_since(self.start_of_aftermath(), from, to);
        let mut others = self.processes.iter().filter(|process| process.is_active());
        others.any(|third| was_cut(addr, third.addr) && !was_cut(third.addr, self.processes[pid].addr))
    }

    /// Returns whether a process and a member have been running since the start of the aftermath, and could reach each
    /// other and the same other members. A member that only some others can reach may be declared failed by the rest.
    fn can_reach(&self, pid: Pid, subject: &NodeName, addr: SocketAddr) -> bool {
        let since = self.start_of_aftermath();
        let is_steady = |process: &Process| {
            let has_joined = process.node.as_ref().is_some_and(|node| node.members().num_active() > 1);
            // A process whose first join has taken long has had no time to refute what happened before its start.
            let is_member = has_joined && process.meets_others_at <= since;
            is_member && process.is_active() && !process.paused && process.runs_since <= since
        };
        let observer = &self.processes[pid];
        let Some(other) = self.at(addr).map(|pid| &self.processes[pid]) else { return false };
        // A member sends its refutation to the address that its table has for the accuser.
        let observer_row = other.node.as_ref().and_then(|node| node.members().row(&observer.name));
        let knows_observer = observer_row
            .is_some_and(|row| row.addr == observer.addr && row.known_since <= other.clock.local(since));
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

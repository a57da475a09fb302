//! Checks the laws of removals by the record of the faults, the member events, and what commands would print.

use super::S;
use super::fleet::{Fleet, PACE, Presence, TIMEOUT, name};
use crate::setup::logged_events;
use serf::model::{MemberEventKind, Status};
use std::time::Duration;

/// Maximum time until hosts find each other. Each attempt to reconnect picks a random address, which may be dead.
const REUNION_TIME: Duration = Duration::from_secs(600);
/// Time in which the members spread a removal, after they have found each other.
const SPREAD_TIME: Duration = Duration::from_secs(60);

impl Fleet {
    /// Returns the time that passes until a condition holds. Panics if that is more than `limit`.
    #[track_caller]
    fn wait_until(&mut self, limit: Duration, what: &str, holds: impl Fn(&Fleet) -> bool) -> Duration {
        let start = self.world.now;
        while !holds(self) {
            assert!(self.world.now < start + limit, "not within {limit:?} after {start}: {what}");
            self.run_for(PACE);
        }
        self.world.now.since(start)
    }

    fn is_listed(&self, subject: usize) -> bool {
        self.statuses_of(subject).iter().any(Option::is_some)
    }

    fn has_reunited(&self) -> bool {
        let is_everywhere = |host| self.statuses_of(host).iter().all(|status| *status == Some(Status::Alive));
        self.present().into_iter().all(is_everywhere)
    }

    /// Waits until the faults have ended and the hosts have found each other, and then for [`SPREAD_TIME`]. Returns the
    /// time that they have needed to find each other.
    pub(super) fn settle(&mut self) -> Duration {
        while self.presence.iter().any(|presence| matches!(presence, Presence::AwayUntil(_))) {
            self.run_for(PACE);
        }
        let took = self.wait_until(REUNION_TIME, "the hosts find each other", Fleet::has_reunited);
        self.run_for(SPREAD_TIME);
        took
    }

    /// Returns whether `serf keys -rotate` without `-expect` would begin on a host, and all its members would respond.
    pub(super) fn permits_rotation(&self, host: usize) -> bool {
        let process = &self.world.processes[self.pids[host]];
        let attachment = self.world.node(self.pids[host]).cluster_attachment();
        let members = self.members(host);
        let is_alive =
            |other: &usize| members.row(name(*other)).is_some_and(|row| row.status() == Status::Alive);
        !members.is_restoring()
            && members.len() > 1
            && members.len() == self.present().into_iter().filter(is_alive).count()
            && self.present().into_iter().all(|other| self.members(other).reaped_members().next().is_none())
            && !members.may_lack_stopped_members(attachment, process.clock.local(self.world.now))
    }

    /// Describes a rotation that would now succeed without an absent host that has not been pruned.
    pub(super) fn find_lockout(&self) -> Option<String> {
        let present = self.present();
        let absent =
            (0..self.pids.len()).find(|host| !present.contains(host) && !self.pruned.contains(host))?;
        let host = present.into_iter().find(|host| self.permits_rotation(*host))?;
        Some(format!("at {}, a rotation on m{host} locks out m{absent}", self.world.now))
    }

    /// Returns the exact promise that is broken, after [`Fleet::settle`].
    pub(super) fn find_breach(&self) -> Result<(), String> {
        if let Some(host) = self.pruned.iter().find(|host| self.is_listed(**host)) {
            return Err(format!("m{host} is listed after its prune: {:?}", self.statuses_of(*host)));
        }
        for (at, pid, _, subject) in logged_events(&self.world, MemberEventKind::Reap) {
            let has_stopped = |host: usize| {
                name(host) == subject
                    && matches!(self.presence[host], Presence::RetiredSince(since) if since < at)
            };
            let lists_again =
                |host: usize| self.pids[host] == pid && self.members(host).row(&subject).is_some();
            if self.retired().into_iter().any(has_stopped) && self.present().into_iter().any(lists_again) {
                return Err(format!("process {pid} has removed {subject} at {at}, and lists it again"));
            }
        }
        self.lockout.clone().map_or(Ok(()), Err)
    }

    #[track_caller]
    pub(super) fn settle_and_judge(&mut self) {
        self.settle();
        assert_eq!(self.find_breach(), Ok(()));
    }

    /// Checks the law of recovery, after [`Fleet::settle`].
    pub(super) fn check_recovery(&mut self) {
        self.world.log = Some(Vec::new());
        self.add_host();
        self.wait_until(S(30), "a new host joins", Fleet::has_reunited);
        let retired = self.retired();
        for host in &retired {
            self.prune(self.present()[0], *host);
        }
        // A list that may be incomplete is trusted again after the timeout.
        self.wait_until(TIMEOUT + SPREAD_TIME, "the prunes succeed, and rotations are permitted", |fleet| {
            !retired.iter().any(|host| fleet.is_listed(*host))
                && fleet.present().into_iter().all(|host| fleet.permits_rotation(host))
        });
        let mut joins = logged_events(&self.world, MemberEventKind::Join);
        joins.retain(|(.., member)| retired.iter().any(|host| name(*host) == *member));
        assert_eq!(joins, [], "stopped hosts have joined");
    }
}

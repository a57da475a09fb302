//! Checks the laws of removals. The judge uses the faults, the member events and the lists, but not what an agent
//! remembers of its removals.

use super::S;
use super::fleet::{HOSTS, TIMEOUT, name};
use crate::process::Pid;
use crate::world::World;
use serf::model::MemberEventKind::{Join, Reap};
use serf::model::{LamportTime, MemberEventKind, Moment, NodeName, Status};

pub(super) struct Prune {
    pub operator: usize,
    pub subject: usize,
    pub at: Moment,
    /// Hosts that were present, including the operator.
    pub witnesses: Vec<usize>,
}

#[derive(Default)]
pub(super) struct Judge {
    /// Lamport time of the last join or leave of each retired host.
    last_intents: [Option<LamportTime>; HOSTS],
    /// Highest Lamport time with which each host has been listed. A stopped agent can still have it in its snapshot.
    highest_intents: [LamportTime; HOSTS],
    /// For each host, whether it has removed each other host in a cut, and has not listed it since.
    was_forgotten_in_cut: [[bool; HOSTS]; HOSTS],
    /// Whether an agent that was alone has removed each host. That agent does not report a later return.
    was_removed_by_lone_agent: [bool; HOSTS],
    /// End of the last period in which the clock of each host was stopped.
    asleep_until: [Moment; HOSTS],
    prunes: Vec<Prune>,
    /// Time at which each host has last started without its stored list.
    lost_list_at: [Moment; HOSTS],
    last_present_at: [Moment; HOSTS],
    was_pruned: [bool; HOSTS],
    /// Whether all hosts have been away at the same time.
    has_had_blackout: bool,
    /// For each host and each other host, the process that listed the other one at the last check.
    listed_by: [[Option<Pid>; HOSTS]; HOSTS],
    /// Time at which a running agent has last dropped each host from its list.
    dropped_at: [Moment; HOSTS],
    /// Views of each host on all hosts.
    views: [[View; HOSTS]; HOSTS],
}

/// State of one host in the list of another one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum View {
    #[default]
    Other,
    /// At this time, the list had the retired host with its last join or leave, and another active member.
    Informed(Moment),
    /// The host removed the member at this time.
    Removed(Moment),
}

/// Returns whether an agent of `host` has reported an event about `subject` since the given time.
fn has_reported(world: &World, host: usize, event: MemberEventKind, subject: usize, since: Moment) -> bool {
    let recent = world.log.iter().flatten().rev().take_while(|(at, ..)| *at >= since);
    let mut reports = recent.filter(|(_, _, kind, _)| *kind == event);
    reports.any(|(_, pid, _, member)| *member == name(subject) && world.processes[*pid].name == name(host))
}

/// Returns whether a host has reported the join of `subject` in the last minute, although `subject` has been away since
/// `left_at`. An outdated list causes such a join. An agent that is just copying the list of that host gets the active
/// members first and the stopped ones next, so it can miss `subject` until a later sync.
fn was_just_revived(world: &World, subject: usize, left_at: Moment) -> bool {
    let since = (left_at + S(1)).max(world.now.minus(S(60)));
    (0..HOSTS).any(|host| has_reported(world, host, Join, subject, since))
}

/// Returns whether the last report of the selected hosts about `subject` is its removal. A host can be present for a
/// while without finding them again (`serf help known limitations`).
fn has_stayed_removed(world: &World, subject: usize, is_selected: impl Fn(&NodeName) -> bool) -> bool {
    let mut reports = world.log.iter().flatten();
    let last = reports
        .rfind(|(_, pid, _, member)| *member == name(subject) && is_selected(&world.processes[*pid].name));
    last.is_some_and(|(_, _, kind, _)| *kind == Reap)
}

impl Judge {
    pub(super) fn note_lost_list(&mut self, host: usize, now: Moment) {
        self.lost_list_at[host] = now;
        self.views[host] = Default::default();
    }

    pub(super) fn note_sleep(&mut self, host: usize, until: Moment) {
        self.asleep_until[host] = until;
    }

    pub(super) fn note_absences(&mut self, present: &[usize]) {
        self.has_had_blackout |= present.is_empty();
    }

    /// Records the highest Lamport times in the lists of all running agents.
    pub(super) fn note_intents(&mut self, world: &World) {
        for node in world.processes.iter().filter_map(|process| process.node.as_ref()) {
            for (subject, highest) in self.highest_intents.iter_mut().enumerate() {
                *highest =
                    node.members().row(name(subject)).map_or(*highest, |row| row.status_ltime.max(*highest));
            }
        }
    }

    /// Records which members the agent of `host` has removed in a cut that began at `since`, and ends now.
    pub(super) fn note_end_of_cut(&mut self, world: &World, host: usize, since: Moment) {
        for (subject, was_forgotten) in self.was_forgotten_in_cut[host].iter_mut().enumerate() {
            *was_forgotten |= has_reported(world, host, Reap, subject, since);
            self.was_removed_by_lone_agent[subject] |= *was_forgotten;
        }
    }

    pub(super) fn note_lists(&mut self, world: &World, pids: &[Pid], present: &[usize]) {
        for &host in present {
            self.last_present_at[host] = world.now;
            let members = world.node(pids[host]).members();
            for (subject, last) in self.last_intents.iter().enumerate() {
                let listed_by = members.row(name(subject)).map(|_| pids[host]);
                let previous = std::mem::replace(&mut self.listed_by[host][subject], listed_by);
                if previous == Some(pids[host]) && listed_by.is_none() {
                    self.dropped_at[subject] = world.now;
                    self.was_removed_by_lone_agent[subject] |= members.num_active() == 1;
                }
                self.was_forgotten_in_cut[host][subject] &= listed_by.is_none();
                let view = &mut self.views[host][subject];
                *view = match (*view, members.row(name(subject))) {
                    (View::Removed(at), _) => View::Removed(at),
                    _ if members.num_active() == 1 => View::Other,
                    (View::Informed(at), None)
                        if at + S(1) > world.now && has_reported(world, host, Reap, subject, at) =>
                    {
                        View::Removed(at)
                    }
                    (_, Some(row)) if last.is_some_and(|last| row.status_ltime >= last) => {
                        View::Informed(world.now)
                    }
                    _ => View::Other,
                };
            }
        }
    }

    pub(super) fn note_retirement(&mut self, host: usize, last_intent: LamportTime) {
        // An earlier process of the host can have the highest Lamport time. This happens if the last process has lost
        // its clock, or has stopped before it announced its join. The removal can then be late
        // (`serf help known limitations`).
        self.last_intents[host] = Some(last_intent.max(self.highest_intents[host]));
    }

    pub(super) fn note_prune(&mut self, prune: Prune, ltime: LamportTime) {
        self.was_pruned[prune.subject] = true;
        // A prune with an earlier Lamport time refers to an earlier life.
        if self.last_intents[prune.subject].is_some_and(|last| ltime >= last) {
            self.prunes.push(prune);
        }
    }

    /// Returns whether the operator and another present host still store a prune. Otherwise, a returning host
    /// learns of the prune only if it happens to sync with a host that stores the prune
    /// (`serf help known limitations`).
    fn is_stored_twice(&self, prune: &Prune, present: &[usize]) -> bool {
        let stores = |host: &usize| present.contains(host) && self.lost_list_at[*host] < prune.at;
        stores(&prune.operator)
            && prune.witnesses.iter().filter(|host| stores(host)).count() > 1
            && !self.may_have_new_cluster(prune.at)
    }

    /// Checks the first two laws.
    pub(super) fn check_removals(&self, world: &mut World, pids: &[Pid], present: &[usize]) {
        for subject in 0..HOSTS {
            let was_pruned = self
                .prunes
                .iter()
                .any(|prune| prune.subject == subject && self.is_stored_twice(prune, present));
            for &host in present {
                // A host that joins a new cluster forgets its removals (`serf help known limitations`).
                let has_removed =
                    matches!(self.views[host][subject], View::Removed(at) if !self.may_have_new_cluster(at));
                let row = world.node(pids[host]).members().row(name(subject));
                assert!(
                    row.is_none() || !has_removed,
                    "at {}, m{host} lists a member again: {row:?}",
                    world.now
                );
                assert!(
                    row.is_none() || !was_pruned,
                    "at {}, m{host} has missed a prune: {row:?}",
                    world.now
                );
                world.tally.add("checked removals", has_removed.into());
                world.tally.add("checked prunes", was_pruned.into());
            }
        }
    }

    /// Returns whether `host` lost its list at least a timeout ago, and has not met `subject` since. The host then
    /// trusts its new list, as after a long cut (`serf help known limitations`).
    fn has_never_met(&self, world: &World, host: usize, subject: usize) -> bool {
        let since = self.lost_list_at[host];
        world.now >= since + TIMEOUT && !has_reported(world, host, Join, subject, since)
    }

    /// Returns whether two hosts that have lost their lists since the given time may have founded a new cluster after a
    /// blackout. They then trust their new lists, which lack the stopped members of the old cluster.
    fn may_have_new_cluster(&self, since: Moment) -> bool {
        self.has_had_blackout && self.lost_list_at.iter().filter(|at| **at >= since).count() >= 2
    }

    /// Checks the third law for a rotation on each present host.
    pub(super) fn check_rotations(&self, world: &mut World, pids: &[Pid], present: &[usize]) {
        for &host in present {
            let members = world.node(pids[host]).members();
            let listed: Vec<usize> = (0..HOSTS).filter(|other| members.row(name(*other)).is_some()).collect();
            let takes_part = |other: &usize| {
                present.contains(other)
                    && members.row(name(*other)).is_some_and(|row| row.status() == Status::Alive)
            };
            if members.is_restoring() || listed.len() == 1 || !listed.iter().all(takes_part) {
                continue;
            }
            let now = world.processes[pids[host]].clock.local(world.now);
            if members.may_lack_stopped_members(world.node(pids[host]).cluster_attachment(), now) {
                world.tally.count("rotations that need -expect");
                continue;
            }
            world.tally.count("permitted rotations");
            for absent in (0..HOSTS).filter(|other| !present.contains(other) && !listed.contains(other)) {
                let since = self.last_present_at[absent];
                // A host misses the return of a member if only a lone agent sees it, or if its own clock is stopped
                // (`serf help known limitations`).
                let may_have_missed_return =
                    self.was_removed_by_lone_agent[absent] || self.asleep_until[host] >= since;
                // A timeout can expire early, because a witness dates the failure by its own last contact. After a
                // blackout, a host that was only frozen adds the lost time to all ages. After a long cut, the two sides
                // have forgotten each other (`serf help known limitations`).
                let is_removed = self.was_pruned[absent]
                    || world.now >= since + TIMEOUT
                    || self.has_had_blackout && self.dropped_at[absent] >= since
                    || self.was_forgotten_in_cut[host][absent]
                    || has_stayed_removed(world, absent, |witness| *witness != name(absent))
                    || may_have_missed_return
                        && has_stayed_removed(world, absent, |witness| *witness == name(host))
                    || (0..HOSTS).any(|witness| has_reported(world, witness, Reap, absent, since));
                // A host that is off can be missing from the list (`serf help rotate the encryption key`).
                let is_unknown = listed.iter().all(|other| self.lost_list_at[*other] >= since)
                    || self.may_have_new_cluster(since)
                    || was_just_revived(world, absent, since)
                    || listed.iter().any(|other| self.has_never_met(world, *other, absent));
                assert!(
                    is_removed || is_unknown,
                    "at {}, a rotation on m{host} locks out m{absent}",
                    world.now
                );
            }
        }
    }
}

//! Compares the events that the members have run with their duties.

use super::exception::{Exception, OBLIGATIONS};
use super::fleet::Fleet;
use super::observer::{Duty, MemberId, Observer, SentEvent};
use crate::releases::Release;
use crate::tally::Tally;
use serf::model::{Moment, NodeName, UserEvent};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Time without faults in which every member syncs at least once.
const SYNC_TIME: Duration = Duration::from_secs(35);
/// Number of times that [`SYNC_TIME`] passes before a missing event counts as lost.
const MAX_ROUNDS: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Breach {
    /// The member has run an event that was sent before it joined, or in another cluster.
    Early,
    /// The member has not run an event that is due, and that an agent at its site still stores.
    Lost,
    Twice,
}

#[derive(Debug)]
pub(crate) struct Violation {
    pub breach: Breach,
    name: NodeName,
    member: MemberId,
    event: String,
    sent: Moment,
    sender: NodeName,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Violation { breach, name, member, event, sent, sender } = self;
        write!(f, "{breach:?}: {name} (first process {member}), event {event}, sent by {sender} at {sent}")
    }
}

#[derive(Debug, Default)]
pub(crate) struct Verdict {
    pub violations: Vec<Violation>,
    /// Numbers of the checked and of the excused obligations.
    pub tally: Tally,
    /// Number of obligations that were not met, but to which an exception applies.
    num_excused_breaches: usize,
    /// Whether the senders have stamped their events.
    has_stamps: bool,
    has_merge_and_restart: bool,
}

/// Events that a member can still get, by their payloads.
type Available = BTreeMap<Vec<u8>, Arc<UserEvent>>;

impl Verdict {
    /// Lets the members sync until no event is missing, or until more syncs cannot help, and judges the result.
    pub(crate) fn after_syncs(fleet: &mut Fleet) -> Verdict {
        let mut verdict = Verdict::default();
        for _ in 0..MAX_ROUNDS {
            fleet.world.run_for(SYNC_TIME);
            verdict = Verdict::judge(fleet);
            if !verdict.has(Breach::Lost) {
                break;
            }
        }
        verdict
    }

    pub(crate) fn has(&self, breach: Breach) -> bool {
        self.violations.iter().any(|violation| violation.breach == breach)
    }

    /// Returns whether the law is broken, but only in ways that a misdated merge can cause.
    pub(crate) fn may_be_misdated_merge(&self) -> bool {
        self.has_merge_and_restart && !self.violations.is_empty() && !self.has(Breach::Twice)
    }

    #[track_caller]
    pub(crate) fn assert_lawful(&self) {
        let lines: Vec<String> = self.violations.iter().map(Violation::to_string).collect();
        assert!(lines.is_empty(), "the law is broken:\n{}", lines.join("\n"));
    }

    /// Checks that the law has held, and that no exception was needed.
    #[track_caller]
    pub(crate) fn assert_flawless(&self) {
        self.assert_lawful();
        assert_eq!(self.num_excused_breaches, 0, "exceptions were needed:\n{}", self.tally);
    }

    fn judge(fleet: &Fleet) -> Verdict {
        let world = &fleet.world;
        let observer = Observer::replay(world.chronicle.as_ref().expect("a fleet has a chronicle"));
        let available = available_events(fleet, &observer);
        let mut verdict = Verdict {
            has_stamps: fleet.release != Release::WithoutStamps,
            has_merge_and_restart: observer.has_merge_and_restart(),
            ..Verdict::default()
        };
        for (member, runs) in &observer.runs {
            let name = &world.processes[*member].name;
            for event in &observer.events {
                if let Some(breach) = verdict.check(event, *member, runs, available.get(member)) {
                    verdict.violations.push(Violation {
                        breach,
                        name: name.clone(),
                        member: *member,
                        event: String::from_utf8_lossy(&event.payload).into_owned(),
                        sent: event.sent,
                        sender: world.processes[event.sender].name.clone(),
                    });
                }
            }
        }
        verdict
    }

    /// Checks and counts one obligation. `available` is `None` if the member has stopped.
    fn check(
        &mut self,
        event: &SentEvent,
        member: MemberId,
        runs: &[UserEvent],
        available: Option<&Available>,
    ) -> Option<Breach> {
        let num_runs = runs.iter().filter(|run| run.payload == event.payload).count();
        let has_run = num_runs == 1;
        let stored = available.and_then(|events| events.get(&event.payload));
        let (breach, exception) = match (event.duty(member), stored) {
            _ if num_runs == 2 && self.has_stamps && event.may_run_again.contains(&member) => {
                (Some(Breach::Twice), Some(Exception::RestartBeforeSync))
            }
            _ if num_runs > 1 => return Some(Breach::Twice),
            (Duty::Run(_), None) if !has_run && available.is_some() => {
                (Some(Breach::Lost), Some(Exception::Unstored))
            }
            (_, None) if !has_run => return None,
            (Duty::Either, _) => (None, Some(Exception::NoDuty)),
            (Duty::Run(exception), Some(stored)) if !has_run => {
                let is_replaced = runs.iter().any(|run| replaces(run, stored));
                (Some(Breach::Lost), is_replaced.then_some(Exception::Coalesced).or(exception))
            }
            (Duty::Run(exception), _) => (None, exception),
            (Duty::Skip(exception), _) => (has_run.then_some(Breach::Early), exception),
        };
        let is_in_doubt = breach.is_some() && event.has_run_without_stamp && self.has_stamps;
        let exception = exception.or(is_in_doubt.then_some(Exception::InDoubt));
        self.tally.count(OBLIGATIONS);
        let Some(exception) = exception else {
            let is_due = matches!(event.duty(member), Duty::Run(_));
            self.tally.count(if is_due { "obligations to run" } else { "obligations to skip" });
            return breach;
        };
        self.tally.count(exception.account().excused.0);
        if breach.is_some() {
            self.tally.count(exception.account().unmet.0);
            self.num_excused_breaches += 1;
        }
        None
    }
}

/// Returns whether coalescing may drop `earlier` in favour of `later`.
fn replaces(later: &UserEvent, earlier: &UserEvent) -> bool {
    earlier.coalesce && later.name == earlier.name && later.ltime > earlier.ltime
}

/// Returns for each running member the events that the agents at its site store.
fn available_events(fleet: &Fleet, observer: &Observer) -> BTreeMap<MemberId, Available> {
    let agents: Vec<_> = fleet
        .running()
        .into_iter()
        .filter_map(|host| Some((fleet.hosts[host].site, fleet.pid(host)?)))
        .collect();
    let stored_at = |site| {
        let neighbours = agents.iter().filter(|(other, _)| *other == site);
        let events = neighbours.flat_map(|(_, pid)| fleet.world.stored_history(*pid).events);
        events.map(|event| (event.payload.clone(), event)).collect()
    };
    agents.iter().map(|(site, pid)| (observer.member(*pid), stored_at(*site))).collect()
}

//! Finds the concerns of the agent about its own scripts and files. `serf status` shows them as they are.
//!
//! Clients without rights can read them, so they must contain neither the command nor the output of a script.

use super::executor::Diagnosis;
use crate::election::LapseCause;
use crate::model::Text;
use crate::rpc::record::{Concern, ConcernKind, DROP_NOTICE_TIME, describe_age};
use crate::tasks::{ElectionScript, HandlerTrouble, TroubledHandler};
use std::time::Duration;

const REPAIR_ADVICE: &str = "Correct the error that the agent has logged, and then run: sudo serf reload";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ReloadOutcome {
    #[default]
    Applied,
    /// The reload was applied, but a restart with these configuration files would fail.
    AppliedButUnstartable,
    Refused,
}

/// Facts about the configuration files that `serf status` reports.
#[derive(Clone, Debug, Default)]
pub(super) struct ConfigHealth {
    pub(super) last_reload: ReloadOutcome,
    /// Whether the parser has ignored a `checks` or `leader` key in the current configuration files.
    pub(super) has_ignored_settings: bool,
    /// Settings that changed in the last successful reload, but take effect only after a restart.
    pub(super) needs_restart: Vec<&'static str>,
}

/// State of the agent from which its concerns follow.
#[derive(Debug, Default)]
pub(super) struct OwnState {
    pub(super) config_health: ConfigHealth,
    pub(super) diagnosis: Diagnosis,
    /// Elections in which the host repeatedly loses its floating address, each with the cause of the latest loss.
    pub(super) lapses: Vec<(Text, LapseCause)>,
    /// Names of the data that the agent has failed to write to disk, such as `tags`.
    pub(super) unwritten: Vec<&'static str>,
    /// Time since an event handler last missed an event.
    pub(super) last_drop: Option<Duration>,
}

impl OwnState {
    pub(super) fn find_concerns(&self) -> Vec<Concern> {
        let mut concerns = Vec::new();
        self.add_mistakes(&mut concerns);
        self.add_election_scripts(&mut concerns);
        for name in &self.diagnosis.overdue_runs {
            let message = format!("The script of the run '{name}' has been running for over an hour");
            let advice = "If it hangs, kill it. See: serf help hanging run";
            concerns.push(Concern::new(ConcernKind::OverdueHandler, message, advice));
        }
        concerns.extend(self.diagnosis.handlers.iter().map(describe_trouble));
        self.add_losses(&mut concerns);
        concerns
    }

    fn add_mistakes(&self, concerns: &mut Vec<Concern>) {
        let mut add = |kind, message| {
            concerns.push(Concern::new(kind, message, "For the cause, run: sudo serf reload"))
        };
        match self.config_health.last_reload {
            ReloadOutcome::Applied => {}
            ReloadOutcome::AppliedButUnstartable => add(
                ConcernKind::StartObstacle,
                "This agent would not start again with the files of its last reload",
            ),
            ReloadOutcome::Refused => add(
                ConcernKind::FailedReload,
                "The last reload of this agent has failed, so it may not start again",
            ),
        }
        if self.config_health.has_ignored_settings {
            add(
                ConcernKind::IgnoredSettings,
                "This agent ignores checks or elections in its configuration files",
            );
        }
    }

    fn add_election_scripts(&self, concerns: &mut Vec<Concern>) {
        let Diagnosis { failed_starts, blocked_stops, failed_stops, overdue_scripts, .. } = &self.diagnosis;
        for name in failed_starts {
            let message =
                format!("The script 'start' of {name} has failed, so this host may be unable to take over");
            concerns.push(Concern::new(ConcernKind::FailedStart, message, REPAIR_ADVICE));
        }
        for name in blocked_stops {
            let message =
                format!("The script 'stop' of {name} cannot be launched, so this host may act as a leader");
            let advice = "Free processes, files or memory on this host, or relieve its disk. The agent has logged the \
                          error, and keeps trying";
            concerns.push(Concern::new(ConcernKind::FailedStop, message, advice));
        }
        for name in failed_stops.iter().filter(|name| !blocked_stops.contains(name)) {
            let message = format!("The script 'stop' of {name} has failed, so this host may act as a leader");
            let advice = "Correct the error that the agent has logged. The agent repeats the script for at least five \
                          minutes. After that, undo 'start' by hand, and run 'sudo serf reload'. If 'stop' had nothing \
                          to undo, end it with: || true";
            concerns.push(Concern::new(ConcernKind::FailedStop, message, advice));
        }
        for (name, script) in overdue_scripts {
            let consequence = match script {
                ElectionScript::Start => "the service may be down",
                ElectionScript::Stop => "this host may act as a leader",
            };
            let message = format!("The script '{}' of {name} is overdue, so {consequence}", script.as_str());
            let advice = "Check the service that the script controls. See: serf help slow start or stop";
            concerns.push(Concern::new(ConcernKind::OverdueScript, message, advice));
        }
    }

    fn add_losses(&self, concerns: &mut Vec<Concern>) {
        for (name, cause) in &self.lapses {
            let summary = format!("The address of {name} has lapsed three or more times in ten minutes");
            let advice = match cause {
                LapseCause::Stall | LapseCause::LateVotes => {
                    "Raise \"stop_time\" on all its hosts, or \"detection_time\" if it has a script 'stop'. See: serf \
                     help busy hosts"
                }
                LapseCause::OtherProgram => {
                    "Keep that program, such as a network manager, from removing addresses that it has not added"
                }
            };
            let message = format!("{summary}, last because {cause}");
            concerns.push(Concern::new(ConcernKind::Lapses, message, advice).with_key(summary));
        }
        for content in &self.unwritten {
            let message = format!("This agent cannot store the {content}");
            let advice = "Check the free space and the log of the agent";
            concerns.push(Concern::new(ConcernKind::UnwrittenFile, message, advice));
        }
        if let Some(age) = self.last_drop.filter(|age| *age < DROP_NOTICE_TIME) {
            let summary = "An event handler missed events";
            let message = format!("{summary} {} ago", describe_age(age.as_secs()));
            let advice = "The log of the agent names them";
            concerns.push(Concern::new(ConcernKind::DroppedEvents, message, advice).with_key(summary));
        }
    }
}

/// Returns the concern about a handler. The handler is named by its filters, because its command can have secrets.
fn describe_trouble(TroubledHandler { trouble, script, number }: &TroubledHandler) -> Concern {
    let filters: Vec<String> = script.filter_names().map(|name| name.trim_suffix(':').into()).collect();
    let suffix = if *number > 1 { format!(" ({number})") } else { String::new() };
    let handler = filters.join(",") + &suffix;
    match trouble {
        HandlerTrouble::NoProgram => Concern::new(
            ConcernKind::BrokenHandler,
            format!("The handler for {handler} could not find or start a program"),
            REPAIR_ADVICE,
        ),
        HandlerTrouble::Failed => Concern::new(
            ConcernKind::BrokenHandler,
            format!("The last run of the handler for {handler} has failed"),
            "Correct the error that the agent has logged, and run 'sudo serf reload'. Failed runs are not repeated, \
             so also check the files that the script keeps. If the script has done its work, end it with: exit 0",
        ),
        HandlerTrouble::Overdue => Concern::new(
            ConcernKind::OverdueHandler,
            format!("The handler for {handler} has kept events waiting for over a minute"),
            "Its script hangs, is too slow, or waits for another one. See: serf help debug a handler",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messaging::event_filter::EventFilter;
    use crate::model::MemberEventKind;
    use crate::tasks::EventScript;

    fn concerns(change: impl FnOnce(&mut OwnState)) -> Vec<Concern> {
        let mut state = OwnState::default();
        change(&mut state);
        state.find_concerns()
    }

    fn messages(change: impl FnOnce(&mut OwnState)) -> String {
        concerns(change).into_iter().map(|it| it.message).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn each_trouble_of_the_agent_is_one_concern() {
        let x = || Text::from("x");
        for (found, expected) in [
            (messages(|_| ()), ""),
            (
                messages(|it| it.config_health.last_reload = ReloadOutcome::Refused),
                "The last reload of this agent has failed, so it may not start again",
            ),
            (
                messages(|it| it.diagnosis.failed_starts.push(x())),
                "The script 'start' of x has failed, so this host may be unable to take over",
            ),
            (
                messages(|it| it.diagnosis.failed_stops.push(x())),
                "The script 'stop' of x has failed, so this host may act as a leader",
            ),
            (
                messages(|it| {
                    it.diagnosis.failed_stops.push(x());
                    it.diagnosis.blocked_stops.push(x());
                }),
                "The script 'stop' of x cannot be launched, so this host may act as a leader",
            ),
            (
                messages(|it| it.diagnosis.overdue_runs.push(x())),
                "The script of the run 'x' has been running for over an hour",
            ),
            (
                messages(|it| it.diagnosis.overdue_scripts.push((x(), ElectionScript::Start))),
                "The script 'start' of x is overdue, so the service may be down",
            ),
            (
                messages(|it| it.diagnosis.overdue_scripts.push((x(), ElectionScript::Stop))),
                "The script 'stop' of x is overdue, so this host may act as a leader",
            ),
            (messages(|it| it.unwritten.push("tags")), "This agent cannot store the tags"),
        ] {
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn handler_is_named_by_its_filters_and_its_number() {
        use EventFilter::{All, Member, Query, User};
        use HandlerTrouble::{Failed, NoProgram, Overdue};
        let a = || Some(Text::from("a"));
        for (trouble, filters, number, expected) in [
            (
                NoProgram,
                vec![User(None), Query(a())],
                1,
                "The handler for user,query:a could not find or start",
            ),
            (NoProgram, vec![All], 1, "The handler for * could not find or start a program"),
            (NoProgram, vec![User(None)], 2, "The handler for user (2) could not find or start a program"),
            (
                Failed,
                vec![Member(MemberEventKind::Join)],
                1,
                "The last run of the handler for member-join has",
            ),
            (Overdue, vec![User(a())], 1, "The handler for user:a has kept events waiting for over a minute"),
        ] {
            let script = EventScript { filters, script: "secret".into() };
            let concern = describe_trouble(&TroubledHandler { trouble, script, number });
            assert!(concern.message.starts_with(expected), "{concern:?}");
            assert!(!format!("{concern:?}").contains("secret"));
        }
    }

    #[test]
    fn missed_event_is_the_same_concern_for_ten_minutes() {
        let after = |minutes| concerns(|it| it.last_drop = Some(Duration::from_mins(minutes)));
        assert_eq!(after(9)[0].message, "An event handler missed events 9 minutes ago");
        assert_eq!(after(9)[0].keys, after(0)[0].keys);
        assert_eq!(after(10), []);
    }
}

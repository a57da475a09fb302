//! Creates the queries of `serf run` and their responses.

use super::{Choices, Liar};
use serf::model::{CheckFacts, HostFacts, JobOptions, JobOutcome, JobResult, Moment, Role, VoterState};
use serf::runs::RUN_QUERY;
use serf::runs::payload::{
    Answer, JobKind, JobRequest, JobState, OutputDelivery, Purpose, Question, RunMessage, TargetFacts, Ticket,
};
use serf::wire::message::{Query, QueryFilter};
use std::time::Duration;

impl<C: Choices> Liar<'_, C> {
    pub(super) fn job_query(&mut self) -> Query {
        let message = match self.choices.below(5) {
            0 => RunMessage::TicketRequest,
            1 => RunMessage::Question(self.question()),
            2 => RunMessage::DrainNotice,
            _ => RunMessage::Job(self.job_request()),
        };
        let query = Query { name: RUN_QUERY.into(), payload: message.encode(), ..self.query() };
        if self.choices.below(4) == 0 {
            return query;
        }
        // A member handles a job only if the sender is a member, and if the filter names the receiver alone.
        let scene = self.scene;
        let source = self.one_of(&scene.members).unwrap_or_else(|| self.source());
        let receiver = scene.receiver.clone().unwrap_or_else(|| self.name());
        Query { source, filters: vec![QueryFilter::Nodes(vec![receiver])], no_broadcast: true, ..query }
    }

    fn question(&mut self) -> Question {
        let purpose = self.pick(&[Purpose::Look, Purpose::Claim, Purpose::Watch, Purpose::Release]);
        Question {
            purpose,
            sent: self.moment(),
            name: self.text(),
            check: self.coin().then(|| self.text()),
            drains: self.coin(),
        }
    }

    fn job_request(&mut self) -> JobRequest {
        let now = self.scene.now;
        let (issued, deadline) =
            if self.coin() { (now, Moment::NEVER) } else { (self.moment(), self.moment()) };
        let check = self.coin().then(|| self.text());
        let drain = self.duration();
        JobRequest {
            user: self.coin().then(|| "root\n".into()),
            ticket: Ticket { process: self.process(), issued, deadline },
            kind: if self.choices.below(4) == 1 {
                JobKind::Check(self.text())
            } else {
                JobKind::Script(self.text())
            },
            payload: self.bytes(40),
            options: JobOptions { check, drain, reboot: self.coin(), is_rollout: self.coin() },
            is_withdrawal: self.choices.below(4) == 1,
            has_default_timeout: self.coin(),
        }
    }

    pub(super) fn job_state(&mut self) -> JobState {
        match self.choices.below(10) {
            0 | 1 => {
                let boot = self.coin().then(|| self.pick(&[0, 1, u64::MAX]));
                let host = HostFacts { boot, keeps_jobs: self.coin() };
                JobState::Ready { process: self.process(), now: self.moment(), host }
            }
            2 => JobState::Running {
                has_started: self.coin(),
                time_left: self.duration(),
                busy_member: self.coin().then(|| self.text()),
            },
            3 => JobState::Restarted,
            4 => JobState::Expired,
            5..8 => JobState::Answer(self.answer()),
            _ => JobState::Ended {
                outcome: self.job_outcome(),
                delivery: self.pick(&[
                    OutputDelivery::Included,
                    OutputDelivery::Follows,
                    OutputDelivery::Blocked,
                ]),
                time_left: self.duration(),
                busy_member: self.coin().then(|| self.text()),
                successor: self.coin().then(|| self.process()),
            },
        }
    }

    fn answer(&mut self) -> Answer {
        let is_passing = self.coin().then(|| self.coin());
        Answer {
            sent: self.moment(),
            has_handler: self.choices.below(4) > 0,
            check: self.coin().then(|| CheckFacts { is_passing, is_out: self.coin() }),
            rival: (self.choices.below(4) == 1).then(|| self.text()),
            is_released: self.coin(),
            facts: self.coin().then(|| self.target_facts()),
        }
    }

    fn target_facts(&mut self) -> TargetFacts {
        let voters = self.pick(&[None, Some(1), Some(usize::MAX)]);
        let voter_state = VoterState { election: self.text(), role: self.pick(&Role::ALL), voters };
        TargetFacts {
            process: self.pick(&[0, 1, u64::MAX]),
            uptime: self.duration(),
            keeps_jobs: self.coin(),
            check_lapses: self.pick(&[0, 1, u32::MAX]),
            voter_states: vec![voter_state; self.pick(&[0, 1, 2])],
        }
    }

    fn job_outcome(&mut self) -> JobOutcome {
        use JobResult::{Down, Failed, Lost, NoHandler, Ok, Skipped, Timeout};
        JobOutcome {
            result: self.pick(&[Ok, Skipped, NoHandler, Timeout, Failed, Lost, Down]),
            exit_status: self.coin().then(|| self.pick(&[0, 1, 143, u8::MAX])),
            signal: self.coin().then(|| self.pick(&[0, 9, 15, u8::MAX])),
            message: self.text(),
            output: self.bytes(256),
            is_truncated: self.coin(),
        }
    }

    /// Returns the id of a process for a ticket.
    fn process(&mut self) -> u64 {
        let scene = self.scene;
        self.one_of(&scene.processes).filter(|_| self.choices.below(4) > 0).unwrap_or_else(|| self.word())
    }

    fn duration(&mut self) -> Duration {
        Duration::from_nanos(self.pick(&[0, 1, 3_000_000_000, u64::MAX]))
    }
}

//! The kinds of child processes that the executor starts, and a table of the rules that differ between the kinds.

use super::output::MAX_OUTPUT;
use crate::model::MAX_JOB_OUTPUT;
use crate::system::process_groups::TimeoutGroups;

/// Type of event that a script of `serf run` receives.
const JOB_EVENT: &str = "query";

/// Maximum output of a [`Kind::Keeper`] or [`Kind::Waiter`] process, in bytes. It covers the output of the script and
/// the rest of the encoded outcome.
const MAX_KEEPER_OUTPUT: usize = 2 * MAX_JOB_OUTPUT;

/// Purpose of a child process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Event handler, with the type of its event.
    Handler(&'static str),
    /// Handler of a plain query, whose time limit is the end of that query instead of `handler_timeout`.
    Query,
    /// Script of `serf run` that the agent runs directly, because it cannot use keeper processes.
    Job,
    /// Process that runs a script of `serf run` for the agent, and prints its outcome.
    Keeper,
    /// Script of `serf run` that a keeper runs. Only a keeper has an execution of this kind.
    KeptJob,
    /// Process that waits for the keeper that an earlier agent has started, and prints the outcome from the keeper's
    /// file.
    Waiter,
    /// Health check.
    Check,
    /// Script `start` of an election.
    Start,
    /// Script `stop` of an election.
    Stop,
}

/// Rules for one [`Kind`] of child process. [`Kind::rules`] has the table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    pub(super) output_limit: OutputLimit,
    pub(super) late_output: LateOutput,
    pub(super) outcome: OutcomeSource,
    /// Whether the script gets a [`Guard`](super::guard::Guard), and waits for it.
    pub(super) is_guarded: bool,
    /// Whether the start counts as a run of an event handler, which is logged if it is slow.
    pub(super) starts_handler: bool,
    pub(super) reporting: Reporting,
    /// The default limits of queries and of `stop` are only seconds, and nothing repeats these scripts. A longer limit
    /// that their author has set with `timeout` therefore wins.
    pub(super) at_time_limit: TimeoutGroups,
    pub(super) if_hanging: IfHanging,
    pub(super) at_exit: AtExit,
}

/// Maximum amount of output that is kept. If the script prints more, the beginning is dropped.
#[derive(Clone, Copy, Debug)]
pub(super) enum OutputLimit {
    /// Enough for a query response, and at least [`MAX_OUTPUT`].
    Response,
    Bytes(usize),
}

impl OutputLimit {
    /// Returns the limit in bytes, given the maximum size of a query response, if there is one.
    pub(super) fn bytes(self, response_limit: Option<usize>) -> usize {
        match self {
            OutputLimit::Response => response_limit.map_or(MAX_OUTPUT, |limit| limit.max(MAX_OUTPUT)),
            OutputLimit::Bytes(bytes) => bytes,
        }
    }
}

/// Treatment of the output that background processes write after the end of the script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LateOutput {
    /// The output is read and dropped.
    Discarded,
    /// The same, but only for a limited number of executions, because the agent repeats the script by itself.
    DiscardedUpToLimit,
}

/// Source from which the start and the outcome of the script are known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutcomeSource {
    /// The process is the script itself.
    ExitStatus,
    /// The process is a keeper or a waiter. It prints a marker when the script has started, and then the encoded
    /// outcome.
    KeeperOutput,
}

/// Way in which an operator learns how a script has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reporting {
    /// The timeout and the end are logged, with this type of event, and counted in the metrics of event handlers.
    Log(&'static str),
    /// The result is summarized in one line, which is shown in the status of the check or the election.
    Summary,
    /// The execution logs nothing. The agent logs the outcome when it receives it from the keeper process.
    OutcomeOnly,
}

/// Reaction to a process that survives SIGKILL, because it is blocked in the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IfHanging {
    /// The execution lasts as long as the process, so that the handler's next event keeps waiting.
    Wait,
    /// The execution ends, because the check or the election needs a result. The script is not started again while the
    /// process exists.
    GiveUp,
}

/// Treatment of a running execution when the agent stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AtExit {
    /// The script is interrupted at once, because its result is no longer announced.
    Interrupt,
    /// The script gets time to finish. Afterwards it continues alone, unless it has a time limit, which only the agent
    /// can enforce.
    DetachIfUnlimited,
    /// The script gets time to finish. Afterwards it continues alone, even with a time limit: it may be the upgrade
    /// that restarts the agent, and must not be left half done.
    Detach,
    /// The agent does not wait, because the next agent finds the outcome in the file of the job.
    HandOver,
}

impl Kind {
    /// Returns the rules for this kind.
    pub(super) fn rules(self) -> Rules {
        match self {
            Kind::Handler(event) => Rules {
                output_limit: OutputLimit::Response,
                late_output: LateOutput::Discarded,
                outcome: OutcomeSource::ExitStatus,
                is_guarded: false,
                starts_handler: true,
                reporting: Reporting::Log(event),
                at_time_limit: TimeoutGroups::Ended,
                if_hanging: IfHanging::Wait,
                at_exit: AtExit::DetachIfUnlimited,
            },
            Kind::Query => Rules { at_time_limit: TimeoutGroups::Spared, ..Kind::Handler("query").rules() },
            Kind::Job => Rules {
                output_limit: OutputLimit::Bytes(MAX_JOB_OUTPUT),
                late_output: LateOutput::Discarded,
                outcome: OutcomeSource::ExitStatus,
                is_guarded: false,
                starts_handler: true,
                reporting: Reporting::Log(JOB_EVENT),
                at_time_limit: TimeoutGroups::Ended,
                if_hanging: IfHanging::Wait,
                at_exit: AtExit::Detach,
            },
            Kind::Keeper => Rules {
                output_limit: OutputLimit::Bytes(MAX_KEEPER_OUTPUT),
                late_output: LateOutput::Discarded,
                outcome: OutcomeSource::KeeperOutput,
                is_guarded: false,
                starts_handler: true,
                reporting: Reporting::Log(JOB_EVENT),
                at_time_limit: TimeoutGroups::Ended,
                if_hanging: IfHanging::Wait,
                at_exit: AtExit::HandOver,
            },
            Kind::KeptJob => Rules {
                output_limit: OutputLimit::Bytes(MAX_JOB_OUTPUT),
                late_output: LateOutput::Discarded,
                outcome: OutcomeSource::ExitStatus,
                is_guarded: false,
                starts_handler: false,
                reporting: Reporting::OutcomeOnly,
                at_time_limit: TimeoutGroups::Ended,
                if_hanging: IfHanging::Wait,
                at_exit: AtExit::HandOver,
            },
            Kind::Waiter => Rules {
                output_limit: OutputLimit::Bytes(MAX_KEEPER_OUTPUT),
                late_output: LateOutput::Discarded,
                outcome: OutcomeSource::KeeperOutput,
                is_guarded: false,
                starts_handler: false,
                reporting: Reporting::Log(JOB_EVENT),
                at_time_limit: TimeoutGroups::Ended,
                if_hanging: IfHanging::Wait,
                at_exit: AtExit::HandOver,
            },
            Kind::Check => Rules {
                output_limit: OutputLimit::Response,
                late_output: LateOutput::DiscardedUpToLimit,
                outcome: OutcomeSource::ExitStatus,
                is_guarded: false,
                starts_handler: false,
                reporting: Reporting::Summary,
                at_time_limit: TimeoutGroups::Ended,
                if_hanging: IfHanging::GiveUp,
                at_exit: AtExit::Interrupt,
            },
            Kind::Stop => Rules { at_time_limit: TimeoutGroups::Spared, ..Kind::Check.rules() },
            Kind::Start => Rules { is_guarded: true, ..Kind::Check.rules() },
        }
    }
}

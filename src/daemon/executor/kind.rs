//! The kinds of child processes that the executor starts, and a table of the rules that differ between the kinds.

use super::output::MAX_OUTPUT;
use crate::model::MAX_JOB_OUTPUT;
use crate::system::process_groups::TimeoutGroups;

/// Event type that is reported for `serf run` scripts.
const JOB_EVENT: &str = "query";

/// Maximum output of a [`Kind::Keeper`] or [`Kind::Waiter`] process, in bytes. It covers the output of the script and
/// the rest of the encoded outcome.
const MAX_KEEPER_OUTPUT: usize = 2 * MAX_JOB_OUTPUT;

/// Purpose of a child process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Event handler, with the type of its event.
    Handler(&'static str),
    /// `serf run` script that the agent runs as its own child, because it cannot use a keeper process.
    Job,
    /// Keeper: a helper process that runs a `serf run` script on behalf of the agent, and prints the outcome.
    Keeper,
    /// `serf run` script that a `Keeper` process runs as its child. Keepers use the same execution code as the agent,
    /// and this kind occurs only inside them.
    KeptJob,
    /// Helper that a restarted agent uses to get the outcome of a `serf run` script that is still running. It waits for
    /// the script's `Keeper` to exit, and then prints the outcome from the job file.
    Waiter,
    /// Health check.
    Check,
    /// The `start` script of an election.
    Start,
    /// The `stop` script of an election.
    Stop,
}

/// Rules for one [`Kind`] of child process. [`Kind::rules`] has the table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    pub(super) output_limit: OutputLimit,
    pub(super) late_output: LateOutput,
    pub(super) outcome: OutcomeSource,
    /// Whether the script runs with a [`Guard`](super::guard::Guard), a process that kills it if the agent dies. Such a
    /// script stays blocked until the guard is running.
    pub(super) is_guarded: bool,
    /// Whether the execution is counted in the metric of event handler runs, and logged if it is slow.
    pub(super) starts_handler: bool,
    pub(super) reporting: Reporting,
    /// Whether programs that the script runs under the `timeout` command are also killed when the script exceeds its
    /// own time limit.
    ///
    /// If a `stop` script runs `timeout 300 ...`, the program is left running for its full 300 seconds, because ending
    /// it could leave the service running on two hosts.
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
    /// The output is discarded, but only a limited number of discarding processes may run per script. Each run of a
    /// script can leave one such process behind. Without a limit, they would pile up for scripts that run repeatedly,
    /// such as health checks.
    DiscardedUpToLimit,
}

/// How the agent detects that the script has started, and where it gets the outcome from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutcomeSource {
    /// The child process is the script itself, so its exit status is the outcome.
    ExitStatus,
    /// The child process is a `Kind::Keeper` or `Kind::Waiter` helper. It prints a marker once the script has started,
    /// and later the encoded outcome.
    KeeperOutput,
}

/// How the result of a script is reported to the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reporting {
    /// Timeouts and results are logged and counted in the event handler metrics. The value is the event type for the
    /// log line.
    Log(&'static str),
    /// The result is summarized in one line, which is shown in the status of the check or the election.
    Summary,
    /// Nothing is logged. This is used inside the helper process that supervises a `serf run` script. The helper passes
    /// the outcome to the agent, which logs it.
    OutcomeOnly,
}

/// Reaction to a process that survives SIGKILL, because it is blocked in the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IfHanging {
    /// Keep waiting until the process exits. The next event for this handler stays queued in the meantime.
    Wait,
    /// Treat the script as finished although its process still exists, because a health check or an election is waiting
    /// for the result. The script is not started again until that process has exited.
    GiveUp,
}

/// Treatment of a running execution when the agent stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AtExit {
    /// The script is interrupted immediately, because a stopping agent no longer publishes its result.
    Interrupt,
    /// The script gets a grace period to finish, and is then left running without the agent. A script with a time limit
    /// is terminated instead, because nothing would enforce the limit.
    DetachIfUnlimited,
    /// The script gets a grace period to finish, and is then left running even if it has a time limit. This protects an
    /// upgrade script that restarts the agent from being killed halfway through.
    Detach,
    /// The agent exits immediately and leaves the process running. After a restart, the agent reads the script's
    /// outcome from the job file.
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

//! Runs the `http` and `tcp` health checks. All functions are non-blocking, so a slow server cannot delay the other
//! work of the thread. Each attempt goes through these steps, which share one timeout:
//!
//! | file | step |
//! | --- | --- |
//! | `lookup` | resolves the name of the server |
//! | `connector` | connects to one of its addresses |
//! | `exchange` | sends the HTTP request, and receives the reply |
//! | `reply` | evaluates the reply, without I/O |

mod connector;
mod exchange;
mod lookup;
mod reply;

use crate::channel::Mailbox;
use crate::model::{JobResult, Moment, format_duration, problem};
use crate::tasks::{Check, CheckMethod, ExecutionEnd, NetworkAttempt, Protocol, ScriptId, ScriptInput};
use connector::Connector;
use exchange::Exchange;
use lookup::Lookups;
use mio::Registry;
use reply::Verdict;

pub(super) struct NetworkChecks {
    /// Attempts in progress, at most one per instance of a check.
    attempts: Vec<Attempt>,
    lookups: Lookups,
}

struct Attempt {
    task: NetworkAttempt,
    deadline: Moment,
    stage: Stage,
}

enum Stage {
    Resolving,
    Connecting(Connector),
    Requesting(Exchange),
    /// The result has already been reported. The rest of the body is read only so that the server does not log a broken
    /// pipe.
    Discarding(Exchange),
    Ended,
}

impl NetworkChecks {
    /// `mailbox` wakes the thread when a lookup has finished.
    pub(super) fn new(mailbox: Mailbox<ScriptInput>) -> NetworkChecks {
        NetworkChecks { attempts: Vec::new(), lookups: Lookups::new(mailbox) }
    }

    /// Drops the cached addresses of servers that none of `checks` uses any more.
    pub(super) fn configure(&mut self, checks: &[Check]) {
        self.lookups.retain_servers(|server| {
            checks
                .iter()
                .flat_map(Check::methods)
                .any(|method| matches!(method, CheckMethod::Network(it) if it.server == *server))
        });
    }

    /// Adds an attempt, which starts at the next poll. If the same instance is still reading the body of its previous
    /// reply, that connection is closed.
    pub(super) fn start(&mut self, task: NetworkAttempt, now: Moment) {
        self.attempts.retain(|attempt| attempt.task.id != task.id);
        let deadline = now + task.timeout;
        let stage = match task.endpoint.known_addresses() {
            Some(addresses) => {
                Stage::Connecting(Connector::new(&task.endpoint.server, addresses, deadline.since(now)))
            }
            None => Stage::Resolving,
        };
        self.attempts.push(Attempt { task, deadline, stage });
    }

    /// Cancels the running attempt of a check by making it time out at the next poll. The scheduler ignores the result.
    pub(super) fn interrupt(&mut self, id: &ScriptId) {
        for attempt in self.attempts.iter_mut().filter(|attempt| attempt.task.id == *id) {
            attempt.deadline = Moment::ZERO;
        }
    }

    /// Returns the time at which [`NetworkChecks::poll`] has to be called even if no event occurs.
    pub(super) fn deadline(&self) -> Moment {
        let deadline_of = |attempt: &Attempt| match &attempt.stage {
            Stage::Connecting(connector) => attempt.deadline.min(connector.deadline()),
            Stage::Resolving => attempt.deadline.min(self.lookups.fallback_time(&attempt.task)),
            _ => attempt.deadline,
        };
        self.attempts.iter().map(deadline_of).fold(Moment::NEVER, Moment::min)
    }

    /// Advances all attempts, and returns the new results.
    pub(super) fn poll(&mut self, registry: &Registry, now: Moment) -> Vec<(ScriptId, ExecutionEnd)> {
        self.lookups.collect_results();
        let mut ends = Vec::new();
        for attempt in &mut self.attempts {
            let verdict =
                attempt.advance(&mut self.lookups, registry, now).or_else(|| attempt.check_timeout(now));
            attempt.stage = match std::mem::replace(&mut attempt.stage, Stage::Ended) {
                stage if verdict.is_none() => stage,
                Stage::Requesting(exchange) => Stage::Discarding(exchange),
                _ => Stage::Ended,
            };
            ends.extend(verdict.map(|verdict| (attempt.task.id.clone(), to_execution_end(verdict))));
        }
        self.attempts.retain_mut(|attempt| match &mut attempt.stage {
            Stage::Discarding(exchange) => exchange.discard_body() && now < attempt.deadline,
            Stage::Ended => false,
            Stage::Resolving | Stage::Connecting(_) | Stage::Requesting(_) => true,
        });
        ends
    }
}

impl Attempt {
    /// Advances the attempt as far as possible without blocking. Returns the result of the check once it is known.
    fn advance(&mut self, lookups: &mut Lookups, registry: &Registry, now: Moment) -> Option<Verdict> {
        let endpoint = &self.task.endpoint;
        loop {
            let next = match &mut self.stage {
                Stage::Resolving => {
                    let addresses = lookups.resolve(&self.task, now)?;
                    addresses.map(|it| {
                        Stage::Connecting(Connector::new(&endpoint.server, it, self.deadline.since(now)))
                    })
                }
                Stage::Connecting(connector) => {
                    let stream = connector.poll(registry, now)?;
                    match &endpoint.protocol {
                        Protocol::Tcp => return Some(stream.map(|_| "connection accepted".into())),
                        Protocol::Http { request } => {
                            stream.map(|it| Stage::Requesting(Exchange::new(it, request)))
                        }
                    }
                }
                Stage::Requesting(exchange) => return exchange.poll(),
                Stage::Discarding(_) | Stage::Ended => return None,
            };
            match next {
                Ok(stage) => self.stage = stage,
                Err(why) => return Some(Err(why)),
            }
        }
    }

    fn check_timeout(&self, now: Moment) -> Option<Verdict> {
        if now < self.deadline {
            return None;
        }
        let time = format_duration(self.task.timeout);
        let why = match &self.stage {
            Stage::Resolving => {
                problem!("cannot resolve '{}': no response within {time}", self.task.endpoint.server.host)
            }
            Stage::Connecting(connector) => connector.explain_timeout(&time),
            Stage::Requesting(_) => problem!("no response within {time}"),
            Stage::Discarding(_) | Stage::Ended => return None,
        };
        Some(Err(why))
    }
}

/// Converts the result of an HTTP or TCP check to the result type of check scripts. A failed network check is always
/// `critical`, because only a script's exit status can signal `warning`.
fn to_execution_end(verdict: Verdict) -> ExecutionEnd {
    let (result, summary) = match verdict {
        Ok(summary) => (JobResult::Ok, summary),
        Err(why) => (JobResult::Failed, why.to_string()),
    };
    ExecutionEnd { outcome: result.with_message(""), summary, ..ExecutionEnd::default() }
}

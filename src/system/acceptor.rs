//! The loop that accepts connections, for all listeners of the agent.

use crate::model::Moment;
use std::io::{self, ErrorKind};
use std::time::Duration;

/// Maximum number of connections that are accepted in a row, before the thread serves its other clients.
const ACCEPTS_PER_TURN: usize = 8;
/// Delay before the next attempt after an error. The usual cause is a lack of file descriptors, and the system sends no
/// notification when descriptors become available again.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Minimum interval between two errors in the log.
const ERROR_INTERVAL: Duration = Duration::from_secs(60);

/// State of a non-blocking listener.
#[derive(Debug)]
pub(crate) struct Acceptor {
    /// Log target, and the word that log messages use for a connection (for example "a stream").
    labels: (&'static str, &'static str),
    /// Time at which to call [`Acceptor::accept`], or `NEVER` if no connection is waiting.
    pub(crate) deadline: Moment,
    /// Number of `accept` calls in the current iteration of the event loop.
    attempts: usize,
    next_error: Moment,
}

impl Acceptor {
    pub(crate) fn new(log_target: &'static str, noun: &'static str) -> Acceptor {
        Acceptor {
            labels: (log_target, noun),
            deadline: Moment::NEVER,
            attempts: 0,
            next_error: Moment::ZERO,
        }
    }

    /// Records that the listener is readable, so that accepting is due immediately.
    pub(crate) fn wake(&mut self) {
        self.deadline = Moment::ZERO;
    }

    /// Returns the next connection from `accept`. Returns `None` if no connection is waiting, during the backoff after
    /// an error, or when the limit for this iteration of the event loop is reached.
    pub(crate) fn accept<T>(&mut self, now: Moment, accept: impl Fn() -> io::Result<T>) -> Option<T> {
        while now >= self.deadline && self.attempts < ACCEPTS_PER_TURN {
            self.attempts += 1;
            match accept() {
                Ok(connection) => return Some(connection),
                Err(why) => self.handle_error(&why, now),
            }
        }
        self.attempts = 0;
        None
    }

    fn handle_error(&mut self, why: &io::Error, now: Moment) {
        match why.kind() {
            ErrorKind::WouldBlock => self.deadline = Moment::NEVER,
            ErrorKind::Interrupted | ErrorKind::ConnectionAborted => {}
            _ => {
                self.deadline = now + RETRY_DELAY;
                if now >= self.next_error {
                    self.next_error = now + ERROR_INTERVAL;
                    log::error!(target: self.labels.0, "Failed to accept {}: {why}", self.labels.1);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_is_accepted_in_turns_and_errors_delay_the_next_turn() {
        let mut acceptor = Acceptor::new("agent", "a client");
        let now = Moment::ZERO;
        assert_eq!(acceptor.accept(now, || Ok(())), None);
        acceptor.wake();
        for _ in 0..2 {
            assert_eq!(
                std::iter::from_fn(|| acceptor.accept(now, || Ok(()))).take(100).count(),
                ACCEPTS_PER_TURN
            );
        }
        let errors = [
            (ErrorKind::ConnectionAborted, now),
            (ErrorKind::Other, now + RETRY_DELAY),
            (ErrorKind::WouldBlock, Moment::NEVER),
        ];
        for (kind, deadline) in errors {
            assert_eq!(acceptor.accept::<()>(acceptor.deadline, || Err(kind.into())), None);
            assert_eq!(acceptor.deadline, deadline, "{kind}");
        }
    }
}

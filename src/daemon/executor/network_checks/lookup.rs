//! Resolves the names in checks. A lookup blocks and cannot be cancelled, so it has a thread, and can outlast its
//! attempt. The next attempt then waits for the same lookup, so that a silent name server cannot make threads pile up.
//!
//! The checks of all hosts share their name servers, and must not fail together with them. So an attempt falls back to
//! the last addresses of its server if the lookup is slow, or if no name server has answered.

use crate::agent::look_up_host;
use crate::channel::Mailbox;
use crate::config::NO_ANSWER;
use crate::model::{HostPort, Lock, Moment, Problem, problem};
use crate::system::thread::spawn_named;
use crate::tasks::{NetworkAttempt, ScriptId, ScriptInput};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Maximum time for which an attempt waits for a lookup, if earlier addresses are known.
const MAX_PATIENCE: Duration = Duration::from_secs(1);

struct Answer {
    check: ScriptId,
    server: HostPort,
    addresses: io::Result<Vec<SocketAddr>>,
}

pub(super) struct Lookups {
    /// Checks that have an unfinished lookup, each with the time at which it began.
    busy: Vec<(ScriptId, Moment)>,
    /// Answers from the threads. There is at most one for each check.
    inbox: Arc<Lock<Vec<Answer>>>,
    /// Answers for the current poll.
    answers: Vec<Answer>,
    /// Last addresses of each server.
    known: Vec<(HostPort, Vec<SocketAddr>)>,
    mailbox: Mailbox<ScriptInput>,
}

impl Lookups {
    pub(super) fn new(mailbox: Mailbox<ScriptInput>) -> Lookups {
        Lookups { busy: Vec::new(), inbox: Arc::default(), answers: Vec::new(), known: Vec::new(), mailbox }
    }

    /// Takes the new answers, and keeps their addresses even if no attempt waits for them any more.
    pub(super) fn collect_results(&mut self) {
        self.answers = std::mem::take(&mut *self.inbox.lock());
        self.busy.retain(|(check, _)| self.answers.iter().all(|answer| answer.check != *check));
        for Answer { server, addresses, .. } in &self.answers {
            if !addresses.as_ref().is_err_and(|why| why.kind() == NO_ANSWER) {
                self.known.retain(|(known, _)| known != server);
                self.known.extend(addresses.iter().map(|new| (server.clone(), new.clone())));
            }
        }
    }

    pub(super) fn retain_servers(&mut self, is_checked: impl Fn(&HostPort) -> bool) {
        self.known.retain(|(server, _)| is_checked(server));
    }

    fn last_addresses(&self, server: &HostPort) -> Option<&Vec<SocketAddr>> {
        self.known.iter().find(|(known, _)| known == server).map(|(_, addresses)| addresses)
    }

    /// Returns the time at which an attempt stops waiting for its lookup, and uses the last addresses.
    pub(super) fn fallback_time(&self, attempt: &NetworkAttempt) -> Moment {
        match self.busy.iter().find(|(check, _)| *check == attempt.id) {
            Some((_, began)) if self.last_addresses(&attempt.endpoint.server).is_some() => {
                *began + MAX_PATIENCE.min(attempt.timeout / 2)
            }
            _ => Moment::NEVER,
        }
    }

    /// Returns the addresses for an attempt, unless it has to wait. Starts a lookup if the check has none.
    pub(super) fn resolve(
        &mut self,
        attempt: &NetworkAttempt,
        now: Moment,
    ) -> Option<Result<Vec<SocketAddr>, Problem>> {
        let (check, server) = (&attempt.id, &attempt.endpoint.server);
        // A reload may have changed the server during the lookup.
        let addresses = match self.answers.iter().position(|it| it.check == *check && it.server == *server) {
            Some(at) => self.answers.swap_remove(at).addresses,
            None if self.busy.iter().any(|(busy, _)| busy == check) => {
                return self
                    .last_addresses(server)
                    .filter(|_| now >= self.fallback_time(attempt))
                    .cloned()
                    .map(Ok);
            }
            None => Err(self.start(check, server.clone(), now).err()?),
        };
        let explain = |why| problem!("cannot resolve '{}': {why}", server.host);
        Some(addresses.or_else(|why| self.last_addresses(server).cloned().ok_or_else(|| explain(why))))
    }

    fn start(&mut self, id: &ScriptId, server: HostPort, now: Moment) -> io::Result<()> {
        let check = id.clone();
        let inbox = Arc::clone(&self.inbox);
        let mailbox = self.mailbox.clone();
        spawn_named("serf-check-dns", move || {
            let addresses = look_up_host(&server.host, server.port);
            inbox.lock().push(Answer { check, server, addresses });
            mailbox.wake();
        })?;
        self.busy.push((id.clone(), now));
        Ok(())
    }
}

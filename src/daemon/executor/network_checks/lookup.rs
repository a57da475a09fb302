//! Resolves the names in checks. A lookup blocks and cannot be cancelled, so it has a thread, and can outlast its
//! attempt. The next attempt then waits for the same lookup, so that a silent name server cannot make threads pile up.

use crate::agent::look_up_host;
use crate::channel::Mailbox;
use crate::model::{HostPort, Lock, Problem, problem};
use crate::system::thread::spawn_named;
use crate::tasks::{ScriptId, ScriptInput};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

struct Answer {
    check: ScriptId,
    server: HostPort,
    addresses: io::Result<Vec<SocketAddr>>,
}

pub(super) struct Lookups {
    /// Checks that have an unfinished lookup.
    busy: Vec<ScriptId>,
    /// Answers from the threads. There is at most one for each check.
    inbox: Arc<Lock<Vec<Answer>>>,
    /// Answers for the current poll.
    answers: Vec<Answer>,
    mailbox: Mailbox<ScriptInput>,
}

impl Lookups {
    pub(super) fn new(mailbox: Mailbox<ScriptInput>) -> Lookups {
        Lookups { busy: Vec::new(), inbox: Arc::default(), answers: Vec::new(), mailbox }
    }

    /// Takes the new answers, and drops the earlier ones for which no attempt was waiting.
    pub(super) fn collect_results(&mut self) {
        self.answers = std::mem::take(&mut *self.inbox.lock());
        self.busy.retain(|check| self.answers.iter().all(|answer| answer.check != *check));
    }

    /// Returns the addresses of a server if they have arrived. Otherwise starts a lookup, unless the check has one.
    pub(super) fn resolve(
        &mut self,
        check: &ScriptId,
        server: &HostPort,
    ) -> Option<Result<Vec<SocketAddr>, Problem>> {
        // A reload may have changed the server during the lookup.
        let addresses = match self.answers.iter().position(|it| it.check == *check && it.server == *server) {
            Some(at) => self.answers.swap_remove(at).addresses,
            None if self.busy.contains(check) => return None,
            None => Err(self.start(check, server.clone()).err()?),
        };
        Some(addresses.map_err(|why| problem!("cannot resolve '{}': {why}", server.host)))
    }

    fn start(&mut self, id: &ScriptId, server: HostPort) -> io::Result<()> {
        let check = id.clone();
        let inbox = Arc::clone(&self.inbox);
        let mailbox = self.mailbox.clone();
        spawn_named("serf-check-dns", move || {
            let addresses = look_up_host(&server.host, server.port);
            inbox.lock().push(Answer { check, server, addresses });
            mailbox.wake();
        })?;
        self.busy.push(id.clone());
        Ok(())
    }
}

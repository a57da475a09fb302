//! Resolves the host names in health checks. A lookup blocks and cannot be cancelled, so each runs on its own thread
//! and may outlast the check attempt that started it. The next attempt then waits for the same lookup, so that threads
//! do not pile up when a name server is unresponsive.
//!
//! All hosts typically use the same name servers, and a DNS outage must not fail the checks of the whole cluster. An
//! attempt therefore falls back to the last known addresses if the lookup is slow or no name server answers. Addresses
//! that came from `/etc/hosts` are dropped as soon as a lookup no longer finds the name in that file.

use crate::agent::{is_in_hosts_file, look_up_host};
use crate::channel::Mailbox;
use crate::config::NO_ANSWER;
use crate::model::{HostPort, Lock, Moment, Problem, problem};
use crate::system::thread::spawn_named;
use crate::tasks::{NetworkAttempt, ScriptId, ScriptInput};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Maximum time to wait for a lookup before falling back to the last known addresses, if there are any.
const MAX_PATIENCE: Duration = Duration::from_secs(1);

/// Where a host name is looked up: in `/etc/hosts` or in DNS.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    HostsFile,
    NameServers,
}

/// Result of the last successful lookup of a server.
struct KnownServer {
    server: HostPort,
    source: Source,
    addresses: Vec<SocketAddr>,
    /// Whether a warning has been logged since the name servers stopped answering for this server.
    has_warned: bool,
}

struct Answer {
    check: ScriptId,
    server: HostPort,
    source: Source,
    addresses: io::Result<Vec<SocketAddr>>,
}

pub(super) struct Lookups {
    /// Checks with a lookup in progress, each with the start time of the lookup.
    busy: Vec<(ScriptId, Moment)>,
    /// Results that the lookup threads have delivered, at most one per instance of a check.
    inbox: Arc<Lock<Vec<Answer>>>,
    /// Results that were taken from `inbox` at the start of the current poll.
    answers: Vec<Answer>,
    known: Vec<KnownServer>,
    mailbox: Mailbox<ScriptInput>,
}

impl Lookups {
    pub(super) fn new(mailbox: Mailbox<ScriptInput>) -> Lookups {
        Lookups { busy: Vec::new(), inbox: Arc::default(), answers: Vec::new(), known: Vec::new(), mailbox }
    }

    /// Collects the results of finished lookups. Their addresses are cached even if the attempt that started the lookup
    /// has already ended.
    pub(super) fn collect_results(&mut self) {
        self.answers = std::mem::take(&mut *self.inbox.lock());
        self.busy.retain(|(check, _)| self.answers.iter().all(|answer| answer.check != *check));
        self.answers.iter().for_each(|answer| update_known_servers(&mut self.known, answer));
    }

    pub(super) fn retain_servers(&mut self, is_checked: impl Fn(&HostPort) -> bool) {
        self.known.retain(|known| is_checked(&known.server));
    }

    fn last_addresses(&self, server: &HostPort) -> Option<&Vec<SocketAddr>> {
        self.known.iter().find(|known| known.server == *server).map(|known| &known.addresses)
    }

    /// Returns the time at which an attempt stops waiting for its lookup and falls back to the last known addresses.
    pub(super) fn fallback_time(&self, attempt: &NetworkAttempt) -> Moment {
        match self.busy.iter().find(|(check, _)| *check == attempt.id) {
            Some((_, began)) if self.last_addresses(&attempt.endpoint.server).is_some() => {
                *began + MAX_PATIENCE.min(attempt.timeout / 2)
            }
            _ => Moment::NEVER,
        }
    }

    /// Returns the server's addresses, or `None` while the attempt must wait for a lookup. Starts a lookup if none is
    /// in progress for this check.
    pub(super) fn resolve(
        &mut self,
        attempt: &NetworkAttempt,
        now: Moment,
    ) -> Option<Result<Vec<SocketAddr>, Problem>> {
        let (check, server) = (&attempt.id, &attempt.endpoint.server);
        // Compare the server as well, because a reload may have changed the check's server during the lookup.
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
            let source = if is_in_hosts_file(&server.host) { Source::HostsFile } else { Source::NameServers };
            let addresses = look_up_host(&server.host, server.port);
            inbox.lock().push(Answer { check, server, source, addresses });
            mailbox.wake();
        })?;
        self.busy.push((id.clone(), now));
        Ok(())
    }
}

/// Updates the address cache with the result of a lookup. If no name server answered, addresses that were cached from
/// DNS are kept. Any other failure removes the server's entry.
fn update_known_servers(known: &mut Vec<KnownServer>, Answer { server, source, addresses, .. }: &Answer) {
    if let Err(why) = addresses
        && why.kind() == NO_ANSWER
        && let Some(last) =
            known.iter_mut().find(|it| it.server == *server && it.source == Source::NameServers)
    {
        if !std::mem::replace(&mut last.has_warned, true) {
            log::warn!(
                target: "agent",
                "Cannot resolve '{}': {why}. Checks use its last addresses until a name server answers",
                server.host
            );
        }
        return;
    }
    known.retain(|it| it.server != *server);
    if let Ok(addresses) = addresses {
        let addresses = addresses.clone();
        known.push(KnownServer { server: server.clone(), source: *source, addresses, has_warned: false });
    }
}

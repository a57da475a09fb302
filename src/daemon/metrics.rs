//! The thread `serf-metrics`, which sends metrics to statsd and statsite, and serves metrics and the status page over
//! HTTP (`daemon/http`). It exists only if one of these is configured.
//!
//! Architecture invariant: no other thread waits for `serf-metrics`. The thread resolves the host names of statsd and
//! statsite itself, and the system's resolver can block. During this time only the HTTP clients have to wait.

mod receiver;
mod statsd;
mod statsite;

use super::gauges;
use super::http::{HttpServer, HttpState, Router, Scope};
use crate::agent::Handle;
use crate::config::AgentConfig;
use crate::model::Moment;
use crate::rpc::ListBudget;
use crate::system::clock::Clock;
use crate::system::thread::{Actor, StopFlag, Thread, wait_for_events};
use crate::telemetry::report::StatsdReporter;
use crate::telemetry::{RateLimit, metrics};
use mio::{Events, Poll, Token, Waker};
use statsd::Statsd;
use statsite::Statsite;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const WAKER: Token = Token(0);
/// Poll token of the first HTTP socket. The other HTTP sockets have higher tokens.
const FIRST_HTTP_TOKEN: usize = 1;

/// Interval between reports to statsd and statsite, as in HashiCorp's Serf.
const INTERVAL: Duration = Duration::from_secs(10);
/// Delay until the first report. It is short, so that an operator can soon check the configuration.
const FIRST_REPORT_DELAY: Duration = Duration::from_secs(1);
/// Rate limit for warnings about statsd or statsite: the maximum number, and the period.
const WARNING_LIMIT: (u32, Duration) = (1, Duration::from_secs(60));

/// Starts the thread if statsd, statsite or an HTTP address is configured.
pub(crate) fn spawn(
    config: &AgentConfig,
    handle: Handle,
    http_state: HttpState,
    lists: ListBudget,
) -> io::Result<Option<Thread>> {
    let AgentConfig { statsd_addr, statsite_addr, metrics_addr, http_addr, .. } = config;
    if statsd_addr.is_none() && statsite_addr.is_none() && metrics_addr.is_none() && http_addr.is_none() {
        return Ok(None);
    }
    let (poll, clock) = (Poll::new()?, handle.clock());
    let waker = Waker::new(poll.registry(), WAKER)?;
    let addrs = metrics_addr.map(|addr| (addr, Scope::Metrics)).into_iter();
    let addrs: Vec<_> = addrs.chain(http_addr.map(|addr| (addr, Scope::All))).collect();
    let http = HttpServer::bind(&addrs, &poll, FIRST_HTTP_TOKEN)?;
    let auth_key = config.rpc_auth.clone().unwrap_or_default();
    exposure_warnings(*metrics_addr, *http_addr, &auth_key)
        .iter()
        .for_each(|warning| log::warn!(target: "agent", "{warning}"));
    let started = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    metrics::PROCESS_START.set(started.as_secs() as usize);
    let is_local = http_addr.is_some_and(|addr| addr.ip().is_loopback());
    http_state.set_auth_key(auth_key);
    let router = Router { handle, http_state, is_local, lists, clock };
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let actor = MetricsActor {
        poll,
        statsd: statsd_addr.clone().map(Statsd::new),
        statsite: statsite_addr.clone().map(Statsite::new),
        http,
        router,
        deltas: StatsdReporter::default(),
        host,
        next_report: clock.now() + FIRST_REPORT_DELAY,
        warning_limit: RateLimit::new(WARNING_LIMIT.0, WARNING_LIMIT.1),
        clock,
    };
    // Waking fails only if the poll is closed. In this case the thread has already ended.
    Thread::spawn(move || actor, move || drop(waker.wake())).map(Some)
}

/// Returns a warning for each HTTP or metrics listener that is exposed to other hosts.
fn exposure_warnings(metrics: Option<SocketAddr>, http: Option<SocketAddr>, auth_key: &str) -> Vec<String> {
    let is_exposed = |addr: &SocketAddr| !addr.ip().is_loopback();
    let metrics = metrics
        .filter(is_exposed)
        .map(|addr| format!("Metrics are served at {addr} to anyone who asks; nothing protects them there"));
    let http = http.filter(is_exposed).map(|addr| match auth_key {
        "" => format!(
            "HTTP is served at {addr}, beyond loopback, without rpc_auth: anyone who reaches it reads all names, \
             addresses and tags of this cluster"
        ),
        _ => format!(
            "HTTP is served at {addr}, beyond loopback, and not encrypted: anyone on the way reads rpc_auth, which \
             controls this agent"
        ),
    });
    metrics.into_iter().chain(http).collect()
}

struct MetricsActor {
    poll: Poll,
    statsd: Option<Statsd>,
    statsite: Option<Statsite>,
    http: HttpServer,
    router: Router,
    deltas: StatsdReporter,
    host: String,
    next_report: Moment,
    warning_limit: RateLimit<&'static str>,
    clock: Clock,
}

impl Actor for MetricsActor {
    const NAME: &'static str = "serf-metrics";

    /// Sends reports and serves HTTP until the thread is stopped, then sends a last report. The last report is lost if
    /// the lookup of a host name is still in progress.
    fn run(mut self: Box<Self>, stop: &StopFlag) {
        let mut events = Events::with_capacity(32);
        loop {
            let timeout = self.clock.time_until(self.deadline());
            if !wait_for_events(Self::NAME, &mut self.poll, &mut events, timeout) {
                return;
            }
            if stop.is_raised() {
                return self.send_report();
            }
            self.serve_http(&events);
            if self.has_statsd_or_statsite() && self.clock.now() >= self.next_report {
                self.send_report();
                self.next_report = self.clock.now() + INTERVAL;
            }
        }
    }
}

impl MetricsActor {
    fn has_statsd_or_statsite(&self) -> bool {
        self.statsd.is_some() || self.statsite.is_some()
    }

    fn deadline(&self) -> Moment {
        let report = if self.has_statsd_or_statsite() { self.next_report } else { Moment::NEVER };
        self.http.deadline().min(report)
    }

    fn serve_http(&mut self, events: &Events) {
        let now = self.clock.now();
        for event in events {
            if event.token() != WAKER {
                self.http.handle_ready_socket(event.token(), &self.poll, now, &self.router);
            }
        }
        self.http.tick(&self.poll, now, &self.router);
    }

    /// Sends the changes of the metrics since the last report to statsd and statsite.
    fn send_report(&mut self) {
        if !self.has_statsd_or_statsite() {
            return;
        }
        gauges::update_gauges(&self.router.handle);
        let lines = self.deltas.next_report(&self.host);
        let statsd = self.statsd.as_mut().map_or(Ok(()), |statsd| statsd.send(&lines));
        let statsite = self.statsite.as_mut().map_or(Ok(()), |statsite| statsite.send(&lines));
        for (receiver, sent) in [("statsd", statsd), ("statsite", statsite)] {
            if let Err(why) = sent
                && let Some(permit) = self.warning_limit.allow(receiver, "unsent", self.clock.now())
            {
                log::warn!(target: "agent", "Failed to send metrics to {receiver}: {why}{permit}");
            }
        }
    }
}

//! The thread `serf-metrics`, which sends metrics to statsd and statsite. It exists only if one of them is configured.
//!
//! Architecture invariant: no other thread waits for `serf-metrics`. The thread resolves the host names of statsd and
//! statsite itself, and the system's resolver can block.

mod receiver;
mod statsd;
mod statsite;

use super::gauges;
use crate::agent::Handle;
use crate::config::AgentConfig;
use crate::system::thread::{Actor, StopFlag, Thread};
use crate::telemetry::RateLimit;
use crate::telemetry::report::StatsdReporter;
use crossbeam_channel::{Receiver, bounded};
use statsd::Statsd;
use statsite::Statsite;
use std::io;
use std::time::Duration;

/// Interval between reports to statsd and statsite, as in HashiCorp's Serf.
const INTERVAL: Duration = Duration::from_secs(10);
/// Delay until the first report. It is short, so that an operator can soon check the configuration.
const FIRST_REPORT_DELAY: Duration = Duration::from_secs(1);
/// Rate limit for warnings about statsd or statsite: the maximum number, and the period.
const WARNING_LIMIT: (u32, Duration) = (1, Duration::from_secs(60));

/// Starts the thread if statsd or statsite is configured.
pub(crate) fn spawn(config: &AgentConfig, handle: Handle) -> io::Result<Option<Thread>> {
    let AgentConfig { statsd_addr, statsite_addr, .. } = config;
    if statsd_addr.is_none() && statsite_addr.is_none() {
        return Ok(None);
    }
    let (waker, woken) = bounded(1);
    let actor = MetricsActor {
        woken,
        statsd: statsd_addr.clone().map(Statsd::new),
        statsite: statsite_addr.clone().map(Statsite::new),
        handle,
        deltas: StatsdReporter::default(),
        host: rustix::system::uname().nodename().to_string_lossy().into_owned(),
        warning_limit: RateLimit::new(WARNING_LIMIT.0, WARNING_LIMIT.1),
    };
    Thread::spawn(move || actor, move || waker.try_send(()).unwrap_or_default()).map(Some)
}

struct MetricsActor {
    woken: Receiver<()>,
    statsd: Option<Statsd>,
    statsite: Option<Statsite>,
    handle: Handle,
    deltas: StatsdReporter,
    host: String,
    warning_limit: RateLimit<&'static str>,
}

impl Actor for MetricsActor {
    const NAME: &'static str = "serf-metrics";

    /// Sends reports until the thread is stopped, then sends a last report. The last report is lost if the lookup of a
    /// host name is still in progress.
    fn run(mut self: Box<Self>, stop: &StopFlag) {
        let mut delay = FIRST_REPORT_DELAY;
        while !stop.is_raised() && self.woken.recv_timeout(delay).is_err() {
            self.send_report();
            delay = INTERVAL;
        }
        self.send_report();
    }
}

impl MetricsActor {
    /// Sends the changes of the metrics since the last report to statsd and statsite.
    fn send_report(&mut self) {
        gauges::update_gauges(&self.handle);
        let lines = self.deltas.next_report(&self.host);
        let statsd = self.statsd.as_mut().map_or(Ok(()), |statsd| statsd.send(&lines));
        let statsite = self.statsite.as_mut().map_or(Ok(()), |statsite| statsite.send(&lines));
        for (receiver, sent) in [("statsd", statsd), ("statsite", statsite)] {
            if let Err(why) = sent
                && let Some(permit) = self.warning_limit.allow(receiver, "unsent", self.handle.clock().now())
            {
                log::warn!(target: "agent", "Failed to send metrics to {receiver}: {why}{permit}");
            }
        }
    }
}

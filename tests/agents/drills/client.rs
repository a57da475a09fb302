//! The client of a drill, which pings the floating address twenty times per second.

use crate::harness::RunningCommand;
use crate::harness::netns::Hosts;
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

/// Minimum time without a reply that counts as an outage. A planned handover is much shorter, and TCP hides it.
const MIN_OUTAGE: Duration = Duration::from_secs(1);

pub(super) struct Client(RunningCommand);

impl Client {
    pub(super) fn start(hosts: &Hosts, host: u8, address: IpAddr) -> Client {
        let [program, prefix @ ..] = hosts.command_prefix(host);
        let ping = ["ping", "-n", "-i", "0.05", &address.to_string()].map(String::from);
        Client(RunningCommand::watch(Path::new(&program), &[&prefix[..], &ping].concat()))
    }

    fn replies(&self) -> Vec<Instant> {
        let lines = self.0.timed_lines().into_iter();
        lines.filter(|(_, line)| line.contains("bytes from")).map(|(at, _)| at).collect()
    }

    pub(super) fn is_served(&self) -> bool {
        self.replies().last().is_some_and(|at| at.elapsed() < MIN_OUTAGE)
    }

    /// Returns the length of each outage since `start`.
    pub(super) fn outages_since(&self, start: Instant) -> Vec<Duration> {
        let mut times = vec![start];
        times.extend(self.replies().into_iter().filter(|at| *at > start));
        times.push(Instant::now());
        times.windows(2).map(|pair| pair[1] - pair[0]).filter(|gap| *gap >= MIN_OUTAGE).collect()
    }
}

//! Timing parameters and limits of the membership protocol, with memberlist's and Serf's defaults for each profile.

use crate::model::{Ceilings, Problem, problem};
use std::time::Duration;

/// Maximum number of active members, which limits the memory of the table. Gossip at the default intervals is suitable
/// only for much smaller clusters.
pub const MAX_ACTIVE: usize = 100_000;

/// Set of timing parameters for one kind of network (`-profile`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Profile {
    /// Network within a data centre or an office.
    #[default]
    Lan,
    /// Network between sites, with longer timeouts.
    Wan,
    /// Loopback interface or a single rack, with shorter timeouts.
    Local,
}

impl Profile {
    /// Returns the name of the profile, as used on the command line and in the banner.
    pub fn as_str(self) -> &'static str {
        match self {
            Profile::Lan => "lan",
            Profile::Wan => "wan",
            Profile::Local => "local",
        }
    }
}

impl std::str::FromStr for Profile {
    type Err = Problem;

    fn from_str(s: &str) -> Result<Self, Problem> {
        [Profile::Lan, Profile::Wan, Profile::Local]
            .into_iter()
            .find(|p| p.as_str().eq_ignore_ascii_case(s))
            .ok_or_else(|| problem!("Unknown profile: {s} (expected lan, wan or local)"))
    }
}

/// Timing parameters, fan-outs and multipliers of the membership protocol.
///
/// The defaults are those of memberlist's `DefaultLANConfig`, `DefaultWANConfig` and `DefaultLocalConfig` and of Serf's
/// `DefaultConfig`. The comments on the fields explain all differences.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// Profile whose defaults apply.
    pub profile: Profile,
    /// Target time for reporting an unresponsive host as failed. `None` if the setting `detection_time` is not used.
    /// See [`Config::with_detection_time`].
    pub detection_time: Option<Duration>,
    /// Time between two probes. The local health score extends it.
    pub probe_interval: Duration,
    /// Time to wait for a direct ack before sending indirect pings. Has to be less than `probe_interval`.
    pub probe_timeout: Duration,
    /// Number of members that receive an indirect ping request for a member that sent no ack (k in SWIM §3.1).
    pub indirect_checks: usize,
    /// Multiplier of the minimum suspicion timeout, which is `suspicion_mult` × log10(n) probe intervals.
    pub suspicion_mult: u32,
    /// Factor by which the maximum suspicion timeout exceeds the minimum. The maximum applies as long as no other
    /// member has confirmed the suspicion.
    pub suspicion_max_timeout_mult: u32,
    /// Time after which a member that refuses TCP connections is declared failed, provided that enough other members
    /// confirm the suspicion. A process that restarts within this time is not reported as failed. Zero disables this
    /// rule. memberlist has no such setting.
    pub crash_patience: Duration,
    /// Time between gossip ticks while broadcasts are queued.
    pub gossip_interval: Duration,
    /// Number of members that receive queued broadcasts on each gossip tick.
    pub gossip_nodes: usize,
    /// Time for which failed members still receive gossip, so that they can refute when they return.
    pub gossip_to_failed_time: Duration,
    /// Multiplier of the retransmit limit: each broadcast is sent `retransmit_mult` × ⌈log10(n+1)⌉ times.
    pub retransmit_mult: u32,
    /// Lower bound for the factor ⌈log10(n+1)⌉ in the retransmit limit. It adds retransmissions in small clusters,
    /// where memberlist sends each broadcast only 4 times. That is too few: a member misses such a broadcast with
    /// probability e⁻⁴ (about 2 %), so some are usually lost when 50 agents join at once.
    pub retransmit_min_scale: u32,
    /// Time between push/pulls with a random member. In clusters with HashiCorp agents, it grows with the number of
    /// members, see [`Config::scaled_push_pull_interval`].
    pub push_pull_interval: Duration,
    /// Timeout of a TCP operation, such as a push/pull.
    pub tcp_timeout: Duration,
    /// Time between attempts to reconnect to a failed member or to an unreachable seed.
    pub reconnect_interval: Duration,
    /// Time after which a failed member is removed from the table.
    pub reconnect_timeout: Duration,
    /// Time after which a member that left is removed from the table.
    pub tombstone_timeout: Duration,
    /// Time for which an intent about an unknown member is kept, in case the member's alive message arrives later.
    pub recent_intent_timeout: Duration,
    /// Whether the names of other members may contain only letters, digits, dashes and dots, and at most 128 bytes
    /// (`validate_node_names`).
    pub validate_names: bool,
    /// Maximum size of a datagram in bytes, including all headers.
    pub datagram_budget: usize,
    /// Whether this agent computes and sends network coordinates.
    pub coordinates: bool,
    /// Whether messages to HashiCorp agents may be compressed.
    pub compression: bool,
    /// Whether only members that support the native dialect are accepted.
    pub native_only: bool,
    /// Highest incarnations and Lamport times that are accepted from other members.
    pub ceilings: Ceilings,
}

impl Config {
    /// Returns the parameters of a profile.
    pub fn for_profile(profile: Profile) -> Config {
        let lan = Config {
            profile,
            detection_time: None,
            probe_interval: Duration::from_secs(1),
            probe_timeout: Duration::from_millis(500),
            indirect_checks: 3,
            suspicion_mult: 4,
            suspicion_max_timeout_mult: 6,
            crash_patience: Duration::from_secs(2),
            gossip_interval: Duration::from_millis(200),
            gossip_nodes: 3,
            gossip_to_failed_time: Duration::from_secs(30),
            retransmit_mult: 4,
            retransmit_min_scale: 3,
            push_pull_interval: Duration::from_secs(30),
            tcp_timeout: Duration::from_secs(10),
            reconnect_interval: Duration::from_secs(30),
            reconnect_timeout: Duration::from_hours(24),
            tombstone_timeout: Duration::from_hours(24),
            recent_intent_timeout: Duration::from_secs(300),
            validate_names: false,
            datagram_budget: 1400,
            coordinates: true,
            compression: true,
            native_only: false,
            ceilings: Ceilings::default(),
        };
        match profile {
            Profile::Lan => lan,
            Profile::Wan => Config {
                tcp_timeout: Duration::from_secs(30),
                suspicion_mult: 6,
                push_pull_interval: Duration::from_secs(60),
                probe_timeout: Duration::from_secs(3),
                probe_interval: Duration::from_secs(5),
                gossip_nodes: 4,
                gossip_interval: Duration::from_millis(500),
                gossip_to_failed_time: Duration::from_secs(60),
                ..lan
            },
            Profile::Local => Config {
                tcp_timeout: Duration::from_secs(1),
                indirect_checks: 1,
                retransmit_mult: 2,
                // This value gives a retransmit limit of 12, as in the other profiles. With a limit of 4, about one in
                // ten HashiCorp agents usually misses a broadcast, and has to wait for its next push/pull.
                retransmit_min_scale: 6,
                suspicion_mult: 3,
                push_pull_interval: Duration::from_secs(15),
                probe_timeout: Duration::from_millis(200),
                gossip_interval: Duration::from_millis(100),
                gossip_to_failed_time: Duration::from_secs(15),
                ..lan
            },
        }
    }

    /// Derives all timings of failure detection from `time`, the time within which an unresponsive host is usually
    /// reported as failed. A time of 5 s gives the timings of the profile `lan`.
    pub fn with_detection_time(self, time: Duration) -> Config {
        let probe_interval = time / 5;
        Config {
            detection_time: Some(time),
            probe_interval,
            probe_timeout: probe_interval / 2,
            suspicion_mult: self.suspicion_mult.min(4),
            crash_patience: probe_interval * 2,
            ..self
        }
    }

    /// Returns these parameters with failure detection slowed down to match the slowest member. `slowest` is the
    /// longest detection time of any other member, or `None` if some member announces no detection time. Detection is
    /// never slowed down beyond the default of the profile.
    pub fn with_slowest_detection_time(&self, slowest: Option<Duration>) -> Config {
        let default = Config::for_profile(self.profile);
        let slower = slowest.map(|time| default.clone().with_detection_time(time));
        let slower =
            slower.filter(|slower| slower.probe_interval < default.probe_interval).unwrap_or(default);
        if slower.probe_interval <= self.probe_interval {
            return self.clone();
        }
        // `crash_patience` defaults to two probe intervals, and then has to follow the new interval. Any other value
        // was set explicitly, and is kept.
        let is_derived = self.crash_patience == self.probe_interval * 2;
        Config {
            detection_time: slower.detection_time,
            probe_interval: slower.probe_interval,
            probe_timeout: slower.probe_timeout,
            suspicion_mult: slower.suspicion_mult,
            crash_patience: if is_derived { slower.crash_patience } else { self.crash_patience },
            ..self.clone()
        }
    }

    /// Returns the time to wait for an ack before sending a TCP ping as well. It is much shorter than the probe
    /// timeout, because a refused connection reveals a crashed process at once. No TCP ping is sent as long as acks
    /// arrive in time.
    pub fn tcp_ping_delay(&self) -> Duration {
        self.probe_timeout / 5
    }

    /// Returns the extra time that a distant member gets before the TCP ping is sent and before the probe fails.
    /// Without this allowance, every probe of a distant member would open a TCP connection.
    ///
    /// The allowance is twice the member's last `round_trip`, because latency varies on mobile links. It is capped so
    /// that the TCP ping is sent no later than the probe timeout.
    pub fn distance_allowance(&self, round_trip: Duration) -> Duration {
        (round_trip * 2).min(self.probe_timeout - self.tcp_ping_delay())
    }

    /// Returns how often each broadcast is sent in a cluster with `members` members (memberlist's `retransmitLimit`,
    /// with the minimum from `retransmit_min_scale`).
    pub fn retransmit_limit(&self, members: usize) -> u32 {
        let scale = ((members + 1) as f64).log10().ceil() as u32;
        self.retransmit_mult * scale.max(self.retransmit_min_scale)
    }

    /// Returns the minimum and maximum suspicion timeout in a cluster with `members` members (memberlist's
    /// `suspicionTimeout`; Lifeguard §IV-B).
    pub fn suspicion_timeouts(&self, members: usize) -> (Duration, Duration) {
        let scale = (members.max(1) as f64).log10().max(1.0);
        let min = self.probe_interval.mul_f64(f64::from(self.suspicion_mult) * scale);
        (min, min * self.suspicion_max_timeout_mult)
    }

    /// Returns the minimum and maximum suspicion timeout in a cluster where all members support tree broadcast.
    ///
    /// The minimum does not grow with the cluster, because tree broadcast delivers a refutation within milliseconds. It
    /// is at least 2.5 probe intervals. It is also at least `crash_patience`, the timeout for a host that refuses TCP
    /// connections. Missing acks are weaker evidence than a refusal, so they must not lead to a failure sooner.
    pub fn tree_suspicion_timeouts(&self, members: usize) -> (Duration, Duration) {
        let min = self.probe_interval.mul_f64((f64::from(self.suspicion_mult) - 1.5).max(2.5));
        (min.max(self.crash_patience), self.suspicion_timeouts(members).1)
    }

    /// Returns how long this agent waits for a refutation before it applies another member's dead message. The time is
    /// measured from the start of the suspicion. A refutation takes milliseconds, or up to a second if many datagrams
    /// are lost.
    pub fn refutation_time(&self) -> Duration {
        self.probe_interval.min(Duration::from_secs(1))
    }

    /// Returns the longest time for which a failed or left member stays listed.
    pub fn listing_time(&self) -> Duration {
        self.reconnect_timeout.max(self.tombstone_timeout)
    }

    /// Returns whether `time` is long enough for a member to fail or leave and then be reaped.
    pub(crate) fn may_reap_within(&self, time: Duration) -> bool {
        time >= self.reconnect_timeout.min(self.tombstone_timeout)
    }

    /// Returns how long the tombstone of a reaped member is kept in a cluster of the given size.
    ///
    /// The tombstone blocks stale alive messages from members that have missed the failure. It is kept until such a
    /// member has caught up. That can take two push/pull intervals (the first sync may fail) plus a full suspicion
    /// timeout. A suspended process can take even longer, so the result is at least `recent_intent_timeout`.
    pub fn reaped_retention(&self, members: usize) -> Duration {
        let convergence_time =
            self.scaled_push_pull_interval(members) * 2 + self.suspicion_timeouts(members).1;
        convergence_time.max(self.recent_intent_timeout)
    }

    /// Returns the time between push/pulls in a cluster with `members` members that contains HashiCorp agents. It grows
    /// by one interval each time the cluster doubles in size beyond 32 members (memberlist's `pushPullScale`).
    pub fn scaled_push_pull_interval(&self, members: usize) -> Duration {
        const THRESHOLD: f64 = 32.0;
        let n = members as f64;
        if n <= THRESHOLD {
            return self.push_pull_interval;
        }
        self.push_pull_interval * ((n.log2() - THRESHOLD.log2()).ceil() as u32 + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_scale_with_the_cluster_as_in_memberlist() {
        let lan = Config::for_profile(Profile::Lan);
        let limits: Vec<u32> = [1, 9, 10, 99, 999, 1000].map(|n| lan.retransmit_limit(n)).to_vec();
        assert_eq!(limits, [12, 12, 12, 12, 12, 16]);
        assert_eq!(Config::for_profile(Profile::Local).retransmit_limit(9), 12);
        assert_eq!(lan.suspicion_timeouts(5), (Duration::from_secs(4), Duration::from_secs(24)));
        assert_eq!(lan.suspicion_timeouts(100).0, Duration::from_secs(8));
        let periods = [1, 32, 33, 64, 65, 128].map(|n| lan.scaled_push_pull_interval(n).as_secs());
        assert_eq!(periods, [30, 30, 60, 60, 90, 90]);
        let memories = [5, 32, 1000].map(|n| lan.reaped_retention(n).as_secs());
        assert_eq!(memories, [300, 300, 432]);
    }

    #[test]
    fn detection_time_determines_all_timings_of_failure_detection() {
        let lan = Config::for_profile(Profile::Lan);
        let five = lan.clone().with_detection_time(Duration::from_secs(5));
        assert_eq!(five, Config { detection_time: Some(Duration::from_secs(5)), ..lan });
        for profile in [Profile::Lan, Profile::Wan, Profile::Local] {
            let config = Config::for_profile(profile).with_detection_time(Duration::from_secs(1));
            let timings = [config.probe_interval, config.probe_timeout, config.crash_patience];
            assert_eq!(timings.map(|time| time.as_millis()), [200, 100, 400], "{profile:?}");
            assert_eq!(config.tree_suspicion_timeouts(100).0, Duration::from_millis(500), "{profile:?}");
        }
    }

    #[test]
    fn another_member_extends_the_detection_time_up_to_the_default() {
        const S: fn(u64) -> Duration = Duration::from_secs;
        for profile in [Profile::Lan, Profile::Wan] {
            let default = Config::for_profile(profile);
            let fast = default.clone().with_detection_time(S(1));
            assert_eq!(fast.with_slowest_detection_time(None), default);
            assert_eq!(fast.with_slowest_detection_time(Some(S(600))), default);
            assert_eq!(
                fast.with_slowest_detection_time(Some(S(2))),
                default.clone().with_detection_time(S(2))
            );
            assert_eq!(fast.with_slowest_detection_time(Some(Duration::from_millis(500))), fast);
            let slow = default.clone().with_detection_time(S(60));
            assert_eq!(slow.with_slowest_detection_time(None), slow);
            let patient = Config { crash_patience: S(1), ..fast };
            assert_eq!(patient.with_slowest_detection_time(None), Config { crash_patience: S(1), ..default });
        }
    }

    #[test]
    fn profile_names_are_parsed() {
        for p in [Profile::Lan, Profile::Wan, Profile::Local] {
            assert_eq!(p.as_str().parse(), Ok(p));
        }
        assert_eq!("WAN".parse::<Profile>().ok(), Some(Profile::Wan));
        assert!("fast".parse::<Profile>().is_err());
        assert_eq!(Config::for_profile(Profile::Wan).probe_interval, Duration::from_secs(5));
        assert_eq!(Config::for_profile(Profile::Local).indirect_checks, 1);
    }
}

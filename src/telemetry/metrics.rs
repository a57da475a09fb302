//! All metrics of this process. Plain counters are declared in the module `counters`. Gauges, timers, samples and
//! counter families are declared here. The module `report` converts the metrics to text.

use super::counters;
use super::metric_types::{CounterFamily, Gauge, GaugeFamily, Metric, Sample, Value, metrics};

/// Prefix of all names that are sent to statsd and statsite, as in HashiCorp's Serf.
pub const SERVICE: &str = "serf-agent";

metrics! { GAUGES, Gauge(Gauge):
    ALIVE_MEMBERS = "members_alive" as "memberlist.node.instances.alive", "Members that are alive or leaving.";
    FAILED_MEMBERS = "members_dead" as "memberlist.node.instances.dead", "Members that have failed.";
    LEFT_MEMBERS = "members_gone" as "memberlist.node.instances.left", "Members that have left.";
    HEALTH_SCORE = "health_score" as "memberlist.health.score", "Health score of this agent. 0 is healthy; with higher values, the agent waits longer before it suspects others.";
    THREADS = "threads" as "runtime.num_goroutines", "Threads of this process.";
    RESIDENT_BYTES = "resident_bytes" as "runtime.sys_bytes", "Resident memory of this process.";
    SNAPSHOT_BYTES = "snapshot_bytes", "Size of the snapshot; 0 without one.";
    LOCAL_STATE_BYTES = "local_state_bytes" as "memberlist.size.local", "Size of the last state sent in a push/pull.";
}

metrics! { TIMERS, Timer(Sample):
    GOSSIP_TIME = "gossip_seconds" as "memberlist.gossip", "Duration of a gossip round.";
    PROBE_TIME = "probe_seconds" as "memberlist.probeNode", "Time from a probe to its ack or its timeout.";
    PUSH_PULL_TIME = "push_pull_seconds" as "memberlist.pushPullNode", "Duration of a push/pull that this agent started.";
    SCRIPT_TIME = "script_seconds" as "agent.invoke", "Time that an event handler script runs.";
    SNAPSHOT_APPEND_TIME = "snapshot_append_seconds" as "serf.snapshot.appendLine", "Duration of an append to the snapshot.";
    SNAPSHOT_COMPACT_TIME = "snapshot_compact_seconds" as "serf.snapshot.compact", "Duration of a rewrite of the snapshot.";
}

metrics! { SAMPLES, Sample(Sample):
    REMOTE_STATE_BYTES = "remote_state_bytes" as "memberlist.size.remote", "Size of a state received in a push/pull.";
    SERF_BYTES_RECEIVED = "serf_bytes_received" as "serf.msgs.received", "Size of an intent, event, query or response received in a datagram.";
    SERF_BYTES_SENT = "serf_bytes_sent" as "serf.msgs.sent", "Size of an intent, event, query or response sent in a datagram.";
    MEMBERSHIP_QUEUE = "membership_queue" as "memberlist.queue.broadcasts", "Membership broadcasts in the queue after a gossip round.";
    INTENT_QUEUE = "intent_queue" as "serf.queue.Intent", "Intents in the queue after a gossip round.";
    EVENT_QUEUE = "event_queue" as "serf.queue.Event", "User events in the queue after a gossip round.";
    QUERY_QUEUE = "query_queue" as "serf.queue.Query", "Queries in the queue after a gossip round.";
}

metrics! { FAMILIES, CounterFamily(CounterFamily):
    USER_EVENTS_BY_NAME = "user_events_by_name" as "serf.events", "User events seen for the first time, by name.";
    QUERIES_BY_NAME = "queries_by_name" as "serf.queries", "Queries seen for the first time, by name.";
    LEADER_CHANGES = "election_leader_changes", "New leaders that this voter has seen, by the name of the election.";
    ADDRESS_LAPSES = "election_address_lapses", "Times that this leader has lost its floating address without handing over, by the name of the election.";
}

metrics! { GAUGE_FAMILIES, GaugeFamily(GaugeFamily):
    ELECTION_ROLE = "election_role", "1 for the role of this member and 0 for the other roles, by the name of the election and the role.";
    ELECTION_VOTERS = "election_voters", "Size of the group, by the name of the election.";
    ELECTION_REACHABLE = "election_reachable_voters", "Voters that this member reaches, including itself, by the name of the election.";
    ADDRESS_CONFLICT = "election_address_conflict", "1 while a host that is not the leader answers for a floating address, by the name of the election.";
}

metrics! { SCRAPED_FAMILIES, ScrapedFamily(GaugeFamily):
    CHECK_STATE = "check_state", "1 for the value of the tag of a check of this member and 0 for the other values, by the name of the check and the state.";
    CONCERNS = "concerns", "Concerns that serf status reports on this member, by their kind.";
}

/// Processor time of this process, in milliseconds.
pub static PROCESS_CPU: Gauge = Gauge::new();
/// Number of open file descriptors.
pub static PROCESS_FILES: Gauge = Gauge::new();
/// Maximum number of open file descriptors.
pub static PROCESS_MAX_FILES: Gauge = Gauge::new();
/// Start time of this process, in seconds since 1970.
pub static PROCESS_START: Gauge = Gauge::new();

static PROCESS: [Metric; 6] = [
    prometheus_only_metric("serf_build_info", Value::Version, "Always 1. The label contains the version."),
    prometheus_only_metric(
        "process_cpu_seconds_total",
        Value::Process(&PROCESS_CPU, 1000.0),
        "Processor time that this process has used.",
    ),
    prometheus_only_metric(
        "process_resident_memory_bytes",
        Value::Process(&RESIDENT_BYTES, 1.0),
        "Resident memory of this process.",
    ),
    prometheus_only_metric(
        "process_open_fds",
        Value::Process(&PROCESS_FILES, 1.0),
        "Files and sockets that are open.",
    ),
    prometheus_only_metric(
        "process_max_fds",
        Value::Process(&PROCESS_MAX_FILES, 1.0),
        "Files and sockets that may be open.",
    ),
    prometheus_only_metric(
        "process_start_time_seconds",
        Value::Process(&PROCESS_START, 1.0),
        "When this process started, in seconds since 1970.",
    ),
];

const fn prometheus_only_metric(name: &'static str, value: Value, help: &'static str) -> Metric {
    Metric { name, serf_name: "", help, value }
}

/// Returns all metrics, in the order in which the manual lists them.
pub fn all() -> impl Iterator<Item = &'static Metric> {
    [counters::ALL, FAMILIES, GAUGES, GAUGE_FAMILIES, SCRAPED_FAMILIES, TIMERS, SAMPLES, &PROCESS]
        .into_iter()
        .flatten()
}

/// Returns a table of all metrics in Markdown.
pub fn markdown_table() -> Vec<String> {
    let head = ["| Prometheus | statsd, statsite, SIGUSR1 | kind | meaning |", "| --- | --- | --- | --- |"];
    let rows = all().map(|metric| {
        let suffix =
            if let Value::CounterFamily(_) | Value::GaugeFamily(_) = metric.value { ".NAME" } else { "" };
        let dotted = metric.statsd_name().map_or_default(|name| format!("`{SERVICE}.{name}{suffix}` "));
        format!("| `{}` | {dotted}| {} | {} |", metric.prometheus_name(), metric.type_name(), metric.help)
    });
    head.into_iter().map(str::to_string).chain(rows).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn names_are_unique_and_valid() {
        let names: Vec<_> = all().map(Metric::prometheus_name).collect();
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
        let is_family = |metric: &Metric| matches!(metric.value, Value::CounterFamily(_));
        let dotted: Vec<_> = all().filter_map(|m| Some((m.statsd_name()?, is_family(m)))).collect();
        assert_eq!(dotted.iter().collect::<BTreeSet<_>>().len(), dotted.len());
        for Metric { name, help, .. } in all() {
            assert!(name.bytes().all(|b| b.is_ascii_lowercase() || b == b'_'), "{name}");
            assert!(help.ends_with('.') && !help.contains(['|', '\n', '\\']), "{name}");
        }
    }
}

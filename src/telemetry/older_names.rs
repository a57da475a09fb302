//! Names that earlier releases used for metrics and for values in `serf info`. The old names are still reported
//! alongside the current ones, so that alerts and scripts continue to work.

/// Pairs of the old and the current name. Values in `serf info` are written as `group.name`.
const OLDER_NAMES: &[(&str, &str)] = &[
    ("events_told", "events_delivered"),
    ("queries_told", "queries_delivered"),
    ("refused_foreign", "refused_dialect"),
    ("talk_bytes_received", "serf_bytes_received"),
    ("runtime.resident_bytes", "native.resident_bytes"),
    ("runtime.threads", "native.threads"),
    ("serf.hashicorp_members", "native.speaking_hashicorp"),
    ("serf.incarnation", "native.incarnation"),
    ("serf.membership_queue", "native.membership_queue"),
    ("serf.native_members", "native.speaking_native"),
];

/// Returns the old names of a metric.
pub(crate) fn old_metric_names(name: &str) -> impl Iterator<Item = &'static str> {
    OLDER_NAMES.iter().filter(move |(_, current)| *current == name).map(|(old_name, _)| *old_name)
}

/// Returns the old and the current `[group, name]` of each renamed value in `serf info`.
pub(crate) fn renamed_stats() -> impl Iterator<Item = ([&'static str; 2], [&'static str; 2])> {
    let parts = |name: &'static str| name.split_once('.').map(|(group, key)| [group, key]);
    OLDER_NAMES.iter().filter_map(move |(old_name, current)| parts(old_name).zip(parts(current)))
}

//! Converts the metrics to text: for SIGUSR1 in the format of go-metrics, for statsd and statsite, and for Prometheus.
//! Does not send anything.

use super::metric_types::{LabelledValue, Sample, SampleSummary, Value};
use super::metrics::{SERVICE, all};
use super::timestamps::TimeFormatter;
use std::collections::HashMap;
use std::fmt::Write;
use std::time::SystemTime;

/// Returns all metrics, accumulated since the start of the process, one per line in the dump format of go-metrics.
/// Counters and samples that have recorded nothing are omitted.
pub fn format_dump(now: SystemTime) -> String {
    let timestamp = TimeFormatter::from_environment().go_timestamp(now);
    let [mut gauges, mut counters, mut samples] = [const { String::new() }; 3];
    for (dotted, reading) in read_statsd_metrics(sanitize_name) {
        let name = format!("{SERVICE}.{dotted}");
        match reading {
            Reading::Gauge(value) => gauges += &format!("[{timestamp}][G] '{name}': {value}.000\n"),
            Reading::Counter(0) => {}
            Reading::Counter(n) => {
                counters += &format!("[{timestamp}][C] '{name}': Count: {n} Sum: {n}.000\n")
            }
            Reading::Sample(sample) => {
                samples += &format_sample_line(&timestamp, &name, &sample.total_summary())
            }
        }
    }
    gauges + &counters + &samples
}

/// Value of a single metric, or of one counter or gauge of a family.
enum Reading {
    Counter(usize),
    Gauge(usize),
    Sample(&'static Sample),
}

/// Returns the dotted name and the value of each metric for statsd, statsite and the dump on SIGUSR1. A family is
/// returned once per label. `escape` is applied to the labels.
fn read_statsd_metrics(escape: fn(&str) -> String) -> Vec<(String, Reading)> {
    let mut readings = Vec::new();
    for metric in all() {
        let Some(name) = metric.statsd_name() else { continue };
        match metric.value {
            Value::Counter(counter) => readings.push((name, Reading::Counter(counter.value() as usize))),
            Value::Gauge(gauge) => readings.push((name, Reading::Gauge(gauge.value()))),
            Value::Timer(sample) | Value::Sample(sample) => readings.push((name, Reading::Sample(sample))),
            Value::CounterFamily(family) => {
                for (label, count) in family.counts() {
                    readings.push((format!("{name}.{}", escape(&label)), Reading::Counter(count)));
                }
            }
            Value::GaugeFamily(family) => {
                for LabelledValue { labels, value } in family.values().iter() {
                    let labels: Vec<String> = labels.iter().map(|(_, text)| escape(text)).collect();
                    readings.push((format!("{name}.{}", labels.join(".")), Reading::Gauge(*value)));
                }
            }
            Value::ScrapedFamily(_) | Value::Process(..) | Value::Version => {}
        }
    }
    readings
}

fn format_sample_line(timestamp: &str, name: &str, summary: &SampleSummary) -> String {
    let SampleSummary { count, sum, min, max, .. } = summary;
    let spread = match summary.stddev() {
        _ if *count == 0 => return String::new(),
        0.0 => String::new(),
        stddev => format!("Min: {min:.3} Mean: {:.3} Max: {max:.3} Stddev: {stddev:.3} ", summary.mean()),
    };
    format!("[{timestamp}][S] '{name}': Count: {count} {spread}Sum: {sum:.3}\n")
}

/// Maximum number of lines per timer or sample in a report. HashiCorp's agents send a line for each measurement,
/// without a limit.
const MAX_SAMPLE_LINES: u64 = 100;

/// State for calculating the increase of counters between two reports to statsd and statsite.
#[derive(Debug, Default)]
pub struct StatsdReporter {
    /// Values of the counters in the last report, by name.
    reported: HashMap<String, usize>,
}

impl StatsdReporter {
    /// Returns the lines of a report, without line feeds: the increase of each counter since the last report, all
    /// gauges, and the measurements since the last report. As in HashiCorp's Serf, the names of gauges contain the host
    /// name.
    pub fn next_report(&mut self, host: &str) -> Vec<String> {
        let mut lines = Vec::new();
        let host = escape_statsd(host);
        for (dotted, reading) in read_statsd_metrics(escape_statsd) {
            let name = format!("{SERVICE}.{dotted}");
            match reading {
                Reading::Counter(count) => self.push_counter_increase(name, count, &mut lines),
                Reading::Gauge(value) => lines.push(format!("{SERVICE}.{host}.{dotted}:{value}.000000|g")),
                Reading::Sample(sample) => {
                    push_sample_lines(&name, &sample.take_interval_summary(), &mut lines)
                }
            }
        }
        lines
    }

    fn push_counter_increase(&mut self, name: String, count: usize, lines: &mut Vec<String>) {
        let reported = self.reported.get(&name).copied().unwrap_or(0);
        // The wrapping subtraction is also correct if a 32-bit counter has restarted at zero.
        let increase = count.wrapping_sub(reported);
        if increase > 0 {
            lines.push(format!("{name}:{increase}.000000|c"));
            self.reported.insert(name, count);
        }
    }
}

/// Appends the statsd lines of a timer or sample.
///
/// statsd and statsite expect individual measurements, but the agent keeps only a summary. The function therefore
/// generates synthetic values with the same count, minimum, maximum and mean.
///
/// If there are more than [`MAX_SAMPLE_LINES`] measurements, each line represents n measurements and has the sample
/// rate 1/n. The number n is an integer, because statsite cannot count fractions of a measurement.
fn push_sample_lines(name: &str, summary: &SampleSummary, lines: &mut Vec<String>) {
    let SampleSummary { count, min, max, .. } = *summary;
    let measurements_per_line = count.div_ceil(MAX_SAMPLE_LINES).max(1);
    let number = count.div_ceil(measurements_per_line);
    let others = (number as f64 * summary.mean() - min - max) / (number as f64 - 2.0);
    for at in 0..number {
        let value = match at {
            0 => min,
            1 => max,
            _ => others.clamp(min, max),
        };
        let rate = match measurements_per_line.min(count - at * measurements_per_line) {
            1 => String::new(),
            several => format!("|@0.{:012}", 1_000_000_000_000 / several),
        };
        lines.push(format!("{name}:{value:.6}|ms{rate}"));
    }
}

/// Replaces control characters and statsd's separator characters in a name with underscores.
fn escape_statsd(text: &str) -> String {
    let plain = |c: char| if c.is_control() || ": |@#,".contains(c) { '_' } else { c };
    text.chars().map(plain).collect()
}

/// Replaces control characters and single quotes in a name with underscores.
fn sanitize_name(text: &str) -> String {
    text.chars().map(|c| if c.is_control() || c == '\'' { '_' } else { c }).collect()
}

/// Returns all metrics in the Prometheus text format, version 0.0.4.
pub fn format_prometheus() -> String {
    let mut out = String::with_capacity(16 * 1024);
    for metric in all() {
        let kind = match metric.value {
            Value::Timer(_) | Value::Sample(_) => "summary",
            _ => metric.type_name(),
        };
        let name = metric.prometheus_name();
        // Writing to a `String` cannot fail.
        let _ = writeln!(out, "# HELP {name} {}\n# TYPE {name} {kind}", metric.help);
        let _ = match metric.value {
            Value::Counter(counter) => writeln!(out, "{name} {}", counter.value()),
            Value::Gauge(gauge) => writeln!(out, "{name} {}", gauge.value()),
            Value::Process(gauge, parts) => writeln!(out, "{name} {}", gauge.value() as f64 / parts),
            Value::Version => writeln!(out, "{name}{{version=\"{}\"}} 1", env!("CARGO_PKG_VERSION")),
            Value::CounterFamily(family) => family.counts().iter().try_for_each(|(label, count)| {
                writeln!(out, "{name}{{name=\"{}\"}} {count}", escape_label(label))
            }),
            Value::GaugeFamily(family) | Value::ScrapedFamily(family) => {
                family.values().iter().try_for_each(|gauge| write_labelled_gauge(&mut out, &name, gauge))
            }
            Value::Timer(sample) => write_summary(&mut out, &name, &sample.total_summary(), 1000.0),
            Value::Sample(sample) => write_summary(&mut out, &name, &sample.total_summary(), 1.0),
        };
    }
    out
}

fn write_labelled_gauge(out: &mut String, name: &str, gauge: &LabelledValue) -> std::fmt::Result {
    let labels: Vec<String> =
        gauge.labels.iter().map(|(label, text)| format!("{label}=\"{}\"", escape_label(text))).collect();
    writeln!(out, "{name}{{{}}} {}", labels.join(","), gauge.value)
}

fn write_summary(out: &mut String, name: &str, summary: &SampleSummary, parts: f64) -> std::fmt::Result {
    writeln!(out, "{name}_sum {}\n{name}_count {}", summary.sum / parts, summary.count)
}

/// Escapes a label value as the Prometheus text format requires.
fn escape_label(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::{counters, metrics};
    use std::time::{Duration, UNIX_EPOCH};

    // All tests share the counters of the process, so these tests check the lines but not the values.

    #[test]
    fn dump_has_format_of_go_metrics() {
        counters::SUSPICIONS.inc();
        metrics::USER_EVENTS_BY_NAME.inc("dump'\nme");
        for ms in [1, 2, 4] {
            metrics::PROBE_TIME.record_time(Duration::from_millis(ms));
        }
        let text = format_dump(UNIX_EPOCH + Duration::from_secs(1_795_362_094));
        let line = |part: &str| {
            let found = text.lines().find(|line| line.contains(part));
            found.unwrap_or_else(|| panic!("no {part} in:\n{text}")).to_string()
        };
        let shape = line("'serf-agent.runtime.num_goroutines'");
        assert!(shape.starts_with("[2026-11-2") && shape.contains("][G] '"), "{shape}");
        assert!(line("'serf-agent.serf.suspicions'").contains("][C] '"));
        assert!(line("'serf-agent.serf.events.dump__me'").ends_with(": Count: 1 Sum: 1.000"));
        let sample = line("'serf-agent.memberlist.probeNode'");
        for part in ["][S] '", "Count: ", "Min: ", "Mean: ", "Max: ", "Stddev: ", "Sum: "] {
            assert!(sample.contains(part), "{sample}");
        }
        assert!(text.lines().all(|line| line.starts_with("[2026-11-2")));
    }

    #[test]
    fn statsd_receives_changes_since_last_report() {
        let mut deltas = StatsdReporter::default();
        let mut lines = Vec::new();
        for count in [3, 3, 5, usize::MAX, 1] {
            deltas.push_counter_increase("x".to_string(), count, &mut lines);
        }
        let big = usize::MAX - 5;
        assert_eq!(lines, ["x:3.000000|c", "x:2.000000|c", &format!("x:{big}.000000|c"), "x:2.000000|c"]);

        counters::CONFLICTS.inc();
        let lines = StatsdReporter::default().next_report("a host");
        assert!(lines.iter().any(|l| l.starts_with("serf-agent.serf.conflicts:") && l.ends_with("|c")));
        assert!(lines.iter().any(|l| l.starts_with("serf-agent.a_host.runtime.num_goroutines:")));
        assert!(lines.iter().all(|l| !l.contains([' ', '\n']) && l.len() < 300), "{lines:?}");
    }

    /// Aggregates the lines as a statsd or statsite server would. Returns the number of measurements, the minimum, the
    /// maximum and the mean.
    fn received(lines: &[String]) -> (u64, f64, f64, f64) {
        let mut number = 0;
        let mut values = Vec::new();
        for line in lines {
            let (value, rate) = line.strip_prefix("t:").unwrap().split_once("|ms").unwrap();
            values.push(value.parse::<f64>().unwrap());
            let rate = if rate.is_empty() { 1.0 } else { rate.strip_prefix("|@").unwrap().parse().unwrap() };
            number += (1.0 / rate) as u64;
        }
        values.sort_by(f64::total_cmp);
        (number, values[0], values[values.len() - 1], values.iter().sum::<f64>() / values.len() as f64)
    }

    #[test]
    fn receivers_calculate_correct_summary_of_samples() {
        let mut lines = Vec::new();
        push_sample_lines("t", &SampleSummary::default(), &mut lines);
        assert!(lines.is_empty());
        for count in (1..1000_u64).chain([99_999, 7_654_321]) {
            // All measurements except one are small.
            let min = 0.25;
            let max = if count == 1 { 0.25 } else { 8.0 };
            let sum = min + max * f64::from(count > 1) + 0.5 * count.saturating_sub(2) as f64;
            let mut lines = Vec::new();
            push_sample_lines(
                "t",
                &SampleSummary { count, sum, min, max, ..SampleSummary::default() },
                &mut lines,
            );
            let (number, lowest, highest, mean) = received(&lines);
            assert_eq!((number, lowest, highest), (count, min, max));
            assert!((mean - sum / count as f64).abs() < 1e-5, "{count}: {mean}");
            assert!(lines.len() as u64 == count || (50..=MAX_SAMPLE_LINES).contains(&(lines.len() as u64)));
        }
    }

    #[test]
    fn special_characters_in_names_are_escaped() {
        assert_eq!(escape_statsd("a:b c|d\n@é"), "a_b_c_d__é");
        assert_eq!(escape_label("a\"b\\c\nd"), "a\\\"b\\\\c\\nd");
    }

    #[test]
    fn prometheus_metrics_have_description_and_type() {
        metrics::QUERIES_BY_NAME.inc("load");
        let text = format_prometheus();
        for metric in all() {
            let head = format!("# HELP {0} {1}\n# TYPE {0} ", metric.prometheus_name(), metric.help);
            assert!(text.contains(&head), "{head}");
        }
        assert!(text.contains("\nserf_queries_by_name_total{name=\"load\"} "));
        assert!(text.contains("\nserf_gossip_seconds_count ") && text.contains("\nserf_threads "));
        assert!(text.contains("\nserf_build_info{version=\"") && text.contains("\nprocess_open_fds "));
        assert!(text.contains("\n# TYPE process_cpu_seconds_total counter\n"));
        assert!(text.ends_with('\n'));
    }
}

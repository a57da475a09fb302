//! Types for metrics: counters, gauges and samples, and the names under which they are reported.
//!
//! Recording a counter, a gauge or a sample never blocks, and does not allocate memory.

use crate::model::Lock;
use std::sync::MutexGuard;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Maximum number of different names in a [`CounterFamily`]. Further names are counted together as [`OTHERS`], because
/// names come from the network and could otherwise use up the memory.
const MAX_NAMES: usize = 64;
/// Label of the catch-all counter, which counts all new names once a [`CounterFamily`] is full.
const OTHERS: &str = "_other";
/// Maximum length of a name in a [`CounterFamily`], in bytes. Longer names are cut.
const MAX_NAME_LEN: usize = 64;

/// Counter that only increases.
///
/// The counter is pointer-sized, because the 32-bit MIPS processors in many routers have no 64-bit atomics. On these
/// processors, the counter wraps to zero at 2^32. Monitoring systems treat the wraparound like a restart of the agent.
#[derive(Debug)]
pub struct Counter(AtomicUsize);

impl Counter {
    pub(super) const fn new() -> Counter {
        Counter(AtomicUsize::new(0))
    }

    pub fn add(&self, n: usize) {
        self.0.fetch_add(n, Ordering::Relaxed);
    }

    pub fn inc(&self) {
        self.add(1);
    }

    /// Returns the current value.
    pub fn value(&self) -> u64 {
        self.0.load(Ordering::Relaxed) as u64
    }
}

/// Metric whose value can increase and decrease.
#[derive(Debug)]
pub struct Gauge(AtomicUsize);

impl Gauge {
    pub(super) const fn new() -> Gauge {
        Gauge(AtomicUsize::new(0))
    }

    pub fn set(&self, value: usize) {
        self.0.store(value, Ordering::Relaxed);
    }

    /// Returns the current value.
    pub fn value(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// Summary of a series of measurements.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct SampleSummary {
    /// Number of measurements.
    pub(super) count: u64,
    pub(super) sum: f64,
    pub(super) squares: f64,
    /// Smallest measurement, or 0 if there is none.
    pub(super) min: f64,
    /// Largest measurement, or 0 if there is none.
    pub(super) max: f64,
}

impl SampleSummary {
    const NONE: SampleSummary = SampleSummary { count: 0, sum: 0.0, squares: 0.0, min: 0.0, max: 0.0 };

    fn add(&mut self, value: f64) {
        (self.min, self.max) = match self.count {
            0 => (value, value),
            _ => (self.min.min(value), self.max.max(value)),
        };
        self.count += 1;
        self.sum += value;
        self.squares += value * value;
    }

    /// Returns the mean, or 0 if there are no measurements.
    pub(super) fn mean(&self) -> f64 {
        if self.count == 0 { 0.0 } else { self.sum / self.count as f64 }
    }

    /// Returns the standard deviation of the sample, or 0 if there are fewer than two measurements.
    pub(super) fn stddev(&self) -> f64 {
        if self.count < 2 {
            return 0.0;
        }
        let n = self.count as f64;
        // Rounding errors can make the variance slightly negative.
        ((n * self.squares - self.sum * self.sum) / (n * (n - 1.0))).max(0.0).sqrt()
    }
}

/// Two summaries of the same measurements: one since the start of the process, and one since the last report to statsd
/// and statsite.
#[derive(Debug)]
pub struct Sample(Lock<(SampleSummary, SampleSummary)>);

impl Sample {
    pub(super) const fn new() -> Sample {
        Sample(Lock::new((SampleSummary::NONE, SampleSummary::NONE)))
    }

    /// Records a measurement.
    ///
    /// Never blocks: if another thread is using the summary at the same moment, the measurement is lost. The lock is
    /// needed because some processors have no 64-bit atomics.
    fn record(&self, value: f64) {
        if let Some(mut summaries) = self.0.try_lock() {
            summaries.0.add(value);
            summaries.1.add(value);
        }
    }

    /// Records a duration in milliseconds, as in HashiCorp's Serf.
    pub fn record_time(&self, time: Duration) {
        self.record(time.as_secs_f64() * 1000.0);
    }

    pub fn record_size(&self, size: usize) {
        self.record(size as f64);
    }

    /// Returns the summary of all measurements since the start of the process.
    pub(super) fn total_summary(&self) -> SampleSummary {
        self.0.lock().0
    }

    /// Returns the summary of the measurements since the last call.
    pub(super) fn take_interval_summary(&self) -> SampleSummary {
        std::mem::take(&mut self.0.lock().1)
    }
}

/// Group of counters with one counter for each name of a user event, query or election.
#[derive(Debug)]
pub struct CounterFamily(Lock<Vec<(String, usize)>>);

impl CounterFamily {
    pub(super) const fn new() -> CounterFamily {
        CounterFamily(Lock::new(Vec::new()))
    }

    /// Increases the counter of a name by 1.
    pub fn inc(&self, name: &str) {
        self.add(name, 1);
    }

    /// Increases the counter of a name. Allocates memory only for new names.
    pub fn add(&self, name: &str, amount: usize) {
        let mut counts = self.0.lock();
        let mut name = &name[..name.floor_char_boundary(MAX_NAME_LEN)];
        if counts.len() >= MAX_NAMES && !counts.iter().any(|(known, _)| known == name) {
            name = OTHERS;
        }
        match counts.iter_mut().find(|(known, _)| known == name) {
            Some((_, count)) => *count = count.wrapping_add(amount),
            None => counts.push((name.to_string(), amount)),
        }
    }

    /// Returns all names and their counters, in the order in which the names first occurred. Names are never removed.
    pub(super) fn counts(&self) -> Vec<(String, usize)> {
        self.0.lock().clone()
    }
}

/// Group of gauges that differ in their labels, such as one gauge for each role in each election.
#[derive(Debug)]
pub struct GaugeFamily(Lock<Vec<LabelledValue>>);

/// Labels and value of a single gauge in a [`GaugeFamily`].
#[derive(Debug)]
pub struct LabelledValue {
    /// Names and values of the labels. For statsd, the values are appended to the name of the metric.
    pub(super) labels: Vec<(&'static str, String)>,
    pub(super) value: usize,
}

impl LabelledValue {
    pub fn new(labels: &[(&'static str, &str)], value: usize) -> LabelledValue {
        LabelledValue { labels: labels.iter().map(|(name, text)| (*name, text.to_string())).collect(), value }
    }
}

impl GaugeFamily {
    pub(super) const fn new() -> GaugeFamily {
        GaugeFamily(Lock::new(Vec::new()))
    }

    /// Replaces all gauges.
    pub fn set(&self, values: Vec<LabelledValue>) {
        *self.values() = values;
    }

    pub(super) fn values(&self) -> MutexGuard<'_, Vec<LabelledValue>> {
        self.0.lock()
    }
}

#[derive(Debug)]
pub struct Metric {
    /// Unique name, which consists of lower-case letters and underscores.
    pub name: &'static str,
    /// Name of the same metric in HashiCorp's Serf, or empty if there is none.
    pub(super) serf_name: &'static str,
    /// Description in one sentence.
    pub(super) help: &'static str,
    pub value: Value,
}

/// Type of a metric, with a reference to its value.
#[derive(Clone, Copy, Debug)]
pub enum Value {
    Counter(&'static Counter),
    Gauge(&'static Gauge),
    /// Durations in milliseconds. Prometheus receives them in seconds.
    Timer(&'static Sample),
    Sample(&'static Sample),
    CounterFamily(&'static CounterFamily),
    GaugeFamily(&'static GaugeFamily),
    /// Gauges that are computed only when Prometheus scrapes the agent. They are not sent to statsd or statsite.
    ScrapedFamily(&'static GaugeFamily),
    /// Process metric that only Prometheus receives, under the name that Prometheus client libraries use for it. The
    /// reported value is the gauge divided by the second field.
    Process(&'static Gauge, f64),
    /// Prometheus metric with the constant value 1, whose label contains the version of the program.
    Version,
}

impl Metric {
    /// Returns the dotted name of the metric, which is used for statsd, statsite and the dump on SIGUSR1. A metric that
    /// also exists in HashiCorp's Serf has the same name as there. Returns `None` for metrics that only Prometheus
    /// receives.
    pub fn statsd_name(&self) -> Option<String> {
        match self.value {
            Value::ScrapedFamily(_) | Value::Process(..) | Value::Version => None,
            _ if self.serf_name.is_empty() => Some(format!("serf.{}", self.name)),
            _ => Some(self.serf_name.to_string()),
        }
    }

    pub fn prometheus_name(&self) -> String {
        let name = self.name;
        match self.value {
            Value::Counter(_) | Value::CounterFamily(_) => format!("serf_{name}_total"),
            Value::Gauge(_)
            | Value::GaugeFamily(_)
            | Value::ScrapedFamily(_)
            | Value::Timer(_)
            | Value::Sample(_) => format!("serf_{name}"),
            Value::Process(..) | Value::Version => name.to_string(),
        }
    }

    /// Returns the type of the metric as the manual shows it.
    pub fn type_name(&self) -> &'static str {
        match self.value {
            Value::Counter(_) | Value::CounterFamily(_) => "counter",
            Value::Process(..) if self.name.ends_with("_total") => "counter",
            Value::Gauge(_)
            | Value::GaugeFamily(_)
            | Value::ScrapedFamily(_)
            | Value::Process(..)
            | Value::Version => "gauge",
            Value::Timer(_) => "timer",
            Value::Sample(_) => "sample",
        }
    }
}

/// Declares metrics of one type. Each row contains the identifier of the static, the name of the metric, optionally its
/// name in HashiCorp's Serf, and its description.
macro_rules! metrics {
    ($all:ident, $kind:ident($type:ident): $($constant:ident = $name:literal $(as $serf:literal)?, $help:literal;)+) => {
        $(#[doc = $help] pub static $constant: $type = $type::new();)+

        /// All metrics of this type, in the order of their declaration.
        pub static $all: &[Metric] =
            &[$(Metric { name: $name, serf_name: concat!($($serf)?), help: $help, value: Value::$kind(&$constant) }),+];
    };
}
pub(super) use metrics;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_summarized_in_total_and_per_interval() {
        static LOCAL: Sample = Sample::new();
        assert_eq!((LOCAL.total_summary().mean(), LOCAL.total_summary().stddev()), (0.0, 0.0));
        for value in [2, 4, 9] {
            LOCAL.record_size(value);
        }
        let all = LOCAL.total_summary();
        assert_eq!((all.count, all.sum, all.min, all.max, all.mean()), (3, 15.0, 2.0, 9.0, 5.0));
        assert!((all.stddev() - 13.0_f64.sqrt()).abs() < 1e-9, "{all:?}");
        assert_eq!(LOCAL.take_interval_summary(), all);
        LOCAL.record_size(1);
        let fresh = LOCAL.take_interval_summary();
        assert_eq!((fresh.count, fresh.min, fresh.max), (1, 1.0, 1.0));
        assert_eq!(LOCAL.total_summary().count, 4);
    }

    #[test]
    fn number_and_length_of_names_are_limited() {
        static LOCAL: CounterFamily = CounterFamily::new();
        for i in 0..1000 {
            LOCAL.inc(&format!("{i}-{}", "ü".repeat(100)));
        }
        let counts = LOCAL.counts();
        assert_eq!(counts.len(), MAX_NAMES + 1);
        assert!(counts.iter().all(|(name, _)| name.len() <= MAX_NAME_LEN));
        assert_eq!(counts.last(), Some(&(OTHERS.to_string(), 1000 - MAX_NAMES)));
        assert_eq!(counts.iter().map(|(_, n)| n).sum::<usize>(), 1000);
    }
}

//! Metrics as data. The hidden constructors serve the host and the agent.

use std::fmt;

use gossip_core::{Sample, SampleKind};

use crate::api::durations::Durations;

/// A metric with its current samples, as a handle's `metric_list` returns it.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
#[doc(alias = "MetricFamily")]
pub struct Metric {
    /// The name, following Prometheus conventions: snake case, a unit suffix, and `_total` for
    /// counters.
    pub name: &'static str,
    /// The help text.
    pub help: &'static str,
    /// Counter, gauge or histogram.
    pub kind: MetricKind,
    /// One sample per time series. The same series are present from the node's start on.
    pub samples: Vec<MetricSample>,
}

/// The type of a [`Metric`]. It is displayed as in the Prometheus text format, such as `counter`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum MetricKind {
    /// A total since the node's start, which only increases.
    Counter,
    /// A value that can increase and decrease.
    Gauge,
    /// A distribution since the node's start, in the series of a Prometheus histogram: cumulative
    /// `_bucket` counts whose label `le` rises to `+Inf`, then `_sum` and `_count`.
    Histogram,
}

/// The current value of one time series of a [`Metric`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct MetricSample {
    /// What the series appends to the metric's name: `_bucket`, `_sum` or `_count` in a histogram,
    /// and otherwise nothing.
    pub suffix: &'static str,
    /// The names and values of the labels.
    pub labels: Vec<(&'static str, String)>,
    /// The value, in the unit of the metric's name.
    pub value: f64,
}

impl fmt::Display for MetricKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        })
    }
}

impl MetricSample {
    const fn new(suffix: &'static str, value: f64) -> Self {
        Self {
            suffix,
            labels: Vec::new(),
            value,
        }
    }

    fn bucket(limit: String, count: u64) -> Self {
        Self {
            labels: vec![("le", limit)],
            ..Self::new("_bucket", float(count))
        }
    }
}

impl Metric {
    /// A gauge with one sample.
    #[doc(hidden)]
    #[must_use]
    pub fn gauge(name: &'static str, help: &'static str, value: f64) -> Self {
        Self {
            name,
            help,
            kind: MetricKind::Gauge,
            samples: vec![MetricSample::new("", value)],
        }
    }

    /// A counter with one sample.
    #[doc(hidden)]
    #[must_use]
    pub fn counter(name: &'static str, help: &'static str, value: f64) -> Self {
        Self {
            kind: MetricKind::Counter,
            ..Self::gauge(name, help, value)
        }
    }

    /// A latency histogram.
    #[doc(hidden)]
    #[must_use]
    pub fn histogram(name: &'static str, help: &'static str, times: Durations) -> Self {
        let mut samples: Vec<_> = times
            .within()
            .map(|(limit, count)| MetricSample::bucket(limit.as_secs_f64().to_string(), count))
            .collect();
        samples.extend([
            MetricSample::bucket("+Inf".to_owned(), times.count()),
            MetricSample::new("_sum", times.sum().as_secs_f64()),
            MetricSample::new("_count", float(times.count())),
        ]);
        Self {
            name,
            help,
            kind: MetricKind::Histogram,
            samples,
        }
    }

    /// Adds a label to every sample.
    #[doc(hidden)]
    #[must_use]
    pub fn of(mut self, label: &'static str, value: &str) -> Self {
        for sample in &mut self.samples {
            sample.labels.push((label, value.to_owned()));
        }
        self
    }

    pub(super) fn from_sample(sample: Sample) -> Self {
        let metric = match sample.kind {
            SampleKind::Counter => Self::counter(sample.name, sample.help, sample.value),
            SampleKind::Gauge => Self::gauge(sample.name, sample.help, sample.value),
        };
        match sample.label {
            Some((label, value)) => metric.of(label, value),
            None => metric,
        }
    }
}

/// Joins adjacent metrics of the same name into one that has all their samples.
#[must_use]
pub fn merged(parts: impl IntoIterator<Item = Metric>) -> Vec<Metric> {
    let mut metrics: Vec<Metric> = Vec::new();
    for part in parts {
        match metrics.last_mut() {
            Some(last) if last.name == part.name => last.samples.extend(part.samples),
            _ => metrics.push(part),
        }
    }
    metrics
}

/// A counter as the value of a sample.
#[must_use]
#[expect(
    clippy::as_conversions,
    reason = "a monitor holds floating-point numbers anyway"
)]
pub const fn float(number: u64) -> f64 {
    number as f64
}

/// A length as the value of a sample.
#[must_use]
pub fn count(number: usize) -> f64 {
    float(u64::try_from(number).unwrap_or(u64::MAX))
}

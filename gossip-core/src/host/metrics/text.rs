//! Samples and their Prometheus text format.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt::Write;

use crate::adapter::durations::Durations;
use crate::api::metrics::{Sample, SampleKind};

/// One sample with its metadata.
#[derive(Debug)]
pub struct Metric {
    /// The metric name.
    pub name: &'static str,
    /// The suffix of a histogram series, such as `_bucket`. Empty for other kinds.
    pub series: &'static str,
    /// The help text.
    pub help: &'static str,
    /// `counter`, `gauge` or `histogram`.
    pub kind: &'static str,
    /// The names and values of the labels.
    pub labels: Vec<(&'static str, String)>,
    /// The value, in the unit of the metric name.
    pub value: f64,
}

impl Metric {
    /// A value that can increase and decrease.
    #[must_use]
    pub const fn gauge(name: &'static str, help: &'static str, value: f64) -> Self {
        Self {
            name,
            series: "",
            help,
            kind: "gauge",
            labels: Vec::new(),
            value,
        }
    }

    /// A value that only increases.
    #[must_use]
    pub fn counter(name: &'static str, help: &'static str, value: f64) -> Self {
        Self {
            kind: "counter",
            ..Self::gauge(name, help, value)
        }
    }

    /// The bucket, sum and count series of a latency histogram.
    #[must_use]
    pub fn histogram(name: &'static str, help: &'static str, times: Durations) -> Vec<Self> {
        let series = |series, value| Self {
            series,
            kind: "histogram",
            ..Self::gauge(name, help, value)
        };
        let bucket = |limit: String, count| series("_bucket", float(count)).of("le", limit);
        let within = times.within();
        let mut all: Vec<_> = within
            .map(|(limit, count)| bucket(limit.as_secs_f64().to_string(), count))
            .collect();
        all.extend([
            bucket("+Inf".to_owned(), times.count()),
            series("_sum", times.sum().as_secs_f64()),
            series("_count", float(times.count())),
        ]);
        all
    }

    /// Adds a label.
    #[must_use]
    pub fn of(mut self, label: &'static str, value: impl Into<String>) -> Self {
        self.labels.push((label, value.into()));
        self
    }
}

impl From<Sample> for Metric {
    fn from(sample: Sample) -> Self {
        let label = sample.label.map(|(label, value)| (label, value.to_owned()));
        Self {
            name: sample.name,
            series: "",
            help: sample.help,
            kind: match sample.kind {
                SampleKind::Counter => "counter",
                SampleKind::Gauge => "gauge",
            },
            labels: label.into_iter().collect(),
            value: sample.value,
        }
    }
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

/// Renders the Prometheus text format, version 0.0.4.
#[must_use]
pub fn exposition(metrics: &[Metric]) -> String {
    let (mut text, mut described) = (String::new(), "");
    for metric in metrics {
        let Metric {
            name,
            series,
            help,
            kind,
            labels,
            value,
        } = metric;
        if *name != described {
            text.push_str(&format!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
            described = name;
        }
        let labels: Vec<_> = labels
            .iter()
            .map(|(label, value)| format!("{label}=\"{}\"", quoted(value)))
            .collect();
        let labels = match labels.as_slice() {
            [] => String::new(),
            some => format!("{{{}}}", some.join(",")),
        };
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{name}{series}{labels} {value}");
    }
    text
}

fn quoted(value: &str) -> String {
    let value = value.replace('\\', r"\\").replace('"', "\\\"");
    value.replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_is_described_once_and_its_labels_are_quoted() {
        let metrics = [
            Metric::gauge("a", "Some.", 1.5).of("of", "x\"y\\z\n"),
            Metric::gauge("a", "Some.", 2.0).of("of", "b").of("in", "c"),
            Metric::counter("b_total", "More.", 3.0),
        ];
        let expected = r#"# HELP a Some.
# TYPE a gauge
a{of="x\"y\\z\n"} 1.5
a{of="b",in="c"} 2
# HELP b_total More.
# TYPE b_total counter
b_total 3
"#;
        assert_eq!(exposition(&metrics), expected);
    }
}

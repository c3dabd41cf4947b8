//! The Prometheus text format.

use std::fmt::Write;

use super::list::Metric;

/// Renders the Prometheus text format, version 0.0.4.
#[must_use]
pub fn exposition(metrics: &[Metric]) -> String {
    let mut text = String::new();
    for metric in metrics {
        let name = metric.name;
        // Writing to a string cannot fail.
        let _ = writeln!(text, "# HELP {name} {}", metric.help);
        let _ = writeln!(text, "# TYPE {name} {}", metric.kind);
        for sample in &metric.samples {
            let labels = label_set(&sample.labels);
            let _ = writeln!(text, "{name}{}{labels} {}", sample.suffix, sample.value);
        }
    }
    text
}

fn label_set(labels: &[(&str, String)]) -> String {
    if labels.is_empty() {
        return String::new();
    }
    let pairs: Vec<_> = labels
        .iter()
        .map(|(label, value)| format!("{label}=\"{}\"", quoted(value)))
        .collect();
    format!("{{{}}}", pairs.join(","))
}

fn quoted(value: &str) -> String {
    let value = value.replace('\\', r"\\").replace('"', "\\\"");
    value.replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::list::merged;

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
        assert_eq!(exposition(&merged(metrics)), expected);
    }
}

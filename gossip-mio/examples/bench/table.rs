//! Formats the results as a Markdown table.

use crate::rows::Line;
use crate::stats::percentile;
use crate::trial::{Results, Side};

const MISSING: &str = "–";

pub(crate) fn render(lines: &[&Line], results: &Results, baseline: &str) -> String {
    let mut table = String::from(
        "| Measurement | Result | Beside | Its result | Ratio | Target |\n|---|---|---|---|---|---|\n",
    );
    for line in lines {
        let [subject, reference] =
            [line.subject, line.reference].map(|(figure, side)| results.samples(figure, side));
        let beside = match line.reference.1 {
            side if side == line.subject.1 => "itself",
            Side::Udp => "UDP",
            Side::Tcp => "TCP",
            Side::Baseline => baseline,
            Side::Redis => "Redis",
            Side::Serf => "Serf",
        };
        table += &format!(
            "| {} | {} | {beside} | {} | {} | {} |\n",
            line.label,
            cell(subject),
            cell(reference),
            ratio(subject, reference),
            line.target
        );
    }
    table
}

fn cell(samples: &[f64]) -> String {
    match [0, 50, 100].map(|percent| percentile(samples, percent).map(number)) {
        [_, Some(median), _] if samples.len() == 1 => median,
        [Some(min), Some(median), Some(max)] => format!("{median} ({min}–{max})"),
        _ => MISSING.to_owned(),
    }
}

/// The ratio of the medians.
fn ratio(subject: &[f64], reference: &[f64]) -> String {
    match (percentile(subject, 50), percentile(reference, 50)) {
        (Some(subject), Some(reference)) if (subject / reference).is_finite() => {
            format!("{:.2}×", subject / reference)
        }
        _ => MISSING.to_owned(),
    }
}

/// Three significant digits, or a whole number with thousands separators.
fn number(value: f64) -> String {
    if value.is_infinite() {
        return String::from("∞");
    }
    if value < 100.0 {
        let decimals = if value < 10.0 { 2 } else { 1 };
        return format!("{value:.decimals$}");
    }
    let mut digits = format!("{value:.0}");
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    digits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_shows_the_median_and_the_range() {
        assert_eq!(cell(&[1_234_567.0, 4.567, 123.4]), "123 (4.57–1,234,567)");
        assert_eq!(cell(&[f64::INFINITY, 12.34, 1000.0]), "1,000 (12.3–∞)");
        assert_eq!(cell(&[2.0]), "2.00");
        assert_eq!(cell(&[]), MISSING);
    }

    #[test]
    fn a_ratio_is_missing_without_a_nonzero_baseline() {
        assert_eq!(ratio(&[9.0, 3.0, 1.0], &[2.0]), "1.50×");
        assert_eq!(ratio(&[3.0], &[]), MISSING);
        assert_eq!(ratio(&[3.0], &[0.0]), MISSING);
    }
}

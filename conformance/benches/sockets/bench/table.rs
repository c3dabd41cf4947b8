//! Formats the results as one Markdown table per peer.

use gossip_bench::stats::{number, percentile};

use crate::rows::{Line, Series};
use crate::trial::Side;

const MISSING: &str = "–";

pub(crate) fn render(plan: &[Series], baseline: &str) -> String {
    let peers = [
        (Side::Redis, "Redis"),
        (Side::RedisTls, "Redis with TLS"),
        (Side::Serf, "Serf"),
        (Side::Baseline, baseline),
        (Side::Udp, "Itself"),
    ];
    let mut tables = String::new();
    for (peer, name) in peers {
        let rows: String = plan
            .iter()
            .flat_map(|series| {
                series
                    .lines
                    .iter()
                    .filter_map(move |line| row(series, line, peer))
            })
            .collect();
        if !rows.is_empty() {
            tables += &format!("| | gossip | {name} | Ratio | Target |\n");
            tables += &format!("|---|---|---|---|---|\n{rows}\n");
        }
    }
    tables
}

/// The row in a peer's table. If none of a line's peers ran, it appears in that of the first.
fn row(series: &Series, line: &Line, peer: Side) -> Option<String> {
    let (_, target) = line.peers.iter().find(|(side, _)| *side == peer)?;
    let is_alone = !line
        .peers
        .iter()
        .any(|(side, _)| series.sides.contains(side));
    let is_shown = series.sides.contains(&peer) || (is_alone && line.peers.first()?.0 == peer);
    let ours = series.results.samples(line.figure, line.side);
    let theirs = series.results.samples(line.peer_figure, peer);
    let cells = [cell(ours), cell(theirs), ratio(ours, theirs)].join(" | ");
    is_shown.then(|| format!("| {} | {cells} | {target} |\n", line.label))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::{LINES, plan};

    #[test]
    fn each_peer_that_ran_has_its_own_table() {
        let tables = |sides: &[Side]| {
            let mut plan = plan(&[&LINES[0]], |side| sides.contains(&side));
            for (side, cpu) in sides.iter().zip([1.0, 2.0, 4.0]) {
                plan[0].results.add(*side, &[("cpu", cpu)]);
            }
            let text = render(&plan, "old");
            Vec::from_iter(text.split_terminator("\n\n").map(str::to_owned))
        };
        let [tls, old] = tables(&[Side::Udp, Side::RedisTls, Side::Baseline])
            .try_into()
            .unwrap();
        assert!(tls.contains("with TLS") && tls.contains("0.50×"), "{tls}");
        assert!(old.contains("| old |") && old.contains("0.25×"), "{old}");
        let [alone] = tables(&[Side::Udp]).try_into().unwrap();
        assert!(alone.contains("| 1.00 | – | – |"), "{alone}");
    }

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

//! The figures of the book in `docs`: curves and tables.

use std::error::Error;
use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::time::Duration;

use conformance::scenario::{
    Clock, Curve, Figure, Gauges, Load, Panel, Place, Report, Scenario, Setup, Spread, Steady,
    Target,
};
use gossip_core::{Config, Dissemination, Mode};

use super::plot;

/// The ways in which news can travel, as the book calls them.
const WAYS: [(&str, Mode, Dissemination); 4] = [
    ("push", Mode::Push, Dissemination::Periodic),
    ("pull", Mode::Pull, Dissemination::Periodic),
    ("push-pull", Mode::PushPull, Dissemination::Periodic),
    (
        "push-pull, and eager push",
        Mode::PushPull,
        Dissemination::Eager,
    ),
];

/// How long clusters have to come to rest.
const WARM_UP: Duration = Duration::from_secs(20);

/// Writes in each run, one after the other.
const WRITES: u32 = 10;

/// Bytes of a value in the sizing table.
const VALUE: usize = 100;

type Written = Result<(), Box<dyn Error>>;

/// Writes all figures into this folder. It holds `phi.csv`, a recorded trace, from which `phi.svg` is drawn.
pub(crate) fn write(folder: &Path, gauges: Gauges) -> Written {
    phi(folder)?;
    spread(folder)?;
    loss(folder)?;
    sizing(folder, gauges)
}

/// Phi over time, as the trace has it, with both thresholds.
fn phi(folder: &Path) -> Written {
    let trace = fs::read_to_string(folder.join("phi.csv"))?;
    let points = trace.lines().skip(1).map(|line| {
        let mut columns = line.split(',');
        let (seconds, phi) = columns
            .next()
            .zip(columns.next())
            .ok_or("phi.csv: SECONDS,PHI,STATUS")?;
        Ok((seconds.parse()?, phi.parse()?))
    });
    let points: Vec<(f64, f64)> = points.collect::<Result<_, Box<dyn Error>>>()?;
    let end = points.last().map_or(0.0, |(seconds, _)| *seconds);
    let config = Config::lan();
    let level = |phi| vec![(0.0, phi), (end, phi)];
    let panel = Panel::new("Phi of a neighbour", "s", "phi")
        .with("phi", points)
        .with("phi_suspect", level(config.phi_suspect))
        .with("phi_convict", level(config.phi_convict));
    plot::draw(&folder.join("phi.svg"), &[vec![panel]])
}

/// How a write reaches all nodes: one curve for each way, and a table of rounds.
fn spread(folder: &Path) -> Written {
    let mut table = String::from(
        "| nodes | | rounds, mean | rounds, most | datagrams with the news, for each node |\n|---|---|---|---|---|\n",
    );
    let mut curves = Panel::default();
    for nodes in [10, 100, 300] {
        for (way, mode, dissemination) in WAYS {
            let setup = Setup {
                nodes,
                mode,
                dissemination,
                ..Setup::default()
            };
            let (report, panel) = play(&write_once(WRITES), &setup, Gauges::default())?;
            writeln!(
                table,
                "| {nodes} | {way} | {} | {} | {} |",
                text(&report, "rounds_mean", 2),
                text(&report, "rounds_max", 2),
                text(&report, "payloads_per_node", 1)
            )?;
            if nodes == 300 {
                curves.title = "300 nodes: share that knows";
                (curves.x, curves.y) = ("rounds after the write", panel.y);
                curves
                    .curves
                    .extend(panel.curves.into_iter().map(|curve| Curve {
                        name: way.to_owned(),
                        ..curve
                    }));
            }
        }
    }
    fs::write(folder.join("rounds.md"), table)?;
    plot::draw(&folder.join("spread.svg"), &[vec![curves]])
}

/// What loss does to each way.
fn loss(folder: &Path) -> Written {
    let mut panel = Panel::new(
        "100 nodes: rounds until the last node knows",
        "% of datagrams lost",
        "rounds, mean",
    );
    for (way, mode, dissemination) in WAYS {
        let mut points = Vec::new();
        for percent in [0, 10, 30, 50] {
            let percent = f64::from(percent);
            let setup = Setup {
                mode,
                dissemination,
                loss: percent / 100.0,
                ..Setup::default()
            };
            let (report, _) = play(&write_once(WRITES), &setup, Gauges::default())?;
            points.extend(number(&report, "rounds_mean").map(|rounds| (percent, rounds)));
        }
        panel = panel.with(way, points);
    }
    plot::draw(&folder.join("loss.svg"), &[vec![panel]])
}

/// What a node needs, by the size of its cluster and by how much is written.
fn sizing(folder: &Path, gauges: Gauges) -> Written {
    let mut table = String::from(
        "| nodes | writes a second, in all | bytes a second, sent by each node | datagrams a second | one core | memory of a node |\n\
         |---|---|---|---|---|---|\n",
    );
    for (nodes, rates) in [
        (10, &[100.0, 1000.0][..]),
        (100, &[10.0, 100.0, 1000.0]),
        (1000, &[10.0]),
    ] {
        let setup = Setup {
            nodes,
            ..Setup::default()
        };
        let steady = Scenario::Steady(Steady {
            warm_up: WARM_UP,
            lasts: Duration::from_secs(30),
        });
        let (rest, _) = play(&steady, &setup, gauges)?;
        let at_rest = number(&rest, "bytes_per_node_per_s").unwrap_or(0.0);
        let memory = number(&rest, "heap_bytes_per_member").unwrap_or(0.0) * f64::from(nodes);
        let core = number(&rest, "cpu_us_per_node_per_s").unwrap_or(0.0);
        writeln!(
            table,
            "| {nodes} | 0 | {at_rest:.0} | {} | {:.2} % | {:.0} kB |",
            text(&rest, "datagrams_per_node_per_s", 0),
            core / 1e4,
            memory / 1e3
        )?;
        for &rate in rates {
            let load = Scenario::Load(Load {
                warm_up: WARM_UP,
                rate,
                value: VALUE,
                keys: 2000,
                one_at_a_time: false,
                to: Target::Map,
                lasts: Duration::from_secs(10),
            });
            let (report, _) = play(&load, &setup, Gauges::default())?;
            let written = rate * f64::from(u32::try_from(VALUE)?);
            let each = number(&report, "bytes_per_written_byte_and_node").unwrap_or(0.0);
            let core = number(&report, "cpu_us_per_node_and_write").unwrap_or(0.0) * rate;
            writeln!(
                table,
                "| {nodes} | {rate} | {:.0} | {} | {:.2} % | and the map |",
                at_rest + each * written,
                text(&report, "datagrams_per_node_per_s", 0),
                core / 1e4
            )?;
        }
    }
    Ok(fs::write(folder.join("sizing.md"), table)?)
}

/// So many writes, one after the other, each by another node.
const fn write_once(writes: u32) -> Scenario {
    Scenario::Spread(Spread {
        warm_up: WARM_UP,
        writes,
        to: Place::Attribute,
        limit: Duration::from_secs(120),
    })
}

/// Plays a scenario once. Its figures, and its first curves.
fn play(
    scenario: &Scenario,
    setup: &Setup,
    gauges: Gauges,
) -> Result<(Report, Panel), Box<dyn Error>> {
    eprintln!("{}, {} nodes", scenario.name(), setup.nodes);
    let outcome = scenario
        .play(setup, &Clock::default(), gauges)
        .map_err(|error| error.to_string())?;
    if let Some(finding) = outcome.findings.first() {
        return Err(finding.to_string().into());
    }
    let panel = outcome.panels.into_iter().next().unwrap_or_default();
    Ok((outcome.report, panel))
}

fn number(report: &Report, key: &str) -> Option<f64> {
    match report.figure(key) {
        Some(Figure::Real(figure)) => Some(*figure),
        _ => None,
    }
}

fn text(report: &Report, key: &str, digits: usize) -> String {
    number(report, key).map_or_else(|| "-".to_owned(), |figure| format!("{figure:.digits$}"))
}

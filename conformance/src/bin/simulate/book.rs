//! Generates the plots in `docs/figures`, and prints two tables of the benchmarks.

use std::error::Error;
use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;
use conformance::scenario::{
    Backlog, BacklogCause, Clock, Curve, Figure, Gauges, Load, Panel, Place, Report, Scenario,
    Setup, Spread, Steady, Target,
};
use gossip_core::{Config, Dissemination, Mode};
use plotters::chart::SeriesLabelPosition;

use super::plot::{self, Layout};

/// The dissemination modes, with their labels.
const MODES: [(&str, Mode, Dissemination); 4] = [
    ("push", Mode::Push, Dissemination::Periodic),
    ("pull", Mode::Pull, Dissemination::Periodic),
    ("push-pull", Mode::PushPull, Dissemination::Periodic),
    (
        "push-pull, and eager push",
        Mode::PushPull,
        Dissemination::Eager,
    ),
];

/// Time for a cluster to reach a steady state.
const WARM_UP: Duration = Duration::from_secs(20);

/// Writes in each run, one after the other.
const WRITES: u32 = 10;

/// Bytes of a value in the sizing table.
const VALUE: usize = 100;

/// The cluster sizes in the plot of backlogs.
const BACKLOG_NODES: [u32; 7] = [2, 5, 10, 21, 50, 200, 1000];

/// The events of `phi.csv`, each at its time and phi. Update them with the trace.
const PHI_EVENTS: [((f64, f64), &str); 5] = [
    ((15.0, 0.0), "paused"),
    ((17.5, 8.1), "resumed"),
    ((30.0, 0.0), "killed"),
    ((33.3, 6.4), "suspected"),
    ((33.7, 9.3), "voted down"),
];

const ROUNDS_HEADER: &str = "\
| Nodes | Mode | Mean | Max | Copies per node |
|---|---|---|---|---|
";

const SIZING_HEADER: &str = "\
| Nodes | Writes/s, whole cluster | Bytes/s | Datagrams/s |
|---|---|---|---|
";

type Written = Result<(), Box<dyn Error>>;

/// The figures that come from one set of runs.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Part {
    /// phi.svg
    Phi,
    /// rounds.svg and spread.svg, and prints the table of rounds
    Spread,
    /// loss.svg
    Loss,
    /// Prints the table of traffic per node
    Sizing,
    /// backlog.svg
    Backlog,
}

/// Writes the parts in `only` to `folder`, or all if it is empty. [`Part::Phi`] reads the recorded
/// trace `phi.csv` from that folder.
pub(crate) fn write(folder: &Path, only: &[Part]) -> Written {
    let parts = match only {
        [] => Part::value_variants(),
        _ => only,
    };
    parts.iter().try_for_each(|part| match part {
        Part::Phi => phi(folder),
        Part::Spread => spread(folder),
        Part::Loss => loss(folder),
        Part::Sizing => sizing(),
        Part::Backlog => backlog(folder),
    })
}

/// Plots the recorded phi trace with both thresholds.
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
    let layout = Layout {
        notes: &PHI_EVENTS,
        legend: Some(SeriesLabelPosition::MiddleLeft),
        ..Layout::default()
    };
    plot::draw_with(&folder.join("phi.svg"), &[vec![panel]], &layout)
}

/// Plots and tabulates how a write spreads in each mode.
fn spread(folder: &Path) -> Written {
    let mut table = String::from(ROUNDS_HEADER);
    let mut curves = Panel::default();
    let mut by_size = Panel::new(
        "Rounds until all nodes have a write",
        "nodes (logarithmic)",
        "rounds, mean",
    );
    for (label, ..) in MODES {
        by_size = by_size.with(label, Vec::new());
    }
    for nodes in [10_u16, 100, 300, 1000] {
        for ((label, mode, dissemination), curve) in MODES.into_iter().zip(&mut by_size.curves) {
            // A large cluster takes minutes to simulate if its exchanges go only one way.
            if nodes > 300 && mode != Mode::PushPull {
                continue;
            }
            let setup = Setup {
                nodes: nodes.into(),
                mode,
                dissemination,
                ..Setup::default()
            };
            let (report, panel) = play(&write_once(WRITES), &setup)?;
            writeln!(
                table,
                "| {nodes} | {label} | {} | {} | {} |",
                text(&report, "rounds_mean", 2),
                text(&report, "rounds_max", 2),
                text(&report, "payloads_per_node", 1)
            )?;
            let mean = number(&report, "rounds_mean");
            curve
                .points
                .extend(mean.map(|rounds| (libm::log10(nodes.into()), rounds)));
            if nodes == 300 {
                curves.title = "300 nodes: share with the write";
                (curves.x, curves.y) = ("rounds after the write", panel.y);
                curves
                    .curves
                    .extend(panel.curves.into_iter().map(|curve| Curve {
                        name: label.to_owned(),
                        ..curve
                    }));
            }
        }
    }
    print!("{table}");
    let layout = Layout {
        is_x_logarithmic: true,
        ..Layout::default()
    };
    plot::draw_with(&folder.join("rounds.svg"), &[vec![by_size]], &layout)?;
    let layout = Layout {
        legend: Some(SeriesLabelPosition::LowerRight),
        ..Layout::default()
    };
    plot::draw_with(&folder.join("spread.svg"), &[vec![curves]], &layout)
}

/// Plots convergence time against packet loss for each mode.
fn loss(folder: &Path) -> Written {
    let mut panel = Panel::new(
        "100 nodes: rounds until all have the write",
        "% of datagrams lost",
        "rounds, mean",
    );
    for (label, mode, dissemination) in MODES {
        let mut points = Vec::new();
        for percent in [0, 10, 30, 50] {
            let percent = f64::from(percent);
            let setup = Setup {
                mode,
                dissemination,
                loss: percent / 100.0,
                ..Setup::default()
            };
            let (report, _) = play(&write_once(WRITES), &setup)?;
            points.extend(number(&report, "rounds_mean").map(|rounds| (percent, rounds)));
        }
        panel = panel.with(label, points);
    }
    plot::draw(&folder.join("loss.svg"), &[vec![panel]])
}

/// Plots the time in which a backlog reaches all nodes against their number, beside its bound.
fn backlog(folder: &Path) -> Written {
    let mut panel = Panel::new(
        "Time until all nodes have 2 MB, over links of 8 Mbit/s",
        "nodes (logarithmic)",
        "s",
    );
    let mut scenario = Backlog::default();
    scenario.warm_up = WARM_UP;
    for (label, cause) in [
        ("import", BacklogCause::Import),
        ("outage", BacklogCause::Outage),
        ("newcomers", BacklogCause::Newcomers),
    ] {
        scenario.cause = cause;
        let mut points = Vec::new();
        for nodes in BACKLOG_NODES {
            let setup = Setup {
                nodes,
                ..Setup::default()
            };
            let outcome = scenario
                .play(&setup, &Clock::default())
                .map_err(|error| error.to_string())?;
            if let Some(finding) = outcome.findings.first() {
                return Err(finding.to_string().into());
            }
            let seconds = number(&outcome.report, "all_s")
                .ok_or_else(|| format!("{label}: the backlog did not reach all {nodes} nodes"))?;
            eprintln!("backlog, {label}, {nodes} nodes: {seconds:.1} s");
            points.push((libm::log10(nodes.into()), seconds));
        }
        panel = panel.with(label, points);
    }
    let bytes = f64::from(scenario.keys) * f64::from(scenario.value);
    let one_copy = bytes / f64::from(u32::try_from(scenario.link)?);
    let interval = Setup::default().interval.as_secs_f64();
    let bound = BACKLOG_NODES.map(f64::from).map(|nodes| {
        let seconds = 1.25 * (libm::log2(nodes) + 2.0) * one_copy + 3.0 * interval;
        (libm::log10(nodes), seconds)
    });
    let panel = panel.with("bound", bound.to_vec());
    let layout = Layout {
        is_x_logarithmic: true,
        ..Layout::default()
    };
    plot::draw_with(&folder.join("backlog.svg"), &[vec![panel]], &layout)
}

/// Traffic per node, by cluster size and write rate.
fn sizing() -> Written {
    let mut table = String::from(SIZING_HEADER);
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
        let (idle, _) = play(&steady, &setup)?;
        let idle_bytes = number(&idle, "bytes_per_node_per_s").unwrap_or(0.0);
        let datagrams = text(&idle, "datagrams_per_node_per_s", 0);
        writeln!(table, "| {nodes} | 0 | {idle_bytes:.0} | {datagrams} |")?;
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
            let (report, _) = play(&load, &setup)?;
            let written = rate * f64::from(u32::try_from(VALUE)?);
            let overhead = number(&report, "bytes_per_written_byte_and_node").unwrap_or(0.0);
            let bytes = idle_bytes + overhead * written;
            let datagrams = text(&report, "datagrams_per_node_per_s", 0);
            writeln!(table, "| {nodes} | {rate} | {bytes:.0} | {datagrams} |")?;
        }
    }
    print!("{table}");
    Ok(())
}

/// Sequential writes, each from a different node.
const fn write_once(writes: u32) -> Scenario {
    Scenario::Spread(Spread {
        warm_up: WARM_UP,
        writes,
        to: Place::Attribute,
        limit: Duration::from_mins(2),
    })
}

/// Runs a scenario once, and returns its report and first plot.
fn play(scenario: &Scenario, setup: &Setup) -> Result<(Report, Panel), Box<dyn Error>> {
    eprintln!("{}, {} nodes", scenario.name(), setup.nodes);
    let outcome = scenario
        .play(setup, &Clock::default(), Gauges::default())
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

//! The demo's output: a timeline, a table of phi and a summary, as text or as JSON lines.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::{Event, Heartbeats, NodeId, Status, UpCause};
use serde_json::{Map, Value, json};

use crate::output::report::{Format, Line, Names, Report, Tone, rounded};

/// The number of nodes whose views are printed as text.
const MAX_PRINTED_NODES: usize = 8;

/// One node's view of another: its suspicion level (phi), its status and the votes to mark it down.
pub(super) struct Level {
    pub(super) observer: String,
    pub(super) phi: Option<f64>,
    pub(super) status: Option<Status>,
    pub(super) votes: usize,
}

/// The result of a step.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Took(Duration),
    Failed,
    NotRun,
}

impl Outcome {
    /// The JSON name, the display text and the colour.
    fn words(self) -> (&'static str, &'static str, Tone) {
        match self {
            Self::Took(_) => ("ok", "ok", Tone::Good),
            Self::Failed => ("failed", "failed", Tone::Bad),
            Self::NotRun => ("not_run", "not run", Tone::Doubt),
        }
    }
}

struct Step {
    name: &'static str,
    asked: String,
    limit: Duration,
    outcome: Outcome,
}

pub(super) struct Story {
    report: Report,
    nodes: usize,
    names: Names,
    /// The number of members that each node has seen join.
    met: HashMap<String, usize>,
    steps: Vec<Step>,
    /// When the next table of suspicion levels (phi) is due.
    next_levels: Instant,
    /// The interval between those tables.
    pace: Duration,
}

impl Story {
    pub(super) fn new(report: Report, nodes: usize, interval: Duration) -> Self {
        let pace = match report.is_live() {
            true => Duration::from_millis(100),
            false => interval / 2,
        };
        Self {
            report,
            nodes,
            names: Names::default(),
            met: HashMap::new(),
            steps: Vec::new(),
            next_levels: Instant::now(),
            pace,
        }
    }

    fn is_text(&self) -> bool {
        self.report.format() == Format::Text
    }

    pub(super) fn print_message(
        &mut self,
        tone: Tone,
        sentence: impl AsRef<str>,
    ) -> io::Result<()> {
        match self.report.format() {
            Format::Text => self.report.print_message(tone, sentence.as_ref()),
            Format::Json => Ok(()),
        }
    }

    /// Adds a step, which counts as not run until `end` is called.
    pub(super) fn begin(
        &mut self,
        name: &'static str,
        asked: String,
        limit: Duration,
    ) -> io::Result<()> {
        self.steps.push(Step {
            name,
            asked,
            limit,
            outcome: Outcome::NotRun,
        });
        self.next_levels = Instant::now();
        Ok(())
    }

    /// Prints what a step shows.
    pub(super) fn introduce(&mut self, name: &str, lesson: &str) -> io::Result<()> {
        if !self.is_text() {
            return Ok(());
        }
        if self.steps.len() > 1 {
            self.report.text("")?;
        }
        let heading = format!("{}. {name}: {lesson}", self.steps.len());
        self.report.text(&Tone::Strong.paint(heading))
    }

    /// Prints after how much silence an observer acts.
    pub(super) fn explain_detector(
        &mut self,
        observer: &str,
        heartbeats: Heartbeats,
    ) -> io::Result<()> {
        let suspect = heartbeats.suspect_after.as_secs_f64();
        let convict = heartbeats.convict_after.as_secs_f64();
        let sentence = format!(
            "{observer} tolerates a pause: it suspects after {suspect:.1} s, and votes after {convict:.1} s"
        );
        self.print_message(Tone::Plain, sentence)
    }

    /// Prints a sentence about one node, unless the cluster is too large to list it.
    pub(super) fn view(&mut self, observer: &str, view: &str) -> io::Result<()> {
        match self.speaks(observer) {
            true => self.print_message(Tone::Plain, format!("{observer} {view}")),
            false => Ok(()),
        }
    }

    /// Ends the current step. `None` means that it failed.
    pub(super) fn end(&mut self, took: Option<Duration>) -> io::Result<()> {
        let Some(step) = self.steps.last_mut() else {
            return Ok(());
        };
        step.outcome = took.map_or(Outcome::Failed, Outcome::Took);
        let sentence = match took {
            Some(took) => format!("=> {}: {:.3} s", step.asked, took.as_secs_f64()),
            None => format!(
                "=> timed out after {} s: {}",
                step.limit.as_secs_f64(),
                step.asked
            ),
        };
        let (_, _, tone) = step.outcome.words();
        self.print_message(tone, sentence)
    }

    pub(super) fn started(
        &mut self,
        id: NodeId,
        name: &str,
        address: SocketAddr,
    ) -> io::Result<()> {
        self.names.remember(id, name);
        match self.report.format() {
            Format::Json => self
                .report
                .observed(name, &Line::started(id, name, address)),
            Format::Text => self
                .report
                .print_message(Tone::Strong, format_args!("{name} starts at {address}")),
        }
    }

    pub(super) fn adopted(&mut self, observer: &str, value: &str) -> io::Result<()> {
        self.view(observer, &format!("sees {value} and adopts it"))
    }

    /// Prints an event as JSON only.
    pub(super) fn record(&mut self, observer: &str, event: &Event) -> io::Result<()> {
        match self.report.format() {
            Format::Json => self
                .report
                .observed(observer, &Line::of(event, &self.names)),
            Format::Text => Ok(()),
        }
    }

    pub(super) fn event(&mut self, observer: &str, event: &Event) -> io::Result<()> {
        self.record(observer, event)?;
        match self.sentence(observer, event) {
            Some((tone, sentence)) if self.speaks(observer) => self.print_message(tone, sentence),
            _ => Ok(()),
        }
    }

    /// Whether this node is among the first `MAX_PRINTED_NODES`.
    fn speaks(&self, observer: &str) -> bool {
        let number = observer.rsplit('-').next().and_then(|n| n.parse().ok());
        number.is_none_or(|n: usize| n <= MAX_PRINTED_NODES)
    }

    /// The timeline entry for an event, if it is worth printing.
    fn sentence(&mut self, observer: &str, event: &Event) -> Option<(Tone, String)> {
        Some(match event {
            Event::MemberUp {
                cause: UpCause::Joined,
                ..
            } => {
                let met = self.met.entry(observer.to_owned()).or_default();
                *met += 1;
                if *met + 1 != self.nodes {
                    return None;
                }
                (
                    Tone::Good,
                    format!("{observer} sees all {} members", self.nodes),
                )
            }
            Event::MemberUp {
                name,
                address,
                cause: UpCause::Restarted,
                ..
            } => (
                Tone::Good,
                format!("{observer} sees {name} restarted at {address}"),
            ),
            Event::MemberUp { name, .. } => {
                (Tone::Good, format!("{observer} marks {name} up again"))
            }
            Event::MemberSuspected { id, phi, .. } => (
                Tone::Doubt,
                format!("{observer} suspects {} (phi {phi:.1})", self.names.of(*id)),
            ),
            Event::SuspicionCleared { id, .. } => (
                Tone::Good,
                format!("{observer} no longer suspects {}", self.names.of(*id)),
            ),
            Event::MemberDown { id, votes, .. } => (
                Tone::Bad,
                format!(
                    "{observer} marks {} DOWN ({votes} votes)",
                    self.names.of(*id)
                ),
            ),
            Event::MemberLeft { id, .. } => (
                Tone::Plain,
                format!("{observer} marks {} LEFT", self.names.of(*id)),
            ),
            Event::Isolated => (Tone::Bad, format!("{observer} is isolated")),
            Event::IdentityConflict { address } => (
                Tone::Bad,
                format!("{observer} stops: {address} has its name"),
            ),
            _ => return None,
        })
    }

    /// Whether the next table of suspicion levels (phi) is due.
    pub(super) fn wants_levels(&self) -> bool {
        Instant::now() >= self.next_levels
    }

    pub(super) fn levels(&mut self, id: NodeId, levels: &[Level]) -> io::Result<()> {
        self.next_levels = Instant::now() + self.pace;
        let name = self.names.of(id);
        let shown = levels.iter().take(MAX_PRINTED_NODES);
        if !self.is_text() {
            for level in levels {
                let mut fields = Map::new();
                fields.insert("observer".into(), json!(level.observer));
                fields.insert("name".into(), json!(name));
                fields.insert("phi".into(), json!(level.phi.map(rounded)));
                fields.insert("status".into(), json!(status(level.status)));
                fields.insert("votes".into(), json!(level.votes));
                self.report.json("phi", fields)?;
            }
            Ok(())
        } else if self.report.is_live() {
            let head = format!("           observer   phi of {name}                votes  status");
            let mut rows = vec![Tone::Strong.paint(head)];
            rows.extend(shown.map(row));
            self.report.draw(&rows)
        } else if levels.iter().filter_map(|it| it.phi).all(|phi| phi < 0.1) {
            Ok(())
        } else {
            let shown: Vec<_> = shown
                .map(|level| format!("{} {}", level.observer, phi(level.phi).trim_start()))
                .collect();
            let sentence = format!("phi of {name}: {}", shown.join(", "));
            self.report.print_message(Tone::Plain, sentence)
        }
    }

    /// Prints the final table of suspicion levels (phi), which stays on the screen.
    pub(super) fn last_levels(&mut self, id: NodeId, levels: &[Level]) -> io::Result<()> {
        self.levels(id, levels)?;
        self.report.settle();
        Ok(())
    }

    /// Prints the summary. Returns whether every step succeeded.
    pub(super) fn finish(mut self) -> io::Result<bool> {
        let ok = self
            .steps
            .iter()
            .all(|step| matches!(step.outcome, Outcome::Took(_)));
        if !self.is_text() {
            for step in &self.steps {
                self.report.json(
                    "step",
                    Map::from_iter([
                        ("step".to_owned(), json!(step.name)),
                        ("asked".to_owned(), json!(step.asked)),
                        (
                            "limit_s".to_owned(),
                            json!(rounded(step.limit.as_secs_f64())),
                        ),
                        ("took_s".to_owned(), took(step.outcome)),
                        ("result".to_owned(), json!(step.outcome.words().0)),
                    ]),
                )?;
            }
            let fields = Map::from_iter([("ok".to_owned(), json!(ok))]);
            self.report.json("summary", fields)?;
            return Ok(ok);
        }
        let width = self.steps.iter().map(|step| step.asked.len()).max();
        let width = width.unwrap_or_default();
        let head = format!(
            "{:<8}  {:<width$}  {:>7}  {:>8}  result",
            "step", "goal", "limit", "took"
        );
        self.report.text("")?;
        self.report.text(&Tone::Strong.paint(head))?;
        for step in &self.steps {
            let took = match step.outcome {
                Outcome::Took(took) => format!("{:.3} s", took.as_secs_f64()),
                Outcome::Failed | Outcome::NotRun => "-".to_owned(),
            };
            let (_, result, tone) = step.outcome.words();
            let line = format!(
                "{:<8}  {:<width$}  {:>5.1} s  {took:>8}  {}",
                step.name,
                step.asked,
                step.limit.as_secs_f64(),
                tone.paint(result)
            );
            self.report.text(&line)?;
        }
        Ok(ok)
    }
}

fn took(outcome: Outcome) -> Value {
    match outcome {
        Outcome::Took(took) => json!(rounded(took.as_secs_f64())),
        Outcome::Failed | Outcome::NotRun => Value::Null,
    }
}

fn phi(phi: Option<f64>) -> String {
    phi.map_or_else(|| format!("{:>6}", "-"), |phi| format!("{phi:>6.1}"))
}

fn status(status: Option<Status>) -> &'static str {
    match status {
        Some(Status::Joining) => "joining",
        Some(Status::Up) => "up",
        Some(Status::Suspect) => "suspect",
        Some(Status::Leaving) => "leaving",
        Some(Status::Left) => "left",
        Some(Status::Down) => "down",
        None => "unknown",
    }
}

/// One observer's row: phi as a number and as a bar.
fn row(level: &Level) -> String {
    let reached = |at: &u8| level.phi.is_some_and(|phi| phi >= f64::from(*at));
    let bar: String = (1..=16)
        .map(|at| if reached(&at) { '█' } else { '·' })
        .collect();
    let tone = match level.status {
        Some(Status::Up) => Tone::Good,
        Some(Status::Down) => Tone::Bad,
        _ => Tone::Doubt,
    };
    format!(
        "           {:<9} {} {bar}  {:>5}  {}",
        level.observer,
        phi(level.phi),
        level.votes,
        tone.paint(status(level.status))
    )
}

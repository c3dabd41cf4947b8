//! The agent's output: aligned, coloured text, or one JSON object per line.

mod events;
pub(crate) mod redaction;

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt::{Display, Write as _};
use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant, SystemTime};

use anstream::{AutoStream, ColorChoice};
use anstyle::{AnsiColor, Style};
use clap::Args;
use gossip_mio::gossip_core::{Event, Node, NodeId, Readiness};
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Map, json};

use crate::output::log::{self, Level};
use crate::output::printable::{escaped, padded, plain};

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Format {
    Text,
    Json,
}

/// Parses an output format.
pub(crate) fn parse_format(text: &str) -> Result<Format, String> {
    match text {
        "text" => Ok(Format::Text),
        "json" => Ok(Format::Json),
        _ => Err("expected text or json".to_owned()),
    }
}

/// The options that select the output format.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Output {
    /// The output format: text or json [default: text]
    #[arg(short, long, value_name = "FORMAT", value_parser = parse_format)]
    output: Option<Format>,

    /// Same as --output json
    #[arg(long, conflicts_with = "output")]
    json: bool,
}

impl Output {
    pub(crate) fn format(self) -> Format {
        match (self.output, self.json) {
            (_, true) => Format::Json,
            (output, false) => output.unwrap_or(Format::Text),
        }
    }
}

/// The emphasis or severity of a piece of text, which determines its colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    Plain,
    Strong,
    Good,
    Doubt,
    Bad,
}

impl Tone {
    pub(crate) fn style(self) -> Style {
        let colour = |colour: AnsiColor| Style::new().fg_color(Some(colour.into()));
        match self {
            Self::Plain => Style::new(),
            Self::Strong => Style::new().bold(),
            Self::Good => colour(AnsiColor::Green),
            Self::Doubt => colour(AnsiColor::Yellow),
            Self::Bad => colour(AnsiColor::Red),
        }
    }

    pub(crate) fn paint(self, text: impl Display) -> String {
        let style = self.style();
        format!("{style}{text}{style:#}")
    }
}

/// Prints lines to standard error.
pub(crate) fn print_stderr(lines: &[String]) {
    let lines: Vec<_> = lines.iter().map(|line| escaped(line)).collect();
    log::to_stderr(Level::Info, lines.join("\n"));
}

/// Prints a labelled message, such as an error or a warning, to standard error. A running agent
/// logs it instead, with a time and a level, and never blocks.
pub(crate) fn print_diagnostic(kind: &str, sentence: &str) {
    if log::is_running() {
        return log::diagnostic(kind, sentence);
    }
    let (level, tone) = match kind {
        "error" => (Level::Error, Tone::Bad),
        _ => (Level::Warn, Tone::Doubt),
    };
    log::to_stderr(level, format!("{}: {}", tone.paint(kind), plain(sentence)));
}

/// The minimum number of removed members' names kept, because their writes may still arrive.
const MIN_REMOVED_NAMES: usize = 1024;

/// A cache of the names of current and recently removed members.
#[derive(Debug, Default)]
pub(crate) struct Names {
    known: HashMap<NodeId, String>,
    /// The size above which the names of removed members are dropped.
    capacity: usize,
}

impl Names {
    pub(crate) fn remember(&mut self, id: NodeId, name: &str) {
        self.known.insert(id, name.to_owned());
    }

    /// Caches the names of all members. If the cache is over capacity, clears it first.
    pub(crate) fn learn(&mut self, node: &Node) {
        if self.is_over_capacity() {
            self.known.clear();
        }
        for member in node.members() {
            self.remember(member.id(), member.name().as_str());
        }
        self.capacity = self
            .known
            .len()
            .saturating_mul(2)
            .saturating_add(MIN_REMOVED_NAMES);
    }

    /// Caches the names of the members that an event refers to.
    pub(crate) fn learn_of(&mut self, node: &Node, event: &Event) {
        let writers = match event {
            Event::Conflict { standing, lost, .. } => {
                standing.iter().chain(lost).map(|v| v.writer).collect()
            }
            _ => Vec::from_iter(subject(event)),
        };
        for id in writers {
            if let Some(member) = node.member(id) {
                self.remember(id, member.name().as_str());
            }
        }
    }

    /// Whether the cache is over capacity and must be [rebuilt](Self::learn).
    pub(crate) fn is_over_capacity(&self) -> bool {
        self.known.len() > self.capacity.max(MIN_REMOVED_NAMES)
    }

    /// Whether the cache has the name of every member that an event refers to.
    pub(crate) fn know(&self, event: &Event) -> bool {
        let known = |id: NodeId| self.known.contains_key(&id);
        if let Event::Conflict { standing, lost, .. } = event {
            return standing.iter().chain(lost).all(|v| known(v.writer));
        }
        subject(event).is_none_or(known)
    }

    /// A member's name, or its id if the name is unknown.
    pub(crate) fn of(&self, id: NodeId) -> String {
        self.known
            .get(&id)
            .cloned()
            .unwrap_or_else(|| id.to_string())
    }
}

/// One log entry, in both its text and its JSON form.
#[derive(Debug)]
pub(crate) struct Line {
    /// The event name in JSON, which is stable.
    pub(crate) event: &'static str,
    /// The label in text output.
    label: &'static str,
    tone: Tone,
    pub(crate) level: Level,
    subject: Option<String>,
    details: String,
    fields: Map<String, serde_json::Value>,
    /// A change of the map, whose fields follow `fields`. Each write causes one, and mostly only its
    /// text is read, so it becomes JSON on demand.
    change: Option<Event>,
}

/// The event's name, its fields, and the description under `text`.
impl Serialize for Line {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut object = to.serialize_map(None)?;
        object.serialize_entry("event", self.event)?;
        for (name, value) in self.fields().iter().filter(|(name, _)| *name != "event") {
            object.serialize_entry(name, value)?;
        }
        object.serialize_entry("text", &self.details)?;
        object.end()
    }
}

impl Line {
    /// Creates a line whose level follows from its tone.
    pub(crate) fn new(event: &'static str, label: &'static str, tone: Tone) -> Self {
        Self {
            event,
            label,
            tone,
            level: match tone {
                Tone::Bad => Level::Error,
                Tone::Doubt => Level::Warn,
                Tone::Plain | Tone::Strong | Tone::Good => Level::Info,
            },
            subject: None,
            details: String::new(),
            fields: Map::new(),
            change: None,
        }
    }

    pub(crate) fn about(mut self, id: NodeId, name: String) -> Self {
        self = self.with("id", id.to_string()).with("name", name.as_str());
        self.subject = Some(name);
        self
    }

    pub(crate) fn with_details(mut self, details: impl Into<String>) -> Self {
        self.details = details.into();
        self
    }

    pub(crate) fn with(mut self, key: &str, value: impl Into<serde_json::Value>) -> Self {
        self.fields.insert(key.to_owned(), value.into());
        self
    }

    fn at(mut self, level: Level) -> Self {
        self.level = level;
        self
    }

    /// The line in the text log. If it is not about a particular member, it is shown under the name
    /// `agent`.
    pub(crate) fn to_text(&self, agent: &str) -> String {
        let label = self.tone.paint(format_args!("{:<10}", self.label));
        let subject = padded(&plain(self.subject.as_deref().unwrap_or(agent)), 16);
        let mut text = [self.level.prefix(), label, subject, plain(&self.details)].join("  ");
        text.truncate(text.trim_end().len());
        text
    }

    /// The line in the JSON log.
    pub(crate) fn to_json(&self, elapsed: Duration) -> String {
        json_line(elapsed, self.event, self.fields().into_owned())
    }

    fn fields(&self) -> Cow<'_, Map<String, serde_json::Value>> {
        let Some(Ok(serde_json::Value::Object(change))) =
            self.change.as_ref().map(serde_json::to_value)
        else {
            return Cow::Borrowed(&self.fields);
        };
        Cow::Owned(self.fields.clone().into_iter().chain(change).collect())
    }

    /// The query that the line belongs to.
    pub(crate) fn query(&self) -> Option<u64> {
        self.fields.get("query")?.as_u64()
    }

    /// The size of the strings in the line's JSON, before escaping.
    pub(crate) fn bytes(&self) -> usize {
        // JSON has binary values in hexadecimal.
        let size = |bytes: &[u8]| bytes.len() * if str::from_utf8(bytes).is_ok() { 1 } else { 2 };
        let values = match &self.change {
            Some(Event::MapChanged { old, new, .. }) => old
                .iter()
                .chain(new)
                .map(|value| size(value.as_bytes()))
                .sum(),
            _ => 0,
        };
        self.details.len() + values + self.fields.values().map(string_bytes).sum::<usize>()
    }

    /// The form that streams and handlers get.
    pub(crate) fn numbered(&self, seq: u64, time: SystemTime) -> impl Serialize {
        #[derive(Serialize)]
        struct Numbered<'a> {
            seq: u64,
            time: String,
            #[serde(flatten)]
            line: &'a Line,
        }
        Numbered {
            seq,
            time: wall(time),
            line: self,
        }
    }

    /// The node has started.
    pub(crate) fn started(id: NodeId, name: &str, address: impl Display) -> Self {
        Self::new("started", "started", Tone::Strong)
            .about(id, name.to_owned())
            .with("address", address.to_string())
            .with_details(address.to_string())
    }

    /// The node has become ready.
    pub(crate) fn ready() -> Self {
        Self::new("ready", "ready", Tone::Good).with_details("this node is ready to serve")
    }

    /// The node has not found its cluster. `None` for the states that need no explanation.
    pub(crate) fn not_ready(readiness: Readiness) -> Option<Self> {
        let (level, advice) = match readiness {
            Readiness::NoSeedAnswered | Readiness::SeedsUnresolved => (
                Level::Warn,
                "retrying. If this is the first node, use --bootstrap",
            ),
            Readiness::AwaitingCluster => (Level::Info, "--bootstrap skips this on a first start"),
            _ => return None,
        };
        let line = Self::new("not_ready", "not ready", Tone::Doubt)
            .with("readiness", json!(readiness))
            .with_details(format!("{readiness}; {advice}"));
        Some(line.at(level))
    }

    /// A seed's host name cannot be resolved.
    pub(crate) fn unresolved(seed: &str, reason: &str) -> Self {
        Self::new("seed_unresolved", "no seed", Tone::Doubt)
            .with("seed", seed)
            .with("reason", reason)
            .with("remedy", UNRESOLVED_REMEDY)
            .with_details(format!(
                "{seed} does not resolve: {reason}; retrying. Next step: {UNRESOLVED_REMEDY}"
            ))
    }

    /// The OS refused to send a datagram.
    pub(crate) fn unsent() -> Self {
        Self::new("send_failed", "not sent", Tone::Bad).with_details(
            "the operating system refuses to send datagrams: check this host's addresses, routes and firewall",
        )
    }

    /// The store cannot be written.
    pub(crate) fn store_failed(reason: &str) -> Self {
        Self::new("store_failed", "not stored", Tone::Bad)
            .with("reason", reason)
            .with_details(format!(
                "{reason}; retrying, and changes stay in memory while the agent runs"
            ))
    }

    /// The store is writable again.
    pub(crate) fn store_recovered() -> Self {
        Self::new("store_recovered", "stored", Tone::Good)
    }

    /// The summary of map conflicts that were not logged individually.
    pub(crate) fn conflicts(count: usize) -> Self {
        let message = format!(
            "{count} more keys: list them with gossip events --kind map_conflict --since 1m"
        );
        Self::new("map_conflict", "conflict", Tone::Doubt)
            .at(Level::Info)
            .with_details(message)
    }
}

/// The member that an event is about.
fn subject(event: &Event) -> Option<NodeId> {
    match event {
        Event::MemberUp { id, .. }
        | Event::MemberMoved { id, .. }
        | Event::MemberSuspected { id, .. }
        | Event::SuspicionCleared { id, .. }
        | Event::MemberDown { id, .. }
        | Event::MemberLeft { id, .. }
        | Event::MemberRemoved { id, .. }
        | Event::AttributeChanged { id, .. }
        | Event::Broadcast { from: id, .. }
        | Event::BroadcastsMissed { from: id, .. }
        | Event::Query { from: id, .. }
        | Event::Answer { from: id, .. }
        | Event::QueryRefused { from: id, .. }
        | Event::Message { from: id, .. }
        | Event::MessageDelivered { to: id, .. }
        | Event::MessageFailed { to: id, .. }
        | Event::MapChanged { writer: id, .. }
        | Event::SettingsDiffer { id, .. }
        | Event::ClockSkew { id, .. }
        | Event::TableFull { id, .. }
        | Event::MapOverflow { id, .. }
        | Event::MapSyncStalled { id, .. }
        | Event::MemberOutdated { id, .. }
        | Event::Refused { id, .. } => Some(*id),
        Event::MapDropped { dropped, .. } => Some(dropped.writer),
        _ => None,
    }
}

/// A JSON line: the elapsed time, the wall-clock time, the event name and its fields.
fn json_line(elapsed: Duration, event: &str, fields: Map<String, serde_json::Value>) -> String {
    let mut object = Map::new();
    object.insert("t".into(), json!(rounded(elapsed.as_secs_f64())));
    object.insert("time".into(), json!(wall(SystemTime::now())));
    object.insert("event".into(), json!(event));
    object.extend(fields);
    escaped(&serde_json::Value::Object(object).to_string())
}

/// The size of the strings in a JSON value.
pub(crate) fn string_bytes(value: &serde_json::Value) -> usize {
    use serde_json::Value;
    match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(string_bytes).sum(),
        Value::Object(fields) => fields.values().map(string_bytes).sum(),
        _ => 0,
    }
}

/// Formats a time as RFC 3339, in UTC.
pub(crate) fn wall(time: SystemTime) -> String {
    let mut text = String::with_capacity("1970-01-01T00:00:00.000Z".len());
    // This fails only at the end of the year 9999.
    if let Ok(time) = jiff::Timestamp::try_from(time) {
        let _ = write!(text, "{time:.3}");
    }
    text
}

/// Rounds to three decimals. An integer, such as a hash, is returned exactly.
pub(crate) fn rounded(number: f64) -> f64 {
    match number.fract() == 0.0 {
        true => number,
        false => (number * 1000.0).round() / 1000.0,
    }
}

/// Standard output, with timestamps relative to its creation.
pub(crate) struct Report {
    out: AutoStream<io::Stdout>,
    format: Format,
    start: Instant,
    /// The height of the table on the screen, which the next output erases.
    drawn: usize,
}

impl Report {
    pub(crate) fn new(format: Format) -> Self {
        Self {
            out: anstream::stdout(),
            format,
            start: Instant::now(),
            drawn: 0,
        }
    }

    pub(crate) fn format(&self) -> Format {
        self.format
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Whether a table may be redrawn in place.
    pub(crate) fn is_live(&self) -> bool {
        let stdout = io::stdout();
        self.format == Format::Text
            && stdout.is_terminal()
            && AutoStream::choice(&stdout) != ColorChoice::Never
    }

    /// Prints an event as a line of JSON.
    pub(crate) fn json(
        &mut self,
        event: &str,
        fields: Map<String, serde_json::Value>,
    ) -> io::Result<()> {
        let line = json_line(self.elapsed(), event, fields);
        writeln!(self.out, "{line}")
    }

    /// Prints an event as JSON, with the name of the node that emitted it.
    pub(crate) fn observed(&mut self, observer: &str, line: &Line) -> io::Result<()> {
        let mut fields = line.fields().into_owned();
        fields.insert("observer".to_owned(), observer.into());
        self.json(line.event, fields)
    }

    /// Prints a line of the demo's timeline.
    pub(crate) fn print_message(&mut self, tone: Tone, sentence: impl Display) -> io::Result<()> {
        let time = self.elapsed().as_secs_f64();
        self.text(&format!("[{time:>6.2} s] {}", tone.paint(sentence)))
    }

    /// Prints a line of text, erasing the table if there is one.
    pub(crate) fn text(&mut self, line: &str) -> io::Result<()> {
        self.erase()?;
        writeln!(self.out, "{}", escaped(line))
    }

    /// Draws a table in place of the previous one.
    pub(crate) fn draw(&mut self, rows: &[String]) -> io::Result<()> {
        self.erase()?;
        for row in rows {
            writeln!(self.out, "{row}")?;
        }
        self.drawn = rows.len();
        self.out.flush()
    }

    /// Keeps the current table on the screen.
    pub(crate) fn settle(&mut self) {
        self.drawn = 0;
    }

    fn erase(&mut self) -> io::Result<()> {
        if self.drawn > 0 {
            // Move up to the table's first line, then clear to the end of the screen.
            write!(self.out, "\x1b[{}A\x1b[J", self.drawn)?;
            self.drawn = 0;
        }
        Ok(())
    }
}

/// The advice to print when a seed name does not resolve.
pub(crate) const UNRESOLVED_REMEDY: &str = "check the seed's spelling and its DNS record";

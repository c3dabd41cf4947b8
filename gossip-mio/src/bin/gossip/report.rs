//! The agent's output: aligned, coloured text, or one JSON object per line.

use std::collections::HashMap;
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::mem;
use std::time::{Duration, Instant, SystemTime};

use anstream::{AutoStream, ColorChoice};
use anstyle::{AnsiColor, Style};
use clap::Args;
use gossip_mio::gossip_core::{
    ClockDeviation, DownReason, Event, JoinCause, Node, NodeId, Readiness, SuspicionReason, UpCause,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, json};

use crate::diagnosis::UNRESOLVED_REMEDY;
use crate::map::{changing, colliding, dropping};
use crate::parse;
use crate::printable::{escaped, readable};

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Format {
    Text,
    Json,
}

/// The options that select the output format.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Output {
    /// The output format: text or json [default: text]
    #[arg(short, long, value_name = "FORMAT", value_parser = parse::format)]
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
#[cfg(unix)]
pub(crate) fn say(lines: &[String]) {
    let text: String = lines.iter().map(|line| escaped(line) + "\n").collect();
    // There is nowhere to report a failure to write to standard error.
    let _ = anstream::stderr().write_all(text.as_bytes());
}

/// Prints a labelled message, such as an error or a warning, to standard error.
pub(crate) fn complain(kind: &str, sentence: &str) {
    let tone = match kind {
        "error" => Tone::Bad,
        _ => Tone::Doubt,
    };
    // There is nowhere to report a failure to write to standard error.
    let _ = writeln!(anstream::stderr(), "{}: {sentence}", tone.paint(kind));
}

/// The minimum number of removed members' names kept, because their writes may still arrive.
const FORMER: usize = 1024;

/// A cache of the names of current and recently removed members.
#[derive(Debug, Default)]
pub(crate) struct Names {
    known: HashMap<NodeId, String>,
    /// The size above which the names of removed members are dropped.
    room: usize,
}

impl Names {
    pub(crate) fn remember(&mut self, id: NodeId, name: &str) {
        self.known.insert(id, name.to_owned());
    }

    /// Caches the names of all members. If the cache is over capacity, clears it first.
    pub(crate) fn learn(&mut self, node: &Node) {
        if self.are_too_many() {
            self.known.clear();
        }
        for member in node.members() {
            self.remember(member.id(), member.name().as_str());
        }
        self.room = self.known.len().saturating_mul(2).saturating_add(FORMER);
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
    pub(crate) fn are_too_many(&self) -> bool {
        self.known.len() > self.room.max(FORMER)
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
    subject: Option<String>,
    details: String,
    fields: Map<String, serde_json::Value>,
}

impl Line {
    pub(crate) fn new(event: &'static str, label: &'static str, tone: Tone) -> Self {
        Self {
            event,
            label,
            tone,
            subject: None,
            details: String::new(),
            fields: Map::new(),
        }
    }

    pub(crate) fn about(mut self, id: NodeId, name: String) -> Self {
        self = self.with("id", id.to_string()).with("name", name.as_str());
        self.subject = Some(name);
        self
    }

    pub(crate) fn saying(mut self, details: impl Into<String>) -> Self {
        self.details = details.into();
        self
    }

    pub(crate) fn with(mut self, key: &str, value: impl Into<serde_json::Value>) -> Self {
        self.fields.insert(key.to_owned(), value.into());
        self
    }

    /// The JSON form, with the description under `text`.
    #[cfg(unix)]
    pub(crate) fn object(&self) -> serde_json::Value {
        let mut object = Map::from_iter([("event".to_owned(), json!(self.event))]);
        object.extend(self.fields.clone());
        object.insert("text".to_owned(), json!(self.details));
        object.into()
    }

    /// The node has started.
    pub(crate) fn started(id: NodeId, name: &str, address: impl Display) -> Self {
        Self::new("started", "started", Tone::Strong)
            .about(id, name.to_owned())
            .with("address", address.to_string())
            .saying(address.to_string())
    }

    /// The node has become ready.
    pub(crate) fn ready() -> Self {
        Self::new("ready", "ready", Tone::Good).saying("this node is ready to serve")
    }

    /// Rewords `joined` and `map_synced` for a node that has not found its cluster, which emits
    /// them too.
    pub(crate) fn qualified_by(mut self, readiness: Readiness) -> Self {
        use Readiness::{NoSeedAnswered, SeedsUnresolved, Syncing};
        let (label, details) = match (self.event, readiness) {
            ("joined", NoSeedAnswered | SeedsUnresolved) => (
                "not ready",
                format!("{readiness}; retrying. If this is the first node, use --bootstrap"),
            ),
            ("map_synced", NoSeedAnswered | SeedsUnresolved | Syncing) => {
                ("not ready", "waiting for the cluster's shared map".into())
            }
            _ => return self,
        };
        (self.label, self.tone) = (label, Tone::Doubt);
        self.saying(details)
    }

    /// A seed's host name cannot be resolved.
    pub(crate) fn unresolved(seed: &str, reason: &str) -> Self {
        Self::new("seed_unresolved", "no seed", Tone::Doubt)
            .with("seed", seed)
            .with("reason", reason)
            .with("remedy", UNRESOLVED_REMEDY)
            .saying(format!(
                "{seed} does not resolve: {reason}; retrying. Next step: {UNRESOLVED_REMEDY}"
            ))
    }

    /// The OS refused to send a datagram.
    pub(crate) fn unsent() -> Self {
        Self::new("send_failed", "not sent", Tone::Bad).saying(
            "the operating system refuses to send datagrams: check this host's addresses, routes and firewall",
        )
    }

    /// The store cannot be written.
    pub(crate) fn store_failed(reason: &str) -> Self {
        Self::new("store_failed", "not stored", Tone::Bad)
            .with("reason", reason)
            .saying(format!(
                "{reason}; retrying, and changes stay in memory while the agent runs"
            ))
    }

    /// The store is writable again.
    pub(crate) fn store_recovered() -> Self {
        Self::new("store_recovered", "stored", Tone::Good)
    }

    /// The summary of map conflicts that were not logged individually.
    pub(crate) fn conflicts(count: usize) -> Self {
        let says = format!(
            "{count} more keys: list them with gossip events --kind map_conflict --since 1m"
        );
        Self::new("map_conflict", "conflict", Tone::Doubt).saying(says)
    }

    /// An event of the node.
    pub(crate) fn of(event: &Event, names: &Names) -> Self {
        let line = Self::in_words(event, names);
        let line = match subject(event) {
            Some(id) => line.about(id, names.of(id)),
            None => line,
        };
        line.with_form(event, names)
    }

    /// The text form of an event.
    fn in_words(event: &Event, names: &Names) -> Self {
        let line = Self::new;
        match event {
            Event::Joined { members, cause } => {
                let others = match members {
                    1 => "1 other member".to_owned(),
                    more => format!("{more} other members"),
                };
                let says = match cause {
                    JoinCause::Incomplete => format!("{others} so far; still syncing"),
                    JoinCause::NoSeeds => "no seeds; started a new cluster".to_owned(),
                    JoinCause::NoAnswer => "no seed answers; retrying".to_owned(),
                    _ => others,
                };
                line("joined", "joined", Tone::Strong)
                    .saying(says)
            }
            Event::MemberUp { address, cause, .. } => {
                let cause = match cause {
                    UpCause::Recovered => "recovered",
                    UpCause::Restarted => "restarted",
                    _ => "joined",
                };
                line("member_up", "up", Tone::Good)
                    .saying(format!("{address}  {cause}"))
            }
            Event::MemberSuspected { phi, reason, .. } => {
                let why = match reason {
                    SuspicionReason::LongestSilence => "silence limit reached",
                    _ => "missed heartbeats",
                };
                line("member_suspected", "suspected", Tone::Doubt)
                    .saying(format!("{why} (phi {phi:.1}), probing"))
            }
            Event::SuspicionCleared { .. } => {
                line("suspicion_cleared", "cleared", Tone::Good).saying("no longer suspected")
            }
            Event::MemberDown {
                phi, votes, reason, ..
            } => {
                let why = match reason {
                    DownReason::Silence => {
                        "unreachable, and no observer can vouch for it"
                    }
                    _ => "voted down by its observers",
                };
                let plural = if *votes == 1 { "" } else { "s" };
                let phi_text = phi.map_or_else(String::new, |phi| format!("phi {phi:.1}, "));
                line("member_down", "down", Tone::Bad)
                    .saying(format!("{phi_text}{votes} vote{plural}: {why}"))
            }
            Event::MemberLeft { .. } => line("member_left", "left", Tone::Plain)
                .saying("graceful leave"),
            Event::MemberRemoved { .. } => line("member_removed", "removed", Tone::Plain),
            Event::AttributeChanged { key, value, .. } => {
                let says = match value {
                    Some(value) => format!("{key} = {}", readable(value)),
                    None => format!("{key} deleted"),
                };
                line("attribute_changed", "attribute", Tone::Plain)
                    .saying(says)
            }
            Event::Broadcast { name, payload, .. } => line("broadcast", "broadcast", Tone::Strong)
                .saying(format!("{name}: {}", readable(payload))),
            Event::Query { name, payload, .. } => line("query", "query", Tone::Plain)
                .saying(format!("{name}: {}", readable(payload))),
            Event::Answer { payload, .. } => line("answer", "answer", Tone::Plain)
                .saying(readable(payload)),
            Event::QueryDone {
                answered, missing, ..
            } => line("query_done", "answered", Tone::Plain)
                .saying(format!("{answered} answered, {} did not", missing.len())),
            Event::AgreementReached { key, value } => {
                let says = match value {
                    Some(value) => format!("all members have {key} = {}", readable(value)),
                    None => format!("no member has {key}"),
                };
                line("agreement_reached", "agreed", Tone::Good)
                    .saying(says)
            }
            Event::AgreementLost { key } => line("agreement_lost", "disagreed", Tone::Doubt)
                .saying(format!("members disagree on {key}")),
            Event::MapChanged { key, old, new, .. } => line("map_changed", "map", Tone::Plain)
                .saying(changing(key, old.as_ref(), new.as_ref())),
            Event::Conflict {
                key,
                standing,
                lost,
            } => {
                line("map_conflict", "conflict", Tone::Doubt)
                    .saying(colliding(key, standing, lost, names))
            }
            Event::MapDropped { key, dropped } => {
                line("map_dropped", "dropped", Tone::Bad).saying(dropping(key, dropped))
            }
            Event::Isolated => line("isolated", "isolated", Tone::Bad)
                .saying("all other members are down: this node is probably partitioned"),
            Event::Rejoined => {
                line("rejoined", "rejoined", Tone::Good).saying("other members are reachable again")
            }
            Event::IdentityConflict { address } => line("identity_conflict", "conflict", Tone::Bad)
                .saying(format!(
                    "an older node at {address} has this node's name: stopping"
                )),
            Event::NameContested { address } => line("name_contested", "contested", Tone::Doubt)
                .saying(format!(
                    "a newer node at {address} claimed this node's name; keeping the name"
                )),
            Event::VersionMismatch { address, version } => {
                line("version_mismatch", "versions differ", Tone::Bad)
                    .saying(format!(
                        "{address} uses protocol version {version} and is ignored: upgrade all nodes"
                    ))
            }
            Event::EncryptionMismatch { address } => {
                line("encryption_mismatch", "keys differ", Tone::Doubt)
                    .saying(format!(
                        "{address} sends plaintext or uses an unknown key: compare the key files and --encryption"
                    ))
            }
            Event::ClockSkew { by, address, .. } => {
                let at = address.map_or_else(String::new, |address| format!(" at {address}"));
                let (sense, by) = sense(*by);
                line("clock_skew", "clock skew", Tone::Doubt).saying(format!(
                    "its clock{at} is or was {:.0} s {sense} this node's: correct the wrong clock",
                    by.as_secs_f64()
                ))
            }
            Event::OwnClockDeviates { by } => {
                let (sense, by) = sense(*by);
                line("own_clock_deviates", "own clock", Tone::Bad)
                    .saying(format!(
                        "this host's clock is {:.0} s {sense} its peers: correct it, or nodes will \
                         reject each other beyond max_clock_skew",
                        by.as_secs_f64()
                    ))
            }
            Event::SettingsDiffer { .. } => {
                line("settings_differ", "settings", Tone::Doubt)
                    .saying(
                        "its settings differ from this node's: compare the flags and config files of \
                         both nodes",
                    )
            }
            Event::OwnClockAgrees => line("own_clock_agrees", "own clock", Tone::Good)
                .saying("this host's clock agrees with its peers again"),
            Event::TableFull { .. } => line("table_full", "table full", Tone::Doubt)
                .saying("rejected because the member table is full: raise max_members on every node"),
            Event::Refused { .. } => line("refused", "refused", Tone::Bad)
                .saying("its member table is full, so it rejects this node: raise max_members on every node"),
            Event::PathNarrowed { address, longest } => line(
                "path_narrowed",
                "low MTU",
                Tone::Doubt,
            )
            .saying(format!(
                "datagrams over {longest} bytes do not reach {address}, so larger attributes cannot \
                 be sent directly: check for a tunnel or firewall that drops them"
            )),
            Event::PathWidened { address } => line("path_widened", "full MTU", Tone::Good)
                .saying(format!("full-size datagrams reach {address} again")),
            Event::LeaveCompleted => line("leave_completed", "left", Tone::Strong)
                .saying(match names.known.len() {
                    0 | 1 => "this node has left; it knew no other members",
                    _ => "this node has left and announced its departure",
                }),
            Event::Lagged => line("lagged", "lagged", Tone::Doubt)
                .saying("events were dropped because this output was read too slowly"),
            Event::MapSynced => line("map_synced", "synced", Tone::Plain)
                .saying("this node has a full copy of the shared map"),
            Event::MapLagged => line("map_lagged", "lagged", Tone::Doubt)
                .saying("map events were dropped because this output was read too slowly"),
            Event::MapOverflow { .. } => line("map_overflow", "map overflow", Tone::Bad).saying(
                "has keys that do not fit this node's map: delete keys, or raise max_map on every node",
            ),
            Event::AttributesNotRestored { attributes, .. } => {
                let keys: Vec<&str> = attributes.keys().map(|key| key.as_str()).collect();
                line("attributes_not_restored", "not restored", Tone::Bad).saying(format!(
                    "stored attributes exceed max_state or max_datagram and were dropped: {}; \
                     unset others or raise the limit, then set them again",
                    keys.join(", ")
                ))
            }
            other => line("unknown", "unknown", Tone::Plain).saying(format!("{other:?}")),
        }
    }

    /// Adds the event's serde fields, so that the JSON can be deserialised as an `Event`, and a
    /// name beside each writer's id.
    fn with_form(mut self, event: &Event, names: &Names) -> Self {
        if let Ok(serde_json::Value::Object(form)) = serde_json::to_value(event) {
            self.fields.extend(form);
        }
        if let Event::Conflict { standing, lost, .. } = event {
            for (field, versions) in [("standing", standing), ("lost", lost)] {
                let listed = self.fields.get_mut(field).and_then(|v| v.as_array_mut());
                for (version, form) in versions.iter().zip(listed.into_iter().flatten()) {
                    form["name"] = json!(names.of(version.writer));
                }
            }
        }
        if let Event::QueryDone { missing, .. } = event {
            let missing: Vec<_> = missing.iter().map(|id| names.of(*id)).collect();
            self.fields.insert("missing_names".into(), json!(missing));
        }
        for number in self.fields.values_mut().filter(|value| value.is_f64()) {
            *number = json!(number.as_f64().map(rounded));
        }
        self
    }
}

/// The member that an event is about.
fn subject(event: &Event) -> Option<NodeId> {
    match event {
        Event::MemberUp { id, .. }
        | Event::MemberSuspected { id, .. }
        | Event::SuspicionCleared { id, .. }
        | Event::MemberDown { id, .. }
        | Event::MemberLeft { id, .. }
        | Event::MemberRemoved { id, .. }
        | Event::AttributeChanged { id, .. }
        | Event::Broadcast { from: id, .. }
        | Event::Query { from: id, .. }
        | Event::Answer { from: id, .. }
        | Event::MapChanged { writer: id, .. }
        | Event::SettingsDiffer { id, .. }
        | Event::ClockSkew { id, .. }
        | Event::TableFull { id, .. }
        | Event::MapOverflow { id, .. }
        | Event::Refused { id, .. } => Some(*id),
        Event::MapDropped { dropped, .. } => Some(dropped.writer),
        _ => None,
    }
}

/// Formats a time as RFC 3339, in UTC.
pub(crate) fn wall(time: SystemTime) -> String {
    humantime::format_rfc3339_millis(time).to_string()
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
    /// Whether writing the last log line failed.
    has_failed: bool,
}

impl Report {
    pub(crate) fn new(format: Format) -> Self {
        Self {
            out: anstream::stdout(),
            format,
            start: Instant::now(),
            drawn: 0,
            has_failed: false,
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

    /// Logs a line. `agent` is the subject of lines that have none.
    ///
    /// The agent must keep running if the reader has gone or the disk is full. A write error is
    /// therefore reported once, and later lines are still attempted.
    pub(crate) fn line(&mut self, agent: &str, line: &Line) {
        let written = self.write(agent, line);
        let failed_before = mem::replace(&mut self.has_failed, written.is_err());
        if let (Err(e), false) = (written, failed_before) {
            let told = format!("cannot write to standard output: {e}; the agent keeps running");
            complain("warning", &told);
        }
    }

    fn write(&mut self, agent: &str, line: &Line) -> io::Result<()> {
        match self.format {
            Format::Json => self.json(line.event, line.fields.clone()),
            Format::Text => {
                let time = self.elapsed().as_secs_f64();
                let label = line.tone.paint(format_args!("{:<10}", line.label));
                let subject = line.subject.as_deref().unwrap_or(agent);
                let text = format!("{time:>10.3} s  {label}  {subject:<16}  {}", line.details);
                self.text(text.trim_end())
            }
        }
    }

    /// Prints a JSON line: the elapsed time, the wall-clock time, the event name and its fields.
    pub(crate) fn json(
        &mut self,
        event: &str,
        fields: Map<String, serde_json::Value>,
    ) -> io::Result<()> {
        let mut object = Map::new();
        object.insert("t".into(), json!(rounded(self.elapsed().as_secs_f64())));
        object.insert("time".into(), json!(wall(SystemTime::now())));
        object.insert("event".into(), json!(event));
        object.extend(fields);
        let json = serde_json::Value::Object(object).to_string();
        writeln!(self.out, "{}", escaped(&json))
    }

    /// Prints an event as JSON, with the name of the node that emitted it.
    pub(crate) fn observed(&mut self, observer: &str, line: Line) -> io::Result<()> {
        let line = line.with("observer", observer);
        self.json(line.event, line.fields)
    }

    /// Prints a line of the demo's timeline.
    pub(crate) fn tell(&mut self, tone: Tone, sentence: impl Display) -> io::Result<()> {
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

/// The direction and size of a clock deviation.
fn sense(by: ClockDeviation) -> (&'static str, Duration) {
    match by {
        ClockDeviation::Ahead(by) => ("ahead of", by),
        ClockDeviation::Behind(by) => ("behind", by),
    }
}

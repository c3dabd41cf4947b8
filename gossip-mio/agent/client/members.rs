//! `gossip members`, `member` and `neighbours`.

use clap::Args;
use gossip_mio::gossip_core::Key;
use serde_json::{Value, json};

use super::link::{Link, encoded};
use super::print::{age, display_value, items, lasting, names, part, show, text, tone_of};
use super::rtt::estimate;
use crate::base::failure::Failure;
use crate::base::parse;
use crate::client::options::ClientOptions;
use crate::control::filter::{MemberFilter, STATUS_FILTERS};
use crate::output::printable::plain;
use crate::output::report::{Tone, print_diagnostic};
use crate::output::table::{Cell, amount};

/// List the members of the cluster
///
/// Shows this agent's view, with all attributes. A member must pass every filter. Empty columns are
/// omitted, so scripts should use --json.
#[derive(Args, Debug)]
pub(crate) struct Members {
    /// Only members with this status; repeatable. alive is up or suspect, and failed is down
    #[arg(long, value_name = "STATUS", value_delimiter = ',', value_parser = STATUS_FILTERS)]
    status: Vec<String>,

    /// Only members whose role attribute matches. Globs support * and ?
    #[arg(long, value_name = "GLOB")]
    role: Option<String>,

    /// Only members whose datacenter matches
    #[arg(long, value_name = "GLOB")]
    dc: Option<String>,

    /// Only members whose name matches
    #[arg(long, value_name = "GLOB")]
    name: Option<String>,

    /// Only members with a matching attribute; repeatable
    #[arg(long = "where", value_name = "KEY=GLOB", value_parser = parse::attribute_glob)]
    shown: Vec<(Key, String)>,

    /// The sort column. phi sorts highest first, and since sorts most recent first
    #[arg(long, value_name = "COLUMN", default_value = "name",
          value_parser = ["name", "status", "address", "dc", "since", "phi"])]
    sort: String,

    /// Sort by the estimated RTT from this member, nearest first. See gossip rtt
    #[arg(long, value_name = "NAME", conflicts_with = "sort")]
    near: Option<String>,

    /// Refresh every second until interrupted
    #[arg(long)]
    watch: bool,

    /// Also show ids, generations, versions, state sizes and silence
    #[arg(short, long)]
    long: bool,

    #[command(flatten)]
    client: ClientOptions,
}

/// Show one member's attributes, observers, votes and RTT
#[derive(Args, Debug)]
pub(crate) struct Member {
    /// The member's name or id
    name: String,

    #[command(flatten)]
    client: ClientOptions,
}

/// List the members that this agent monitors, with their phi
#[derive(Args, Debug)]
pub(crate) struct Neighbours {
    /// Refresh every second until interrupted
    #[arg(long)]
    watch: bool,

    #[command(flatten)]
    client: ClientOptions,
}

/// The column titles of the member table.
pub(super) const MEMBER_TITLES: [&str; 9] = [
    "NAME", "STATUS", "ADDRESS", "DC", "SINCE", "PHI", "VOTES", "FLAPS", "ROLE",
];

impl Members {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let link = self.client.link()?;
        // ATTRIBUTES includes the role, which is the last of the shared columns.
        let [shared @ .., _role] = MEMBER_TITLES;
        let mut titles = shared.to_vec();
        if self.long {
            titles.extend(["ID", "GENERATION", "VERSION", "STATE", "SILENT"]);
        }
        titles.extend(["LACKS", "RTT", "ATTRIBUTES"]);
        let target = match &self.near {
            Some(name) => format!("/v1/members?near={}", encoded(name)),
            None => "/v1/members".to_owned(),
        };
        // Filtering here also works with agents that predate the filter parameters.
        let filter = self.filter();
        show(&self.client, self.watch, &titles, || {
            let found = link.get(&target)?;
            let found = items(&found).iter().filter(|one| filter.accepts(one));
            let mut found: Vec<_> = found.cloned().collect();
            self.check_estimates(&found)?;
            self.order(&mut found);
            let rows = found.iter().map(|one| self.row(one)).collect();
            Ok((found, rows))
        })
    }

    fn filter(&self) -> MemberFilter {
        let attribute = |(key, glob): &(Key, String)| (key.to_string(), glob.clone());
        MemberFilter {
            statuses: self.status.clone(),
            name: self.name.clone(),
            role: self.role.clone(),
            datacenter: self.dc.clone(),
            attributes: self.shown.iter().map(attribute).collect(),
        }
    }

    /// Reports the members whose position in the order of `--near` means nothing.
    fn check_estimates(&self, members: &[Value]) -> Result<(), Failure> {
        if self.near.is_none() {
            return Ok(());
        }
        if members
            .iter()
            .any(|one| one.get("estimated_rtt_ms").is_none())
        {
            let sentence = "the agent's version has no RTT estimates: upgrade it";
            return Err(Failure::Runtime(sentence.to_owned()));
        }
        let lacks = |one: &&Value| part(one, "status") == "up" && estimate(one).is_empty();
        let lacking = names(&members.iter().filter(lacks).cloned().collect());
        if !lacking.is_empty() && !self.watch {
            let warning = format!("no estimate for {lacking}: gossip rtt NAME says why");
            print_diagnostic("warning", &warning);
        }
        Ok(())
    }

    fn order(&self, members: &mut [Value]) {
        let number = |member: &Value, field: &str| part(member, field).as_f64().unwrap_or(-1.0);
        match self.sort.as_str() {
            // The agent already sorts by name, or by RTT for `--near`.
            "name" => {}
            "phi" => members.sort_by(|a, b| number(b, "phi").total_cmp(&number(a, "phi"))),
            "since" => {
                members.sort_by(|a, b| number(b, "since_ms").total_cmp(&number(a, "since_ms")))
            }
            "dc" => members.sort_by_key(|one| text(one, "datacenter")),
            field => members.sort_by_key(|one| text(one, field)),
        }
    }

    fn row(&self, member: &Value) -> Vec<Cell> {
        let [shared @ .., _role] = row(member);
        let mut row = shared.to_vec();
        if self.long {
            let field = |name| Cell::from(text(member, name));
            row.extend(["id", "generation", "frontier", "state_bytes"].map(field));
            row.push(seconds(member, "silence_s"));
        }
        row.push(Cell::in_tone(text(member, "lacks"), Tone::Doubt));
        row.extend([estimate(member).into(), Cell::wrapping(attributes(member))]);
        row
    }
}

/// A member's attributes as `key=value` words. Text that could be misread is in quotes.
fn attributes(member: &Value) -> String {
    let quoted = |text: String, special: &[char]| match text
        .contains(|c: char| c.is_whitespace() || special.contains(&c))
    {
        true => format!("\"{}\"", text.replace('"', "\\\"")),
        false => text,
    };
    let word = |(key, value): (&String, &Value)| {
        let key = quoted(plain(key), &['"', '=']);
        format!("{key}={}", quoted(display_value(value), &['"']))
    };
    let all = part(member, "attributes").as_object().into_iter().flatten();
    all.map(word).collect::<Vec<_>>().join(" ")
}

/// A member's cells, in the order of `MEMBER_TITLES`.
pub(super) fn row(member: &Value) -> [Cell; MEMBER_TITLES.len()] {
    let field = |name| Cell::from(text(member, name));
    let status = text(member, "status");
    let tone = tone_of(&status);
    [
        field("name"),
        Cell::in_tone(status, tone),
        field("address"),
        field("datacenter"),
        age(member, "since_ms").into(),
        phi(member),
        some(member, "votes"),
        some(member, "flaps"),
        display_value(part(part(member, "attributes"), "role")).into(),
    ]
}

/// A table cell with a numeric field of a member, left empty if it is 0 or absent.
fn some(member: &Value, field: &str) -> Cell {
    let number = part(member, field).as_u64().filter(|number| *number > 0);
    number
        .map_or_else(String::new, |number| number.to_string())
        .into()
}

/// A table cell with one duration from a member's heartbeat statistics, in seconds. Empty if the
/// agent does not monitor the member.
fn seconds(member: &Value, field: &str) -> Cell {
    let time = part(part(member, "heartbeats"), field).as_f64();
    time.map_or_else(String::new, |time| format!("{time:.2}s"))
        .into()
}

/// How much longer a member may be silent before this agent votes against it.
fn remaining(member: &Value) -> Cell {
    let heartbeats = part(member, "heartbeats");
    let time = |field| part(heartbeats, field).as_f64();
    let left = time("convict_after_s").zip(time("silence_s"));
    left.map_or_else(String::new, |(limit, silence)| {
        format!("{:.2}s", (limit - silence).max(0.0))
    })
    .into()
}

fn phi(member: &Value) -> Cell {
    let phi = part(member, "phi").as_f64();
    phi.map_or_else(String::new, |phi| format!("{phi:.1}"))
        .into()
}

impl Member {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let target = format!("/v1/members/{}", encoded(&self.name));
        let link = self.client.link()?;
        let mut members = [link.get(&target)?];
        measure_rtts(&link, &mut members);
        let [member] = members;
        let mut report = self.client.report();
        if self.client.is_json() {
            return Ok(report.text(&member.to_string())?);
        }
        for (label, message, tone) in summary(&member) {
            report.text(&format!("{label:<11} {}", tone.paint(message)))?;
        }
        Ok(())
    }
}

/// Has the agent ping the members once, and adds `rtt_ms` to each. The agent skips itself and
/// members that are joining or have left. If the request fails, because the agent is joining or a
/// member was just removed, the RTTs are omitted.
fn measure_rtts(link: &Link, members: &mut [Value]) {
    let ids: Vec<_> = members.iter().map(|one| text(one, "id")).collect();
    let Ok(found) = link.post("/v1/reach", &json!({ "count": 1, "members": ids })) else {
        return;
    };
    for asked in items(part(&found, "members")) {
        let mut same = members
            .iter_mut()
            .filter(|one| part(one, "id") == part(asked, "id"));
        if let Some(member) = same.next().and_then(Value::as_object_mut) {
            let took = part(part(asked, "rtt_ms"), "avg");
            member.insert("rtt_ms".to_owned(), took.clone());
        }
    }
}

/// A member's RTT, if it was pinged.
fn describe_rtt(member: &Value) -> Option<String> {
    let took = member.get("rtt_ms")?.as_f64();
    Some(took.map_or_else(|| "none".to_owned(), |millis| format!("{millis:.1} ms")))
}

/// The labelled lines that describe one member.
pub(super) fn summary(member: &Value) -> Vec<(&'static str, String, Tone)> {
    let mut lines = Vec::new();
    let mut line = |label, message: String, tone| {
        if !message.is_empty() {
            lines.push((label, message, tone));
        }
    };
    let plain = Tone::Plain;
    let status = text(member, "status");
    line("name", text(member, "name"), plain);
    let tone = tone_of(&status);
    line("status", format!("{status}{}", lasting(member)), tone);
    line("address", text(member, "address"), plain);
    if let Some(source) = part(member, "source_address").as_str() {
        let message = "differs from the advertised address, as with NAT or several interfaces";
        line("sends from", format!("{source} ({message})"), plain);
    }
    for field in ["datacenter", "id", "generation"] {
        line(field, text(member, field), plain);
    }
    if let Some(phi) = part(member, "phi").as_f64() {
        let limit = match text(member, "phi_suspect") {
            limit if limit.is_empty() => limit,
            limit => format!(", suspected at {limit}"),
        };
        line("phi", format!("{phi:.1}{limit}"), plain);
    }
    let heartbeats = part(member, "heartbeats");
    let time = |field| part(heartbeats, field).as_f64().unwrap_or_default();
    if !heartbeats.is_null() {
        let message = format!(
            "mean {:.2} s, deviation {:.2} s, {} samples; silent for {:.2} s, suspect after {:.2} s, vote down after {:.2} s",
            time("mean_s"),
            time("deviation_s"),
            text(heartbeats, "samples"),
            time("silence_s"),
            time("suspect_after_s"),
            time("convict_after_s"),
        );
        line("heartbeats", message, plain);
    }
    if let Some(size) = part(member, "state_bytes").as_f64() {
        line("state", amount(size), plain);
    }
    line("lacks", text(member, "lacks"), Tone::Doubt);
    line("rtt", describe_rtt(member).unwrap_or_default(), plain);
    line("observed by", names(part(member, "observers")), plain);
    line("votes from", names(part(member, "voters")), plain);
    if part(member, "flaps").as_u64() > Some(0) {
        line("flaps", text(member, "flaps"), plain);
    }
    let attributes = part(member, "attributes").as_object();
    for (key, value) in attributes.into_iter().flatten() {
        let write = part(part(member, "writes"), key);
        let message = format!("{} = {}", display_value(&json!(key)), display_value(value));
        let message = match text(write, "version") {
            version if version.is_empty() => message,
            version => format!(
                "{message} (version {version}, {} old)",
                age(write, "written_ms")
            ),
        };
        line("attribute", message, plain);
    }
    lines
}

impl Neighbours {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let link = self.client.link()?;
        // EVERY and DEV are the mean and deviation of the heartbeat interval. SILENT is the time
        // since the last heartbeat, and DOWN_IN the time until this agent votes against the member.
        let titles = [
            "NAME", "STATUS", "PHI", "EVERY", "DEV", "SAMPLES", "SILENT", "DOWN_IN", "VOTES", "RTT",
        ];
        show(&self.client, self.watch, &titles, || {
            let mut found = items(&link.get("/v1/neighbours")?).to_vec();
            measure_rtts(&link, &mut found);
            let row = |one: &Value| {
                let status = text(one, "status");
                let tone = tone_of(&status);
                vec![
                    text(one, "name").into(),
                    Cell::in_tone(status, tone),
                    phi(one),
                    seconds(one, "mean_s"),
                    seconds(one, "deviation_s"),
                    text(part(one, "heartbeats"), "samples").into(),
                    seconds(one, "silence_s"),
                    remaining(one),
                    some(one, "votes"),
                    describe_rtt(one).unwrap_or_default().into(),
                ]
            };
            let rows = found.iter().map(row).collect();
            Ok((found, rows))
        })
    }
}

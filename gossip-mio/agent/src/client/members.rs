//! `gossip members`, `member` and `neighbours`.

use std::cmp::Reverse;
use std::time::Duration;

use clap::Args;
use gossip_mio::gossip_core::{Heartbeats, Key, MemberSnapshot, Status, Value};
use serde::Deserialize;

use super::link::{Link, encoded};
use super::print::{show, tone_of};
use super::rtt::format_estimate;
use super::summary::{Summary, age, lasting, list, usage_tone};
use crate::api::admin::{Reach, ReachRequest};
use crate::api::cluster::{self, MemberDetails, Named, Usage};
use crate::base::failure::Failure;
use crate::base::parse;
use crate::client::options::ClientOptions;
use crate::control::filter::{MemberFilter, STATUS_FILTERS};
use crate::output::printable::{count, plain, plain_bytes};
use crate::output::report::Tone::{Doubt, Plain};
use crate::output::report::print_diagnostic;
use crate::output::table::Cell;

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

    /// Also show ids, generations, versions, attribute sizes and silence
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
pub(super) const MEMBER_TITLES: [&str; 10] = [
    "NAME",
    "STATUS",
    "ADDRESS",
    "DC",
    "SINCE",
    "PHI",
    "VOTES",
    "FLAPS",
    "MEMBER_STATE",
    "ROLE",
];

/// A member with its JSON, so that `--json` prints exactly the fields that the agent sent.
#[derive(Deserialize)]
#[serde(try_from = "serde_json::Value")]
struct Listed {
    member: cluster::Member,
    json: String,
    /// The RTT as text, if the member was pinged.
    rtt: Option<String>,
}

impl TryFrom<serde_json::Value> for Listed {
    type Error = serde_json::Error;

    fn try_from(object: serde_json::Value) -> Result<Self, Self::Error> {
        Ok(Self {
            json: object.to_string(),
            member: serde_json::from_value(object)?,
            rtt: None,
        })
    }
}

impl Listed {
    /// Records the result of a ping, and appends it to the JSON as `rtt_ms`.
    fn set_rtt(&mut self, millis: Option<f64>) {
        self.rtt = Some(millis.map_or_else(|| "none".to_owned(), |it| format!("{it:.1} ms")));
        if let Some(fields) = self.json.strip_suffix('}') {
            self.json = format!("{fields},\"rtt_ms\":{}}}", serde_json::json!(millis));
        }
    }
}

impl Members {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let link = self.client.link()?;
        // ATTRIBUTES includes the role, which is the last of the shared columns.
        let [shared @ .., _role] = MEMBER_TITLES;
        let mut titles = shared.to_vec();
        if self.long {
            titles.extend(["ID", "GENERATION", "VERSION", "ATTR_BYTES", "SILENT"]);
        }
        titles.extend(["LACKS", "RTT", "ATTRIBUTES"]);
        let target = match &self.near {
            Some(name) => format!("/v1/members?near={}", encoded(name)),
            None => "/v1/members".to_owned(),
        };
        // Filtering here also works with agents that predate the filter parameters.
        let filter = self.filter();
        show(&self.client, self.watch, &titles, || {
            let mut found = link.get_as::<Vec<Listed>>(&target)?.value;
            found.retain(|one| filter.accepts(&one.member.snapshot));
            self.check_estimates(&found);
            self.order(&mut found);
            let rows = found.iter().map(|one| self.row(&one.member)).collect();
            Ok((found.into_iter().map(|one| one.json).collect(), rows))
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
    fn check_estimates(&self, members: &[Listed]) {
        if self.near.is_none() {
            return;
        }
        let members = members.iter().map(|one| &one.member);
        let up = members.filter(|one| one.snapshot.status == Status::Up);
        let lacking = up.filter(|one| one.estimated_rtt_ms == Some(None));
        let lacking = list(lacking.map(|one| one.snapshot.name.as_str()));
        if !lacking.is_empty() && !self.watch {
            let warning = format!("no estimate for {lacking}: gossip rtt NAME says why");
            print_diagnostic("warning", &warning);
        }
    }

    fn order(&self, members: &mut [Listed]) {
        let phi = |one: &Listed| one.member.snapshot.phi.unwrap_or(-1.0);
        match self.sort.as_str() {
            "phi" => members.sort_by(|a, b| phi(b).total_cmp(&phi(a))),
            "since" => members.sort_by_key(|one| Reverse(one.member.since_ms)),
            "dc" => members.sort_by_key(|one| one.member.snapshot.datacenter.clone()),
            "status" => members.sort_by_key(|one| one.member.snapshot.status.to_string()),
            "address" => members.sort_by_key(|one| one.member.snapshot.address.to_string()),
            // The agent already sorts by name, or by RTT for `--near`.
            _ => {}
        }
    }

    fn row(&self, member: &cluster::Member) -> Vec<Cell> {
        let [shared @ .., _role] = row(member);
        let (mut row, snapshot) = (shared.to_vec(), &member.snapshot);
        if self.long {
            row.extend([
                snapshot.id.to_string().into(),
                snapshot.generation.to_string().into(),
                snapshot.frontier.to_string().into(),
                snapshot.state_bytes.to_string().into(),
                seconds(snapshot, |it| it.silence),
            ]);
        }
        row.extend([
            Cell::in_tone(plain(&member.lacks.join(", ")), Doubt),
            optional(member.estimated_rtt_ms.flatten().map(format_estimate)),
            Cell::wrapping(attributes(snapshot)),
        ]);
        row
    }
}

/// A member's attributes as `key=value` words. Text that could be misread is in quotes.
fn attributes(member: &MemberSnapshot) -> String {
    let quoted = |text: String, special: &[char]| match text
        .contains(|c: char| c.is_whitespace() || special.contains(&c))
    {
        true => format!("\"{}\"", text.replace('"', "\\\"")),
        false => text,
    };
    let word = |(key, value): (&Key, &Value)| {
        let key = quoted(plain(key.as_str()), &['"', '=']);
        format!("{key}={}", quoted(plain_bytes(value.as_bytes()), &['"']))
    };
    let all = member.attributes.iter();
    all.map(word).collect::<Vec<_>>().join(" ")
}

/// A member's cells, in the order of `MEMBER_TITLES`.
pub(super) fn row(member: &cluster::Member) -> [Cell; MEMBER_TITLES.len()] {
    let (snapshot, usage) = (&member.snapshot, member.member_state);
    let (status, role) = (snapshot.status.to_string(), snapshot.attribute("role"));
    [
        plain(snapshot.name.as_str()).into(),
        Cell::in_tone(&status, tone_of(&status)),
        snapshot.address.to_string().into(),
        optional(snapshot.datacenter.as_deref().map(plain)),
        age(member.since_ms).into(),
        optional(snapshot.phi.map(|phi| format!("{phi:.1}"))),
        optional((snapshot.votes > 0).then_some(snapshot.votes)),
        optional((snapshot.flaps > 0).then_some(snapshot.flaps)),
        match usage.bytes {
            0 => "".into(),
            _ => Cell::in_tone(usage.to_string(), usage_tone(usage)),
        },
        optional(role.map(|role| plain_bytes(role.as_bytes()))),
    ]
}

fn optional(value: Option<impl ToString>) -> Cell {
    value.map(|it| it.to_string()).unwrap_or_default().into()
}

/// A table cell with one duration from a member's heartbeat statistics, in seconds. Empty if the
/// agent does not monitor the member.
fn seconds(member: &MemberSnapshot, select: fn(Heartbeats) -> Duration) -> Cell {
    let time = member.heartbeats.map(select);
    optional(time.map(|time| format!("{:.2}s", time.as_secs_f64())))
}

impl Member {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let target = format!("/v1/members/{}", encoded(&self.name));
        let link = self.client.link()?;
        let mut members = [link.get_as::<Listed>(&target)?.value];
        measure_rtts(&link, &mut members);
        let [Listed { member, json, rtt }] = members;
        let mut report = self.client.report();
        if self.client.is_json() {
            return Ok(report.text(&json)?);
        }
        for line in summary(&member, rtt.as_deref()).painted() {
            report.text(&line)?;
        }
        Ok(())
    }
}

/// Has the agent ping the members once, and adds `rtt_ms` to each. The agent skips itself and
/// members that are joining or have left. If the request fails, because the agent is joining or a
/// member was just removed, the RTTs are omitted.
fn measure_rtts(link: &Link, members: &mut [Listed]) {
    let id = |one: &Listed| one.member.snapshot.id.to_string();
    let request = ReachRequest {
        count: Some(1),
        members: Some(members.iter().map(id).collect()),
    };
    let Ok(found) = link.post_as::<Reach>("/v1/reach?allow_unsynced=true", &request) else {
        return;
    };
    for pinged in &found.members {
        if let Some(member) = members.iter_mut().find(|one| id(one) == pinged.id) {
            member.set_rtt(pinged.rtt_ms.map(|rtt| rtt.avg));
        }
    }
}

/// The labelled lines that describe one member.
pub(super) fn summary(member: &cluster::Member, rtt: Option<&str>) -> Summary {
    let (mut lines, none) = (Summary::default(), MemberDetails::default());
    let (snapshot, details) = (&member.snapshot, member.details.as_ref().unwrap_or(&none));
    let status = snapshot.status.to_string();
    lines.add("name", Plain, snapshot.name.as_str());
    lines.add("status", tone_of(&status), lasting(status, member.since_ms));
    lines.add("address", Plain, snapshot.address);
    if let Some(source) = details.source_address {
        let message = "differs from the advertised address, as with NAT or several interfaces";
        lines.add("sends from", Plain, format!("{source} ({message})"));
    }
    lines.add_each("datacenter", Plain, &snapshot.datacenter);
    // Bridges are also chosen in a cluster without datacenters, where they have no role.
    if snapshot.is_bridge && snapshot.datacenter.is_some() {
        lines.add("bridge", Plain, "yes");
    }
    lines.add("id", Plain, snapshot.id);
    lines.add("generation", Plain, snapshot.generation);
    let phi = snapshot.phi.map(|phi| match details.phi_suspect {
        Some(limit) => format!("{phi:.1}, suspected at {limit:?}"),
        None => format!("{phi:.1}"),
    });
    lines.add_each("phi", Plain, phi);
    lines.add_each("heartbeats", Plain, snapshot.heartbeats.map(heartbeats));
    lines.add("attributes", Plain, Usage::new(snapshot.state_bytes, None));
    let usage = member.member_state;
    if usage.bytes > 0 {
        lines.add("member state", usage_tone(usage), usage);
    }
    lines.add("lacks", Doubt, member.lacks.join(", "));
    lines.add_each("rtt", Plain, rtt);
    lines.add("observed by", Plain, names(&details.observers));
    lines.add("votes from", Plain, names(&details.voters));
    if snapshot.flaps > 0 {
        lines.add("flaps", Plain, snapshot.flaps);
    }
    for (key, value) in &snapshot.attributes {
        let mut message = format!("{} = {}", key.as_str(), plain_bytes(value.as_bytes()));
        if let Some(write) = details.writes.get(key)
            && let Some(version) = write.version
        {
            let age = age(write.written_ms.map(|time| time.as_millis()));
            message += &format!(" (version {version}, {age} old)");
        }
        lines.add("attribute", Plain, message);
    }
    lines
}

fn heartbeats(statistics: Heartbeats) -> String {
    format!(
        "mean {:.2} s, deviation {:.2} s, {}; silent for {:.2} s, suspect after {:.2} s, vote down after {:.2} s",
        statistics.mean.as_secs_f64(),
        statistics.deviation.as_secs_f64(),
        count(
            usize::try_from(statistics.samples).unwrap_or(usize::MAX),
            "sample"
        ),
        statistics.silence.as_secs_f64(),
        statistics.suspect_after.as_secs_f64(),
        statistics.convict_after.as_secs_f64(),
    )
}

/// Lists members by name, or by id if the name is unknown.
fn names(members: &[Named]) -> String {
    list(members.iter().map(|one| match &one.name {
        Some(name) => name.as_str().to_owned(),
        None => one.id.to_string(),
    }))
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
            let mut found = link.get_as::<Vec<Listed>>("/v1/neighbours")?.value;
            measure_rtts(&link, &mut found);
            let row = |one: &Listed| {
                let [name, status, _address, _dc, _since, phi, votes, ..] = row(&one.member);
                let snapshot = &one.member.snapshot;
                vec![
                    name,
                    status,
                    phi,
                    seconds(snapshot, |it| it.mean),
                    seconds(snapshot, |it| it.deviation),
                    optional(snapshot.heartbeats.map(|it| it.samples)),
                    seconds(snapshot, |it| it.silence),
                    seconds(snapshot, |it| it.convict_after.saturating_sub(it.silence)),
                    votes,
                    optional(one.rtt.as_ref()),
                ]
            };
            let rows = found.iter().map(row).collect();
            Ok((found.into_iter().map(|one| one.json).collect(), rows))
        })
    }
}

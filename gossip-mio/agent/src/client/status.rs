//! `gossip status`.

use clap::Args;
use gossip_mio::gossip_core::{Capability, Readiness, Status as MemberStatus};

use super::print::tone_of;
use super::summary::{Summary, lasting, list, usage_tone};
use crate::api::cluster::{self, Connections, FallbackPeer, SeedProblem, Usage};
use crate::base::failure::Failure;
use crate::client::options::ClientOptions;
use crate::output::map::describe_stall;
use crate::output::report::Tone::{Bad, Doubt, Plain};
use crate::output::table::{amount, span};

/// The number of other members whose use of member state is printed.
const MAX_PRINTED_OWNERS: usize = 5;

/// Show a summary of the agent and its cluster
#[derive(Args, Debug)]
pub(crate) struct Status {
    #[command(flatten)]
    client: ClientOptions,
}

impl Status {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let status = self
            .client
            .link()?
            .get_as::<cluster::Status>("/v1/status")?;
        let mut report = self.client.report();
        if self.client.is_json() {
            return Ok(report.text(&status.to_string())?);
        }
        for line in lines(&status) {
            report.text(&line)?;
        }
        Ok(())
    }
}

/// Formats a status response as coloured lines.
pub(crate) fn lines(status: &cluster::Status) -> Vec<String> {
    let mut lines = Summary::default();
    agent(status, &mut lines);
    transport(status, &mut lines);
    lines.add_each("http", Plain, status.http);
    lines.add("cluster", Plain, &status.cluster);
    lines.add_each("datacenter", Plain, &status.datacenter);
    for (datacenter, names) in &status.bridges {
        let names = list(names.iter().map(|name| name.as_str()));
        match datacenter.is_empty() {
            true => lines.add("bridges", Plain, names),
            false => lines.add("bridges", Plain, format!("{names} in {datacenter}")),
        }
    }
    members(status, &mut lines);
    sizes(status, &mut lines);
    encryption(status, &mut lines);
    join_problems(status, &mut lines);
    faults(status, &mut lines);
    lines.painted()
}

fn agent(status: &cluster::Status, lines: &mut Summary) {
    let (name, standing, uptime) = (&status.name, &status.standing, span(status.uptime_s));
    let message = format!("{name}, {standing}, uptime {uptime}");
    lines.add("agent", tone_of(standing), message);
    let readiness = serde_json::from_value::<Readiness>(status.readiness.as_deref().into()).ok();
    lines.add_each("not ready", Bad, readiness.filter(|one| !one.is_ready()));
    lines.add("version", Plain, &status.version);
    lines.add_each("sync", Bad, describe_stall(&status.missing_map_holders));
    let lag = status.lag.describe().or_else(|| status.lag.describe_wait());
    lines.add_each("map lag", Doubt, lag);
    lines.add_each("address", Plain, status.address);
}

/// The transport with its connections, and the peers that have fallen back to TCP.
fn transport(status: &cluster::Status, lines: &mut Summary) {
    let mut kind = status.transport.clone();
    if let Some(Connections { outbound, inbound }) = status.connections {
        kind += &format!("; {outbound} outbound and {inbound} inbound connections");
    }
    lines.add("transport", Plain, kind);
    let label = |peer: &FallbackPeer| match &peer.name {
        Some(name) => name.as_str().to_owned(),
        None => peer.address.to_string(),
    };
    let peers: Vec<_> = status.fallback.iter().map(label).collect();
    if !peers.is_empty() {
        let more = match status.fallback_peers == peers.len() {
            true => "",
            false => " and others",
        };
        let message = format!("{}{more}: no answer over UDP", peers.join(", "));
        lines.add("on TCP", Doubt, message);
    }
}

fn members(status: &cluster::Status, lines: &mut Summary) {
    let (counts, expected) = (status.members.by_status(), status.expected);
    let known: u64 = counts.iter().map(|(_, count)| count).sum();
    let counts = counts.iter().filter(|(_, count)| *count > 0);
    let counts = list(counts.map(|(status, count)| format!("{count} {status}")));
    match known < u64::from(expected) {
        true => lines.add("members", Doubt, format!("{counts}; {expected} expected")),
        false => lines.add("members", Plain, counts),
    }
    if status.isolated {
        let message = "all other members are unreachable: this node is probably partitioned";
        lines.add("isolated", Bad, message);
    }
    for one in &status.unreachable {
        let message = lasting(one.name.as_str(), one.since_ms);
        match one.status {
            MemberStatus::Down => lines.add("down", Bad, message),
            _ => lines.add("suspected", Doubt, message),
        }
    }
    if !status.missing.is_empty() {
        let names = list(status.missing.iter().map(|one| one.name.as_str()));
        let message = format!("{names}: not seen since this agent started");
        lines.add("missing", Bad, message);
    }
    if !status.outdated.is_empty() {
        let names = list(status.outdated.iter().map(|one| one.name.as_str()));
        let remedy = Capability::Protocol.remedy();
        let message = format!("{names}: refused, because the release is too old; {remedy}");
        lines.add("outdated", Bad, message);
    }
    if status.unsettled_s > 0 {
        let message = format!(
            "the member table has matched no peer's for {}: run gossip doctor and gossip reach",
            span(status.unsettled_s)
        );
        lines.add("unsettled", Doubt, message);
    }
}

fn sizes(status: &cluster::Status, lines: &mut Summary) {
    let (bytes, limit) = (status.state_bytes.unwrap_or(0), status.state_limit_bytes);
    let attributes = Usage::new(bytes, Some(limit));
    lines.add("attributes", usage_tone(attributes), attributes);
    let map = Usage::new(status.map_bytes, Some(status.map_limit_bytes));
    let mut map_text = map.to_string();
    if !status.member_state_owners.is_empty() {
        member_state(status, lines);
        map_text += ", including member state";
    }
    lines.add("map", usage_tone(map), map_text);
    if status.map_dead_bytes > 0 {
        let size = amount(
            u32::try_from(status.map_dead_bytes)
                .unwrap_or(u32::MAX)
                .into(),
        );
        let message = format!("{size} of deleted and expired keys, several times that in memory");
        lines.add("tombstones", Plain, message);
    }
}

/// The member state of this agent, and of the members that are closest to their limits.
fn member_state(status: &cluster::Status, lines: &mut Summary) {
    let mut add = |label, name, usage| {
        let message = format!("{usage} on {name}");
        lines.add(label, usage_tone(usage), message);
    };
    add("member state", "this agent", status.member_state);
    let owners = status.member_state_owners.iter();
    let mut others = owners.filter(|one| Some(one.id) != status.id);
    for owner in others.by_ref().take(MAX_PRINTED_OWNERS) {
        add("", owner.name.as_str(), owner.usage);
    }
    if others.next().is_some() {
        lines.add("", Plain, "gossip members lists the other owners");
    }
}

/// The encryption level, the certificate's expiry, a failed reload and the failed connections.
fn encryption(status: &cluster::Status, lines: &mut Summary) {
    let level = status.encryption.as_deref().unwrap_or(match status.tls {
        Some(_) => "mutual TLS",
        None => "none: anyone who can reach the port can join",
    });
    lines.add("encryption", Plain, level);
    let Some(tls) = &status.tls else { return };
    let (tone, message) = match tls.expires_in_s {
        0 => (Bad, "the certificate has expired: renew it".to_owned()),
        left => (Plain, format!("the certificate expires in {}", span(left))),
    };
    lines.add("tls", tone, message);
    if let Some(error) = &tls.reload_error {
        lines.add("tls", Bad, format!("not reloaded: {error}"));
    }
    for failure in &tls.failures {
        lines.add("tls", Doubt, format!("failed {}", failure.reason));
    }
}

/// The reasons why the agent cannot join, each followed by its next step.
fn join_problems(status: &cluster::Status, lines: &mut Summary) {
    let mut problems = Vec::new();
    for (seeds, verb) in [
        (&status.unresolved_seeds, "resolve"),
        (&status.silent_seeds, "answer"),
    ] {
        let mut rest = Vec::from_iter(seeds);
        while let Some(&one) = rest.first() {
            let is_alike = |it: &&SeedProblem| it.reason == one.reason && it.remedy == one.remedy;
            let alike: Vec<_>;
            (alike, rest) = rest.into_iter().partition(is_alike);
            let does = if alike.len() == 1 { "does" } else { "do" };
            let names = list(alike.iter().map(|it| it.seed.as_str()));
            let message = format!("{names} {does} not {verb}: {}", one.reason);
            problems.push(("seed", message, &one.remedy));
        }
    }
    if let Some(one) = &status.address_unreachable {
        problems.push(("no inbound", one.reason.clone(), &one.remedy));
    }
    let mut problems = problems.into_iter().peekable();
    while let Some((label, message, remedy)) = problems.next() {
        lines.add(label, Doubt, message);
        if problems.peek().is_none_or(|(.., next)| *next != remedy) {
            lines.add("next step", Doubt, remedy);
        }
    }
}

fn faults(status: &cluster::Status, lines: &mut Summary) {
    if let count @ 1.. = status.send_errors {
        let message = "datagrams since startup: check addresses, routes and the firewall";
        let message = format!("the operating system refused to send {count} {message}");
        lines.add("sending", Doubt, message);
    }
    if let Some(failure) = &status.store_failure {
        let message = format!("{failure}; changes stay in memory until they can be written");
        lines.add("store", Bad, message);
    }
    let ahead = status.clock_ahead_ms;
    // Network delay can inflate the estimate by up to two seconds.
    if ahead.unsigned_abs() > 2000 {
        let sense = if ahead < 0 { "behind" } else { "ahead of" };
        let by = ahead.unsigned_abs() / 1000;
        let message = format!("{by} s {sense} its peers: correct the clock");
        lines.add("clock", Doubt, message);
    }
    lines.add_each("warning", Doubt, &status.refused);
    lines.add_each("warning", Doubt, &status.warnings);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn seeds_with_the_same_cause_share_a_line() {
        let seeds = [("a", "dropped"), ("b", "closed"), ("c", "dropped")];
        let seeds = seeds
            .map(|(seed, reason)| json!({ "seed": seed, "reason": reason, "remedy": "check it" }));
        let status = serde_json::from_value(json!({ "silent_seeds": seeds })).unwrap();
        let text = super::lines(&status).join("\n");
        assert!(text.contains("a, c do not answer: dropped"), "{text}");
        assert!(text.contains("b does not answer: closed"), "{text}");
    }
}

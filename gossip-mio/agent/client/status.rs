//! `gossip status`.

use std::collections::BTreeSet;

use clap::Args;
use gossip_mio::gossip_core::Readiness;
use serde::Deserialize;
use serde_json::Value;

use super::print::{display_value, items, lasting, names, part, stall, text, tone_of};
use crate::base::failure::Failure;
use crate::base::version;
use crate::client::options::ClientOptions;
use crate::output::report::Tone;
use crate::output::table::{amount, span};

/// Show a summary of the agent and its cluster
#[derive(Args, Debug)]
pub(crate) struct Status {
    #[command(flatten)]
    client: ClientOptions,
}

impl Status {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let status = self.client.link()?.get("/v1/status")?;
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
pub(crate) fn lines(status: &Value) -> Vec<String> {
    let lines = summary(status).into_iter();
    let painted =
        lines.map(|(label, message, tone)| format!("{label:<11} {}", tone.paint(message)));
    painted.collect()
}

/// The labelled lines that describe a status response.
fn summary(status: &Value) -> Vec<(&'static str, String, Tone)> {
    let field = |name: &str| text(status, name);
    let mut lines = Vec::new();
    let mut line = |label, message: String, tone| lines.push((label, message, tone));
    let uptime = part(status, "uptime_s").as_u64().unwrap_or_default();
    let standing = field("standing");
    line(
        "agent",
        format!("{}, {standing}, uptime {}", field("name"), span(uptime)),
        tone_of(&standing),
    );
    let readiness = Readiness::deserialize(part(status, "readiness")).ok();
    if let Some(readiness) = readiness.filter(|one| !one.is_ready()) {
        line("not ready", readiness.to_string(), Tone::Bad);
    }
    line("version", version::of(status).to_owned(), Tone::Plain);
    if let Some(message) = stall(status) {
        line("sync", message, Tone::Bad);
    }
    if let Some(message) = crate::output::lag::describe(status) {
        line("map lag", message, Tone::Doubt);
    }
    line("address", field("address"), Tone::Plain);
    for (label, message, tone) in transport(status) {
        line(label, message, tone);
    }
    for name in ["http", "cluster", "datacenter"] {
        if !field(name).is_empty() {
            line(name, field(name), Tone::Plain);
        }
    }
    let counts = part(status, "members").as_object().into_iter().flatten();
    let counts = counts.filter(|(_, count)| count.as_u64() > Some(0));
    let counts: Vec<_> = counts
        .map(|(status, count)| format!("{count} {status}"))
        .collect();
    let known = part(status, "members").as_object().into_iter().flatten();
    let known: u64 = known.filter_map(|(_, count)| count.as_u64()).sum();
    let expected = part(status, "expected").as_u64().unwrap_or_default();
    match known < expected {
        true => line(
            "members",
            format!("{}; {expected} expected", counts.join(", ")),
            Tone::Doubt,
        ),
        false => line("members", counts.join(", "), Tone::Plain),
    }
    if part(status, "isolated") == true {
        let message = "all other members are down: this node is probably partitioned";
        line("isolated", message.to_owned(), Tone::Bad);
    }
    for one in items(part(status, "unreachable")) {
        let state = text(one, "status");
        let tone = tone_of(&state);
        let label = if state == "down" { "down" } else { "suspected" };
        line(
            label,
            format!("{}{}", text(one, "name"), lasting(one)),
            tone,
        );
    }
    let missing = names(part(status, "missing"));
    if !missing.is_empty() {
        let message = format!("{missing}: not seen since this agent started");
        line("missing", message, Tone::Bad);
    }
    let outdated = items(part(status, "outdated"));
    if !outdated.is_empty() {
        let lacks = outdated.iter().flat_map(|one| items(part(one, "lacks")));
        let lacks: BTreeSet<_> = lacks.map(display_value).collect();
        let lacks = Vec::from_iter(lacks).join(", ");
        let message = format!("{}: missing {lacks}", names(part(status, "outdated")));
        line("outdated", message, Tone::Doubt);
    }
    let unsettled = part(status, "unsettled_s").as_u64().unwrap_or_default();
    if unsettled > 0 {
        let message = "the member table has matched no peer's for";
        let message = format!(
            "{message} {}: run gossip doctor and gossip reach",
            span(unsettled)
        );
        line("unsettled", message, Tone::Doubt);
    }
    let usage = |used, limit| {
        let number = |name| part(status, name).as_f64().unwrap_or_default();
        let (used, limit) = (number(used), number(limit));
        let tone = match used > 0.8 * limit {
            true => Tone::Doubt,
            false => Tone::Plain,
        };
        (format!("{} of {}", amount(used), amount(limit)), tone)
    };
    let (state, tone) = usage("state_bytes", "state_limit_bytes");
    line("state", state, tone);
    let (map, tone) = usage("map_bytes", "map_limit_bytes");
    line("map", map, tone);
    let encryption = match field("encryption") {
        level if level.is_empty() && !part(status, "tls").is_null() => "mutual TLS".to_owned(),
        level if level.is_empty() => "none: anyone who can reach the port can join".to_owned(),
        level => level,
    };
    line("encryption", encryption, Tone::Plain);
    for (message, tone) in tls(part(status, "tls")) {
        line("tls", message, tone);
    }
    for (label, message) in join_problems(status) {
        line(label, message, Tone::Doubt);
    }
    if part(status, "send_errors").as_u64() > Some(0) {
        let count = field("send_errors");
        let message = "datagrams since startup: check addresses, routes and the firewall";
        let message = format!("the operating system refused to send {count} {message}");
        line("sending", message, Tone::Doubt);
    }
    let failure = field("store_failure");
    if !failure.is_empty() {
        let message = format!("{failure}; changes stay in memory until they can be written");
        line("store", message, Tone::Bad);
    }
    let ahead = part(status, "clock_ahead_ms").as_i64().unwrap_or_default();
    // Network delay can inflate the estimate by up to two seconds.
    if ahead.unsigned_abs() > 2000 {
        let sense = if ahead < 0 { "behind" } else { "ahead of" };
        let by = ahead.unsigned_abs() / 1000;
        line(
            "clock",
            format!("{by} s {sense} its peers: correct the clock"),
            Tone::Doubt,
        );
    }
    let refused = field("refused");
    let refused = (!refused.is_empty()).then_some(refused);
    let warnings = items(part(status, "warnings")).iter().map(display_value);
    for warning in refused.into_iter().chain(warnings) {
        line("warning", warning, Tone::Doubt);
    }
    lines
}

/// The transport with its connections, and the peers that have fallen back to TCP.
fn transport(status: &Value) -> Vec<(&'static str, String, Tone)> {
    let mut kind = text(status, "transport");
    // A 0.2.0 agent does not report its transport.
    if kind.is_empty() {
        return Vec::new();
    }
    let connections = part(status, "connections");
    if !connections.is_null() {
        let (outbound, inbound) = (text(connections, "outbound"), text(connections, "inbound"));
        kind = format!("{kind}; {outbound} outbound and {inbound} inbound connections");
    }
    let mut lines = vec![("transport", kind, Tone::Plain)];
    let label = |peer: &Value| match text(peer, "name") {
        name if name.is_empty() => text(peer, "address"),
        name => name,
    };
    let peers: Vec<_> = items(part(status, "fallback")).iter().map(label).collect();
    if !peers.is_empty() {
        let more = match part(status, "fallback_peers") == peers.len() {
            true => "",
            false => " and others",
        };
        let message = format!("{}{more}: no answer over UDP", peers.join(", "));
        lines.push(("on TCP", message, Tone::Doubt));
    }
    lines
}

/// The certificate's expiry, a failed reload and the failed connections.
fn tls(tls: &Value) -> Vec<(String, Tone)> {
    let mut lines = vec![match part(tls, "expires_in_s").as_u64() {
        None => return Vec::new(),
        Some(0) => ("the certificate has expired: renew it".into(), Tone::Bad),
        Some(left) => (
            format!("the certificate expires in {}", span(left)),
            Tone::Plain,
        ),
    }];
    if let Some(error) = part(tls, "reload_error").as_str() {
        lines.push((format!("not reloaded: {error}"), Tone::Bad));
    }
    let failures = items(part(tls, "failures")).iter();
    lines.extend(failures.map(|one| (format!("failed {}", text(one, "reason")), Tone::Doubt)));
    lines
}

/// The reasons why the agent cannot join, each followed by its next step.
fn join_problems(status: &Value) -> Vec<(&'static str, String)> {
    let mut problems = Vec::new();
    for (field, message) in [
        ("unresolved_seeds", "does not resolve"),
        ("silent_seeds", "does not answer"),
    ] {
        for one in items(part(status, field)) {
            let message = match text(one, "reason") {
                // A 0.2.0 agent gives no reason if it cannot be sure.
                reason if reason.is_empty() => message.to_owned(),
                reason => format!("{message}: {reason}"),
            };
            problems.push((
                "seed",
                format!("{} {message}", text(one, "seed")),
                text(one, "remedy"),
            ));
        }
    }
    if let Some(one) = status
        .get("address_unreachable")
        .filter(|one| !one.is_null())
    {
        problems.push(("no inbound", text(one, "reason"), text(one, "remedy")));
    }
    let mut lines = Vec::new();
    let mut problems = problems.into_iter().peekable();
    while let Some((label, message, remedy)) = problems.next() {
        lines.push((label, message));
        if !remedy.is_empty() && problems.peek().is_none_or(|(.., next)| *next != remedy) {
            lines.push(("next step", remedy));
        }
    }
    lines
}

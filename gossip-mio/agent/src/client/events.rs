//! `gossip events`.

use std::time::{Duration, Instant};

use clap::Args;
use serde::de::DeserializeOwned;

use super::link::{Link, Received, Stream, encoded, next_as};
use crate::api::cluster::Event;
use crate::base::failure::Failure;
use crate::base::{gaps, parse};
use crate::client::options::{ClientOptions, ExplicitTimeout};
use crate::http::message;
use crate::output::printable::{padded, plain};
use crate::output::report::Tone;

/// Stream the agent's events
#[derive(Args, Debug)]
pub(crate) struct Events {
    /// Only events of this kind, such as member_down; repeatable. gossip help event-kinds lists
    /// them
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = parse::event)]
    kind: Vec<String>,

    #[command(flatten)]
    span: Span,

    #[command(flatten)]
    client: ClientOptions,
}

/// The start and end of an event stream.
#[derive(Args, Debug)]
pub(super) struct Span {
    /// Start this far in the past. The agent keeps its last 1024 events, up to 16 MiB
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    since: Option<Duration>,

    #[command(flatten)]
    pub(super) limit: Limit,
}

/// The end of a stream.
#[derive(Args, Debug)]
pub(super) struct Limit {
    /// Exit after this many events, or with 4 if --timeout is given and passes first
    #[arg(long, value_name = "N")]
    count: Option<usize>,

    #[command(flatten)]
    timeout: ExplicitTimeout,
}

impl Events {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let kinds: Vec<_> = self.kind.iter().map(String::as_str).collect();
        follow(&self.client, &kinds, &kinds, &self.span, |_| true)
    }
}

/// Prints the events that `wants` accepts, restricted to `kinds` unless that is empty.
/// A gap marker counts towards the limit only if the user has `named` it.
pub(super) fn follow(
    client: &ClientOptions,
    kinds: &[&str],
    named: &[&str],
    span: &Span,
    wants: impl Fn(&Event) -> bool,
) -> Result<(), Failure> {
    let mut target = format!("/v1/events?kind={}", encoded(&kinds.join(",")));
    if let Some(since) = span.since {
        target += &format!("&since={}ms", since.as_millis());
    }
    let mut report = client.report();
    let link = client.link()?;
    read_stream::<Event>(&link, link.listen(&target)?, &span.limit, |event| {
        if !wants(event) {
            return Ok(false);
        }
        match client.is_json() {
            true => report.text(&event.to_string())?,
            false => report.text(&line(event))?,
        }
        // A script that waits for one event must not take a gap marker for it.
        let kind = event.event.as_str();
        Ok(match gaps::is_marker(kind) {
            true => named.contains(&kind),
            false => kinds.is_empty() || kinds.contains(&kind),
        })
    })
}

/// Passes each line of a stream to `visit`, which returns whether it counts towards the limit.
pub(super) fn read_stream<T: DeserializeOwned>(
    link: &Link,
    mut events: Stream,
    limit: &Limit,
    mut visit: impl FnMut(&Received<T>) -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let mut left = limit.count.unwrap_or(usize::MAX);
    let (begun, timeout) = (Instant::now(), limit.count.and(limit.timeout.0));
    let timed_out = || Failure::Unmet("too few events arrived: raise or omit --timeout".to_owned());
    while left > 0 {
        if let Some(timeout) = timeout {
            let remaining = timeout.saturating_sub(begun.elapsed());
            if remaining.is_zero() {
                return Err(timed_out());
            }
            let socket = events.get_ref().get_ref().1;
            message::set_read_timeout(socket, Some(remaining)).map_err(|e| link.broken(&e))?;
        }
        let event = next_as(&mut events).map_err(|e| match message::is_timeout(&e) {
            true => timed_out(),
            false => link.broken(&e),
        })?;
        let Some(event) = event else {
            return Err(Failure::NoAgent(
                "the agent has stopped: start it again".to_owned(),
            ));
        };
        left -= usize::from(visit(&event)?);
    }
    Ok(())
}

/// The colour of an event kind.
pub(super) fn tone_of(kind: &str) -> Tone {
    match kind {
        "member_up" | "rejoined" => Tone::Good,
        "member_down" | "isolated" | "identity_conflict" => Tone::Bad,
        "member_suspected" | "lagged" | "map_conflict" => Tone::Doubt,
        _ => Tone::Plain,
    }
}

/// Formats an event as text: UTC time, kind, member name and description.
fn line(event: &Event) -> String {
    let time = plain(&event.time);
    let time = time.get(11..19).unwrap_or(&time);
    let kind = plain(&event.event);
    let kind = tone_of(&kind).paint(format_args!("{kind:<17}"));
    format!(
        "{time}Z  {kind}  {}  {}",
        padded(&plain(event.name.as_deref().unwrap_or_default()), 12),
        plain(&event.text)
    )
}

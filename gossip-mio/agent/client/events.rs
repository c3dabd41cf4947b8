//! `gossip events`.

use std::time::Duration;

use clap::Args;
use serde_json::Value;

use super::link::{encoded, next};
use super::print::text;
use crate::base::failure::Failure;
use crate::base::parse;
use crate::client::options::ClientOptions;
use crate::output::printable::padded;
use crate::output::report::Tone;

/// Stream the agent's events
#[derive(Args, Debug)]
pub(crate) struct Events {
    /// Only events of this kind, such as member_down; repeatable. gossip agent --help lists the
    /// kinds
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

    /// Exit after this many events
    #[arg(long, value_name = "N")]
    count: Option<usize>,
}

impl Events {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let kinds: Vec<_> = self.kind.iter().map(String::as_str).collect();
        follow(&self.client, &kinds, &self.span, |_| true)
    }
}

/// Prints the events that `wants` accepts, restricted to `kinds` unless that is empty.
pub(super) fn follow(
    client: &ClientOptions,
    kinds: &[&str],
    span: &Span,
    wants: impl Fn(&Value) -> bool,
) -> Result<(), Failure> {
    let mut target = format!("/v1/events?kind={}", encoded(&kinds.join(",")));
    if let Some(since) = span.since {
        target += &format!("&since={}ms", since.as_millis());
    }
    let link = client.link()?;
    let mut events = link.listen(&target)?;
    let mut report = client.report();
    let mut left = span.count.unwrap_or(usize::MAX);
    while left > 0 {
        let event = next(&mut events).map_err(|e| link.broken(&e))?;
        let Some(event) = event else {
            return Err(Failure::NoAgent(
                "the agent has stopped: start it again".to_owned(),
            ));
        };
        if !wants(&event) {
            continue;
        }
        left -= 1;
        match client.is_json() {
            true => report.text(&event.to_string())?,
            false => report.text(&line(&event))?,
        }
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
fn line(event: &Value) -> String {
    let time = text(event, "time");
    let time = time.get(11..19).unwrap_or(&time);
    let kind = text(event, "event");
    let kind = tone_of(&kind).paint(format_args!("{kind:<17}"));
    format!(
        "{time}Z  {kind}  {}  {}",
        padded(&text(event, "name"), 12),
        text(event, "text")
    )
}

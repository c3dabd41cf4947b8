//! `gossip agree`.

use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use gossip_mio::gossip_core::Key;
use serde_json::Value;

use super::hold::WAIT_POLL_INTERVAL;
use super::link::{Link, encoded};
use super::print::{display_value, items, part, print, text};
use crate::base::failure::Failure;
use crate::base::parse;
use crate::client::options::ClientOptions;
use crate::output::report::Tone;
use crate::output::table::Cell;

/// Check that all live members have the same value of an attribute
///
/// Lists the members by value, and exits with 4 unless they all agree. Use it to see whether a
/// rollout, such as a schema version set with gossip set, has reached every member.
#[derive(Args, Debug)]
pub(crate) struct Agree {
    /// The attribute key, such as schema
    #[arg(value_parser = Key::new)]
    key: Key,

    /// How long to wait for agreement
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = parse::duration)]
    wait: Duration,

    #[command(flatten)]
    client: ClientOptions,
}

impl Agree {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let link = self.client.link()?;
        let begun = Instant::now();
        let (agreement, disagreement) = loop {
            let agreement = agreement(&link, &self.key)?;
            let disagreement = disagreement(&agreement);
            if disagreement.is_none() || begun.elapsed() >= self.wait {
                break (agreement, disagreement);
            }
            thread::sleep(WAIT_POLL_INTERVAL);
        };
        let mut report = self.client.report();
        match self.client.is_json() {
            true => report.text(&agreement.to_string())?,
            false => print(
                &mut report,
                &["VALUE", "COUNT", "MEMBERS"],
                &rows(&agreement),
            )?,
        }
        match disagreement {
            Some(disagreement) => Err(Failure::Unmet(format!(
                "{disagreement}: set the attribute where it differs, or allow more time with --wait"
            ))),
            None => Ok(()),
        }
    }
}

/// Fetches the live members' values of an attribute.
pub(super) fn agreement(link: &Link, key: &Key) -> Result<Value, Failure> {
    link.get(&format!("/v1/agreement/{}", encoded(key.as_str())))
}

/// The reason why the live members do not agree, if any. An attribute that no member has does not
/// count as agreement, because the key is probably misspelt or not set yet.
pub(super) fn disagreement(agreement: &Value) -> Option<String> {
    let key = text(agreement, "key");
    let shown = items(part(agreement, "shown"));
    if part(agreement, "agreed") == true {
        let is_unset = shown.iter().all(|one| part(one, "value").is_null());
        return is_unset.then(|| format!("no member has {key}"));
    }
    Some(match shown.len() {
        0 | 1 => "the agent has not joined its cluster".to_owned(),
        several => format!("members have {several} different values of {key}"),
    })
}

/// One table row per value of the attribute, with the members that have it, the most frequent
/// first.
fn rows(agreement: &Value) -> Vec<Vec<Cell>> {
    let mut shown: Vec<_> = items(part(agreement, "shown")).iter().collect();
    let count = |one: &Value| items(part(one, "members")).len();
    shown.sort_by_key(|one| std::cmp::Reverse(count(one)));
    let row = |(position, one): (usize, &&Value)| {
        let value = match part(one, "value") {
            Value::Null => Cell::in_tone("(none)", Tone::Doubt),
            value if display_value(value).is_empty() => Cell::from("\"\""),
            value if position == 0 => Cell::from(display_value(value)),
            value => Cell::in_tone(display_value(value), Tone::Doubt),
        };
        vec![
            value,
            count(one).to_string().into(),
            text(one, "names").into(),
        ]
    };
    shown.iter().enumerate().map(row).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn agreement_requires_one_value_that_is_set() {
        let shown = |agreed: bool, values: &[Value]| {
            let shown = values.iter().map(|value| json!({ "value": value }));
            let shown: Vec<_> = shown.collect();
            disagreement(&json!({ "key": "k", "agreed": agreed, "shown": shown }))
        };
        assert_eq!(shown(true, &[json!("1")]), None);
        assert_eq!(shown(true, &[Value::Null]).unwrap(), "no member has k");
        let two = shown(false, &[json!("1"), Value::Null]).unwrap();
        assert_eq!(two, "members have 2 different values of k");
        assert!(shown(false, &[json!("1")]).unwrap().contains("joined"));
    }
}

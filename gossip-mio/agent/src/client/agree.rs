//! `gossip agree`.

use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use gossip_mio::gossip_core::Key;

use super::hold::WAIT_POLL_INTERVAL;
use super::link::{Link, Received, encoded};
use super::print::print;
use crate::api::cluster::{Agreement, ValueGroup};
use crate::base::failure::Failure;
use crate::base::parse;
use crate::client::options::{ClientOptions, SyncOptions};
use crate::output::printable::{plain, plain_bytes};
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
    sync: SyncOptions,

    #[command(flatten)]
    client: ClientOptions,
}

impl Agree {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let link = self.sync.apply(self.client.link()?);
        let link = link.with_sync_timeout(self.wait.max(self.client.selector.timeout));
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
pub(super) fn agreement(link: &Link, key: &Key) -> Result<Received<Agreement>, Failure> {
    link.get_as(&format!("/v1/agreement/{}", encoded(key.as_str())))
}

/// The reason why the live members do not agree, if any. An attribute that no member has does not
/// count as agreement, because the key is probably misspelt or not set yet.
pub(super) fn disagreement(agreement: &Agreement) -> Option<String> {
    let key = plain(agreement.key.as_str());
    let shown = &agreement.shown;
    if agreement.agreed {
        let is_unset = shown.iter().all(|one| one.value.is_none());
        return is_unset.then(|| format!("no member has {key}"));
    }
    Some(match shown.len() {
        0 | 1 => "the agent has not joined its cluster".to_owned(),
        several => format!("members have {several} different values of {key}"),
    })
}

/// One table row per value of the attribute, with the members that have it, the most frequent
/// first.
fn rows(agreement: &Agreement) -> Vec<Vec<Cell>> {
    let mut shown: Vec<_> = agreement.shown.iter().collect();
    shown.sort_by_key(|one| std::cmp::Reverse(one.members.len()));
    let row = |(position, one): (usize, &ValueGroup)| {
        let value = match one.value.as_ref().map(|it| plain_bytes(it.as_bytes())) {
            None => Cell::in_tone("(none)", Tone::Doubt),
            Some(text) if text.is_empty() => Cell::from("\"\""),
            Some(text) if position == 0 => Cell::from(text),
            Some(text) => Cell::in_tone(text, Tone::Doubt),
        };
        let names = one.names.iter().flatten().map(|name| plain(name.as_str()));
        let mut names: Vec<_> = names.collect();
        names.sort();
        vec![
            value,
            one.members.len().to_string().into(),
            names.join(", ").into(),
        ]
    };
    shown.into_iter().enumerate().map(row).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn members_are_listed_by_name() {
        let shown = json!([{ "value": "1", "names": ["c", "a", "b"] }]);
        let json = json!({ "key": "k", "agreed": true, "standing": "up", "shown": shown });
        assert_eq!(
            rows(&serde_json::from_value(json).unwrap())[0][2].text,
            "a, b, c"
        );
    }

    #[test]
    fn agreement_requires_one_value_that_is_set() {
        let shown = |agreed: bool, values: &[Value]| {
            let shown = values.iter().map(|value| json!({ "value": value }));
            let shown: Vec<_> = shown.collect();
            let json = json!({ "key": "k", "agreed": agreed, "standing": "up", "shown": shown });
            disagreement(&serde_json::from_value(json).unwrap())
        };
        assert_eq!(shown(true, &[json!("1")]), None);
        assert_eq!(shown(true, &[Value::Null]).unwrap(), "no member has k");
        let two = shown(false, &[json!("1"), Value::Null]).unwrap();
        assert_eq!(two, "members have 2 different values of k");
        assert!(shown(false, &[json!("1")]).unwrap().contains("joined"));
    }
}

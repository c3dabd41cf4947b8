//! The shared map: `gossip get`, `ls`, `watch`, `put`, `keep`, `delete` and `resolve`.

use std::time::Duration;

use clap::Args;
use gossip_mio::gossip_core::{self, Key, Policy};
use serde_json::Value;

use super::events::{Span, follow};
use super::link::encoded;
use super::print::{age, items, part, print, text};
use crate::base::failure::Failure;
use crate::base::parse;
use crate::client::options::ClientOptions;
use crate::output::table::Cell;

type Bytes = gossip_core::Value;

/// Print the value of a map key, or each sibling on its own line
#[derive(Args, Debug)]
pub(crate) struct Get {
    /// The key
    #[arg(value_parser = Key::new)]
    key: Key,

    #[command(flatten)]
    client: ClientOptions,
}

/// List map keys with their values and writers
#[derive(Args, Debug)]
pub(crate) struct Ls {
    /// Only keys with this prefix
    #[arg(default_value = "")]
    prefix: String,

    #[command(flatten)]
    client: ClientOptions,
}

/// Stream changes to the shared map
///
/// Use gossip ls for the current contents. If changes arrive faster than they are read, a
/// map_lagged line marks the gap. An agent started with --watch-map reports only those prefixes.
#[derive(Args, Debug)]
pub(crate) struct Watch {
    /// Only keys with this prefix
    #[arg(default_value = "")]
    prefix: String,

    #[command(flatten)]
    span: Span,

    #[command(flatten)]
    client: ClientOptions,
}

// The help text is on the `put` and `keep` subcommands.
#[derive(Args, Debug)]
pub(crate) struct Write {
    /// The key and its new value
    #[arg(value_name = "KEY=VALUE", value_parser = parse::attribute)]
    pair: (Key, Bytes),

    /// Expire the value after this time
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    ttl: Option<Duration>,

    #[command(flatten)]
    client: ClientOptions,
}

/// Delete a map key
///
/// Fails if this agent does not know the key, because other members may still have it.
#[derive(Args, Debug)]
pub(crate) struct Delete {
    /// The key
    #[arg(value_parser = Key::new)]
    key: Key,

    #[command(flatten)]
    client: ClientOptions,
}

/// Replace all siblings of a map key with one value
#[derive(Args, Debug)]
pub(crate) struct Resolve {
    /// The key and its new value
    #[arg(value_name = "KEY=VALUE", value_parser = parse::attribute)]
    pair: (Key, Bytes),

    #[command(flatten)]
    client: ClientOptions,
}

impl Get {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let target = format!("/v1/map/{}", encoded(self.key.as_str()));
        let values = self.client.link()?.get(&target)?;
        let mut report = self.client.report();
        if self.client.is_json() {
            return Ok(report.text(&values.to_string())?);
        }
        for value in items(&values) {
            report.text(&text(value, "value"))?;
        }
        Ok(())
    }
}

impl Ls {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let link = self.client.link()?;
        let mut found: Vec<Value> = Vec::new();
        loop {
            let after = found.last().and_then(|last| part(last, "key").as_str());
            let after = encoded(after.unwrap_or_default());
            let page = link.get(&format!(
                "/v1/map?prefix={}&after={after}",
                encoded(&self.prefix)
            ))?;
            if items(&page).is_empty() {
                break;
            }
            found.extend(items(&page).iter().cloned());
        }
        let mut report = self.client.report();
        if self.client.is_json() {
            return Ok(report.text(&Value::from(found).to_string())?);
        }
        let row = |one: &Value| {
            let field = |name| Cell::from(text(one, name));
            vec![
                field("key"),
                field("value"),
                field("name"),
                age(one, "written_ms").into(),
            ]
        };
        let rows: Vec<_> = found.iter().map(row).collect();
        print(&mut report, &["KEY", "VALUE", "WRITER", "AGE"], &rows)
    }
}

impl Watch {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let kinds = ["map_changed", "map_conflict", "map_dropped", "map_lagged"];
        // An event without a key is `map_lagged`, which applies to every prefix.
        let wants = |event: &Value| {
            let key = part(event, "key").as_str();
            key.is_none_or(|key| key.starts_with(&self.prefix))
        };
        follow(&self.client, &kinds, &self.span, wants)
    }
}

impl Write {
    pub(super) fn run(self, policy: Policy) -> Result<(), Failure> {
        let (key, value) = self.pair;
        let lifetime = self.ttl;
        let put = gossip_core::Command::Put {
            key,
            value,
            policy,
            lifetime,
        };
        self.client.command(&put)
    }
}

impl Delete {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.client
            .command(&gossip_core::Command::Delete { key: self.key })
    }
}

impl Resolve {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (key, value) = self.pair;
        let value = Some(value);
        self.client
            .command(&gossip_core::Command::Resolve { key, value })
    }
}

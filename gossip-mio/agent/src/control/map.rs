//! The routes that read one key or one page of the shared map.

use std::time::Duration;

use gossip_mio::gossip_core::map::Reading;
use gossip_mio::gossip_core::{self, Key, MAX_VALUE, Node};
use gossip_net::internal::read_bounded_page;

use super::Control;
use crate::api::Timed;
use crate::api::data::MapEntry;
use crate::base::records::expires_ms;
use crate::http::message::Request;
use crate::http::refusal::Refusal;
use crate::output::map;
use crate::output::printable::preview;

/// The maximum number of map keys in a page.
pub(super) const MAX_PAGE_KEYS: usize = 1000;

/// A page ends with the value that takes it to this size, in bytes.
pub(super) const MAX_PAGE_BYTES: usize = 2 << 20;

/// How much of a large value a list of entries has.
#[derive(Clone, Copy, Debug)]
pub(super) enum Detail {
    Whole,
    Preview,
}

impl Detail {
    pub(super) fn of(request: &Request) -> Self {
        match request.parameter("preview") {
            Some(_) => Self::Preview,
            None => Self::Whole,
        }
    }

    pub(super) fn value(self, reading: &Reading<'_>) -> gossip_core::Value {
        match self {
            Self::Preview if reading.value.len() > MAX_VALUE => {
                gossip_core::Value::new(preview(reading.value)).unwrap_or_default()
            }
            Self::Preview | Self::Whole => reading.to_value(),
        }
    }
}

impl Control {
    /// A page of the shared map.
    pub(super) fn map(&self, request: &Request) -> Vec<Timed<MapEntry>> {
        let limit = match request.parameter("limit").map(str::parse) {
            Some(Ok(limit @ 1..=MAX_PAGE_KEYS)) => limit,
            // A page may have any length, so an unusable limit is no error.
            _ => MAX_PAGE_KEYS,
        };
        let prefix = request.parameter("prefix").unwrap_or_default();
        let after = request.parameter("after").unwrap_or_default();
        let detail = Detail::of(request);
        let copy = |node: &Node, key: &str, reading: &Reading<'_>| {
            Some(MapEntry {
                siblings: sibling_count(node, key),
                ..entry_of(node, key, reading, detail.value(reading))
            })
        };
        let size = |one: &MapEntry| one.value.as_ref().map_or(0, gossip_core::Value::len);
        let read = |view: &mut dyn FnMut(&Node)| self.handle.read(view);
        let page = read_bounded_page(read, (prefix, after), (limit, MAX_PAGE_BYTES), copy, size);
        page.into_iter().map(Timed::now).collect()
    }

    /// All concurrently written values of a map key, newest first.
    pub(super) fn values(&self, key: &Key) -> Result<Vec<Timed<MapEntry>>, Refusal> {
        let copies = self.handle.read(|node| {
            let copy = |one| entry_of(node, key.as_str(), &one, one.to_value());
            let readings = visible_or_refusal(node, key)?.into_iter();
            Ok::<Vec<_>, Refusal>(readings.map(copy).collect())
        })?;
        Ok(copies.into_iter().map(Timed::now).collect())
    }

    /// The value of a map key, unless it has siblings that differ.
    pub(super) fn raw_value(&self, key: &Key) -> Result<gossip_core::Value, Refusal> {
        self.handle.read(|node| {
            let readings = visible_or_refusal(node, key)?;
            match readings.split_first() {
                Some((first, rest)) if rest.iter().all(|one| one.value == first.value) => {
                    Ok(first.to_value())
                }
                _ => {
                    let siblings = readings.len();
                    Err(gossip_core::CommandError::Unresolved { siblings }.into())
                }
            }
        })
    }
}

/// The number of a key's values, if it has several.
fn sibling_count(node: &Node, key: &str) -> Option<usize> {
    let count = map::visible_values(node, &Key::new(key).ok()?).len();
    (count > 1).then_some(count)
}

fn visible_or_refusal<'a>(node: &'a Node, key: &Key) -> Result<Vec<Reading<'a>>, Refusal> {
    let readings = map::visible_values(node, key);
    if readings.is_empty() {
        let status = if node.is_deleted(key) { 410 } else { 404 };
        let nothing = map::nothing_under(node, key);
        let remedy = match node.is_map_synced() {
            true => "list the keys with gossip ls",
            false => "this agent has not synced the map, so retry after gossip wait --synced",
        };
        return Err(Refusal::with_remedy(status, nothing, remedy));
    }
    Ok(readings)
}

/// A copy of a map value and its writer, so that the JSON can be built outside the node's lock.
pub(super) fn entry_of(
    node: &Node,
    key: &str,
    reading: &Reading<'_>,
    value: gossip_core::Value,
) -> MapEntry {
    let (writer, expires_ms) = (reading.writer.id, expires_ms(reading));
    let bytes = reading.total.map_or(reading.value.len(), |_| value.len());
    let now = node.expiry_time().as_millis();
    let ttl = |at: u64| Duration::from_millis(at.saturating_sub(now)).as_secs_f64();
    MapEntry {
        key: key.to_owned(),
        counter: value.as_counter().is_some(),
        truncated: value.len() < bytes,
        siblings: None,
        value: Some(value),
        stamp: Some(reading.stamp),
        written_ms: Some(reading.stamp.time().as_millis()),
        writer: Some(writer),
        name: node.member(writer).map(|member| member.name()),
        bytes,
        policy: reading.policy,
        expires_ms,
        ttl_s: expires_ms.map(ttl),
    }
}

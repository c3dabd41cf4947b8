//! The routes that read the shared map.

use std::io;
use std::time::Duration;

use gossip_mio::gossip_core::map::Reading;
use gossip_mio::gossip_core::{self, Key, MAX_VALUE, Node};
use gossip_net::internal::read_bounded_page;

use super::Control;
use crate::api::Timed;
use crate::api::data::MapEntry;
use crate::base::export_marks::ExportWriter;
use crate::base::records::{RecordLine, expires_ms, export_lines};
use crate::http::message::Request;
use crate::http::refusal::Refusal;
use crate::output::map;
use crate::output::printable::preview;

/// The maximum number of map keys in a page.
const MAX_PAGE_KEYS: usize = 1000;

/// A page ends with the value that takes it to this size, in bytes.
pub(super) const MAX_PAGE_BYTES: usize = 2 << 20;

/// A checked request for an export.
#[derive(Debug)]
pub(crate) struct ExportPlan {
    prefix: String,
    allows_unsynced: bool,
}

impl Control {
    /// Checks a request for an export. A ready agent stays ready when it is cut off, but its map
    /// must not pass for a backup then: the previous one may come from another member.
    pub(super) fn plan_export(&self, request: &Request) -> Result<ExportPlan, Refusal> {
        let allows_unsynced = request.flag("allow_unsynced")?;
        if !allows_unsynced && !self.diagnosis.silent_seeds().is_empty() {
            return Err(Refusal::unsynced(
                "no seed answers this agent, so the export could lack keys",
                "check gossip status, or use --allow-unsynced",
            ));
        }
        Ok(ExportPlan {
            prefix: request.parameter("prefix").unwrap_or_default().to_owned(),
            allows_unsynced,
        })
    }

    /// A page of the shared map.
    pub(super) fn map(&self, request: &Request) -> Vec<Timed<MapEntry>> {
        let limit = match request.parameter("limit").map(str::parse) {
            Some(Ok(limit @ 1..=MAX_PAGE_KEYS)) => limit,
            // A page may have any length, so an unusable limit is no error.
            _ => MAX_PAGE_KEYS,
        };
        let prefix = request.parameter("prefix").unwrap_or_default();
        let after = request.parameter("after").unwrap_or_default();
        let wants_preview = request.parameter("preview").is_some();
        let copy = |node: &Node, key: &str, reading: &Reading<'_>| {
            let bytes = reading.value;
            let value = match wants_preview && bytes.len() > MAX_VALUE {
                true => gossip_core::Value::new(preview(bytes)).ok()?,
                false => reading.to_value(),
            };
            let mut entry = entry_of(node, key, reading, value);
            if wants_preview {
                entry.siblings = sibling_count(node, key);
            }
            Some(entry)
        };
        let size = |one: &MapEntry| one.value.as_ref().map_or(0, gossip_core::Value::len);
        let page = self.page((prefix, after), limit, copy, size);
        page.into_iter().map(Timed::now).collect()
    }

    fn page<T>(
        &self,
        range: (&str, &str),
        max_keys: usize,
        copy: impl Fn(&Node, &str, &Reading<'_>) -> Option<T>,
        size: impl Fn(&T) -> usize,
    ) -> Vec<T> {
        let limits = (max_keys, MAX_PAGE_BYTES);
        read_bounded_page(|view| self.handle.read(view), range, limits, copy, size)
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

    /// Passes the keys with a prefix to `write` as JSON Lines, one page at a time. The last page is
    /// empty.
    pub(crate) fn export(
        &self,
        plan: &ExportPlan,
        mut write: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let size = |lines: &Vec<RecordLine>| {
            let values = lines.iter().filter_map(|line| line.value.as_ref());
            values.map(gossip_core::Value::len).sum()
        };
        let mut writer = ExportWriter::default();
        let mut after = String::new();
        loop {
            let turn = self.gate.enter();
            let page = self.page((&plan.prefix, &after), MAX_PAGE_KEYS, export_lines, size);
            if !plan.allows_unsynced && !self.handle.read(Node::is_map_synced) {
                // The response ends without its last chunk, so the client sees a failure.
                return Err(io::Error::other("the agent is no longer synced"));
            }
            let mut chunk = Vec::new();
            for line in page.iter().flatten() {
                writer.push(&mut chunk, line)?;
            }
            drop(turn);
            if !chunk.is_empty() {
                write(&chunk)?;
            }
            let last = page.iter().flatten().next_back();
            match last.and_then(|line| line.key.as_ref()) {
                Some(key) => after = key.to_string(),
                None => break,
            }
        }
        let mut chunk = Vec::new();
        writer.finish(&mut chunk)?;
        if !chunk.is_empty() {
            write(&chunk)?;
        }
        write(&[])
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
fn entry_of(node: &Node, key: &str, reading: &Reading<'_>, value: gossip_core::Value) -> MapEntry {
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

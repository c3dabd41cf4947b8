//! The routes that read a whole prefix of the shared map at one instant: exports and listings.
//!
//! Each holds one page at a time. The node keeps the earlier values of the keys that change before
//! they are read.

use std::io;

use gossip_mio::gossip_core::Node;
use gossip_net::internal::{KeyCopy, PagedListing, complete};

use super::Control;
use super::map::{Detail, MAX_PAGE_BYTES, MAX_PAGE_KEYS, entry_of};
use crate::api::Timed;
use crate::api::data::MapEntry;
use crate::base::export_marks::ExportWriter;
use crate::base::records::export_lines;
use crate::http::message::Request;
use crate::http::refusal::Refusal;
use crate::output::json::json_line;
use crate::output::report::print_diagnostic;

/// The earlier values that all exports and listings together keep may take `max_map`, and at least
/// this many bytes.
const MIN_SAVED_BYTES: usize = 64 << 20;

/// A checked request for an export.
#[derive(Debug)]
pub(crate) struct ExportPlan {
    prefix: String,
    allows_unsynced: bool,
}

/// A request for all entries of a prefix.
#[derive(Debug)]
pub(crate) struct ListPlan {
    prefix: String,
    detail: Detail,
}

impl ListPlan {
    pub(super) fn new(request: &Request) -> Result<Self, Refusal> {
        if request.parameter("after").is_some() || request.parameter("limit").is_some() {
            let sentence = "all lists the whole prefix: remove after and limit";
            return Err(Refusal::new(400, sentence));
        }
        Ok(Self {
            prefix: request.parameter("prefix").unwrap_or_default().to_owned(),
            detail: Detail::of(request),
        })
    }
}

/// The pages of a prefix.
struct Pages {
    listing: PagedListing,
    is_complete: bool,
}

impl Pages {
    fn begin(control: &Control, prefix: &str) -> io::Result<Self> {
        let max_map = usize::try_from(control.config.node.max_map).unwrap_or(usize::MAX);
        let max_saved_bytes = max_map.max(MIN_SAVED_BYTES);
        let listing = complete(PagedListing::begin(
            control.handle.host(),
            prefix,
            max_saved_bytes,
        ));
        Ok(Self {
            listing: listing.ok_or_else(|| io::Error::other("the node has stopped"))?,
            is_complete: false,
        })
    }

    fn next(&mut self) -> io::Result<Vec<KeyCopy>> {
        let Some(page) = self.listing.read(MAX_PAGE_KEYS, MAX_PAGE_BYTES) else {
            let sentence = "an export or a listing was given up, because too much of the map changed while its client was reading: retry, and write it to a file";
            print_diagnostic("warning", sentence);
            return Err(io::Error::other(sentence));
        };
        self.is_complete = page.is_last;
        Ok(page.keys)
    }
}

/// The lines of a listing. Each is a list of entries, and only the last is empty.
pub(crate) struct ListLines {
    pages: Pages,
    detail: Detail,
}

impl ListLines {
    pub(crate) fn begin(control: &Control, plan: &ListPlan) -> io::Result<Self> {
        Ok(Self {
            pages: Pages::begin(control, &plan.prefix)?,
            detail: plan.detail,
        })
    }

    pub(crate) const fn is_complete(&self) -> bool {
        self.pages.is_complete
    }

    /// The lines for the next page, which may be none.
    pub(crate) fn next(&mut self, control: &Control) -> io::Result<Vec<u8>> {
        let _turn = control.gate.enter();
        let keys = self.pages.next()?;
        let mut lines = Vec::new();
        if !keys.is_empty() {
            lines = json_line(&self.entries(control, &keys));
        }
        if self.is_complete() {
            lines.extend_from_slice(b"[]\n");
        }
        Ok(lines)
    }

    fn entries(&self, control: &Control, keys: &[KeyCopy]) -> Vec<Timed<MapEntry>> {
        // The values are copied before the node is locked for the names of their writers.
        let values = keys.iter().map(|copy| self.detail.value(&copy.newest()));
        let values: Vec<_> = values.collect();
        let entries: Vec<_> = control.handle.read(|node| {
            let pairs = keys.iter().zip(values);
            pairs
                .map(|(copy, value)| MapEntry {
                    siblings: sibling_count(copy),
                    ..entry_of(node, copy.key().as_str(), &copy.newest(), value)
                })
                .collect()
        });
        entries.into_iter().map(Timed::now).collect()
    }
}

/// The number of a key's values, if it has several. The subtotals of a counter are one value.
fn sibling_count(copy: &KeyCopy) -> Option<usize> {
    let count = copy.siblings().len();
    (count > 1 && copy.newest().total.is_none()).then_some(count)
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

    /// Passes the keys with a prefix to `write` as JSON Lines, one page at a time. The last page is
    /// empty.
    pub(crate) fn export(
        &self,
        plan: &ExportPlan,
        mut write: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut pages = Pages::begin(self, &plan.prefix)?;
        let mut writer = ExportWriter::default();
        while !pages.is_complete {
            let turn = self.gate.enter();
            let keys = pages.next()?;
            if !plan.allows_unsynced && !self.handle.read(Node::is_map_synced) {
                // The response ends without its last chunk, so the client sees a failure.
                return Err(io::Error::other("the agent is no longer synced"));
            }
            let mut chunk = Vec::new();
            for line in keys.into_iter().flat_map(|copy| export_lines(&copy)) {
                writer.push(&mut chunk, &line)?;
            }
            drop(turn);
            if !chunk.is_empty() {
                write(&chunk)?;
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

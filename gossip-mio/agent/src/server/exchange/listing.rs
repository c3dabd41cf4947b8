//! Streams exports and listings of the shared map.

use std::io;

use super::{JSON_LINES_HEADERS, Reply, Service};
use super::{end_stream, line_delimiter, start_stream, with_sync_header};
use crate::control::listing::{ExportPlan, ListLines, ListPlan};
use crate::http::connection::Connection;
use crate::http::head::Head;
use crate::http::quota::Claim;
use crate::http::refusal::Refusal;
use crate::http::response::{Delimiter, Response};

impl Service {
    fn export_slot(&self) -> Result<Claim<'_>, Refusal> {
        let mut slot = self.exports.claim();
        if !slot.grow_to(1) {
            let limit = self.limits.exports();
            let sentence =
                format!("too many exports and listings, the limit is {limit}: retry later");
            return Err(Refusal::new(503, sentence));
        }
        Ok(slot)
    }

    /// Only a complete export ends with the final chunk, so clients can detect truncation.
    pub(super) fn export(
        &self,
        connection: &Connection,
        head: &Head,
        plan: &ExportPlan,
        synced: Option<bool>,
    ) -> io::Result<Reply> {
        let _slot = match self.export_slot() {
            Ok(slot) => slot,
            Err(refusal) => return Ok(Reply::Whole(refusal.into())),
        };
        let delimiter = if head.is_http_10 {
            Delimiter::Close
        } else {
            Delimiter::Chunks
        };
        start_stream(connection, delimiter, synced)?;
        if head.omits_body {
            return Ok(Reply::Streamed);
        }
        // A client such as a pager may stop reading for a long time.
        connection.slot.socket().set_write_timeout(None)?;
        self.control.export(plan, |page| {
            self.readmit(head)?;
            connection.write_part(delimiter, page)
        })?;
        Ok(Reply::Streamed)
    }

    /// A listing of one page is an ordinary response, so any number of them can run at once.
    pub(super) fn list(
        &self,
        connection: &Connection,
        head: &Head,
        plan: &ListPlan,
        synced: Option<bool>,
    ) -> io::Result<Reply> {
        let mut listing = ListLines::begin(&self.control, plan)?;
        let mut lines = listing.next(&self.control)?;
        if listing.is_complete() {
            let response = Response::new(200, JSON_LINES_HEADERS, lines);
            return Ok(Reply::Whole(with_sync_header(response, synced)));
        }
        let _slot = match self.export_slot() {
            Ok(slot) => slot,
            Err(refusal) => return Ok(Reply::Whole(refusal.into())),
        };
        let delimiter = line_delimiter(head);
        start_stream(connection, delimiter, synced)?;
        if head.omits_body {
            return Ok(Reply::Streamed);
        }
        connection.slot.socket().set_write_timeout(None)?;
        loop {
            // An empty chunk would end the response.
            if !lines.is_empty() {
                connection.write_part(delimiter, &lines)?;
            }
            if listing.is_complete() {
                return end_stream(connection, delimiter);
            }
            lines = listing.next(&self.control)?;
            self.readmit(head)?;
        }
    }
}

//! Writes the journal's events to one client.

use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, mem};

use serde::Serialize;

use super::{
    DISCONNECT_POLL_INTERVAL, JSON_LINES_HEADERS, Reply, Service, end_stream, line_delimiter,
};
use crate::api::Timed;
use crate::http::backlog::{Line, MAX_UNSHARED_BYTES};
use crate::http::connection::Connection;
use crate::http::head::Head;
use crate::http::message::Persistence;
use crate::http::response::Response;
use crate::http::slots::Phase;
use crate::output::json::json_line;
use crate::server::parts::write_json_line;
use crate::services::journal::{Entry, EventFilter, Next};

/// The size from which an event stream writes its lines, although more are available.
const MAX_EVENT_BATCH_BYTES: usize = MAX_UNSHARED_BYTES / 2;

/// How long a busy event stream pauses between writes, per open stream and at most. Waking a stream
/// takes about 15 µs of CPU time, so without the pause, 100 streams would occupy a core at 700 events
/// a second.
const PAUSE_PER_STREAM: Duration = Duration::from_micros(50);
const MAX_STREAM_PAUSE: Duration = Duration::from_millis(10);

/// The line that marks a gap in an event stream.
#[derive(Serialize)]
#[serde(tag = "event", rename = "lagged")]
struct Lagged {
    lost: u64,
    text: &'static str,
}

impl Service {
    fn coalescing_pause(&self) -> Duration {
        let open = self.limits.streams - self.streams.unclaimed();
        let pause = PAUSE_PER_STREAM.saturating_mul(open.try_into().unwrap_or(u32::MAX));
        pause.min(MAX_STREAM_PAUSE)
    }

    /// Consumes the entry, so that a stalled stream does not keep it after the journal has dropped it.
    fn long_line(&self, entry: Arc<Entry>) -> Line {
        let source = format!("event {}", entry.seq).into_bytes().into();
        let backlog = &self.control.backlog;
        backlog.line((Vec::new(), &[]), vec![source], |_| {
            entry.json().into_owned()
        })
    }

    /// Streams events until the client disconnects or the stream ends.
    pub(super) fn events(
        &self,
        connection: &Connection,
        head: &Head,
        mut wanted: EventFilter,
    ) -> io::Result<Reply> {
        // A query's stream is finite, so it needs no slot. It can be evicted if it is not read.
        let (_slot, writing) = match wanted.selection.query.is_none().then(|| self.stream_slot()) {
            Some(Ok(slot)) => (Some(slot), Phase::Working),
            Some(Err(refusal)) => return Ok(Reply::Whole(refusal.into())),
            None => (None, Phase::Transferring),
        };
        let delimiter = line_delimiter(head);
        let response = Response::new(200, JSON_LINES_HEADERS, Vec::new())
            .with_header("Gossip-Process", &self.control.journal.process());
        connection.write(&response.head(delimiter, Persistence::Close))?;
        if head.omits_body {
            return Ok(Reply::Streamed);
        }
        // A client such as a pager may stop reading for a long time.
        connection.slot.socket().set_write_timeout(None)?;
        let write = |line: Line| {
            self.readmit(head)?;
            connection.slot.enter(writing)?;
            connection.write_line(delimiter, line)?;
            connection.slot.enter(Phase::Working)
        };
        let flush = |chunks: &mut Vec<u8>| {
            self.readmit(head)?;
            connection.slot.enter(writing)?;
            connection.write(&mem::take(chunks))?;
            connection.slot.enter(Phase::Working)
        };
        for notice in &wanted.notices {
            write_json_line(connection, delimiter, notice)?;
        }
        // The lines that are written together once the stream has caught up.
        let mut chunks = Vec::new();
        let mut written_at = Instant::now();
        loop {
            let timeout = match chunks.is_empty() {
                true => DISCONNECT_POLL_INTERVAL,
                false => Duration::ZERO,
            };
            let next = self.control.journal.next_for(&mut wanted, timeout);
            let has_caught_up = matches!(next, Next::Nothing);
            match next {
                // A long line may wait for the backlog, so the earlier ones go first.
                Next::Entry(entry) if entry.bytes > MAX_UNSHARED_BYTES && !chunks.is_empty() => {
                    drop(entry);
                    flush(&mut chunks)?;
                }
                Next::Entry(entry) => {
                    wanted.after = entry.seq;
                    let is_last = wanted.ends_with(&entry);
                    if wanted.has(&entry) {
                        match entry.bytes <= MAX_UNSHARED_BYTES {
                            true => delimiter.append_part(&mut chunks, &entry.json()),
                            false => write(self.long_line(entry))?,
                        }
                    }
                    if is_last {
                        break;
                    }
                }
                Next::Lagged(first) => {
                    // A client that asked for all available events has missed none.
                    if wanted.after > 0 {
                        let lost = first - 1 - wanted.after;
                        let text = "events were dropped because they were read too slowly";
                        let line = json_line(&Timed::now(Lagged { lost, text }));
                        delimiter.append_part(&mut chunks, &line);
                    }
                    wanted.after = first - 1;
                    // The query's final event may have been dropped.
                    if wanted.selection.query.is_some() {
                        break;
                    }
                }
                Next::Nothing => {}
                Next::Over => break,
            }
            let is_silent = written_at.elapsed() >= DISCONNECT_POLL_INTERVAL;
            let is_due = has_caught_up || is_silent || chunks.len() >= MAX_EVENT_BATCH_BYTES;
            if is_due && !chunks.is_empty() {
                flush(&mut chunks)?;
                let previous = mem::replace(&mut written_at, Instant::now());
                let pause = self.coalescing_pause();
                // A stream whose writes follow closely on one another lets its next lines gather.
                if has_caught_up
                    && wanted.selection.query.is_none()
                    && written_at - previous < 2 * pause
                {
                    self.control.journal.pause(wanted.after, pause);
                }
            } else if is_silent {
                // Events that the filter drops must not hide a disconnect or a replaced token.
                self.readmit(head)?;
                if connection.is_disconnected(delimiter) {
                    break;
                }
                written_at = Instant::now();
            }
        }
        if !chunks.is_empty() {
            flush(&mut chunks)?;
        }
        connection.slot.enter(Phase::Transferring)?;
        if connection.has_open_line() {
            let text = "the stream has ended";
            let last = serde_json::json!({ "seq": wanted.after, "event": "warning", "text": text });
            write_json_line(connection, delimiter, &Timed::now(last))?;
        }
        end_stream(connection, delimiter)
    }
}

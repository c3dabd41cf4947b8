//! Serves the requests of one connection, in order.

mod events;
mod listing;

use std::io::{self, BufReader};
use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::thread;
use std::time::{Duration, Instant};

use subtle::ConstantTimeEq;

use super::page;
use super::parts::write_json_line;
use crate::base::parse;
use crate::base::records::MAX_IMPORT_BYTES;
use crate::control::Control;
use crate::control::import::ImportMode;
use crate::control::router::{Answer, body_limit, waits_for_disk};
use crate::http::body::Body;
use crate::http::connection::Connection;
use crate::http::head::{Framing, Head};
use crate::http::limits::Limits;
use crate::http::message::{BodyLimit, HTTP_TIMEOUT, MAX_BODY_BYTES, Persistence, Request};
use crate::http::quota::{Claim, Quota};
use crate::http::refusal::Refusal;
use crate::http::response::{Delimiter, JSON_HEADERS, Response};
use crate::http::routes;
use crate::http::slots::Phase;
use crate::output::json::json_line;
use crate::settings::http::Guard;

/// How long a stream may be silent by default. nginx cuts one after 60 s.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// The limit on the total size of the large responses that clients have yet to read.
const MAX_UNREAD_BYTES: usize = 128 << 20;

/// A response counts as at most this size, so that 32 of any size fit.
const MAX_COUNTED_RESPONSE_BYTES: usize = MAX_UNREAD_BYTES / 32;

/// The limit on the total size of the large request bodies in memory.
const MAX_BUFFERED_BYTES: usize = 64 << 20;

/// How long a TCP connection keeps its slot after a malformed request. This limits the rate of a
/// flood of garbage.
const MALFORMED_REQUEST_DELAY: Duration = Duration::from_millis(250);

/// The interval at which an event stream checks for a disconnect.
const DISCONNECT_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// By default, nginx holds a response back until its buffer is full.
const JSON_LINES_HEADERS: &str = "application/x-ndjson\r\n\
    X-Content-Type-Options: nosniff\r\n\
    X-Accel-Buffering: no";

const METRICS_HEADERS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Values are written by any member, so a browser must not render them or run them as scripts.
const RAW_VALUE_HEADERS: &str = "application/octet-stream\r\n\
    X-Content-Type-Options: nosniff\r\n\
    Content-Disposition: attachment\r\n\
    Content-Security-Policy: default-src 'none'; sandbox\r\n\
    Cross-Origin-Resource-Policy: same-origin\r\n\
    Cache-Control: no-store";

/// The API as one listener offers it.
pub(super) struct Service {
    control: Arc<Control>,
    /// The restrictions of the TCP listener.
    guard: Option<Guard>,
    /// What every request must carry, if the system lets any user connect to the control socket.
    control_token: Option<String>,
    limits: Limits,
    streams: Quota,
    exports: Quota,
    persistent: Quota,
    unread_bytes: Quota,
    body_bytes: Quota,
}

/// What remains to be sent for a request.
enum Reply {
    Whole(Response),
    /// A response after which the connection closes, because the body has not been read.
    Early(Response),
    /// The response was a stream, which has ended.
    Streamed,
}

impl Service {
    pub(super) fn new(
        control: Arc<Control>,
        guard: Option<Guard>,
        control_token: Option<String>,
        limits: Limits,
    ) -> Self {
        Self {
            control,
            guard,
            control_token,
            limits,
            streams: Quota::new(limits.streams),
            exports: Quota::new(limits.exports()),
            persistent: Quota::new(limits.persistent),
            unread_bytes: Quota::new(MAX_UNREAD_BYTES),
            body_bytes: Quota::new(MAX_BUFFERED_BYTES),
        }
    }

    pub(super) fn serve(&self, mut connection: Connection) -> io::Result<()> {
        loop {
            let mut persistent = self.persistent.claim();
            if self.exchange(&mut connection, &mut persistent)? == Persistence::Close {
                return Ok(());
            }
            connection.await_request()?;
        }
    }

    /// Reads one request and responds to it. Promises keep-alive only if `persistent` can grow.
    fn exchange(
        &self,
        connection: &mut Connection,
        persistent: &mut Claim<'_>,
    ) -> io::Result<Persistence> {
        let deadline = Instant::now() + HTTP_TIMEOUT;
        let mut head = match connection.read_head(deadline) {
            Ok(Some(head)) => head,
            Ok(None) => return Ok(Persistence::Close),
            Err(refusal) => {
                send(connection, None, &refusal.into(), Persistence::Close)?;
                match self.guard {
                    Some(_) => thread::sleep(MALFORMED_REQUEST_DELAY),
                    None => connection.linger(),
                }
                return Ok(Persistence::Close);
            }
        };
        let (mut response, is_read) = match self.reply(connection, &mut head, deadline)? {
            Reply::Whole(response) => (response, true),
            Reply::Early(response) => (response, false),
            Reply::Streamed => return Ok(Persistence::Close),
        };
        if response.status == 405 {
            let mut methods = routes::methods(&head.request.path);
            methods.retain(|method| self.guard.is_none() || *method != "POST");
            response = response.with_header("Allow", &methods.join(", "));
        }
        let (mut unread, bytes) = (self.unread_bytes.claim(), response.body.len());
        if bytes > MAX_BODY_BYTES
            && is_expensive(&head.request)
            && !unread.grow_to(bytes.min(MAX_COUNTED_RESPONSE_BYTES))
        {
            response = Refusal::new(503, "too many large responses are unread: retry later").into();
        }
        let may_stay = is_read
            && head.persistence == Persistence::KeepAlive
            && !connection.slot.is_contended();
        let persistence = match may_stay && persistent.grow_to(1) {
            true => head.persistence,
            false => Persistence::Close,
        };
        send(connection, Some(&head), &response, persistence)?;
        drop((response, unread));
        // A client that did not ask to close may already be sending its next request.
        if !is_read || persistence != head.persistence {
            connection.linger();
        }
        Ok(persistence)
    }

    fn reply(
        &self,
        connection: &mut Connection,
        head: &mut Head,
        deadline: Instant,
    ) -> io::Result<Reply> {
        if let Some(token) = &self.control_token
            && !bool::from(head.request.token().ct_eq(token.as_bytes()))
        {
            let sentence = "the token is missing or wrong: send the one in the agent's socket file as Authorization: Bearer TOKEN";
            return Ok(Reply::Early(Refusal::new(401, sentence).into()));
        }
        let limit = match self.guard {
            Some(_) => BodyLimit::Buffered(MAX_BODY_BYTES),
            None => body_limit(&head.request),
        };
        let mut memory = self.body_bytes.claim();
        let received = Body::new(connection, head, limit, deadline).and_then(|mut body| {
            if let Some(guard) = &self.guard {
                guard.admit(&head.request)?;
            }
            match limit {
                BodyLimit::Buffered(_) => body.read_all(&mut memory),
                BodyLimit::Streamed(_) => Ok(Vec::new()),
            }
        });
        let is_bodiless = head.framing == Framing::Length(0);
        let phase = match waits_for_disk(&head.request) {
            true => Phase::Persisting,
            false => Phase::Working,
        };
        head.request.body = match received {
            Ok(_) if phase == Phase::Persisting && !connection.slot.may_persist() => {
                let sentence = "too many requests wait for the disk, so nothing was changed: check the disk, and retry later";
                return Ok(Reply::Whole(Refusal::new(503, sentence).into()));
            }
            Ok(body) => body,
            Err(refusal) if is_bodiless => return Ok(Reply::Whole(refusal.into())),
            Err(refusal) => return Ok(Reply::Early(refusal.into())),
        };
        connection.keep_alive = match self.keep_alive(head) {
            Ok(interval) => interval,
            Err(refusal) => return Ok(Reply::Early(refusal.into())),
        };
        connection.slot.enter(phase)?;
        // The turn covers serialising the response, but never writing it to a slow client.
        let turn = is_expensive(&head.request).then(|| self.control.gate.enter());
        // This is read first, so that data from before the sync is never marked as synced.
        let synced = self.control.is_synced_for(&head.request);
        let answer = self.control.answer(&head.request);
        drop((turn, std::mem::take(&mut head.request.body), memory));
        let response = match answer {
            Answer::Json(body) => Response::new(200, JSON_HEADERS, body),
            Answer::Unmet(body) => Response::new(503, JSON_HEADERS, body),
            Answer::Refused(refusal) => refusal.into(),
            Answer::Metrics(text) => Response::new(200, METRICS_HEADERS, text.into_bytes()),
            Answer::Raw(value) => Response::new(200, RAW_VALUE_HEADERS, value.into_bytes()),
            Answer::Page => page::response()?,
            Answer::Import(mode) => return self.import(connection, head, mode, deadline),
            Answer::Export(plan) => return self.export(connection, head, &plan, synced),
            Answer::List(plan) => return self.list(connection, head, &plan, synced),
            Answer::StateUpdates(mut lines) => {
                let next = || lines.next(&self.control, DISCONNECT_POLL_INTERVAL);
                let write = |delimiter, line| connection.write_line(delimiter, line);
                let empty = || self.control.empty_state_line();
                return self.updates(connection, head, synced, next, write, empty);
            }
            Answer::MapUpdates(mut lines) => {
                let next = || lines.next(&self.control, DISCONNECT_POLL_INTERVAL);
                let write = |delimiter, line| write_json_line(connection, delimiter, &line);
                let empty = Control::empty_map_line;
                return self.updates(connection, head, synced, next, write, empty);
            }
            Answer::Events(wanted) => return self.events(connection, head, wanted),
        };
        let response = with_sync_header(response, synced);
        Ok(match limit {
            BodyLimit::Streamed(_) if !is_bodiless => Reply::Early(response),
            _ => Reply::Whole(response),
        })
    }

    /// Whether the request has the form that the client commands of all releases send.
    fn is_command(&self, head: &Head) -> bool {
        self.guard.is_none() && !head.reads_chunks && !head.is_http_10
    }

    /// How long a streamed response to this request may be silent.
    fn keep_alive(&self, head: &Head) -> Result<Option<Duration>, Refusal> {
        let Some(text) = head.request.parameter("keep_alive") else {
            // The client commands of all releases restart their --timeout with every byte.
            return Ok((!self.is_command(head)).then_some(KEEP_ALIVE_INTERVAL));
        };
        let invalid = |e| Refusal::new(400, format!("the parameter keep_alive is invalid: {e}"));
        Ok(Some(parse::duration(text).map_err(invalid)?).filter(|it| !it.is_zero()))
    }

    /// Fails if the token that opened a stream has been replaced since.
    fn readmit(&self, head: &Head) -> io::Result<()> {
        let admitted = self
            .guard
            .iter()
            .try_for_each(|guard| guard.admit(&head.request));
        admitted.map_err(|_| io::ErrorKind::PermissionDenied.into())
    }

    /// Reserves a slot for a response that a slow client can hold open indefinitely.
    fn stream_slot(&self) -> Result<Claim<'_>, Refusal> {
        let mut slot = self.streams.claim();
        if !slot.grow_to(1) {
            let sentence = format!(
                "too many event streams and watches, the limit is {}: close one, or raise --http-max-streams and ulimit -n",
                self.limits.streams
            );
            return Err(Refusal::new(503, sentence));
        }
        Ok(slot)
    }

    /// Reads, checks and writes an import. With the parameter `progress`, the response to a valid
    /// import is a stream of progress lines that ends with the result.
    fn import(
        &self,
        connection: &mut Connection,
        head: &Head,
        mode: ImportMode,
        deadline: Instant,
    ) -> io::Result<Reply> {
        let limit = BodyLimit::Streamed(MAX_IMPORT_BYTES);
        let mut body = match Body::new(connection, head, limit, deadline) {
            Ok(body) => body,
            Err(refusal) => return Ok(Reply::Early(refusal.into())),
        };
        let plan = match self
            .control
            .plan_import(&head.request, BufReader::new(&mut body))
        {
            Ok(plan) => plan,
            Err(refusal) => {
                // The client reads the response only after it has sent everything.
                let is_complete = body.discard()?;
                let refusal = body.failure.unwrap_or(refusal);
                let response = refusal.after("nothing was imported").into();
                return Ok(if is_complete {
                    Reply::Whole(response)
                } else {
                    Reply::Early(response)
                });
            }
        };
        if mode == ImportMode::DryRun {
            return Ok(Reply::Whole(Response::json(200, &plan.forecast())));
        }
        if head.request.parameter("progress").is_none() {
            let result = self.control.import(plan, |_| {});
            let response = result.map_or_else(Response::from, |value| Response::json(200, &value));
            return Ok(Reply::Whole(response));
        }
        // The import goes on if the client has left or has stopped reading.
        let delimiter = line_delimiter(head);
        let mut written = start_stream(connection, delimiter, None);
        let result = self.control.import(plan, |progress| {
            if written.is_ok() {
                written = connection.write_part(delimiter, &json_line(&progress));
            }
        });
        written?;
        let last = result.map_or_else(|refusal| json_line(&refusal.body()), |it| json_line(&it));
        connection.write_part(delimiter, &last)?;
        end_stream(connection, delimiter)
    }

    /// Streams updates until the client disconnects or the node stops.
    fn updates<T>(
        &self,
        connection: &Connection,
        head: &Head,
        synced: Option<bool>,
        mut next: impl FnMut() -> Result<T, RecvTimeoutError>,
        write: impl Fn(Delimiter, T) -> io::Result<()>,
        empty_line: impl FnOnce() -> Vec<u8>,
    ) -> io::Result<Reply> {
        let _slot = match self.stream_slot() {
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
            let line = next();
            self.readmit(head)?;
            match line {
                Ok(line) => write(delimiter, line)?,
                Err(RecvTimeoutError::Timeout) if !connection.is_disconnected(delimiter) => {}
                Err(_) => break,
            }
        }
        if connection.has_open_line() {
            connection.write_part(delimiter, &empty_line())?;
        }
        end_stream(connection, delimiter)
    }
}

/// Whether a request waits for its turn, so that reads do not compete with the node's thread for
/// the CPU and the node's lock. Probes are cheap and requests that query other members are slow, so
/// neither waits.
fn is_expensive(request: &Request) -> bool {
    request.method == "GET" && !request.is_probe_or_page()
}

fn send(
    connection: &Connection,
    to: Option<&Head>,
    response: &Response,
    persistence: Persistence,
) -> io::Result<()> {
    connection.slot.enter(Phase::Transferring)?;
    let body = match to {
        Some(head) if head.omits_body => &[],
        _ => response.body.as_slice(),
    };
    connection.write_both(response.head(Delimiter::Length, persistence), body)
}

fn with_sync_header(response: Response, synced: Option<bool>) -> Response {
    match synced {
        Some(synced) => response.with_header("Gossip-Synced", &synced.to_string()),
        None => response,
    }
}

const fn line_delimiter(head: &Head) -> Delimiter {
    match head.reads_chunks {
        true => Delimiter::Chunks,
        false => Delimiter::Close,
    }
}

fn start_stream(
    connection: &Connection,
    delimiter: Delimiter,
    synced: Option<bool>,
) -> io::Result<()> {
    let response = with_sync_header(Response::new(200, JSON_LINES_HEADERS, Vec::new()), synced);
    connection.write(&response.head(delimiter, Persistence::Close))
}

fn end_stream(connection: &Connection, delimiter: Delimiter) -> io::Result<Reply> {
    connection.write_part(delimiter, &[])?;
    Ok(Reply::Streamed)
}

/// Responds to a connection that cannot be served. `timeout` bounds each wait for the client.
pub(super) fn refuse(
    mut connection: Connection,
    sentence: &str,
    timeout: Duration,
) -> io::Result<()> {
    let head = connection
        .read_head(Instant::now() + timeout)
        .ok()
        .flatten();
    let response = Refusal::new(503, sentence).into();
    send(&connection, head.as_ref(), &response, Persistence::Close)?;
    connection.linger_within(timeout);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_wait_for_their_turn_and_probes_do_not() {
        let waits = |method, target| is_expensive(&Request::new(method, target, Vec::new()));
        for target in ["/metrics", "/metrics/", "/v1/metrics", "/v1/members"] {
            assert!(waits("GET", target), "{target}");
        }
        assert!(!waits("GET", "/livez") && !waits("GET", "/readyz?verbose"));
        assert!(!waits("POST", "/v1/reach"));
    }
}

//! The HTTP server, with one thread per connection.

use std::io::BufReader;
use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::sync::{Arc, MutexGuard};
use std::time::{Duration, Instant};
use std::{io, thread};

use serde_json::{Value, json};

use super::http::{self, Body, BodyLimit, Connection, HTTP_TIMEOUT, MAX_BODY_BYTES, Request};
use super::router::{Answer, Refusal, body_limit};
use super::{Control, page, tcp};
use crate::output::json::timed;
use crate::output::printable::escaped;
use crate::services::journal::{EventFilter, Next};
use crate::settings::http::Guard;

/// The connection limit. It is per listener, so TCP clients cannot exhaust the control socket.
const MAX_CONNECTIONS: usize = 32;

/// The limit on event streams and exports, which can last forever. It leaves slots for probes and
/// commands.
const MAX_EVENT_STREAMS: usize = 24;

/// How many connections beyond `MAX_CONNECTIONS` may have their request read before they are
/// refused. A client whose request is not read usually sees a connection reset instead of the
/// reason.
const MAX_REFUSED_CONNECTIONS: usize = 8;

/// How long a TCP connection keeps its slot after a malformed request. This limits the rate at
/// which a flood of garbage spawns threads.
const MALFORMED_REQUEST_DELAY: Duration = Duration::from_millis(250);

/// The interval at which an idle event stream checks for a disconnect, and `accept` is retried.
const DISCONNECT_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The reference count of a listener's connection counter when it has no connections: one for the
/// server and one for the accepting thread.
const IDLE_SLOT_REFERENCES: usize = 2;

/// How long shutdown waits for clients to receive their remaining output.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// Values are written by any member, so a browser must not render them or run them as scripts.
const RAW_VALUE_HEADERS: &str = "application/octet-stream\r\n\
    X-Content-Type-Options: nosniff\r\n\
    Content-Disposition: attachment\r\n\
    Content-Security-Policy: default-src 'none'; sandbox\r\n\
    Cross-Origin-Resource-Policy: same-origin\r\n\
    Cache-Control: no-store";

/// A listening socket.
#[derive(Debug)]
pub(crate) enum Listener {
    /// The control socket. Any client that can open it has full access.
    Socket(UnixListener),
    /// The read-only TCP listener.
    Http(TcpListener, Guard),
}

impl Listener {
    fn accept(&self) -> io::Result<Box<dyn Connection>> {
        Ok(match self {
            Self::Socket(listener) => Box::new(listener.accept()?.0),
            Self::Http(listener, _) => {
                let stream = listener.accept()?.0;
                tcp::enable_keepalive(&stream);
                Box::new(stream)
            }
        })
    }

    fn body_limit(&self, request: &Request) -> BodyLimit {
        match self {
            Self::Socket(_) => body_limit(request),
            Self::Http(..) => BodyLimit::Buffered(MAX_BODY_BYTES),
        }
    }

    fn admit(&self, request: &Request) -> Result<(), Refusal> {
        match self {
            Self::Socket(_) => Ok(()),
            Self::Http(_, guard) => guard.admit(request),
        }
    }
}

/// A listener and its connection counts. Each count is the reference count of an `Arc`, of which
/// every connection holds a clone.
struct ListenerSlots {
    listener: Listener,
    slots: Arc<()>,
    /// Counts the event streams, which also count in `slots`.
    followers: Arc<()>,
    /// Counts the connections over the limit, which do not count in `slots`.
    refused: Arc<()>,
}

impl ListenerSlots {
    /// Reserves an event stream slot until the result is dropped. A query's stream is finite, so it
    /// needs none.
    fn follow(&self, wanted: &EventFilter) -> Result<Option<Arc<()>>, Refusal> {
        wanted
            .query
            .is_none()
            .then(|| self.stream_slot())
            .transpose()
    }

    /// Reserves a slot for a response that a slow client can hold open indefinitely.
    fn stream_slot(&self) -> Result<Arc<()>, Refusal> {
        let slot = Arc::clone(&self.followers);
        // `self` holds one reference.
        if Arc::strong_count(&slot) > MAX_EVENT_STREAMS + 1 {
            let sentence = "too many event streams and exports: close one, or retry later";
            return Err(Refusal::new(503, sentence));
        }
        Ok(slot)
    }
}

/// A running server. Drop it after the node has stopped, to let clients read the last events.
#[derive(Debug)]
pub(crate) struct Server {
    control: Arc<Control>,
    /// The connection count of each listener.
    slots: Vec<Arc<()>>,
}

impl Server {
    /// The state shared by all requests.
    pub(crate) fn control(&self) -> &Arc<Control> {
        &self.control
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.control.journal.end();
        let begun = Instant::now();
        let are_taken = |slots: &Arc<()>| Arc::strong_count(slots) > IDLE_SLOT_REFERENCES;
        while self.slots.iter().any(are_taken) && begun.elapsed() < DRAIN_TIMEOUT {
            thread::sleep(DRAIN_TIMEOUT / 100);
        }
    }
}

impl Control {
    /// Starts an accepting thread for each listener.
    pub(crate) fn serve(mut self, listeners: Vec<Listener>) -> io::Result<Server> {
        for listener in &listeners {
            if let Listener::Http(listener, _) = listener {
                self.http = Some(listener.local_addr()?);
            }
        }
        let control = Arc::new(self);
        let mut server = Server {
            control: Arc::clone(&control),
            slots: Vec::new(),
        };
        for listener in listeners {
            let slots = Arc::new(());
            server.slots.push(Arc::clone(&slots));
            let control = Arc::clone(&control);
            let listener_slots = ListenerSlots {
                listener,
                slots,
                followers: Arc::new(()),
                refused: Arc::new(()),
            };
            let listen = move || control.listen(&Arc::new(listener_slots));
            let thread = thread::Builder::new().name("control".to_owned());
            thread.spawn(listen)?;
        }
        Ok(server)
    }

    fn listen(self: &Arc<Self>, listener_slots: &Arc<ListenerSlots>) {
        loop {
            let Ok(mut stream) = listener_slots.listener.accept() else {
                // The process is out of file descriptors. Retry in case some are released.
                thread::sleep(DISCONNECT_POLL_INTERVAL);
                continue;
            };
            let _ = stream.set_write_timeout(Some(HTTP_TIMEOUT));
            let slot = Arc::clone(&listener_slots.slots);
            let is_refused = Arc::strong_count(&slot) > MAX_CONNECTIONS + IDLE_SLOT_REFERENCES;
            let slot = match is_refused {
                true => Arc::clone(&listener_slots.refused),
                false => slot,
            };
            // `listener_slots` holds one reference.
            if is_refused && Arc::strong_count(&slot) > MAX_REFUSED_CONNECTIONS + 1 {
                let _ = EncodedResponse::of(busy().into()).write(&mut *stream);
                continue;
            }
            let (control, listener_slots) = (Arc::clone(self), Arc::clone(listener_slots));
            let handle_connection = move || {
                // The client may disconnect at any time.
                let _ = control.handle_connection(&listener_slots, &mut *stream, is_refused);
                // Free the slot before closing, so that the client can reconnect at once.
                drop(slot);
            };
            // If spawning fails, the client sees the connection close.
            let _ = thread::Builder::new()
                .name("asked".to_owned())
                .spawn(handle_connection);
        }
    }

    fn handle_connection(
        &self,
        listener_slots: &ListenerSlots,
        stream: &mut dyn Connection,
        is_refused: bool,
    ) -> io::Result<()> {
        let limit = |request: &Request| listener_slots.listener.body_limit(request);
        let request = http::read(stream, Instant::now() + HTTP_TIMEOUT, limit);
        let is_oversized = request.as_ref().is_err_and(|bad| bad.status == 413);
        let is_nonsense = request.is_err() && matches!(listener_slots.listener, Listener::Http(..));
        let request = request.map_err(|bad| Refusal::new(bad.status, bad.sentence));
        let request = match is_refused {
            true => request.and(Err(busy())),
            false => request,
        };
        let admitted = request.and_then(|one| listener_slots.listener.admit(&one).map(|()| one));
        let turn = admitted.as_ref().ok().and_then(|one| self.turn(one));
        let (answer, request) = match admitted {
            Ok(request) => (self.answer(&request), request),
            Err(refusal) => (refusal.into(), Request::default()),
        };
        let text = match answer {
            Answer::Import => return self.serve_import(stream, &request),
            Answer::Export(prefix) => match listener_slots.stream_slot() {
                Ok(_slot) => {
                    drop(turn);
                    return self.export(stream, &prefix);
                }
                Err(refusal) => EncodedResponse::of(refusal.into()),
            },
            Answer::Events(wanted) => match listener_slots.follow(&wanted) {
                Ok(_slot) => {
                    drop(turn);
                    return self.stream_events(stream, wanted);
                }
                Err(refusal) => EncodedResponse::of(refusal.into()),
            },
            Answer::Page => return page::write(stream),
            whole => EncodedResponse::of(whole),
        };
        // Do not hold the lock while writing to a slow client.
        drop(turn);
        let written = text.write(stream);
        if is_oversized {
            http::linger(stream);
        }
        if is_nonsense {
            thread::sleep(MALFORMED_REQUEST_DELAY);
        }
        written
    }

    /// Serialises expensive requests, which would otherwise compete with the node's thread for the
    /// CPU and the node's lock. Probes are cheap and requests that query other members are slow, so
    /// neither takes the lock.
    fn turn(&self, request: &Request) -> Option<MutexGuard<'_, ()>> {
        let is_long = request.method == "GET" && request.path.first().is_some_and(|at| at == "v1");
        is_long.then(|| self.take_turn())
    }

    /// Reads, checks and writes an import. With the parameter `progress`, the response to a valid
    /// import is a stream of progress lines that ends with the result.
    fn serve_import(&self, stream: &mut dyn Connection, request: &Request) -> io::Result<()> {
        let mut body = BufReader::new(Body::of(request, stream)?);
        let plan = match self.plan_import(&mut body) {
            Ok(plan) => plan,
            Err(refusal) => {
                // The client reads the response only after it has sent everything.
                let _ = io::copy(&mut body, &mut io::sink());
                let refusal = refusal.after("nothing was imported");
                return EncodedResponse::of(refusal.into()).write(stream);
            }
        };
        if request.parameter("progress").is_none() {
            let result = self.import(plan, |_| {});
            let answer = result.map_or_else(Answer::Refused, Answer::Value);
            return EncodedResponse::of(answer).write(stream);
        }
        // The import goes on if the client has left or has stopped reading.
        let mut written = http::answer(stream, 200, "application/x-ndjson", None);
        let result = self.import(plan, |progress| {
            if written.is_ok() {
                written = line(stream, &progress);
            }
        });
        written?;
        line(stream, &result.unwrap_or_else(|refusal| refusal.value()))
    }

    /// Streams events until the client disconnects or the stream ends.
    fn stream_events(
        &self,
        stream: &mut dyn Connection,
        mut wanted: EventFilter,
    ) -> io::Result<()> {
        http::answer(stream, 200, "application/x-ndjson", None)?;
        // A client such as a pager may stop reading for a long time.
        stream.set_write_timeout(None)?;
        loop {
            match self.journal.after(wanted.after, DISCONNECT_POLL_INTERVAL) {
                Next::Entry(entry) => {
                    wanted.after = entry.seq;
                    if wanted.has(&entry) {
                        line(stream, &entry.object)?;
                    }
                    if wanted.ends_with(&entry) {
                        return Ok(());
                    }
                }
                Next::Lagged(first) => {
                    // A client that asked for all available events has missed none.
                    if wanted.after > 0 {
                        let lost = first - 1 - wanted.after;
                        let text = "events were dropped because they were read too slowly";
                        let lagged = json!({ "event": "lagged", "lost": lost, "text": text });
                        line(stream, &timed(lagged))?;
                    }
                    wanted.after = first - 1;
                    // The query's final event may have been dropped.
                    if wanted.query.is_some() {
                        return Ok(());
                    }
                }
                Next::Nothing if is_disconnected(stream) => return Ok(()),
                Next::Nothing => {}
                Next::Over => return Ok(()),
            }
        }
    }
}

fn busy() -> Refusal {
    Refusal::new(503, "too many concurrent requests: retry later")
}

fn line(to: &mut dyn Connection, object: &Value) -> io::Result<()> {
    let line = escaped(&object.to_string());
    to.write_all(format!("{line}\n").as_bytes())
}

/// Whether the client has closed the connection.
fn is_disconnected(stream: &mut dyn Connection) -> bool {
    let read = stream
        .set_nonblocking(true)
        .and_then(|()| stream.read(&mut [0]));
    let restored = stream.set_nonblocking(false);
    matches!(read, Ok(0)) || restored.is_err()
}

/// A serialised response.
struct EncodedResponse {
    status: u16,
    kind: &'static str,
    body: Vec<u8>,
}

impl EncodedResponse {
    fn of(answer: Answer) -> Self {
        let json = |status, value: &Value| Self {
            status,
            kind: "application/json",
            body: (escaped(&value.to_string()) + "\n").into_bytes(),
        };
        match answer {
            Answer::Value(value) => json(200, &value),
            Answer::Unmet(value) => json(503, &value),
            Answer::Refused(refusal) => json(refusal.status, &refusal.value()),
            Answer::Metrics(body) => Self {
                status: 200,
                kind: "text/plain; version=0.0.4; charset=utf-8",
                body: body.into_bytes(),
            },
            Answer::Raw(value) => Self {
                status: 200,
                kind: RAW_VALUE_HEADERS,
                body: value.into_bytes(),
            },
            // Unreachable in practice: the caller writes these itself.
            Answer::Events(_) | Answer::Page | Answer::Export(_) | Answer::Import => {
                json(200, &Value::Null)
            }
        }
    }

    fn write(&self, to: &mut dyn Connection) -> io::Result<()> {
        http::answer(to, self.status, self.kind, Some(self.body.len()))?;
        to.write_all(&self.body)
    }
}

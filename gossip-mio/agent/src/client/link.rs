//! The HTTP client for an agent's control socket.
//!
//! `GET` requests for JSON share a connection. Any other request opens its own, because it could not
//! be repeated safely if the agent had just closed an idle connection.
//!
//! A request that the agent refuses because it has not synced is repeated until the timeout. So is
//! a download that it refuses because it is busy.

use std::fmt::{self, Display, Formatter};
use std::io::{self, BufRead, BufReader, Cursor, Read, Write};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::Command;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use socket2::Socket;

use crate::api::{Empty, ErrorBody};
use crate::base::failure::Failure;
use crate::http::message::{self, Persistence};
use crate::platform::{ControlStream, control};
use crate::server::socket;

/// The minimum timeout of a bulk write. The agent waits up to a minute for its disk.
const MIN_BULK_TIMEOUT: Duration = Duration::from_mins(2);

/// The pause before a request is repeated for an agent that is busy or has not synced.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The control socket of a running agent, and the request timeout.
#[derive(Clone)]
pub(crate) struct Link {
    path: PathBuf,
    timeout: Duration,
    /// How long a request waits for the agent to sync.
    sync_timeout: Duration,
    allows_unsynced: bool,
    /// The connection of the last `GET`, if the agent keeps it open.
    idle: Arc<Mutex<Option<ControlStream>>>,
}

/// A parsed response. It is displayed as the agent sent it, including any fields that `T` lacks.
#[derive(Clone, Debug)]
pub(crate) struct Received<T> {
    pub(crate) value: T,
    pub(crate) json: String,
}

impl<T: DeserializeOwned> Received<T> {
    fn parse(mut json: String) -> io::Result<Self> {
        json.truncate(json.trim_end().len());
        let value = serde_json::from_str(&json)?;
        Ok(Self { value, json })
    }
}

impl<T> Deref for Received<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> Display for Received<T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.json)
    }
}

impl Link {
    pub(crate) fn find(
        agent: Option<&str>,
        socket: Option<&Path>,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let path = socket::find(agent, socket)?;
        Ok(Self {
            path,
            timeout,
            sync_timeout: timeout,
            allows_unsynced: false,
            idle: Arc::default(),
        })
    }

    /// Returns the same link with another request timeout, for slow requests.
    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        // An open connection has the old timeout.
        let idle = Arc::default();
        Self {
            timeout,
            idle,
            ..self
        }
    }

    pub(crate) fn with_sync_timeout(self, sync_timeout: Duration) -> Self {
        Self {
            sync_timeout,
            ..self
        }
    }

    /// Returns the same link for requests that accept the answer of an agent that has not synced.
    pub(crate) fn allowing_unsynced(self) -> Self {
        Self {
            allows_unsynced: true,
            ..self
        }
    }

    /// Calls `attempt` with the full target, until the agent has synced or the time is up.
    fn once_synced<T>(
        &self,
        target: &str,
        mut attempt: impl FnMut(&str) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut target = target.to_owned();
        if self.allows_unsynced {
            target.push(if target.contains('?') { '&' } else { '?' });
            target.push_str("allow_unsynced=true");
        }
        let begun = Instant::now();
        loop {
            let result = attempt(&target);
            let remaining = self.sync_timeout.saturating_sub(begun.elapsed());
            // No other refusal becomes this failure.
            if !matches!(result, Err(Failure::Unmet(_))) || remaining.is_zero() {
                return result;
            }
            thread::sleep(remaining.min(RETRY_INTERVAL));
        }
    }

    /// Returns the same link with a timeout that suits an import or a prefix deletion.
    pub(crate) fn for_bulk(self) -> Self {
        let timeout = self.timeout.max(MIN_BULK_TIMEOUT);
        self.with_timeout(timeout)
    }

    /// Whether the agent still accepts connections.
    pub(crate) fn is_alive(&self) -> bool {
        control::connect(&self.path).is_ok()
    }

    /// Sends a `GET` request and parses the JSON response.
    pub(crate) fn get_as<T: DeserializeOwned>(&self, target: &str) -> Result<Received<T>, Failure> {
        self.once_synced(target, |target| self.parse(self.fetch(target)))
    }

    /// Like [`get_as`](Self::get_as), with `None` for status 404.
    pub(crate) fn find_as<T: DeserializeOwned>(&self, target: &str) -> Result<Option<T>, Failure> {
        self.once_synced(target, |target| match self.fetch(target) {
            Ok((404, _)) => Ok(None),
            response => Ok(Some(self.parse(response)?.value)),
        })
    }

    /// Parses a response. Status 503 without an error is a result, such as that of a failed probe.
    fn parse<T: DeserializeOwned>(
        &self,
        response: io::Result<(u16, String)>,
    ) -> Result<Received<T>, Failure> {
        let (status, json) = response.map_err(|e| self.broken(&e))?;
        if status == 200 || (status == 503 && serde_json::from_str::<ErrorBody>(&json).is_err()) {
            return Received::parse(json).map_err(|e| self.broken(&e));
        }
        Err(self.failure(status, &json))
    }

    fn failure(&self, status: u16, json: &str) -> Failure {
        match serde_json::from_str(json) {
            Ok(refusal) => refused(status, &refusal),
            Err(error) => self.broken(&error.into()),
        }
    }

    /// The status and the JSON body of the response to a `GET` request.
    fn fetch(&self, target: &str) -> io::Result<(u16, String)> {
        let idle = self
            .idle
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        match idle.map(|stream| self.fetch_on(stream, target)) {
            Some(Ok(response)) => Ok(response),
            Some(Err(e)) if message::is_timeout(&e) => Err(e),
            // The agent may close an idle connection at any time.
            Some(Err(_)) | None => self.fetch_on(self.connect()?, target),
        }
    }

    fn fetch_on(&self, mut stream: ControlStream, target: &str) -> io::Result<(u16, String)> {
        let route = ("GET", target);
        let sent = message::ask(
            &mut stream.socket,
            stream.token.as_deref(),
            route,
            &[],
            Persistence::KeepAlive,
        );
        let head = response_to(sent, &mut stream.socket)?;
        let length = head.length.and_then(|length| u64::try_from(length).ok());
        let body = Cursor::new(head.body).chain(&stream.socket);
        let answer = read_json(&mut body.take(length.unwrap_or(u64::MAX)))?;
        if head.length.is_some_and(|length| answer.len() < length) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if length.is_some() && head.persistence == Persistence::KeepAlive {
            *self.idle.lock().unwrap_or_else(PoisonError::into_inner) = Some(stream);
        }
        Ok((head.status, answer))
    }

    /// Sends a `GET` request and returns the response as text.
    pub(crate) fn text(&self, target: &str) -> Result<String, Failure> {
        let mut text = String::new();
        let read = self.ask("GET", target, &[])?.read_to_string(&mut text);
        read.map_err(|e| self.broken(&e))?;
        Ok(text)
    }

    /// Sends a `GET` request and returns the whole body.
    pub(crate) fn bytes(&self, target: &str) -> Result<Vec<u8>, Failure> {
        let (length, mut stream) = self.download_with_length(target)?;
        let mut bytes = Vec::new();
        let read = stream.read_to_end(&mut bytes);
        match Some(read.map_err(|e| self.broken(&e))?) == length {
            true => Ok(bytes),
            false => Err(self.broken(&io::ErrorKind::UnexpectedEof.into())),
        }
    }

    /// Sends a `GET` request and returns the body as a stream.
    pub(crate) fn download(&self, target: &str) -> Result<Stream, Failure> {
        let (_, stream) = self.download_with_length(target)?;
        Ok(stream)
    }

    /// Like [`download`](Self::download), with the length of the body if the agent states it.
    pub(crate) fn download_with_length(
        &self,
        target: &str,
    ) -> Result<(Option<usize>, Stream), Failure> {
        let begun = Instant::now();
        self.once_synced(target, |target| {
            loop {
                let response = self.send(whole("GET", target, &[]));
                let is_unavailable = matches!(response, Ok((503, ..)));
                let result = self.successful(response);
                // An agent that has not synced has the same status, but another failure.
                let is_busy = is_unavailable && matches!(result, Err(Failure::Runtime(_)));
                let remaining = self.timeout.saturating_sub(begun.elapsed());
                if !is_busy || remaining.is_zero() {
                    return result;
                }
                thread::sleep(remaining.min(RETRY_INTERVAL));
            }
        })
    }

    /// Sends a `POST` request whose body is not held in memory.
    pub(crate) fn upload(
        &self,
        target: &str,
        write_body: impl Fn(&mut dyn Write) -> io::Result<()>,
    ) -> Result<Stream, Failure> {
        let (_, stream) = self.once_synced(target, |target| {
            self.request(|to| {
                message::post_chunked(&mut to.socket, to.token.as_deref(), target, &write_body)
            })
        })?;
        Ok(stream)
    }

    /// Submits a command to the node.
    pub(crate) fn command(&self, command: &Command) -> Result<Received<Empty>, Failure> {
        let (target, body) = form(command).map_err(|e| self.broken(&e))?;
        self.once_synced(&target, |target| self.parse(self.submit(target, &body)))
    }

    /// Sends a `POST` request and parses the JSON response.
    pub(crate) fn post_as<T: DeserializeOwned>(
        &self,
        target: &str,
        body: &impl Serialize,
    ) -> Result<Received<T>, Failure> {
        let body = serde_json::to_vec(body).map_err(|e| self.broken(&e.into()))?;
        self.once_synced(target, |target| self.parse(self.submit(target, &body)))
    }

    fn submit(&self, target: &str, body: &[u8]) -> io::Result<(u16, String)> {
        let (status, _, mut stream) = self.send(whole("POST", target, body))?;
        Ok((status, read_json(&mut stream)?))
    }

    /// Submits a command and returns the stream of resulting events.
    pub(crate) fn follow(&self, command: &Command) -> Result<Stream, Failure> {
        let (target, body) = form(command).map_err(|e| self.broken(&e))?;
        self.ask("POST", &target, &body)
    }

    /// Opens an event stream that has no read timeout.
    pub(crate) fn listen(&self, target: &str) -> Result<Stream, Failure> {
        let stream = self.ask("GET", target, &[])?;
        let socket = stream.get_ref().get_ref().1;
        message::set_read_timeout(socket, None).map_err(|e| self.broken(&e))?;
        Ok(stream)
    }

    fn ask(&self, method: &str, target: &str, body: &[u8]) -> Result<Stream, Failure> {
        let (_, stream) =
            self.once_synced(target, |target| self.request(whole(method, target, body)))?;
        Ok(stream)
    }

    /// Returns the length and the body of a successful response.
    fn request(
        &self,
        write: impl FnOnce(&mut ControlStream) -> io::Result<()>,
    ) -> Result<(Option<usize>, Stream), Failure> {
        self.successful(self.send(write))
    }

    fn successful(
        &self,
        response: io::Result<(u16, Option<usize>, Stream)>,
    ) -> Result<(Option<usize>, Stream), Failure> {
        let (status, length, mut stream) = response.map_err(|e| self.broken(&e))?;
        if status == 200 {
            return Ok((length, stream));
        }
        let refusal = read_json(&mut stream).map_err(|e| self.broken(&e))?;
        Err(self.failure(status, &refusal))
    }

    fn send(
        &self,
        write: impl FnOnce(&mut ControlStream) -> io::Result<()>,
    ) -> io::Result<(u16, Option<usize>, Stream)> {
        let mut stream = self.connect()?;
        let sent = write(&mut stream);
        let head = response_to(sent, &mut stream.socket)?;
        let body = BufReader::new(Cursor::new(head.body).chain(stream.socket));
        Ok((head.status, head.length, body))
    }

    fn connect(&self) -> io::Result<ControlStream> {
        let stream = control::connect(&self.path)?;
        let timeout = Some(self.timeout.max(Duration::from_millis(1)));
        stream.socket.set_read_timeout(timeout)?;
        stream.socket.set_write_timeout(timeout)?;
        Ok(stream)
    }

    /// The failure of a long response that has ended early. `what` is its name, such as `export`.
    pub(crate) fn incomplete(&self, what: &str, error: &io::Error) -> Failure {
        if !message::is_timeout(error) && self.is_alive() {
            return Failure::Runtime(format!(
                "the {what} is incomplete, because the agent has given it up: check the agent's log, and retry"
            ));
        }
        let cause = self.broken(error);
        Failure::NoAgent(format!("the {what} is incomplete, because {cause}"))
    }

    /// Converts an I/O error on the connection into a failure with a remedy.
    pub(crate) fn broken(&self, error: &io::Error) -> Failure {
        let path = self.path.display();
        Failure::NoAgent(match message::is_timeout(error) {
            true => format!(
                "the agent at {path} did not respond within {:?}: check whether it is suspended, or raise --timeout",
                self.timeout
            ),
            false => format!(
                "the connection to the agent at {path} failed, {error}: check that it is running"
            ),
        })
    }
}

/// Writes a request whose body is in memory.
fn whole(
    method: &str,
    target: &str,
    body: &[u8],
) -> impl FnOnce(&mut ControlStream) -> io::Result<()> {
    move |to| {
        message::ask(
            &mut to.socket,
            to.token.as_deref(),
            (method, target),
            body,
            Persistence::Close,
        )
    }
}

/// Reads the head of the response, given the result of sending the request.
fn response_to(sent: io::Result<()>, stream: &mut Socket) -> io::Result<message::ResponseHead> {
    match sent {
        // An agent that refuses a request may close the connection without reading all of it.
        Err(e) if e.kind() != io::ErrorKind::BrokenPipe => Err(e),
        _ => message::answered(stream),
    }
}

/// Converts an error response into a failure.
pub(crate) fn refused(status: u16, refusal: &ErrorBody) -> Failure {
    let ErrorBody { error, remedy, .. } = refusal;
    // A missing route and a missing key differ only in their wording.
    let unrouted = ["there is no GET /", "there is no POST /", "no route for "];
    let is_unrouted = status == 404 && unrouted.iter().any(|start| error.starts_with(start));
    let sentence = match remedy {
        _ if is_unrouted => {
            format!("the agent is older than this command ({error}): upgrade and restart it")
        }
        Some(remedy) => format!("{error}: {remedy}"),
        None => error.to_owned(),
    };
    match status {
        503 if refusal.unsynced => Failure::Unmet(sentence),
        400 | 413 | 414 | 431 => Failure::Usage(sentence),
        _ => Failure::Runtime(sentence),
    }
}

/// A response body that is being read.
pub(crate) type Stream = BufReader<io::Chain<Cursor<Vec<u8>>, Socket>>;

fn read_json(stream: &mut impl Read) -> io::Result<String> {
    let mut body = Vec::new();
    match stream.read_to_end(&mut body) {
        // A complete refusal is followed by a reset if the agent has not read the whole request.
        Err(e) if e.kind() != io::ErrorKind::ConnectionReset || body.is_empty() => return Err(e),
        _ => {}
    }
    String::from_utf8(body).map_err(io::Error::other)
}

/// Reads the next JSON line, or returns `None` at the end of the stream.
pub(crate) fn next_as<T: DeserializeOwned>(stream: &mut Stream) -> io::Result<Option<Received<T>>> {
    let mut line = String::new();
    match stream.read_line(&mut line)? {
        0 => Ok(None),
        _ => Received::parse(line).map(Some),
    }
}

/// The request path and body for a command. The command's name is part of the path.
fn form(command: &Command) -> io::Result<(String, Vec<u8>)> {
    #[derive(Deserialize)]
    struct Tag {
        command: String,
    }
    let body = serde_json::to_vec(command)?;
    let Tag { command } = serde_json::from_slice(&body)?;
    Ok((format!("/v1/{command}"), body))
}

/// Percent-encodes a path segment or a query parameter.
pub(crate) fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

//! Buffered reads and writes on an accepted connection, with their timeouts.

use std::cell::Cell;
use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;
use std::time::{Duration, Instant};

use super::backlog::Line;
use super::head::Head;
use super::message::{HTTP_TIMEOUT, MAX_BODY_BYTES, MAX_HEAD_BYTES, is_timeout, set_read_timeout};
use super::refusal::{Refusal, wrong};
use super::response::Delimiter;
use super::slots::{Phase, Slot};
use crate::platform::system::await_input;

/// How long a connection may be idle between requests. It exceeds the 90 s of Go's client, so that
/// the client closes first, and the default scrape interval of Prometheus.
const IDLE_TIMEOUT: Duration = Duration::from_mins(2);

/// How long input is discarded before closing, so that the client gets the response instead of a
/// connection reset.
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);

const READ_BUFFER_BYTES: usize = 2 * MAX_HEAD_BYTES;

/// The server's end of a connection.
pub(crate) struct Connection {
    pub(crate) slot: Slot,
    buffer: Vec<u8>,
    /// The part of `buffer` that has been received and not consumed.
    start: usize,
    end: usize,
    /// The socket's current timeout. Setting it only when it changes saves a system call.
    read_timeout: Duration,
    /// Whether `probe` has sent its byte.
    has_probed: Cell<bool>,
    /// How long a stream may be silent before it sends a space.
    pub(crate) keep_alive: Option<Duration>,
    written_at: Cell<Instant>,
    /// Whether the last write was a space, which begins a line.
    has_open_line: Cell<bool>,
    /// Splits the input at known positions, which a stream socket does not.
    #[cfg(test)]
    max_read_bytes: u64,
}

impl Connection {
    pub(crate) fn new(slot: Slot) -> Self {
        Self {
            slot,
            buffer: vec![0; READ_BUFFER_BYTES],
            start: 0,
            end: 0,
            read_timeout: Duration::ZERO,
            has_probed: Cell::new(false),
            keep_alive: None,
            has_open_line: Cell::new(false),
            written_at: Cell::new(Instant::now()),
            #[cfg(test)]
            max_read_bytes: u64::MAX,
        }
    }

    pub(crate) fn buffered(&self) -> &[u8] {
        self.buffer.get(self.start..self.end).unwrap_or_default()
    }

    pub(crate) fn consume(&mut self, bytes: usize) {
        self.start += bytes;
    }

    /// Appends at least one byte to the buffer, which must not be full.
    fn fill(&mut self, timeout: Duration) -> io::Result<()> {
        if timeout.is_zero() {
            return Err(ErrorKind::TimedOut.into());
        }
        self.buffer.copy_within(self.start..self.end, 0);
        (self.start, self.end) = (0, self.end - self.start);
        let mut socket = self.slot.socket();
        if timeout != self.read_timeout {
            set_read_timeout(socket, Some(timeout))?;
            self.read_timeout = timeout;
        }
        #[cfg(test)]
        let mut socket = (&mut socket).take(self.max_read_bytes);
        loop {
            match socket.read(self.buffer.get_mut(self.end..).unwrap_or_default()) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(length) => {
                    self.end += length;
                    return Ok(());
                }
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
    }

    /// Receives more of a request. Without a deadline, only a pause times out.
    pub(crate) fn receive(&mut self, deadline: Option<Instant>) -> Result<(), Refusal> {
        let timeout = deadline.map_or(HTTP_TIMEOUT, time_until);
        self.fill(timeout).map_err(|e| match e.kind() {
            ErrorKind::UnexpectedEof => wrong("the request is truncated"),
            _ if is_timeout(&e) => {
                Refusal::new(408, "the request timed out: send it without pauses")
            }
            _ => wrong(format!("cannot read the request, {e}")),
        })
    }

    /// Waits for the first byte of a further request.
    pub(crate) fn await_request(&mut self) -> io::Result<()> {
        self.slot.enter(Phase::Idle)?;
        if self.buffered().is_empty() {
            if !await_input(self.slot.socket(), IDLE_TIMEOUT) {
                return Err(ErrorKind::TimedOut.into());
            }
            self.fill(IDLE_TIMEOUT)?;
        }
        // Some clients send a line break after a body (RFC 9112, section 2.2).
        if self.buffered() == b"\r\n" {
            self.fill(IDLE_TIMEOUT)?;
        }
        self.slot.enter(Phase::Transferring)
    }

    /// Reads the request line and headers. Returns `None` if the client closes without a request.
    pub(crate) fn read_head(&mut self, deadline: Instant) -> Result<Option<Head>, Refusal> {
        let mut seen = 0_usize;
        loop {
            let bytes = self.buffered();
            let bytes = bytes.get(..MAX_HEAD_BYTES).unwrap_or(bytes);
            let new = bytes.get(seen.saturating_sub(2)..).unwrap_or_default();
            // Parse again only at a blank line, or a client could force one parse per byte.
            if (seen == 0 && !bytes.is_empty() || has_blank_line(new))
                && let Some((head, length)) = Head::parse(bytes)?
            {
                self.consume(length);
                return Ok(Some(head));
            }
            seen = bytes.len();
            if seen == MAX_HEAD_BYTES {
                let status = if bytes.contains(&b'\n') { 431 } else { 414 };
                let sentence =
                    format!("the URL and headers exceed {MAX_HEAD_BYTES} bytes: shorten them");
                return Err(Refusal::new(status, sentence));
            }
            match self.receive(Some(deadline)) {
                Err(refusal) if seen == 0 && refusal.status != 408 => return Ok(None),
                other => other?,
            }
        }
    }

    pub(crate) fn write(&self, bytes: &[u8]) -> io::Result<()> {
        self.written_at.set(Instant::now());
        self.has_open_line.set(false);
        self.slot.socket().write_all(bytes)
    }

    /// Writes a head and its body, with one system call if the body is small.
    pub(crate) fn write_both(&self, mut head: Vec<u8>, body: &[u8]) -> io::Result<()> {
        let (first, rest) = body.split_at(body.len().min(MAX_BODY_BYTES));
        head.extend_from_slice(first);
        self.write(&head)?;
        self.write(rest)
    }

    /// Writes part of a streamed body. An empty part ends it.
    pub(crate) fn write_part(&self, delimiter: Delimiter, part: &[u8]) -> io::Result<()> {
        if delimiter != Delimiter::Chunks {
            return self.write(part);
        }
        let size = format!("{:x}\r\n", part.len());
        let pieces = [size.as_bytes(), part, b"\r\n"];
        match part.len() <= MAX_BODY_BYTES {
            true => self.write(&pieces.concat()),
            false => pieces.into_iter().try_for_each(|piece| self.write(piece)),
        }
    }

    fn write_space(&self, delimiter: Delimiter) -> io::Result<()> {
        self.write_part(delimiter, b" ")?;
        self.has_open_line.set(true);
        Ok(())
    }

    /// Whether the stream needs another record, because spaces alone are not JSON.
    pub(crate) fn has_open_line(&self) -> bool {
        self.has_open_line.get()
    }

    /// Writes a line of a stream as one chunk.
    pub(crate) fn write_line(&self, delimiter: Delimiter, line: Line) -> io::Result<()> {
        if let Some(bytes) = line.as_unshared() {
            return self.write_part(delimiter, bytes);
        }
        let (before, after) = match delimiter {
            Delimiter::Chunks => (format!("{:x}\r\n", line.bytes()), "\r\n"),
            _ => (String::new(), ""),
        };
        self.write(before.as_bytes())?;
        line.write_to(self.slot.socket())?;
        self.write(after.as_bytes())
    }

    /// Ends the output, and discards what the client is still sending.
    pub(crate) fn linger(&mut self) {
        self.linger_within(LINGER_TIMEOUT);
    }

    /// Like [`Self::linger`], but gives up after `timeout` if that is shorter.
    pub(crate) fn linger_within(&mut self, timeout: Duration) {
        let deadline = Instant::now() + timeout.min(LINGER_TIMEOUT);
        // The client may have disconnected.
        let _ = self.slot.socket().shutdown(Shutdown::Write);
        self.start = self.end;
        while self.fill(time_until(deadline)).is_ok() {
            self.start = self.end;
        }
    }

    /// Whether the client of a stream of JSON lines has closed the connection. One that has only
    /// stopped sending may still read (RFC 9112, section 9.6). Discards input, and sends a keep-alive
    /// if one is due. Every idle stream calls this regularly.
    pub(crate) fn is_disconnected(&self, delimiter: Delimiter) -> bool {
        let is_due = |interval| self.written_at.get().elapsed() >= interval;
        if self.keep_alive.is_some_and(is_due) && self.write_space(delimiter).is_err() {
            return true;
        }
        let mut socket = self.slot.socket();
        let read = socket
            .set_nonblocking(true)
            .and_then(|()| socket.read(&mut [0; 512]));
        // The probe blocks like any other write, because half a chunk would corrupt the stream.
        socket.set_nonblocking(false).is_err()
            || matches!(read, Ok(0)) && self.probe(delimiter).is_err()
    }

    /// Fails once the client is known to read no more.
    fn probe(&self, delimiter: Delimiter) -> io::Result<()> {
        let socket = self.slot.socket();
        // TCP reveals a full close only by answering data with a reset. JSON ignores the space.
        // Keepalive detects a client that closes later.
        if !self.has_probed.get() && socket.local_addr()?.as_socket().is_some() {
            self.write_space(delimiter)?;
            self.has_probed.set(true);
        }
        socket.send(&[]).map(drop)
    }
}

fn time_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

/// Whether the bytes contain a blank line, which may end the headers.
fn has_blank_line(bytes: &[u8]) -> bool {
    bytes.windows(2).any(|end| end == b"\n\n") || bytes.windows(3).any(|end| end == b"\n\r\n")
}

#[cfg(test)]
#[cfg(unix)]
pub(crate) mod tests {
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixStream;

    use super::*;
    use crate::http::slots::Slots;

    /// A connection on which each read returns up to `step` bytes of the text, and then the end.
    pub(in crate::http) fn receiving(text: &str, step: usize) -> Connection {
        let (server, mut client) = UnixStream::pair().unwrap();
        let text = text.to_owned();
        std::thread::spawn(move || client.write_all(text.as_bytes()));
        let slot = Slots::new(1).try_admit(OwnedFd::from(server).into());
        let mut connection = Connection::new(slot.unwrap());
        connection.max_read_bytes = step.try_into().unwrap();
        connection
    }

    fn paths(text: &str, step: usize) -> Result<Vec<String>, u16> {
        let (mut connection, mut paths) = (receiving(text, step), Vec::new());
        let deadline = Instant::now() + 10 * HTTP_TIMEOUT;
        while let Some(head) = connection.read_head(deadline).map_err(|e| e.status)? {
            paths.push(head.request.path.join("/"));
        }
        Ok(paths)
    }

    #[test]
    fn pipelined_heads_are_read_however_they_are_split() {
        let text = "GET /a HTTP/1.1\r\nHost: x\r\n\r\n\r\n\r\nGET /b HTTP/1.1\n\n";
        for step in 1..=text.len() {
            assert_eq!(paths(text, step).unwrap(), ["a", "b"], "{step}");
        }
    }

    #[test]
    fn oversized_slow_and_malformed_heads_are_refused() {
        let sized = |bytes: usize| format!("GET / HTTP/1.1\nx:{}\n\n", "y".repeat(bytes - 19));
        assert_eq!(paths(&sized(MAX_HEAD_BYTES), 1000).unwrap(), [""]);
        for (text, status) in [
            (sized(MAX_HEAD_BYTES + 1), 431),
            (format!("GET /{}", "y".repeat(MAX_HEAD_BYTES)), 414),
            ("GET / HTTP/1.1\r\n".to_owned(), 400),
            ("hello\n\n".to_owned(), 400),
        ] {
            assert_eq!(paths(&text, 1000), Err(status));
        }
        let late = receiving("", 1).read_head(Instant::now());
        assert_eq!(late.unwrap_err().status, 408);
    }
}

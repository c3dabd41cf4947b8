//! Reads a request's body, which has a length or is chunked.

use std::io::{self, Read};
use std::time::Instant;

use super::connection::Connection;
use super::head::{Framing, Head};
use super::message::{BodyLimit, MAX_BODY_BYTES, MAX_HEAD_BYTES};
use super::quota::Claim;
use super::refusal::{Refusal, wrong};
use super::slots::Phase;

/// A chunked body beyond `LARGE_BODY_BYTES` gets a buffer of `LARGE_BUFFER_BYTES` at once. Its unused
/// pages cost nothing, while each doubling would leave a copy in the heap.
const LARGE_BODY_BYTES: usize = 4 << 20;
const LARGE_BUFFER_BYTES: usize = 32 << 20;

/// What follows the data that is being read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    FirstChunk,
    FurtherChunk,
    End,
}

/// The body of the current request of a connection.
pub(crate) struct Body<'a> {
    connection: &'a mut Connection,
    /// The unread bytes of the body or of its current chunk.
    remaining: usize,
    next: Next,
    /// The size of the data announced so far.
    size: usize,
    max_size: usize,
    /// The size of all chunk extensions and trailers so far. They are ignored.
    metadata_bytes: usize,
    /// A streamed body has no deadline, and times out only if it pauses.
    deadline: Option<Instant>,
    owes_continue: bool,
    /// The cause of the error that `read` has returned.
    pub(crate) failure: Option<Refusal>,
}

impl<'a> Body<'a> {
    /// Refuses a length beyond the limit before anything is read.
    pub(crate) fn new(
        connection: &'a mut Connection,
        head: &Head,
        limit: BodyLimit,
        deadline: Instant,
    ) -> Result<Self, Refusal> {
        let (max_size, deadline) = match limit {
            BodyLimit::Buffered(max) => (max, Some(deadline)),
            BodyLimit::Streamed(max) => (max, None),
        };
        let mut body = Self {
            connection,
            remaining: 0,
            next: Next::End,
            size: 0,
            max_size,
            metadata_bytes: 0,
            deadline,
            owes_continue: head.expects_continue,
            failure: None,
        };
        match head.framing {
            Framing::Length(length) => body.announce(length)?,
            Framing::Chunked => body.next = Next::FirstChunk,
        }
        Ok(body)
    }

    /// Reads the whole body. Unless it is small, its size is added to `memory`.
    pub(crate) fn read_all(&mut self, memory: &mut Claim<'_>) -> Result<Vec<u8>, Refusal> {
        let mut all = Vec::new();
        while self.remaining > 0 || self.next != Next::End {
            let capacity = match self.next != Next::End && self.size > LARGE_BODY_BYTES {
                true => self.size.max(LARGE_BUFFER_BYTES),
                false => self.size,
            };
            let fits = self.size <= MAX_BODY_BYTES || memory.grow_to(self.size);
            if !fits || all.try_reserve(capacity - all.len()).is_err() {
                return Err(Refusal::new(503, "too many large requests: retry later"));
            }
            self.take_data(usize::MAX, |data| all.extend_from_slice(data))?;
        }
        Ok(all)
    }

    /// Skips the rest, unless the client still waits for permission to send it. Returns whether the
    /// connection is at the start of the next request.
    pub(crate) fn discard(&mut self) -> io::Result<bool> {
        self.connection.slot.enter(Phase::Transferring)?;
        Ok(!self.owes_continue && io::copy(self, &mut io::sink()).is_ok())
    }

    /// Passes up to `max` bytes to `sink`, and returns their number, which is 0 at the end.
    fn take_data(&mut self, max: usize, sink: impl FnOnce(&[u8])) -> Result<usize, Refusal> {
        if self.remaining == 0 && self.next != Next::End {
            self.start_chunk()?;
        }
        if self.remaining > 0 && self.connection.buffered().is_empty() {
            self.receive()?;
        }
        let buffered = self.connection.buffered();
        let length = buffered.len().min(self.remaining).min(max);
        sink(buffered.split_at(length).0);
        self.connection.consume(length);
        self.remaining -= length;
        Ok(length)
    }

    fn receive(&mut self) -> Result<(), Refusal> {
        if std::mem::take(&mut self.owes_continue) {
            // The next read detects a client that has disconnected.
            let _ = self.connection.write(b"HTTP/1.1 100 Continue\r\n\r\n");
        }
        self.connection.receive(self.deadline)
    }

    fn announce(&mut self, bytes: u64) -> Result<(), Refusal> {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        if bytes > self.max_size - self.size {
            let sentence = format!(
                "the body is too large: send at most {} bytes",
                self.max_size
            );
            return Err(Refusal::new(413, sentence));
        }
        self.size += bytes;
        self.remaining = bytes;
        Ok(())
    }

    fn start_chunk(&mut self) -> Result<(), Refusal> {
        /// The digits of a 64-bit size.
        const MAX_SIZE_DIGITS: usize = 16;
        if self.next == Next::FurtherChunk && !self.line()?.is_empty() {
            return Err(malformed());
        }
        let line = self.line()?;
        self.count_metadata(line.len().saturating_sub(MAX_SIZE_DIGITS))?;
        let digits = line
            .split(';')
            .next()
            .unwrap_or_default()
            .trim_end_matches([' ', '\t']);
        let size = u64::from_str_radix(digits, 16)
            .ok()
            .filter(|_| !digits.starts_with('+'));
        self.announce(size.ok_or_else(malformed)?)?;
        self.next = Next::FurtherChunk;
        while self.remaining == 0 && self.next != Next::End {
            match self.line()?.len() {
                0 => self.next = Next::End,
                trailer => self.count_metadata(trailer)?,
            }
        }
        Ok(())
    }

    fn count_metadata(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.metadata_bytes += bytes;
        match self.metadata_bytes > MAX_HEAD_BYTES {
            true => Err(excess_metadata()),
            false => Ok(()),
        }
    }

    /// Reads a line, without its CRLF. Any other line break is refused, because a proxy might
    /// disagree about it.
    fn line(&mut self) -> Result<String, Refusal> {
        let mut seen = 0;
        loop {
            let bytes = self.connection.buffered();
            if let Some(at) = bytes.iter().skip(seen).position(|byte| *byte == b'\n') {
                let line = bytes.split_at(seen + at).0.strip_suffix(b"\r");
                let line = line
                    .filter(|line| !line.contains(&b'\r'))
                    .ok_or_else(malformed)?;
                let line = String::from_utf8_lossy(line).into_owned();
                self.connection.consume(seen + at + 1);
                return Ok(line);
            }
            seen = bytes.len();
            if seen > MAX_HEAD_BYTES {
                return Err(excess_metadata());
            }
            self.receive()?;
        }
    }
}

fn malformed() -> Refusal {
    wrong("the chunked body is malformed: check the chunk sizes, and end lines with CRLF")
}

fn excess_metadata() -> Refusal {
    wrong(format!(
        "chunk extensions and trailers exceed {MAX_HEAD_BYTES} bytes: omit them"
    ))
}

impl Read for Body<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.failure.is_none() {
            let max = buffer.len();
            let copy = |data: &[u8]| buffer.split_at_mut(data.len()).0.copy_from_slice(data);
            match self.take_data(max, copy) {
                Ok(length) => return Ok(length),
                Err(refusal) => self.failure = Some(refusal),
            }
        }
        Err(io::Error::other("the body is incomplete"))
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;
    use crate::http::connection::tests::receiving;
    use crate::http::message::HTTP_TIMEOUT;
    use crate::http::quota::Quota;

    const CHUNKED: &str = "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n";

    /// The bodies of consecutive requests, each limited to 12 bytes.
    fn bodies(text: &str, step: usize) -> Result<Vec<String>, Refusal> {
        let (mut connection, mut bodies) = (receiving(text, step), Vec::new());
        let deadline = Instant::now() + 10 * HTTP_TIMEOUT;
        while let Some(head) = connection.read_head(deadline)? {
            let mut body = Body::new(&mut connection, &head, BodyLimit::Buffered(12), deadline)?;
            bodies.push(String::from_utf8(body.read_all(&mut Quota::new(0).claim())?).unwrap());
        }
        Ok(bodies)
    }

    #[test]
    fn bodies_are_read_however_they_are_split() {
        let text = format!(
            "{CHUNKED}2 ;a=b\r\n\r\n\r\nA\r\n0123456789\r\n0\r\nTrailer: x\r\n\r\n\
             POST / HTTP/1.1\r\nContent-Length: 2\r\n\r\nab{CHUNKED}0\r\n\r\n"
        );
        for step in 1..=text.len() {
            assert_eq!(
                bodies(&text, step).unwrap(),
                ["\r\n0123456789", "ab", ""],
                "{step}"
            );
        }
    }

    #[test]
    fn a_truncated_body_is_refused() {
        for text in [
            &format!("{CHUNKED}2\r\nab\r\n0\r\n\r\n"),
            "POST / HTTP/1.1\r\nContent-Length: 2\r\n\r\nab",
        ] {
            for end in 1..text.len() {
                assert_eq!(
                    bodies(&text[..end], 1000),
                    Err(wrong("the request is truncated"))
                );
            }
        }
    }

    #[test]
    fn oversized_and_malformed_chunks_are_refused() {
        for (chunks, status) in [
            ("7\r\n0123456\r\n6\r\n012345\r\n0\r\n\r\n", 413),
            ("1\r\na\r\nffffffffffffffff\r\n", 413),
            ("\r\n\r\n", 400),
            ("+1\r\na\r\n0\r\n\r\n", 400),
            ("1\r\nab\r\n0\r\n\r\n", 400),
            ("1\na\r\n0\r\n\r\n", 400),
            (&format!("1;{}\r\na\r\n0\r\n\r\n", "x".repeat(20_000)), 400),
            (&format!("0\r\n{}\r\n", "A: b\r\n".repeat(3000)), 400),
        ] {
            let refusal = bodies(&format!("{CHUNKED}{chunks}"), 1000).unwrap_err();
            assert_eq!(refusal.status, status, "{chunks:.40}");
        }
    }
}

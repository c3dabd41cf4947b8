//! The subset of HTTP/1.1 that the API needs: one request and one response per connection.

use std::io::{self, BufRead, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use percent_encoding::percent_decode_str;

/// The maximum size of the request line and headers, in bytes.
const MAX_HEAD_BYTES: usize = 8 * 1024;

/// The maximum size of a request body on most routes, in bytes.
pub(crate) const MAX_BODY_BYTES: usize = 64 * 1024;

/// How long the body of an oversized request is discarded, so that the client gets the response
/// instead of a connection reset.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of headers in a request or response.
const MAX_HEADERS: usize = 64;

/// A Unix or TCP stream.
pub(crate) trait Connection: Read + Write + Send {
    fn set_read_timeout(&self, timeout: Option<Duration>) -> io::Result<()>;
    fn set_write_timeout(&self, timeout: Option<Duration>) -> io::Result<()>;
    fn set_nonblocking(&self, nonblocking: bool) -> io::Result<()>;
    fn close_output(&self) -> io::Result<()>;
}

impl Connection for UnixStream {
    fn set_read_timeout(&self, timeout: Option<Duration>) -> io::Result<()> {
        Self::set_read_timeout(self, timeout)
    }

    fn set_write_timeout(&self, timeout: Option<Duration>) -> io::Result<()> {
        Self::set_write_timeout(self, timeout)
    }

    fn set_nonblocking(&self, nonblocking: bool) -> io::Result<()> {
        Self::set_nonblocking(self, nonblocking)
    }

    fn close_output(&self) -> io::Result<()> {
        self.shutdown(Shutdown::Write)
    }
}

impl Connection for TcpStream {
    fn set_read_timeout(&self, timeout: Option<Duration>) -> io::Result<()> {
        Self::set_read_timeout(self, timeout)
    }

    fn set_write_timeout(&self, timeout: Option<Duration>) -> io::Result<()> {
        Self::set_write_timeout(self, timeout)
    }

    fn set_nonblocking(&self, nonblocking: bool) -> io::Result<()> {
        Self::set_nonblocking(self, nonblocking)
    }

    fn close_output(&self) -> io::Result<()> {
        self.shutdown(Shutdown::Write)
    }
}

/// How a request's body is received, and its maximum size in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BodyLimit {
    Buffered(usize),
    /// The route reads the body through [`Body`].
    Streamed(usize),
}

/// Why a request could not be read.
#[derive(Debug)]
pub(crate) struct BadRequest {
    pub(crate) status: u16,
    pub(crate) sentence: String,
}

impl From<String> for BadRequest {
    fn from(sentence: String) -> Self {
        let status = 400;
        Self { status, sentence }
    }
}

/// A parsed HTTP request.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) method: String,
    /// The percent-decoded path segments.
    pub(crate) path: Vec<String>,
    /// The percent-decoded query parameters.
    pub(crate) parameters: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
    /// The bytes of a streamed body that follow `body` on the connection.
    pub(crate) unread: usize,
    /// The `Host` header, or an empty string.
    pub(crate) host: String,
    /// The `Authorization` header, or an empty string.
    pub(crate) authorization: String,
}

impl Request {
    /// A request for a target such as `/v1/events?kind=member_down`.
    pub(crate) fn new(method: &str, target: &str, body: Vec<u8>) -> Self {
        let (path, parameters) = target.split_once('?').unwrap_or((target, ""));
        let pairs = parameters.split('&').filter(|pair| !pair.is_empty());
        let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        Self {
            method: method.to_owned(),
            path: path.trim_matches('/').split('/').map(decoded).collect(),
            parameters: pairs.map(|(k, v)| (decoded(k), decoded(v))).collect(),
            body,
            ..Self::default()
        }
    }

    /// The bearer token (RFC 6750), or an empty slice.
    pub(crate) fn token(&self) -> &[u8] {
        match self.authorization.split_once(' ') {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => token.trim(),
            _ => "",
        }
        .as_bytes()
    }

    /// The first value of a query parameter.
    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        let mut found = self.parameters.iter().filter(|(key, _)| key == name);
        found.next().map(|(_, value)| value.as_str())
    }
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// A streamed request body. It fails if it is truncated, or pauses for `HTTP_TIMEOUT`.
pub(crate) struct Body<'a> {
    received: &'a [u8],
    unread: usize,
    stream: &'a mut dyn Connection,
}

impl<'a> Body<'a> {
    pub(crate) fn of(request: &'a Request, stream: &'a mut dyn Connection) -> io::Result<Self> {
        stream.set_read_timeout(Some(HTTP_TIMEOUT))?;
        Ok(Self {
            received: &request.body,
            unread: request.unread,
            stream,
        })
    }
}

impl Read for Body<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.received.is_empty() || self.unread == 0 {
            return self.received.read(buffer);
        }
        let (buffer, _) = buffer.split_at_mut(self.unread.min(buffer.len()));
        match self.stream.read(buffer) {
            Ok(0) if !buffer.is_empty() => Err(io::Error::other("the request is truncated")),
            Ok(length) => {
                self.unread -= length;
                Ok(length)
            }
            Err(e) if is_timeout(&e) => Err(io::Error::other("the request timed out")),
            Err(e) => Err(e),
        }
    }
}

/// Ends the response, and discards what the client is still sending.
pub(crate) fn linger(stream: &mut dyn Connection) {
    let deadline = Instant::now() + LINGER_TIMEOUT;
    let mut discarded = Vec::new();
    // The client may have disconnected.
    let _ = stream.close_output();
    while receive(stream, deadline, &mut discarded).is_ok() {
        discarded.clear();
    }
}

/// Reads a request, which must arrive before `deadline`, except for a streamed body. `limit` is
/// called once the headers have arrived.
pub(crate) fn read(
    stream: &mut dyn Connection,
    deadline: Instant,
    limit: impl Fn(&Request) -> BodyLimit,
) -> Result<Request, BadRequest> {
    let mut received = Vec::new();
    receive(stream, deadline, &mut received)?;
    loop {
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut head = httparse::Request::new(&mut headers);
        let parsed = head.parse(&received);
        let parsed = parsed.map_err(|e| format!("malformed HTTP request: {e}"))?;
        if let httparse::Status::Complete(length) = parsed {
            let body = received.get(length..).unwrap_or_default().to_vec();
            let (method, target) = (head.method.unwrap_or(""), head.path.unwrap_or(""));
            let header_value = |name| header(head.headers, name).unwrap_or_default().to_owned();
            let mut request = Request {
                host: header_value("host"),
                authorization: header_value("authorization"),
                ..Request::new(method, target, body)
            };
            let limit = limit(&request);
            let (BodyLimit::Buffered(max) | BodyLimit::Streamed(max)) = limit;
            let expected = length_of(head.headers, max)?;
            if expects_continue(head.headers) && request.body.len() < expected {
                // The next read detects a client that has disconnected.
                let _ = stream.write_all(b"HTTP/1.1 100 Continue\r\n\r\n");
            }
            while matches!(limit, BodyLimit::Buffered(_)) && request.body.len() < expected {
                receive(stream, deadline, &mut request.body)?;
            }
            request.body.truncate(expected);
            request.unread = expected - request.body.len();
            return Ok(request);
        }
        // Parse again only at a blank line, or a client could force one parse per byte.
        let mut may_end = false;
        while !may_end {
            if received.len() >= MAX_HEAD_BYTES {
                return Err(format!("the request headers exceed {MAX_HEAD_BYTES} bytes").into());
            }
            let seen = received.len().saturating_sub(2);
            receive(stream, deadline, &mut received)?;
            may_end = has_blank_line(received.get(seen..).unwrap_or_default());
        }
    }
}

/// Whether the bytes contain a blank line, which may end the headers.
fn has_blank_line(bytes: &[u8]) -> bool {
    bytes.windows(2).any(|end| end == b"\n\n") || bytes.windows(3).any(|end| end == b"\n\r\n")
}

fn receive(stream: &mut dyn Connection, deadline: Instant, to: &mut Vec<u8>) -> Result<(), String> {
    let late = || "the request timed out: send it without pauses".to_owned();
    let left = deadline.saturating_duration_since(Instant::now());
    if left.is_zero() {
        return Err(late());
    }
    let mut buffer = [0; 4096];
    let read = stream
        .set_read_timeout(Some(left))
        .and_then(|()| stream.read(&mut buffer));
    match read {
        Ok(0) => Err("the request is truncated".to_owned()),
        Ok(length) => {
            to.extend_from_slice(buffer.get(..length).unwrap_or_default());
            Ok(())
        }
        Err(e) if e.kind() == ErrorKind::Interrupted => Ok(()),
        Err(e) if is_timeout(&e) => Err(late()),
        Err(e) => Err(format!("cannot read the request: {e}")),
    }
}

/// Whether an error is a socket timeout. The error kind depends on the platform.
pub(crate) fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

fn header<'a>(headers: &[httparse::Header<'a>], name: &str) -> Option<&'a str> {
    let mut found = headers.iter().filter(|h| h.name.eq_ignore_ascii_case(name));
    std::str::from_utf8(found.next()?.value).ok()
}

fn expects_continue(headers: &[httparse::Header<'_>]) -> bool {
    header(headers, "expect").is_some_and(|what| what.eq_ignore_ascii_case("100-continue"))
}

/// The `Content-Length` of a request, checked against `max`.
fn length_of(headers: &[httparse::Header<'_>], max: usize) -> Result<usize, BadRequest> {
    if header(headers, "transfer-encoding").is_some() {
        return Err(String::from("chunked bodies are not supported: send Content-Length").into());
    }
    let Some(text) = header(headers, "content-length") else {
        return Ok(0);
    };
    let status = match text.trim().parse::<u128>().map(usize::try_from) {
        Ok(Ok(length)) if length <= max => return Ok(length),
        Ok(_) => 413,
        Err(_) => 400,
    };
    let sentence = format!("the body is {text} bytes long: send at most {max}");
    Err(BadRequest { status, sentence })
}

/// Writes the status line and headers. `kind` is the content type, optionally followed by more
/// header lines. Without a length, the body lasts until the connection closes.
pub(crate) fn answer(
    to: &mut dyn Connection,
    status: u16,
    kind: &str,
    length: Option<usize>,
) -> io::Result<()> {
    // Statuses 401 and 405 each require an additional header.
    let reason = match status {
        200 => "OK",
        400 => "Bad Request",
        401 => "Unauthorized\r\nWWW-Authenticate: Bearer",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed\r\nAllow: GET",
        409 => "Conflict",
        410 => "Gone",
        413 => "Content Too Large",
        _ => "Service Unavailable",
    };
    let length = length.map_or_else(String::new, |length| {
        format!("Content-Length: {length}\r\n")
    });
    let head = format!(
        "HTTP/1.1 {status} {reason}\r\nContent-Type: {kind}\r\n{length}Connection: close\r\n\r\n"
    );
    to.write_all(head.as_bytes())
}

/// Sends a request, and reports the number of body bytes sent so far.
pub(crate) fn ask(
    to: &mut impl Write,
    (method, target): (&str, &str),
    body: &[u8],
    on_sent: &mut dyn FnMut(usize),
) -> io::Result<()> {
    let length = body.len();
    let head = format!(
        "{method} {target} HTTP/1.1\r\nHost: gossip\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n"
    );
    let (first, rest) = body.split_at(length.min(MAX_BODY_BYTES));
    to.write_all(&[head.as_bytes(), first].concat())?;
    let mut sent = first.len();
    for piece in rest.chunks(MAX_BODY_BYTES) {
        to.write_all(piece)?;
        sent += piece.len();
        on_sent(sent);
    }
    Ok(())
}

/// Reads the next chunk of a chunked body. The last one is empty, and a body that ends without it
/// is an error.
pub(crate) fn read_chunk(from: &mut impl BufRead) -> io::Result<Vec<u8>> {
    /// The digits of a 64-bit size, and a line break.
    const MAX_SIZE_LINE_BYTES: u64 = 18;
    let mut line = Vec::new();
    let mut size_line = from.by_ref().take(MAX_SIZE_LINE_BYTES);
    size_line.read_until(b'\n', &mut line)?;
    let Ok(httparse::Status::Complete((_, size))) = httparse::parse_chunk_size(&line) else {
        return Err(ErrorKind::UnexpectedEof.into());
    };
    let mut chunk = Vec::new();
    from.by_ref().take(size).read_to_end(&mut chunk)?;
    // This fails if the chunk was cut short.
    from.read_exact(&mut [0; 2])?;
    Ok(chunk)
}

/// The beginning of a response.
pub(crate) struct ResponseHead {
    pub(crate) status: u16,
    /// The `Content-Length`.
    pub(crate) length: Option<usize>,
    /// The body bytes received so far.
    pub(crate) body: Vec<u8>,
}

/// Reads the response headers.
pub(crate) fn answered(from: &mut impl Read) -> io::Result<ResponseHead> {
    let mut received = Vec::new();
    let mut buffer = [0; 4096];
    loop {
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut head = httparse::Response::new(&mut headers);
        let parsed = head.parse(&received);
        let parsed = parsed.map_err(|e| io::Error::new(ErrorKind::InvalidData, e))?;
        if let httparse::Status::Complete(length) = parsed {
            let body = received.get(length..).unwrap_or_default().to_vec();
            let length = header(head.headers, "content-length");
            return Ok(ResponseHead {
                status: head.code.unwrap_or(0),
                length: length.and_then(|text| text.parse().ok()),
                body,
            });
        }
        match from.read(&mut buffer) {
            // Signals are handled elsewhere.
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(length) => received.extend_from_slice(buffer.get(..length).unwrap_or_default()),
        }
    }
}

/// The timeout for reading a request and for writing a response.
pub(crate) const HTTP_TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    /// Parses these bytes as the entire input of a connection.
    fn read_of(bytes: &[u8]) -> Result<Request, String> {
        let (mut from, mut to) = UnixStream::pair().unwrap();
        to.write_all(bytes).unwrap();
        to.shutdown(Shutdown::Write).unwrap();
        read(&mut from, Instant::now() + HTTP_TIMEOUT)
    }

    fn read(from: &mut UnixStream, deadline: Instant) -> Result<Request, String> {
        let request = super::read(from, deadline, |_| BodyLimit::Buffered(MAX_BODY_BYTES));
        request.map_err(|bad| bad.sentence)
    }

    #[test]
    fn every_truncation_of_a_chunked_body_is_an_error() {
        let body = b"3\r\nabc\r\n0\r\n\r\n";
        for end in 0..=body.len() {
            let mut input = &body[..end];
            let chunks: io::Result<Vec<_>> = (0..2).map(|_| read_chunk(&mut input)).collect();
            let expected = (end == body.len()).then(|| vec![b"abc".to_vec(), Vec::new()]);
            assert_eq!(chunks.ok(), expected, "{end}");
        }
    }

    #[test]
    fn a_request_is_read_with_its_parameters_and_body() {
        let bytes = b"POST /v1/map/a%2Fb?since=5m&kind=x%20y&on HTTP/1.1\r\nHost: x\r\ncontent-length: 2\r\n\r\n{}more";
        let request = read_of(bytes).unwrap();
        assert_eq!(request.method, "POST");
        assert_eq!(request.path, ["v1", "map", "a/b"]);
        assert_eq!(request.parameter("since"), Some("5m"));
        assert_eq!(request.parameter("kind"), Some("x y"));
        assert_eq!(request.parameter("on"), Some(""));
        assert_eq!(request.body, b"{}");
    }

    #[test]
    fn reads_a_request_byte_by_byte() {
        for text in [
            "GET /v1/map HTTP/1.1\r\nHost: x\r\n\r\n",
            "\r\n\r\nGET /v1/map HTTP/1.1\n\n",
        ] {
            let (mut from, mut to) = UnixStream::pair().unwrap();
            let sender = thread::spawn(move || {
                for byte in text.bytes() {
                    to.write_all(&[byte]).unwrap();
                    thread::yield_now();
                }
                to
            });
            let request = read(&mut from, Instant::now() + HTTP_TIMEOUT).unwrap();
            assert_eq!(request.path, ["v1", "map"]);
            drop(sender.join().unwrap());
        }
    }

    #[test]
    fn refuses_oversized_slow_and_malformed_requests() {
        let flood = format!("GET / HTTP/1.1\r\nx: {}", "y".repeat(2 * MAX_HEAD_BYTES));
        let post = |more: &str| format!("POST / HTTP/1.1\r\n{more}\r\n\r\n");
        for (text, expected) in [
            (flood, "exceed 8192 bytes"),
            (post("Content-Length: 65537"), "at most 65536"),
            (post("Content-Length: -1"), "at most 65536"),
            (post("Transfer-Encoding: chunked"), "Content-Length"),
            (post("Content-Length: 5"), "truncated"),
            ("hello\n\n".to_owned(), "malformed HTTP request"),
        ] {
            let refused = read_of(text.as_bytes()).unwrap_err();
            assert!(refused.contains(expected), "{refused}");
        }
        let (mut from, _silent) = UnixStream::pair().unwrap();
        let refused = read(&mut from, Instant::now() + Duration::from_millis(1));
        assert!(refused.unwrap_err().contains("timed out"));
    }
}

//! HTTP requests as the routes see them, the limits, and the client's side of the protocol.

use std::io::{self, BufRead, ErrorKind, Read, Write};
use std::time::Duration;

use percent_encoding::percent_decode_str;
use socket2::Socket;

use super::refusal::{Refusal, wrong};
use super::routes;

/// The maximum size of the request line and headers, in bytes.
pub(crate) const MAX_HEAD_BYTES: usize = 8 * 1024;

/// The maximum size of a request body on most routes, in bytes.
pub(crate) const MAX_BODY_BYTES: usize = 64 * 1024;

/// The maximum number of headers in a request or response.
pub(crate) const MAX_HEADERS: usize = 64;

/// The timeout for reading a request and for writing a response.
pub(crate) const HTTP_TIMEOUT: Duration = Duration::from_secs(5);

/// How a request's body is received, and its maximum size in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BodyLimit {
    Buffered(usize),
    /// The route reads the body while it arrives.
    Streamed(usize),
}

/// What happens to a connection after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Persistence {
    KeepAlive,
    Close,
}

/// A parsed HTTP request.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Request {
    /// `HEAD` appears as `GET`, as does `OPTIONS` for a probe.
    pub(crate) method: String,
    /// The percent-decoded path segments.
    pub(crate) path: Vec<String>,
    /// The percent-decoded query parameters.
    pub(crate) parameters: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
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
            path: segments(path),
            parameters: pairs
                .map(|(k, v)| (form_decoded(k), form_decoded(v)))
                .collect(),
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

    pub(crate) fn is_probe(&self) -> bool {
        matches!(self.path.as_slice(), [one] if one == "livez" || one == "readyz")
    }

    /// Whether the request is for a probe or the status page, which are cheap and need no token.
    pub(crate) fn is_probe_or_page(&self) -> bool {
        self.is_probe() || self.path == [""]
    }

    /// A boolean query parameter, which is true if it has no value.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, Refusal> {
        match self.parameter(name) {
            None | Some("false") => Ok(false),
            Some("" | "true") => Ok(true),
            Some(_) => Err(wrong(format!("{name} is invalid: use true or false"))),
        }
    }

    /// The first value of a query parameter.
    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        let mut found = self.parameters.iter().filter(|(key, _)| key == name);
        found.next().map(|(_, value)| value.as_str())
    }
}

/// Splits a path. Slashes around it are ignored, except those that end a key.
fn segments(path: &str) -> Vec<String> {
    let split = |path: &str| path.split('/').map(decoded).collect::<Vec<_>>();
    let path = path.trim_start_matches('/');
    match path.ends_with('/') && !routes::has_key(path) {
        true => split(path.trim_end_matches('/')),
        false => split(path),
    }
}

/// Decodes part of a query, in which browsers, curl and Python send a space as `+`.
fn form_decoded(text: &str) -> String {
    decoded(&text.replace('+', " "))
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Sets the read timeout of a socket whose peer may have disconnected.
pub(crate) fn set_read_timeout(socket: &Socket, timeout: Option<Duration>) -> io::Result<()> {
    // Less than a microsecond would round to no timeout at all.
    match socket.set_read_timeout(timeout.map(|it| it.max(Duration::from_millis(1)))) {
        // After a disconnect, macOS refuses every option with `EINVAL`. The remaining data can
        // still be read, and no read blocks any more.
        Err(error) if error.kind() == ErrorKind::InvalidInput => Ok(()),
        result => result,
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

fn common_headers(token: Option<&str>) -> String {
    let authorization = token.map(|token| format!("Authorization: Bearer {token}\r\n"));
    format!("Host: gossip\r\n{}", authorization.unwrap_or_default())
}

/// Sends a request. It has no `User-Agent`, so with [`Persistence::Close`] a stream of events is not
/// chunked.
pub(crate) fn ask(
    to: &mut impl Write,
    token: Option<&str>,
    (method, target): (&str, &str),
    body: &[u8],
    persistence: Persistence,
) -> io::Result<()> {
    let close = match persistence {
        Persistence::KeepAlive => "",
        Persistence::Close => "Connection: close\r\n",
    };
    let (length, common) = (body.len(), common_headers(token));
    let head =
        format!("{method} {target} HTTP/1.1\r\n{common}Content-Length: {length}\r\n{close}\r\n");
    let (first, rest) = body.split_at(length.min(MAX_BODY_BYTES));
    to.write_all(&[head.as_bytes(), first].concat())?;
    to.write_all(rest)
}

/// Sends a `POST` request whose body is chunked while `write_body` produces it.
pub(crate) fn post_chunked(
    to: &mut impl Write,
    token: Option<&str>,
    target: &str,
    write_body: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let headers = common_headers(token) + "Transfer-Encoding: chunked\r\nConnection: close";
    write!(to, "POST {target} HTTP/1.1\r\n{headers}\r\n\r\n")?;
    let mut body = io::BufWriter::with_capacity(MAX_BODY_BYTES, ChunkWriter(to));
    let written = write_body(&mut body).and_then(|()| body.flush());
    // Dropping the buffer would repeat a failed write.
    let (ChunkWriter(to), _) = body.into_parts();
    written.and_then(|()| to.write_all(b"0\r\n\r\n"))
}

/// Turns each write into a chunk.
struct ChunkWriter<W>(W);

impl<W: Write> Write for ChunkWriter<W> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if !data.is_empty() {
            let size = format!("{:x}\r\n", data.len());
            (self.0).write_all(&[size.as_bytes(), data, b"\r\n"].concat())?;
        }
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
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
    pub(crate) persistence: Persistence,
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
                persistence: match header(head.headers, "connection") {
                    Some(option) if option.eq_ignore_ascii_case("close") => Persistence::Close,
                    _ => Persistence::KeepAlive,
                },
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

#[cfg(test)]
mod tests {
    use super::*;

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
    fn a_plus_is_a_space_in_the_query_only() {
        let request = Request::new("GET", "/v1/map/a+b%2Fc?prefix=a+b%2B%20&on", Vec::new());
        assert_eq!(request.path, ["v1", "map", "a+b/c"]);
        assert_eq!(request.parameter("prefix"), Some("a b+ "));
        assert_eq!(request.parameter("on"), Some(""));
    }

    #[test]
    fn a_trailing_slash_counts_only_in_a_key() {
        for (target, expected) in [
            ("/", ""),
            ("//v1/status/", "v1/status"),
            ("/v1/members/a/", "v1/members/a"),
            ("/v1/map/?prefix=a/", "v1/map"),
            ("/v1/map/dir/", "v1/map/dir/"),
            ("/v1/map//", "v1/map//"),
            ("/v1/raw/a//b//", "v1/raw/a//b//"),
            ("/v1/agreement/a/", "v1/agreement/a/"),
        ] {
            let path = Request::new("GET", target, Vec::new()).path;
            assert_eq!(path.join("/"), expected, "{target}");
        }
    }
}

//! Parses and validates the request line and headers, as RFC 9112 specifies.

use std::borrow::Cow;

use httparse::Header;
use percent_encoding::percent_decode_str;

use super::message::{MAX_HEADERS, Persistence, Request};
use super::refusal::{Refusal, wrong};

/// How the end of a request's body is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    Length(u64),
    Chunked,
}

/// A request whose body has not been read.
#[derive(Debug)]
pub(crate) struct Head {
    pub(crate) request: Request,
    pub(crate) framing: Framing,
    pub(crate) persistence: Persistence,
    pub(crate) is_http_10: bool,
    /// Whether a stream of events or updates is chunked.
    pub(crate) reads_chunks: bool,
    /// Whether the request is a `HEAD`.
    pub(crate) omits_body: bool,
    /// Whether the client waits for `100 Continue` before it sends the body.
    pub(crate) expects_continue: bool,
}

impl Head {
    /// Returns the head and its length, or `None` if it is incomplete.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Option<(Self, usize)>, Refusal> {
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut parsed = httparse::Request::new(&mut headers);
        let httparse::Status::Complete(length) = parsed.parse(bytes).map_err(malformed)? else {
            return Ok(None);
        };
        let (headers, is_http_10) = (&*parsed.headers, parsed.version == Some(0));
        let (authority, target) = split_target(parsed.path.unwrap_or_default())?;
        let host = single(headers, "Host")?;
        let has_option =
            |name| list(headers, "Connection").any(|one| one.eq_ignore_ascii_case(name));
        // A request without `Host` comes from a script that reads until the connection closes.
        let is_persistent = has_option(b"keep-alive") || !is_http_10 && host.is_some();
        let persistence = match is_persistent && !has_option(b"close") {
            true => Persistence::KeepAlive,
            false => Persistence::Close,
        };
        // The CLI and hand-written clients read plain lines until the connection closes. Libraries
        // need chunks, or some wait until their buffer is full.
        let is_library =
            persistence == Persistence::KeepAlive || values(headers, "User-Agent").next().is_some();
        let method = parsed.method.unwrap_or_default();
        let omits_body = method == "HEAD";
        let mut request = Request {
            host: authority
                .map(Cow::from)
                .or(host)
                .unwrap_or_default()
                .into_owned(),
            authorization: single(headers, "Authorization")?
                .unwrap_or_default()
                .into_owned(),
            ..Request::new(if omits_body { "GET" } else { method }, target, Vec::new())
        };
        // HAProxy's health check sends this method unless it is given another.
        if method == "OPTIONS" && request.is_probe() {
            request.method = "GET".to_owned();
        }
        let head = Self {
            request,
            framing: framing(headers, is_http_10)?,
            persistence,
            is_http_10,
            reads_chunks: is_library && !is_http_10,
            omits_body,
            expects_continue: !is_http_10 && expects_continue(headers)?,
        };
        Ok(Some((head, length)))
    }
}

fn malformed(error: httparse::Error) -> Refusal {
    match error {
        httparse::Error::TooManyHeaders => Refusal::new(
            431,
            format!("the request has too many headers: send at most {MAX_HEADERS}"),
        ),
        // A space in the target also looks like a wrong version.
        httparse::Error::Version => wrong(
            "malformed HTTP request, invalid version: use HTTP/1.1, and send a space in the URL as %20",
        ),
        _ => wrong(format!(
            "malformed HTTP request, {error}: send HTTP/1.1 without TLS"
        )),
    }
}

/// Splits a target into the authority of its absolute form, which overrides `Host`, and the rest.
fn split_target(target: &str) -> Result<(Option<&str>, &str), Refusal> {
    // Replacing the invalid bytes would read or write another key.
    if percent_decode_str(target).decode_utf8().is_err() {
        return Err(wrong(
            "the URL is not valid UTF-8: percent-encode text as UTF-8",
        ));
    }
    let is_http = |scheme: &str| {
        ["http", "https"]
            .iter()
            .any(|one| one.eq_ignore_ascii_case(scheme))
    };
    let Some((_, rest)) = target
        .split_once("://")
        .filter(|(scheme, _)| is_http(scheme))
    else {
        return Ok((None, target));
    };
    let (authority, rest) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    if authority.is_empty() || authority.contains('@') {
        return Err(wrong(
            "the URL has no host, or has a user name: use http://HOST/PATH",
        ));
    }
    Ok((Some(authority), rest))
}

fn values<'a>(headers: &[Header<'a>], name: &str) -> impl Iterator<Item = &'a [u8]> {
    let named = headers
        .iter()
        .filter(move |header| header.name.eq_ignore_ascii_case(name));
    named.map(|header| header.value)
}

/// The comma-separated elements of all headers with this name.
fn list<'a>(headers: &[Header<'a>], name: &str) -> impl Iterator<Item = &'a [u8]> {
    let elements = values(headers, name).flat_map(|value| value.split(|byte| *byte == b','));
    elements.map(<[u8]>::trim_ascii)
}

/// The value of a header that must not be repeated.
fn single<'a>(headers: &[Header<'a>], name: &str) -> Result<Option<Cow<'a, str>>, Refusal> {
    let mut values = values(headers, name);
    match (values.next(), values.next()) {
        (value, None) => Ok(value.map(String::from_utf8_lossy)),
        _ => Err(wrong(format!(
            "the header {name} is repeated: send it once"
        ))),
    }
}

fn expects_continue(headers: &[Header<'_>]) -> Result<bool, Refusal> {
    let mut expectations = list(headers, "Expect").filter(|one| !one.is_empty());
    expectations.try_fold(false, |_, one| {
        match one.eq_ignore_ascii_case(b"100-continue") {
            true => Ok(true),
            false => Err(Refusal::new(
                417,
                "unsupported Expect header: send 100-continue, or omit it",
            )),
        }
    })
}

/// Refuses every ambiguous length, because a proxy might find another end of the request.
fn framing(headers: &[Header<'_>], is_http_10: bool) -> Result<Framing, Refusal> {
    let mut lengths = list(headers, "Content-Length");
    let length = lengths.next();
    let codings: Vec<_> = list(headers, "Transfer-Encoding").collect();
    if let Some((last, others)) = codings.split_last() {
        let unsupported = "unsupported Transfer-Encoding: send chunked alone, or Content-Length";
        return if length.is_some() {
            Err(wrong(
                "the request has both Content-Length and Transfer-Encoding: send only one",
            ))
        } else if is_http_10 {
            Err(wrong(
                "HTTP/1.0 has no Transfer-Encoding: send Content-Length",
            ))
        } else if !last.eq_ignore_ascii_case(b"chunked") {
            Err(wrong(unsupported))
        } else if !others.is_empty() {
            Err(Refusal::new(501, unsupported))
        } else {
            Ok(Framing::Chunked)
        };
    }
    let digits = length.unwrap_or(b"0");
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return Err(wrong(
            "Content-Length is not a number: send the size of the body in bytes",
        ));
    }
    if lengths.any(|other| other != digits) {
        return Err(wrong(
            "the request has conflicting Content-Length headers: send only one",
        ));
    }
    // A length that overflows exceeds every limit.
    Ok(Framing::Length(
        String::from_utf8_lossy(digits).parse().unwrap_or(u64::MAX),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Head, u16> {
        let parsed = Head::parse(format!("{text}\r\n\r\n").as_bytes());
        Ok(parsed.map_err(|refusal| refusal.status)?.unwrap().0)
    }

    #[test]
    fn only_an_unambiguous_length_is_accepted() {
        for (headers, expected) in [
            ("Host: a", Ok(Framing::Length(0))),
            (
                "content-length: 5 \r\nContent-Length: 5, 5",
                Ok(Framing::Length(5)),
            ),
            (
                "Content-Length: 99999999999999999999",
                Ok(Framing::Length(u64::MAX)),
            ),
            ("Transfer-Encoding: Chunked", Ok(Framing::Chunked)),
            ("Content-Length: 5\r\nContent-Length: 6", Err(400)),
            ("Content-Length: +5", Err(400)),
            ("Content-Length:", Err(400)),
            ("Content-Length : 5", Err(400)),
            ("Content-Length: 5\r\nTransfer-Encoding: chunked", Err(400)),
            ("Transfer-Encoding: chunked, gzip", Err(400)),
            (
                "Transfer-Encoding: gzip\r\nTransfer-Encoding: chunked",
                Err(501),
            ),
            ("Host: a\r\nHost: b", Err(400)),
            ("Expect: more", Err(417)),
        ] {
            let head = parse(&format!("POST / HTTP/1.1\r\n{headers}"));
            assert_eq!(head.map(|head| head.framing), expected, "{headers}");
        }
        assert_eq!(
            parse("POST / HTTP/1.0\r\nTransfer-Encoding: chunked").err(),
            Some(400)
        );
        let many = "\r\nA: b".repeat(MAX_HEADERS + 1);
        assert_eq!(parse(&format!("GET / HTTP/1.1{many}")).err(), Some(431));
    }

    #[test]
    fn options_is_a_get_only_for_the_probes() {
        for (target, method) in [
            ("/readyz?verbose", "GET"),
            ("/livez", "GET"),
            ("/", "OPTIONS"),
            ("/v1/map", "OPTIONS"),
        ] {
            let head = parse(&format!("OPTIONS {target} HTTP/1.0")).unwrap();
            assert_eq!(head.request.method, method, "{target}");
        }
    }

    #[test]
    fn persistence_follows_the_version_and_the_connection_header() {
        for (rest, expected) in [
            ("1.1\r\nHost: a", Persistence::KeepAlive),
            (
                "1.1\r\nHost: a\r\nConnection: TE, Close",
                Persistence::Close,
            ),
            ("1.1", Persistence::Close),
            ("1.0\r\nHost: a", Persistence::Close),
            ("1.0\r\nConnection: Keep-Alive", Persistence::KeepAlive),
        ] {
            let head = parse(&format!("GET / HTTP/{rest}")).unwrap();
            assert_eq!(head.persistence, expected, "{rest}");
        }
    }

    #[test]
    fn an_absolute_target_overrides_the_host_header() {
        let request = |target| {
            let head = parse(&format!("GET {target} HTTP/1.1\r\nHost: a"));
            head.map(|head| (head.request.host, head.request.path.join("/")))
        };
        let of = |host: &str, path: &str| Ok((host.to_owned(), path.to_owned()));
        assert_eq!(request("HTTP://b:1/v1/map?c"), of("b:1", "v1/map"));
        assert_eq!(request("http://b?c/d"), of("b", ""));
        assert_eq!(request("/v1/map/http://b/c"), of("a", "v1/map/http://b/c"));
        for target in ["http:///livez", "http://localhost:1@b/", "/v1/map/%ff"] {
            assert_eq!(request(target), Err(400), "{target}");
        }
    }
}

//! Serialises responses.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::io::Write as _;
use std::time::{SystemTime, UNIX_EPOCH};

use httpdate::HttpDate;
use serde::Serialize;

use super::message::Persistence;
use super::refusal::Refusal;
use crate::output::json::json_line;

/// The Unix time of the year 10000, from which on `HttpDate` panics.
const MAX_DATE_SECONDS: u64 = 253_402_300_800;

pub(crate) const JSON_HEADERS: &str = "application/json";

/// How the end of a response's body is marked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delimiter {
    Length,
    Chunks,
    Close,
}

impl Delimiter {
    /// Appends a part of a streamed body to `out`, as a chunk if the body has chunks.
    pub(crate) fn append_part(self, out: &mut Vec<u8>, part: &[u8]) {
        if self != Self::Chunks {
            return out.extend_from_slice(part);
        }
        // Writing to a vector cannot fail.
        let _ = write!(out, "{:x}\r\n", part.len());
        out.reserve(part.len() + 2);
        out.extend_from_slice(part);
        out.extend_from_slice(b"\r\n");
    }
}

/// A response, or the beginning of a streamed one.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    /// The content type, optionally followed by more header lines.
    headers: Cow<'static, str>,
    pub(crate) body: Vec<u8>,
}

impl Response {
    pub(crate) fn new(status: u16, headers: impl Into<Cow<'static, str>>, body: Vec<u8>) -> Self {
        let headers = headers.into();
        Self {
            status,
            headers,
            body,
        }
    }

    pub(crate) fn json(status: u16, value: &impl Serialize) -> Self {
        Self::new(status, JSON_HEADERS, json_line(value))
    }

    pub(crate) fn with_header(mut self, name: &str, value: &str) -> Self {
        self.headers.to_mut().extend(["\r\n", name, ": ", value]);
        self
    }

    /// The status line and the headers.
    pub(crate) fn head(&self, delimiter: Delimiter, persistence: Persistence) -> Vec<u8> {
        let (status, reason, headers) = (self.status, reason(self.status), &self.headers);
        // Most responses are small enough to be appended without growing this.
        let mut head = String::with_capacity(512);
        // Writing to a string cannot fail.
        let _ = write!(
            head,
            "HTTP/1.1 {status} {reason}\r\nContent-Type: {headers}\r\n"
        );
        let now = SystemTime::now();
        if now
            .duration_since(UNIX_EPOCH)
            .is_ok_and(|time| time.as_secs() < MAX_DATE_SECONDS)
        {
            let _ = write!(head, "Date: {}\r\n", HttpDate::from(now));
        }
        let _ = match delimiter {
            Delimiter::Length => write!(head, "Content-Length: {}\r\n", self.body.len()),
            Delimiter::Chunks => head.write_str("Transfer-Encoding: chunked\r\n"),
            Delimiter::Close => Ok(()),
        };
        head.push_str(match persistence {
            // HTTP/1.0 clients need this header.
            Persistence::KeepAlive => "Connection: keep-alive\r\n\r\n",
            Persistence::Close => "Connection: close\r\n\r\n",
        });
        head.into_bytes()
    }
}

impl From<Refusal> for Response {
    fn from(refusal: Refusal) -> Self {
        let response = Self::json(refusal.status, &refusal.body());
        match refusal.status {
            401 => response.with_header("WWW-Authenticate", "Bearer"),
            503 if refusal.is_unsynced => response.with_header("Retry-After", "1"),
            _ => response,
        }
    }
}

const fn reason(status: u16) -> &'static str {
    match status {
        200 => "OK",
        400 => "Bad Request",
        401 => "Unauthorized",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed",
        408 => "Request Timeout",
        409 => "Conflict",
        410 => "Gone",
        413 => "Content Too Large",
        414 => "URI Too Long",
        417 => "Expectation Failed",
        431 => "Request Header Fields Too Large",
        501 => "Not Implemented",
        503 => "Service Unavailable",
        // The phrase is optional.
        _ => "",
    }
}

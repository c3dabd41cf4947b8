//! The JSON Lines format of `gossip export` and `gossip import`.

use std::collections::HashMap;
use std::fmt::{self, Display, Formatter};
use std::io::{BufRead, Read};
use std::time::Duration;

use gossip_mio::gossip_core::{Key, Policy, Value};
use serde::{Deserialize, Serialize};

use super::stream::Utf8Reader;

/// The maximum size of an import, in bytes.
pub(crate) const MAX_IMPORT_BYTES: usize = 1 << 30;

/// The maximum length of a line, in bytes. JSON escapes can make a value six times as long.
const MAX_RECORD_BYTES: usize = 8 << 20;

/// The last line of an export that has failed. It makes an import of that export fail too.
pub(crate) const INCOMPLETE_MARKER: &str = r#"{"incomplete":true}"#;

/// The maximum length of a JSON error in a message.
const MAX_MESSAGE_CHARS: usize = 200;

const EXAMPLE: &str = r#"write one object per line, like {"key":"color","value":"blue"}"#;

const CR_ALONE: &str = "the lines end in CR alone: save the file with LF or CRLF";

/// A smaller `expires_ms` is a duration or a time in seconds, and would be skipped as expired.
const MIN_EXPIRES_MS: u64 = 100_000_000_000;

const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// One line, as it is written.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RecordLine {
    pub(crate) key: Option<Key>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) value: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) counter: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) policy: Option<Policy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expires_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ttl_s: Option<f64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) sibling: bool,
    #[serde(default, skip_serializing)]
    pub(crate) incomplete: bool,
}

/// When an imported value expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expiry {
    Never,
    /// At this time, in Unix milliseconds.
    At(u64),
    /// This long after it is written.
    After(Duration),
}

/// A valid line of an import. A counter is its total in decimal, with [`Policy::Merge`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) line: usize,
    pub(crate) key: Key,
    pub(crate) value: Value,
    pub(crate) policy: Policy,
    pub(crate) counter: Option<i64>,
    pub(crate) expiry: Expiry,
    /// Whether this is an older concurrent value of a key on an earlier line.
    pub(crate) is_sibling: bool,
}

/// Why an import is refused, in the form `problem: remedy`.
#[derive(Debug)]
pub(crate) struct BadLine {
    pub(crate) line: usize,
    pub(crate) sentence: String,
}

impl Display for BadLine {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, {}", self.line, self.sentence)
    }
}

/// Parses an import line by line.
pub(crate) struct RecordReader<R> {
    input: Utf8Reader<R>,
    /// The bytes of the latest line.
    buffer: Vec<u8>,
    line: usize,
    bytes: usize,
    /// The line of each key so far.
    seen: HashMap<Box<str>, usize>,
}

impl<R: BufRead> RecordReader<R> {
    pub(crate) fn new(input: R) -> Self {
        Self {
            input: Utf8Reader::new(input),
            buffer: Vec::new(),
            line: 0,
            bytes: 0,
            seen: HashMap::new(),
        }
    }

    /// The next record, or `None` at the end. Passes each line that it reads to `copy`.
    pub(crate) fn read(&mut self, mut copy: impl FnMut(&[u8])) -> Result<Option<Record>, BadLine> {
        loop {
            self.line += 1;
            let line = self.line;
            let bad = |sentence| BadLine { line, sentence };
            if !self.fill().map_err(bad)? {
                return Ok(None);
            }
            copy(&self.buffer);
            // Concatenated files have a byte order mark on later lines too.
            let text = self.buffer.strip_prefix(UTF8_BOM).unwrap_or(&self.buffer);
            if is_blank_or_comment(text) {
                continue;
            }
            let record = parse(text).and_then(|form| form.record(line));
            let record = record.map_err(bad)?;
            self.check_unique(&record).map_err(bad)?;
            return Ok(Some(record));
        }
    }

    /// Reads a line into the buffer, and returns whether there was one.
    fn fill(&mut self) -> Result<bool, String> {
        self.buffer.clear();
        let max = u64::try_from(MAX_RECORD_BYTES + 1).unwrap_or(u64::MAX);
        let mut input = self.input.by_ref().take(max);
        let length = input.read_until(b'\n', &mut self.buffer);
        let length = length.map_err(|e| format!("cannot read the input: {e}"))?;
        self.bytes += length;
        if length > MAX_RECORD_BYTES {
            return Err("the line is longer than 8 MiB: write one JSON object per line".into());
        }
        if self.bytes > MAX_IMPORT_BYTES {
            return Err("the input is larger than 1 GiB: split it into several imports".into());
        }
        Ok(length > 0)
    }

    fn check_unique(&mut self, record: &Record) -> Result<(), String> {
        match (self.seen.get(record.key.as_str()), record.is_sibling) {
            (Some(first), false) => Err(format!(
                "the key is already on line {first}: remove one of the two lines"
            )),
            (None, true) => Err(
                "this sibling has no earlier line with its key: remove the field sibling to import it"
                    .into(),
            ),
            (Some(_), true) => Ok(()),
            (None, false) => {
                self.seen.insert(record.key.as_str().into(), record.line);
                Ok(())
            }
        }
    }
}

fn is_blank_or_comment(line: &[u8]) -> bool {
    let line = line.trim_ascii();
    // If lines end in CR alone, records may follow the comment.
    line.is_empty() || is_comment(line) && !line.contains(&b'\r')
}

fn is_comment(line: &[u8]) -> bool {
    let line = line.trim_ascii_start();
    line.starts_with(b"#") || line.starts_with(b"//")
}

fn parse(bytes: &[u8]) -> Result<RecordLine, String> {
    if bytes.starts_with(&[0x1f, 0x8b]) {
        return Err("the input is compressed: pipe it through gunzip".into());
    }
    let text = std::str::from_utf8(bytes);
    let text = text.map_err(|_| "the line is not valid UTF-8: save the file as UTF-8")?;
    if is_comment(bytes) {
        return Err(CR_ALONE.to_owned());
    }
    if !text.trim_start().starts_with('{') {
        return Err(format!("the line is not a JSON object: {EXAMPLE}"));
    }
    serde_json::from_str(text.trim_end()).map_err(|error| {
        let message = error.to_string();
        let message = message.rsplit_once(" at line ").map_or("", |parts| parts.0);
        let column = error.column();
        if message.contains("untagged enum") {
            return r#"the value is not a string: use "text" or {"hex":"00ff"}"#.to_owned();
        }
        if message == "trailing characters" && text.trim().contains('\r') {
            return CR_ALONE.to_owned();
        }
        // The message may quote a field of any length.
        let quoted = message.chars().take(MAX_MESSAGE_CHARS);
        let escape = |c: char| match c.is_control() {
            true => c.escape_default().to_string(),
            false => c.to_string(),
        };
        let message: String = quoted.map(escape).collect();
        match message.starts_with("the ") {
            // The errors of keys and values come with a remedy.
            true => message,
            false => format!(
                "column {column}, {}: {EXAMPLE}",
                message.replace(": ", ", ")
            ),
        }
    })
}

impl RecordLine {
    fn record(self, line: usize) -> Result<Record, String> {
        if self.incomplete {
            return Err("the export that wrote this input failed: export again".into());
        }
        let key = self.key;
        let key = key.ok_or_else(|| format!("the key is missing: {EXAMPLE}"))?;
        let (value, policy) = match (self.value, self.counter, self.policy) {
            (Some(value), None, policy) => (value, policy.unwrap_or_default()),
            (None, Some(total), None | Some(Policy::Merge)) => {
                let total = Value::new(total.to_string());
                (total.map_err(|e| e.to_string())?, Policy::Merge)
            }
            (None, None, _) => return Err("the value is missing: add value or counter".into()),
            (None, Some(_), _) => return Err("a counter has no policy: remove it".into()),
            (Some(_), Some(_), _) => {
                return Err("the line has both value and counter: remove one".into());
            }
        };
        let expiry = match (self.expires_ms, self.ttl_s) {
            (None, None) => Expiry::Never,
            (Some(at), None) if at < MIN_EXPIRES_MS => {
                return Err("expires_ms is before 1973: use Unix milliseconds, or ttl_s".into());
            }
            (Some(at), None) => Expiry::At(at),
            (None, Some(seconds)) => {
                let ttl = Duration::try_from_secs_f64(seconds).ok();
                let ttl = ttl.filter(|ttl| !ttl.is_zero());
                Expiry::After(ttl.ok_or("ttl_s is out of range: use a positive number of seconds")?)
            }
            (Some(_), Some(_)) => {
                return Err("the line has both expires_ms and ttl_s: remove one".into());
            }
        };
        Ok(Record {
            line,
            key,
            value,
            policy,
            counter: self.counter,
            expiry,
            is_sibling: self.sibling,
        })
    }
}

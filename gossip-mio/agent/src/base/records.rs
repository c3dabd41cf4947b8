//! The JSON Lines format of `gossip export` and `gossip import`.

use std::fmt::{self, Display, Formatter};
use std::io::{BufRead, Read};
use std::time::{Duration, SystemTime};

use data_encoding::BASE64;
use gossip_mio::gossip_core::map::Reading;
use gossip_mio::gossip_core::{Key, Node, Policy, UnixTime, Value};
use gossip_net::internal::KeyCopy;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_path_to_error::Segment;

use super::bulk_json;
use super::entry::{JsonKey, JsonValue};
use super::export_marks::Marks;
use super::stream::{MALFORMED, Utf8Reader, without_line_break};
use super::text::CONTAINS_NUL;

/// The maximum size of an import, in bytes.
pub(crate) const MAX_IMPORT_BYTES: usize = 1 << 30;

/// The maximum length of a line in bytes, without its line break. JSON escapes can make a value six
/// times as long.
const MAX_RECORD_BYTES: usize = 8 << 20;

/// The last line of an export that has failed. It makes an import of that export fail too.
pub(crate) const INCOMPLETE_MARKER: &str = r#"{"incomplete":true}"#;

/// The maximum length of an unknown field's name in a message.
const MAX_NAME_CHARS: usize = 64;

/// The maximum length of a JSON error in a message. It may quote a value of any length.
const MAX_CAUSE_CHARS: usize = 200;

const EXAMPLE: &str = r#"write one object per line, like {"key":"color","value":"blue"}"#;

const CR_ALONE: &str = "the lines end in CR alone: save the file with LF or CRLF";

/// A smaller `expires_ms` is a duration or a time in seconds, and would be skipped as expired.
const MIN_EXPIRES_MS: u64 = 100_000_000_000;

/// One line, as it is written. Write it with [`bulk_json::to_writer`].
#[derive(Debug, Default, Serialize)]
pub(crate) struct RecordLine {
    pub(crate) key: Option<Key>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(serialize_with = "bulk_json::serialize_value")]
    pub(crate) value: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) counter: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) policy: Option<Policy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expires_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ttl_s: Option<f64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) sibling: bool,
    /// What a counter's total consists of, in base64.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) receipts: String,
}

/// One line, as it is read. Its key and value may be invalid.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct InputLine {
    key: Option<JsonKey>,
    value: Option<JsonValue>,
    counter: Option<i64>,
    policy: Option<Policy>,
    expires_ms: Option<u64>,
    ttl_s: Option<f64>,
    #[serde(default)]
    receipts: String,
    #[serde(default)]
    sibling: bool,
    #[serde(default)]
    incomplete: bool,
}

/// When a value expires, in Unix milliseconds.
pub(crate) fn expires_ms(reading: &Reading<'_>) -> Option<u64> {
    reading.expires_at.map(UnixTime::as_millis)
}

pub(crate) fn now_ms() -> u64 {
    UnixTime::from(SystemTime::now()).as_millis()
}

fn is_integer(value: &[u8]) -> bool {
    str::from_utf8(value).is_ok_and(|text| text.parse::<i64>().is_ok())
}

/// The lines of a key: its newest value or its total, then each older sibling that differs.
pub(crate) fn export_lines(copy: &KeyCopy) -> Vec<RecordLine> {
    let newest = &copy.newest();
    let line = |reading: &Reading<'_>| RecordLine {
        key: Some(copy.key().clone()),
        value: Some(reading.to_value()),
        policy: Some(reading.policy).filter(|policy| *policy != Policy::default()),
        expires_ms: expires_ms(reading),
        ..RecordLine::default()
    };
    let mut first = line(newest);
    // A stored value such as "007" also reads as a counter, but keeps its spelling.
    let total = newest.total;
    if total.is_some_and(|total| newest.to_value().as_bytes() == total.to_string().as_bytes()) {
        (first.counter, first.value, first.policy) = (total, None, None);
    }
    // The next increment of its writer includes a start value, so that needs receipts too.
    if newest.policy == Policy::Merge && is_integer(newest.value) {
        first.receipts = BASE64.encode(copy.receipts());
    }
    let mut older = Vec::new();
    for other in copy.siblings() {
        if total.is_some() || other.value == newest.value {
            // The key lasts as long as any of the writes that this line stands for.
            let both = first.expires_ms.zip(expires_ms(&other));
            first.expires_ms = both.map(|(one, another)| one.max(another));
        } else {
            older.push(RecordLine {
                sibling: true,
                ..line(&other)
            });
        }
    }
    [first].into_iter().chain(older).collect()
}

/// When an imported value expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Expiry {
    Never,
    /// At this time, in Unix milliseconds.
    At(u64),
    /// This long after it is written.
    After(Duration),
}

impl Expiry {
    pub(crate) const fn remaining_at(self, now_ms: u64) -> Option<Duration> {
        match self {
            Self::Never => None,
            Self::At(at) => Some(Duration::from_millis(at.saturating_sub(now_ms))),
            Self::After(ttl) => Some(ttl),
        }
    }

    pub(crate) fn has_passed(self, now_ms: u64) -> bool {
        self.remaining_at(now_ms).is_some_and(|ttl| ttl.is_zero())
    }
}

/// A valid line of an import. A counter is its total in decimal, with [`Policy::Merge`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) line: usize,
    pub(crate) key: Key,
    pub(crate) value: Value,
    pub(crate) policy: Policy,
    pub(crate) counter: Option<i64>,
    /// The receipts of a counter, if its export has them.
    pub(crate) receipts: Vec<u8>,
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

/// What an import does with an export that was cut or has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfCut {
    Refuse,
    /// Import its complete lines.
    Import,
}

impl IfCut {
    pub(crate) fn from_flag(allow_incomplete: bool) -> Self {
        if allow_incomplete {
            Self::Import
        } else {
            Self::Refuse
        }
    }

    fn check(self, problem: &str) -> Result<(), String> {
        match self {
            Self::Refuse => Err(format!(
                "{problem}: export again, or import the complete lines with --allow-incomplete"
            )),
            Self::Import => Ok(()),
        }
    }
}

/// Parses an import line by line.
pub(crate) struct RecordReader<R> {
    input: Utf8Reader<R>,
    /// The bytes of the latest line.
    buffer: Vec<u8>,
    line: usize,
    bytes: usize,
    marks: Marks,
    if_cut: IfCut,
}

impl<R: BufRead> RecordReader<R> {
    pub(crate) fn new(input: R, if_cut: IfCut) -> Self {
        Self {
            input: Utf8Reader::new(input),
            buffer: Vec::new(),
            line: 0,
            bytes: 0,
            marks: Marks::default(),
            if_cut,
        }
    }

    /// The next record, or `None` at the end.
    pub(crate) fn read(&mut self) -> Result<Option<Record>, BadLine> {
        loop {
            self.line += 1;
            let line = self.line;
            let bad = |sentence| BadLine { line, sentence };
            if !self.fill().map_err(bad)? {
                if self.marks.lacks_end() {
                    let problem = "the export lacks its last line, so it was cut or filtered";
                    self.if_cut.check(problem).map_err(bad)?;
                }
                return Ok(None);
            }
            let text = self.buffer.as_slice();
            self.marks.count(text);
            if is_blank_or_comment(text) {
                continue;
            }
            let problem = match parse(text) {
                Ok(form) if form.incomplete => "the export that wrote this input failed",
                Ok(form) => return form.record(line).map(Some).map_err(bad),
                Err(_) if is_cut_short(text) => "the input ends in the middle of a record",
                Err(sentence) => return Err(bad(sentence)),
            };
            self.if_cut.check(problem).map_err(bad)?;
        }
    }

    /// Whether the input so far has the last line of an export without its first.
    pub(super) fn lacks_start(&self) -> bool {
        self.marks.lacks_start()
    }

    /// Reads a line into the buffer, and returns whether there was one.
    fn fill(&mut self) -> Result<bool, String> {
        self.buffer.clear();
        let max = u64::try_from(MAX_RECORD_BYTES + "\r\n".len()).unwrap_or(u64::MAX);
        let mut input = self.input.by_ref().take(max);
        let length = input.read_until(b'\n', &mut self.buffer);
        let length = length.map_err(|e| format!("cannot read the input: {e}"))?;
        self.bytes += length;
        if without_line_break(&self.buffer).len() > MAX_RECORD_BYTES {
            let problem = "the line is longer than 8 MiB: write one JSON object per line";
            return Err(other_format(&self.buffer).unwrap_or(problem).into());
        }
        if self.bytes > MAX_IMPORT_BYTES {
            return Err("the input is larger than 1 GiB: split it into several imports".into());
        }
        Ok(length > 0)
    }
}

/// Whether this is the input's last line, and only the start of an object.
fn is_cut_short(line: &[u8]) -> bool {
    // Skipping a value takes no memory, but reports a number without its digits as invalid.
    let start = line
        .strip_suffix(b"-")
        .or_else(|| line.strip_suffix(b"."))
        .unwrap_or(line);
    line.starts_with(b"{")
        && !line.ends_with(b"\n")
        && serde_json::from_slice::<IgnoredAny>(start).is_err_and(|error| error.is_eof())
}

fn is_blank_or_comment(line: &[u8]) -> bool {
    let line = line.trim_ascii();
    // If lines end in CR alone, records may follow the comment.
    line.is_empty() || (is_comment(line) && !line.contains(&b'\r'))
}

fn is_comment(line: &[u8]) -> bool {
    let line = line.trim_ascii_start();
    line.starts_with(b"#") || line.starts_with(b"//")
}

/// Recognises the first line of a common format, and says how to convert it.
fn other_format(line: &[u8]) -> Option<&'static str> {
    Some(match line.trim_ascii() {
        line if line.starts_with(br#"[{"LockIndex":"#) || line.starts_with(br#"{"LockIndex":"#) => {
            "the input looks like a response of Consul's HTTP API: convert the array with \
             jq -c '.[] | {key: .Key, value: {base64: (.Value // \"\")}}'"
        }
        b"[" | [b'[', b'{' | b']' | b' ', ..] => {
            "the line starts an array, not a JSON object: convert an array of records with jq -c '.[]', \
             or Consul's (consul kv export, or its HTTP API) with \
             jq -c '.[] | {key: (.key // .Key), value: {base64: (.value // .Value // \"\")}}'; \
             instead of gossip ls --json, use gossip export"
        }
        b"{" => {
            "the JSON is pretty-printed: put each object on one line with jq -c '.'; \
             instead of gossip store dump, use gossip store export"
        }
        line if line.starts_with(br#"{"header":"#) => {
            "the input looks like the output of etcdctl: convert it with \
             jq -c '.kvs[] | {key: (.key | @base64d), value: {base64: (.value // \"\")}}'"
        }
        b"redb\x1A" => "the input is a store: convert it with gossip store export",
        _ => return None,
    })
}

fn parse(bytes: &[u8]) -> Result<InputLine, String> {
    // The second byte of gzip's signature is not text.
    if bytes.starts_with(&[0x1f, MALFORMED]) {
        return Err("the input is compressed: pipe it through gunzip".into());
    }
    if let Some(sentence) = other_format(bytes) {
        return Err(sentence.to_owned());
    }
    if bytes.contains(&0) {
        return Err(format!("the line {CONTAINS_NUL}: save the file as UTF-8"));
    }
    let text = std::str::from_utf8(bytes);
    let text = text.map_err(|_| "the line is not valid UTF-8 or UTF-16: save the file as UTF-8")?;
    if text.starts_with('\u{feff}') {
        return Err("a byte order mark is inside the input: import each file separately".into());
    }
    if is_comment(bytes) {
        return Err(CR_ALONE.to_owned());
    }
    if !text.trim_start().starts_with('{') {
        return Err(format!("the line is not a JSON object: {EXAMPLE}"));
    }
    let text = text.trim_end();
    serde_json::from_str(text).map_err(|error| explain(text, &error))
}

/// Says why a line could not be read. serde's own message would place every error on line 1.
fn explain(text: &str, error: &serde_json::Error) -> String {
    let column = error.column();
    if error.is_eof() {
        return format!("column {column}, the object is incomplete: {EXAMPLE}");
    }
    // Tracking the path is slow, so only a line that has failed is read that way.
    let mut json = serde_json::Deserializer::from_str(text);
    let Err(tracked) = serde_path_to_error::deserialize::<_, InputLine>(&mut json) else {
        if text.trim_start().contains('\r') {
            return CR_ALONE.to_owned();
        }
        return format!("column {column}, text follows the object: {EXAMPLE}");
    };
    if !error.is_data() {
        return format!("column {column}, {}: {EXAMPLE}", cause(error));
    }
    match tracked.path().iter().next() {
        Some(Segment::Map { key }) if key == "counter" => format!(
            "the counter is invalid ({}): use a 64-bit integer without quotes",
            cause(error)
        ),
        Some(Segment::Map { key }) => explain_field(key),
        _ => format!("column {column}, a field is repeated: remove one"),
    }
}

/// An error's own description without its position, as a short clause of a message.
fn cause(error: &serde_json::Error) -> String {
    let position = format!(" at line {} column {}", error.line(), error.column());
    // A colon and a space would end the problem, and start the remedy.
    let text = error.to_string().replace(&position, "").replace(": ", ", ");
    text.chars().take(MAX_CAUSE_CHARS).collect()
}

/// Says what a field that could not be read should hold.
fn explain_field(name: &str) -> String {
    match name {
        "key" => "the key is not a string: put it in quotes".into(),
        "value" => r#"the value is not a string: use "text" or {"hex":"00ff"}"#.into(),
        "policy" => "the policy is unknown: use last_write_wins, keep_siblings or merge".into(),
        "expires_ms" => "expires_ms is invalid: use Unix milliseconds without quotes".into(),
        "ttl_s" => "ttl_s is invalid: use a number of seconds without quotes".into(),
        "receipts" => "the receipts are damaged: export again, or remove the field".into(),
        "sibling" | "incomplete" => format!("{name} is invalid: use true or false without quotes"),
        _ => {
            let name: String = name.chars().take(MAX_NAME_CHARS).collect();
            // A colon and a space would end the problem, and start the remedy.
            let name = name.replace(": ", ", ");
            format!(
                "unknown field {name:?}: use key, value, counter, policy, expires_ms, ttl_s, receipts or sibling"
            )
        }
    }
}

impl From<Record> for RecordLine {
    fn from(record: Record) -> Self {
        let is_value = record.counter.is_none();
        let (expires_ms, ttl_s) = match record.expiry {
            Expiry::Never => (None, None),
            Expiry::At(at) => (Some(at), None),
            Expiry::After(ttl) => (None, Some(ttl.as_secs_f64())),
        };
        Self {
            key: Some(record.key),
            value: is_value.then_some(record.value),
            counter: record.counter,
            policy: Some(record.policy).filter(|policy| is_value && *policy != Policy::default()),
            expires_ms,
            ttl_s,
            sibling: record.is_sibling,
            receipts: BASE64.encode(&record.receipts),
        }
    }
}

impl InputLine {
    fn record(self, line: usize) -> Result<Record, String> {
        let Some(JsonKey(key)) = self.key else {
            return Err(format!("the key is missing: {EXAMPLE}"));
        };
        let key = key.map_err(|error| error.to_string())?;
        let value = self.value.map(|JsonValue(value)| value).transpose();
        let value = value.map_err(|error| error.to_string())?;
        let (value, policy) = match (value, self.counter, self.policy) {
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
        if (policy != Policy::Merge || !is_integer(value.as_bytes())) && !self.receipts.is_empty() {
            return Err("only a counter or its start value has receipts: remove them".into());
        }
        let receipts = BASE64.decode(self.receipts.as_bytes()).ok();
        let receipts = receipts.filter(|it| Node::are_counter_receipts(it));
        Ok(Record {
            receipts: receipts.ok_or_else(|| explain_field("receipts"))?,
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

//! Escapes untrusted text for printing.
//!
//! Names, keys and values may contain invisible characters that change how a line is displayed or
//! parsed: Unicode line separators and bidirectional controls. They could forge extra lines or make
//! one name look like another.

use gossip_mio::gossip_core::{MAX_VALUE, Value};

/// The number of bytes that are shown of a large value.
const PREVIEW_BYTES: usize = 48;

/// A value as text if it is printable UTF-8, and with its bytes escaped otherwise. Of a value over
/// `MAX_VALUE` bytes, only the beginning and the size are shown.
pub(crate) fn readable(value: &Value) -> String {
    let text = |bytes: &[u8]| match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains(|c: char| c.is_control() || is_invisible(c)) => text.to_owned(),
        _ => bytes.escape_ascii().to_string(),
    };
    match value.len() {
        ..=MAX_VALUE => text(value.as_bytes()),
        size => format!("{}… ({size} bytes)", text(preview(value.as_bytes()))),
    }
}

/// The beginning of a large value. It does not end inside a character.
pub(crate) fn preview(bytes: &[u8]) -> &[u8] {
    let start = bytes.get(..PREVIEW_BYTES).unwrap_or(bytes);
    match std::str::from_utf8(start) {
        Err(e) if e.error_len().is_none() => start.get(..e.valid_up_to()).unwrap_or(start),
        _ => start,
    }
}

/// Escapes all control and invisible characters, including line breaks.
#[cfg(unix)]
pub(crate) fn plain(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for c in text.chars() {
        match c.is_control() || is_invisible(c) {
            true => plain.extend(c.escape_default()),
            false => plain.push(c),
        }
    }
    plain
}

/// Whether a character is a line or paragraph separator, or a control of the Unicode bidirectional
/// algorithm (UAX #9, table 4).
fn is_invisible(c: char) -> bool {
    matches!(
        c,
        '\u{2028}' | '\u{2029}' | '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
    )
}

/// Escapes invisible characters in the form `\u202e`, which is also valid in JSON strings.
pub(crate) fn escaped(line: &str) -> String {
    if !line.contains(is_invisible) {
        return line.to_owned();
    }
    let mut escaped = String::with_capacity(line.len());
    for c in line.chars() {
        if is_invisible(c) {
            escaped.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            escaped.push(c);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_value_is_shortened_between_characters() {
        let value = Value::new(format!("a{}", "é".repeat(1000))).unwrap();
        assert_eq!(
            readable(&value),
            format!("a{}… (2001 bytes)", "é".repeat(23))
        );
        assert_eq!(readable(&Value::new([b'x'; 1024]).unwrap()).len(), 1024);
    }

    #[test]
    fn invisible_characters_are_escaped_as_valid_json() {
        let name = "a\u{2028}b\u{202e}c\u{2069}é";
        let json = serde_json::json!({ "name": name }).to_string();
        let line = escaped(&json);
        assert_eq!(line, r#"{"name":"a\u2028b\u202ec\u2069é"}"#);
        let read: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(read["name"], name);
        assert_eq!(escaped("plain é"), "plain é");
        assert!(readable(&Value::new(name).unwrap()).is_ascii());
    }
}

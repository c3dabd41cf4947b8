//! Escapes and pads untrusted text for printing.
//!
//! Names, keys and values may contain characters that change how a line is displayed or parsed:
//! terminal controls, line separators and bidirectional controls. They could forge extra lines or
//! make one name look like another. Text for people escapes them as Rust does (`\n`, `\u{1b}`), and
//! shows bytes that are not UTF-8 as `\xff`. Backslashes are left alone, so escaping twice is safe.

use gossip_mio::gossip_core::{MAX_VALUE, Value};
use unicode_width::UnicodeWidthStr;

pub(crate) use crate::base::invisible::escaped;
use crate::base::invisible::is_invisible;

/// The number of bytes that are shown of a large value.
const PREVIEW_BYTES: usize = 48;

/// A number with its noun, such as "1 key" or "2 keys".
pub(crate) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// A value as escaped text. Of a value over `MAX_VALUE` bytes, only the beginning and the size are
/// shown.
pub(crate) fn readable(value: &Value) -> String {
    match value.len() {
        ..=MAX_VALUE => plain_bytes(value.as_bytes()),
        size => format!("{}… ({size} bytes)", plain_bytes(preview(value.as_bytes()))),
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
pub(crate) fn plain(text: &str) -> String {
    // Without an early exit, this compiles to vector instructions.
    if (text.bytes()).fold(true, |is_plain, byte| {
        is_plain & matches!(byte, b' '..=b'~')
    }) {
        return text.to_owned();
    }
    let mut plain = String::with_capacity(text.len());
    push_plain(&mut plain, text);
    plain
}

fn push_plain(plain: &mut String, text: &str) {
    for c in text.chars() {
        match c.is_control() || is_invisible(c) {
            true => plain.extend(c.escape_default()),
            false => plain.push(c),
        }
    }
}

/// Like [`plain`], and escapes the bytes that are not valid UTF-8.
pub(crate) fn plain_bytes(bytes: &[u8]) -> String {
    if let Ok(text) = std::str::from_utf8(bytes) {
        return plain(text);
    }
    let mut plain = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        push_plain(&mut plain, chunk.valid());
        plain.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    plain
}

/// The number of terminal columns that escaped text occupies.
pub(crate) fn width(text: &str) -> usize {
    text.width()
}

/// Pads escaped text with spaces to at least `columns` terminal columns.
pub(crate) fn padded(text: &str, columns: usize) -> String {
    text.to_owned() + &" ".repeat(columns.saturating_sub(width(text)))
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
        assert_eq!(escaped("a\x7f"), r"a\u007f");
        assert_eq!(escaped("\u{7f}\u{9b}"), r"\u007f\u009b");
    }

    #[test]
    fn text_and_bytes_are_escaped_in_one_style() {
        let text = "é\0\x1b[m\n\x7f\u{9b}\u{202e}\u{200b}\"東";
        let expected = r#"é\u{0}\u{1b}[m\n\u{7f}\u{9b}\u{202e}\u{200b}"東"#;
        assert_eq!(plain(text), expected);
        assert_eq!(plain(expected), expected);
        let bytes = [text.as_bytes(), b"\xff\xc3"].concat();
        let value = Value::new(bytes.as_slice()).unwrap();
        assert_eq!(readable(&value), format!(r"{expected}\xff\xc3"));
    }
}

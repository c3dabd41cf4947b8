//! The characters that a terminal would not show, or would obey.

use std::io::{self, Write};

pub(crate) use gossip_mio::gossip_core::logging::is_invisible;

/// Whether a character is probably a mistake in a setting: an invisible or control character, or a
/// space other than U+0020.
pub(crate) fn is_easily_overlooked(c: char) -> bool {
    is_invisible(c) || c.is_control() || (c.is_whitespace() && c != ' ')
}

/// Whether a text is ASCII without DEL, and so has no invisible characters.
pub(crate) fn is_plain_ascii(text: &[u8]) -> bool {
    text.is_ascii() && !text.contains(&0x7f)
}

/// Applies [`escaped`] to the output of serde_json, which never splits a character between writes.
pub(crate) struct EscapingWriter<W>(pub(crate) W);

impl<W: Write> Write for EscapingWriter<W> {
    fn write(&mut self, json: &[u8]) -> io::Result<usize> {
        if is_plain_ascii(json) {
            return self.0.write(json);
        }
        let text = escaped(&String::from_utf8_lossy(json));
        self.0.write_all(text.as_bytes())?;
        Ok(json.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Escapes the invisible characters of a JSON text, in JSON's form: `\u202e`.
pub(crate) fn escaped(line: &str) -> String {
    if is_plain_ascii(line.as_bytes()) || !line.contains(is_invisible) {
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

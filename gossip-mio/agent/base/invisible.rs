//! The characters that a terminal would not show, or would obey.

pub(crate) use gossip_mio::gossip_core::logging::is_invisible;

/// Whether a character is probably a mistake in a setting: an invisible or control character, or a
/// space other than U+0020.
pub(crate) fn is_easily_overlooked(c: char) -> bool {
    is_invisible(c) || c.is_control() || (c.is_whitespace() && c != ' ')
}

/// Escapes the invisible characters of a JSON text, in JSON's form: `\u202e`.
pub(crate) fn escaped(line: &str) -> String {
    if line.bytes().all(|byte| byte < 0x7f) || !line.contains(is_invisible) {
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

//! The characters that a terminal would not show, or would obey.

/// Whether a character is invisible although JSON does not require escaping it. Joiners and
/// variation selectors are not included, because emoji and some scripts need them.
pub(crate) fn is_invisible(c: char) -> bool {
    matches!(
        c,
        // DEL and the C1 controls.
        '\u{7f}'..='\u{9f}'
        // Line and paragraph separators.
        | '\u{2028}' | '\u{2029}'
        // The controls of the bidirectional algorithm (UAX #9, table 4).
        | '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        // The soft hyphen, zero-width spaces and the byte order mark.
        | '\u{ad}' | '\u{200b}' | '\u{2060}' | '\u{feff}'
    )
}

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

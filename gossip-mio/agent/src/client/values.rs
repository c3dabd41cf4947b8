//! Prints the values of one key, for `gossip get` and `gossip state get`.
//!
//! A terminal gets them escaped, because any member can write one. A file or a pipe gets the bytes.

use std::io::{self, IsTerminal, Write};

use crate::base::failure::Failure;
use crate::output::printable::plain_bytes;

/// Prints a value, or each of several concurrent ones on its own line.
pub(super) fn print_values(values: &[&[u8]]) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    if out.is_terminal() {
        for value in values {
            writeln!(out, "{}", plain_bytes(value))?;
        }
        return Ok(out.flush()?);
    }
    for value in separable(values)? {
        out.write_all(value)?;
        // A final newline would corrupt binary data.
        if is_text(value) && !value.ends_with(b"\n") {
            out.write_all(b"\n")?;
        }
    }
    Ok(out.flush()?)
}

/// The values to print, if a reader can tell where each of them ends.
fn separable<'a>(values: &'a [&'a [u8]]) -> Result<&'a [&'a [u8]], Failure> {
    match values {
        _ if values.iter().all(|value| is_line(value)) => Ok(values),
        [first, rest @ ..] if rest.iter().all(|value| value == first) => {
            Ok(std::slice::from_ref(first))
        }
        _ => Err(Failure::Runtime(format!(
            "this key has {} concurrent values, which do not fit a line each: print them with --json, replace them with gossip resolve",
            values.len()
        ))),
    }
}

/// Short binary values, such as protobuf messages, are often valid UTF-8.
fn is_text(value: &[u8]) -> bool {
    let is_textual = |c: char| !c.is_control() || matches!(c, '\t' | '\r' | '\n');
    str::from_utf8(value).is_ok_and(|text| text.chars().all(is_textual))
}

fn is_line(value: &[u8]) -> bool {
    is_text(value) && !value.strip_suffix(b"\n").unwrap_or(value).contains(&b'\n')
}

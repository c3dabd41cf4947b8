//! Serialises a line of a stream straight into its connection.

use std::io::{self, BufWriter, Write};

use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};

use crate::base::invisible::{escaped, is_invisible};
use crate::http::connection::Connection;
use crate::http::response::Delimiter;

/// The most JSON that a stalled client holds.
const MAX_PART_BYTES: usize = 16 << 10;

struct Parts<'a>(&'a Connection, Delimiter);

impl Write for Parts<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // An empty chunk would end the response.
        let Some(part) = bytes.chunks(MAX_PART_BYTES).next() else {
            return Ok(0);
        };
        self.0.write_part(self.1, part).map(|()| part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Compact JSON without invisible characters, as in the agent's other output.
struct Escaping;

impl Formatter for Escaping {
    fn write_string_fragment<W: ?Sized + Write>(
        &mut self,
        to: &mut W,
        text: &str,
    ) -> io::Result<()> {
        if text.is_ascii() && !text.contains('\x7f') {
            return to.write_all(text.as_bytes());
        }
        // Only single characters are copied, so a stalled client holds no copy of a large value.
        let mut written = 0;
        for (at, invisible) in text.match_indices(is_invisible) {
            to.write_all(text.get(written..at).unwrap_or_default().as_bytes())?;
            to.write_all(escaped(invisible).as_bytes())?;
            written = at + invisible.len();
        }
        to.write_all(text.get(written..).unwrap_or_default().as_bytes())
    }
}

pub(super) fn write_json_line(
    to: &Connection,
    delimiter: Delimiter,
    line: &impl Serialize,
) -> io::Result<()> {
    let mut out = BufWriter::with_capacity(MAX_PART_BYTES, Parts(to, delimiter));
    line.serialize(&mut Serializer::with_formatter(&mut out, Escaping))?;
    out.write_all(b"\n")?;
    out.flush()
}

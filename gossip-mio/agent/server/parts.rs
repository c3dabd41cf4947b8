//! Serialises a line of a stream straight into its connection.

use std::io::{self, BufWriter, Write};

use serde::Serialize;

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

pub(super) fn write_json_line(
    to: &Connection,
    delimiter: Delimiter,
    line: &impl Serialize,
) -> io::Result<()> {
    let mut out = BufWriter::with_capacity(MAX_PART_BYTES, Parts(to, delimiter));
    serde_json::to_writer(&mut out, line)?;
    out.write_all(b"\n")?;
    out.flush()
}

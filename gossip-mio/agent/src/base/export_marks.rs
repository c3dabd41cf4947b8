//! The marks by which an import recognises an export that was cut.
//!
//! The first and the last record of an export each have a whitespace pattern before their closing
//! brace. An import refuses an unknown field, and `jq` would take an extra line for a key,
//! but both ignore whitespace. A single record needs no marks, because no part of it is valid JSON.

use std::io::{self, Write};

use serde::Serialize;

use super::bulk_json;
use super::invisible::{escaped, is_plain_ascii};

const FIRST_ENDING: &[u8] = b" \t  }";
const LAST_ENDING: &[u8] = b" \t\t }";

/// Writes the lines of an export. It holds each back until it knows whether another follows.
#[derive(Default)]
pub(crate) struct ExportWriter {
    /// The latest record, without its closing brace.
    held: Vec<u8>,
    has_begun: bool,
}

impl ExportWriter {
    pub(crate) fn push(&mut self, out: &mut impl Write, record: &impl Serialize) -> io::Result<()> {
        self.release(out, if self.has_begun { b"}" } else { FIRST_ENDING })?;
        bulk_json::to_writer(&mut self.held, record)?;
        if !is_plain_ascii(&self.held) {
            self.held = escaped(&String::from_utf8_lossy(&self.held)).into_bytes();
        }
        let brace = self.held.pop();
        debug_assert_eq!(brace, Some(b'}'));
        Ok(())
    }

    /// Writes the last line, which declares the export complete.
    pub(crate) fn finish(mut self, out: &mut impl Write) -> io::Result<()> {
        self.release(out, if self.has_begun { LAST_ENDING } else { b"}" })
    }

    fn release(&mut self, out: &mut impl Write, ending: &[u8]) -> io::Result<()> {
        if !self.held.is_empty() {
            self.held.extend_from_slice(ending);
            self.held.push(b'\n');
            out.write_all(&self.held)?;
            self.held.clear();
            self.has_begun = true;
        }
        Ok(())
    }
}

/// Counts the marks of an input. Their order is ignored, so exports may be sorted or concatenated.
#[derive(Default)]
pub(super) struct Marks {
    first: usize,
    last: usize,
}

impl Marks {
    pub(super) fn count(&mut self, line: &[u8]) {
        let line = line.trim_ascii_end();
        self.first += usize::from(line.ends_with(FIRST_ENDING));
        self.last += usize::from(line.ends_with(LAST_ENDING));
    }

    pub(super) fn lacks_start(&self) -> bool {
        self.last > self.first
    }

    pub(super) fn lacks_end(&self) -> bool {
        self.first > self.last
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::base::records::{IfCut, RecordReader};

    fn export(keys: usize) -> Vec<u8> {
        let (mut writer, mut out) = (ExportWriter::default(), Vec::new());
        for n in 0..keys {
            let record = json!({ "key": format!("é{n}"), "value": " \t\t }" });
            writer.push(&mut out, &record).unwrap();
        }
        writer.finish(&mut out).unwrap();
        out
    }

    fn count(input: &[u8], if_cut: IfCut) -> Result<usize, String> {
        let (mut reader, mut count) = (RecordReader::new(input, if_cut), 0);
        while reader.read().map_err(|bad| bad.sentence)?.is_some() {
            count += 1;
        }
        Ok(count)
    }

    #[test]
    fn a_cut_at_any_byte_is_refused_unless_it_is_allowed() {
        for keys in 0..5 {
            let whole = export(keys);
            assert_eq!(count(&whole, IfCut::Refuse), Ok(keys));
            for end in 1..whole.len().saturating_sub(1) {
                let error = count(&whole[..end], IfCut::Refuse).unwrap_err();
                assert!(error.contains("--allow-incomplete"), "{end}: {error}");
                let complete = whole[..=end].split(|byte| *byte == b'\n').count() - 1;
                assert_eq!(count(&whole[..end], IfCut::Import), Ok(complete));
            }
        }
    }

    #[test]
    fn marks_survive_reordering_concatenation_and_commenting() {
        let whole = String::from_utf8(export(3)).unwrap();
        let count = |text: String| count(text.as_bytes(), IfCut::Refuse).ok();
        let lines: Vec<_> = whole.lines().rev().collect();
        assert_eq!(count(lines.join("\r\n")), Some(3));
        assert_eq!(count(format!("# {}", lines.join("\n"))), Some(2));
        assert_eq!(count(whole.repeat(2)), Some(6));
        assert_eq!(count(format!("{}\r\n{whole}", lines[2])), None);
    }
}

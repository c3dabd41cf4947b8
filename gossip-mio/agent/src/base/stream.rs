//! Bounded reading of text that arrives line by line, in the encodings of [`super::text`].

use std::io::{self, BufRead, ErrorKind, Read};
use std::ops::Range;

use encoding_rs::{Decoder, DecoderResult, UTF_8};

/// How much of an overlong line is skipped before the input counts as not being text.
const MAX_SKIPPED_BYTES: u64 = 64 << 20;

/// Stands for a malformed sequence in decoded input. It never occurs in UTF-8.
pub(super) const MALFORMED: u8 = 0xff;

const BUFFER_BYTES: usize = 8192;

/// Decodes input to UTF-8, without its byte order mark.
///
/// A malformed sequence becomes [`MALFORMED`], so that the caller can refuse its line and read on.
/// `encoding_rs_io` would write U+FFFD instead, which is valid text.
pub(crate) struct Utf8Reader<R> {
    input: R,
    /// `None` after the end of the input.
    decoder: Option<Decoder>,
    buffer: Vec<u8>,
    unread: Range<usize>,
}

impl<R: BufRead> Utf8Reader<R> {
    pub(crate) fn new(input: R) -> Self {
        Self {
            input,
            // A byte order mark overrides the decoder's encoding.
            decoder: Some(UTF_8.new_decoder()),
            buffer: Vec::new(),
            unread: 0..0,
        }
    }
}

impl<R: BufRead> BufRead for Utf8Reader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.unread.is_empty()
            && let Some(decoder) = &mut self.decoder
        {
            let bytes = self.input.fill_buf()?;
            let is_last = bytes.is_empty();
            self.buffer.resize(BUFFER_BYTES, 0);
            let (result, read, written) =
                decoder.decode_to_utf8_without_replacement(bytes, &mut self.buffer, is_last);
            self.input.consume(read);
            self.unread = 0..written;
            if let DecoderResult::Malformed(..) = result {
                self.buffer.insert(written, MALFORMED);
                self.unread.end += 1;
            }
            if is_last {
                self.decoder = None;
            }
        }
        Ok(self.buffer.get(self.unread.clone()).unwrap_or_default())
    }

    fn consume(&mut self, amount: usize) {
        self.unread.start += amount;
    }
}

impl<R: BufRead> Read for Utf8Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(buffer)?;
        self.consume(length);
        Ok(length)
    }
}

/// A line of input.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum InputLine {
    /// The text, without its line break.
    Text(String),
    TooLong,
    NotUtf8,
}

/// Splits input into lines of bounded length.
pub(crate) struct LineReader<R> {
    input: Utf8Reader<R>,
    limit: usize,
    /// Whether the rest of an overlong line is still unread.
    is_within_line: bool,
}

impl<R: BufRead> LineReader<R> {
    /// `limit` is the maximum length of a line in bytes, without its line break.
    pub(crate) fn new(input: R, limit: usize) -> Self {
        Self {
            input: Utf8Reader::new(input),
            limit,
            is_within_line: false,
        }
    }

    /// The next line, or `None` at the end. An overlong line is reported at once, and skipped by
    /// the next call.
    pub(crate) fn read(&mut self) -> io::Result<Option<InputLine>> {
        if std::mem::take(&mut self.is_within_line) {
            let mut rest = self.input.by_ref().take(MAX_SKIPPED_BYTES);
            rest.skip_until(b'\n')?;
            if rest.limit() == 0 {
                let sentence = "it has no line break within 64 MiB";
                return Err(io::Error::new(ErrorKind::InvalidData, sentence));
            }
        }
        let max = u64::try_from(self.limit + "\r\n".len()).unwrap_or(u64::MAX);
        let mut line = Vec::new();
        self.input.by_ref().take(max).read_until(b'\n', &mut line)?;
        if line.is_empty() {
            return Ok(None);
        }
        let content = without_line_break(&line);
        if content.len() > self.limit {
            self.is_within_line = !line.ends_with(b"\n");
            return Ok(Some(InputLine::TooLong));
        }
        let Ok(text) = std::str::from_utf8(content) else {
            return Ok(Some(InputLine::NotUtf8));
        };
        Ok(Some(InputLine::Text(text.to_owned())))
    }
}

pub(super) fn without_line_break(line: &[u8]) -> &[u8] {
    let line = line.trim_suffix(b"\n");
    line.trim_suffix(b"\r")
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    fn lines(bytes: &[u8]) -> io::Result<Vec<InputLine>> {
        // One byte at a time, so that every character is split.
        let mut reader = LineReader::new(BufReader::with_capacity(1, bytes), 16);
        std::iter::from_fn(|| reader.read().transpose()).collect()
    }

    #[test]
    fn lines_are_the_same_in_every_encoding_and_an_overlong_one_is_skipped() {
        let line = |text: &str| InputLine::Text(text.to_owned());
        let expected = [line("a 🦀é "), InputLine::TooLong, line(""), line("last")];
        let plain = format!("a 🦀é \r\n{}\n\nlast", "x".repeat(40));
        let marked = format!("\u{feff}{plain}");
        let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [plain.as_bytes(), marked.as_bytes(), &little, &big] {
            assert_eq!(lines(bytes).unwrap(), expected);
        }
        assert_eq!(lines(b"").unwrap(), []);
        assert_eq!(lines(b"\xe9\nx").unwrap(), [InputLine::NotUtf8, line("x")]);
    }

    #[test]
    fn a_malformed_sequence_spoils_only_its_line() {
        for bytes in [
            &b"a\n\xf0\x9f"[..],
            b"\xff\xfea\0\n\0b",
            b"\xff\xfea\0\n\0\0\xd8",
            b"\xff\xfea\0\n\0\0\xd8b\0\n\0",
        ] {
            let expected = [InputLine::Text("a".to_owned()), InputLine::NotUtf8];
            assert_eq!(lines(bytes).unwrap(), expected, "{bytes:?}");
        }
    }

    #[test]
    fn input_larger_than_the_buffer_is_decoded_whole() {
        let text = "é語🦀\u{fffd}".repeat(BUFFER_BYTES);
        let marked = format!("\u{feff}{text}");
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), &wide] {
            assert_eq!(io::read_to_string(Utf8Reader::new(bytes)).unwrap(), text);
        }
    }

    #[test]
    fn an_endless_line_ends_the_input() {
        let mut reader = LineReader::new(BufReader::new(io::repeat(0)), 16);
        assert_eq!(reader.read().unwrap(), Some(InputLine::TooLong));
        assert_eq!(reader.read().unwrap_err().kind(), ErrorKind::InvalidData);
    }
}

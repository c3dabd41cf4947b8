//! Bounded reading of text that arrives line by line, in the encodings of [`super::text`].

use std::io::{self, BufRead, ErrorKind, Read};

use super::text::{self, ByteOrder};

/// How much of an overlong line is skipped before the input counts as not being text.
const MAX_SKIPPED_BYTES: u64 = 64 << 20;

/// Converts UTF-16 input to UTF-8, and passes any other input through.
pub(crate) struct Utf8Reader<R> {
    input: R,
    encoding: Encoding,
    /// Bytes that are returned before more input is read.
    pending: Vec<u8>,
}

#[derive(Clone, Copy)]
enum Encoding {
    Unknown,
    Other,
    Utf16(ByteOrder),
}

impl<R: BufRead> Utf8Reader<R> {
    pub(crate) const fn new(input: R) -> Self {
        Self {
            input,
            encoding: Encoding::Unknown,
            pending: Vec::new(),
        }
    }

    fn detect(&mut self) -> io::Result<()> {
        let mut head = Vec::new();
        self.input.by_ref().take(2).read_to_end(&mut head)?;
        match (text::utf16_order(&head), head.as_slice()) {
            (Some(order), &[first, second]) => {
                self.encoding = Encoding::Utf16(order);
                self.convert(order([first, second]), order)
            }
            _ => {
                (self.encoding, self.pending) = (Encoding::Other, head);
                Ok(())
            }
        }
    }

    fn unit(&mut self, order: ByteOrder) -> io::Result<u16> {
        let mut pair = [0; 2];
        match self.input.read_exact(&mut pair) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Err(invalid_utf16()),
            read => read.map(|()| order(pair)),
        }
    }

    /// Converts the character that starts with the code unit `first`.
    fn convert(&mut self, first: u16, order: ByteOrder) -> io::Result<()> {
        let is_pair = (0xd800..0xdc00).contains(&first);
        let second = is_pair.then(|| self.unit(order)).transpose()?;
        let letter = char::decode_utf16([first].into_iter().chain(second)).next();
        // UTF-32 looks like UTF-16 with NUL characters.
        let letter = letter.and_then(Result::ok).filter(|c| *c != '\0');
        let letter = letter.ok_or_else(invalid_utf16)?;
        self.pending.extend(letter.encode_utf8(&mut [0; 4]).bytes());
        Ok(())
    }
}

fn invalid_utf16() -> io::Error {
    let sentence = "it is neither UTF-8 nor valid UTF-16; save it as UTF-8";
    io::Error::new(ErrorKind::InvalidData, sentence)
}

impl<R: BufRead> BufRead for Utf8Reader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.pending.is_empty() {
            match self.encoding {
                Encoding::Unknown => self.detect()?,
                Encoding::Other => return self.input.fill_buf(),
                Encoding::Utf16(_) if self.input.fill_buf()?.is_empty() => {}
                Encoding::Utf16(order) => {
                    let first = self.unit(order)?;
                    self.convert(first, order)?;
                }
            }
        }
        Ok(&self.pending)
    }

    fn consume(&mut self, amount: usize) {
        match self.pending.len() {
            0 => self.input.consume(amount),
            length => drop(self.pending.drain(..amount.min(length))),
        }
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
    /// The text, without a byte order mark or terminator.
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
    pub(crate) const fn new(input: R, limit: usize) -> Self {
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
        let text = text.strip_prefix(text::BYTE_ORDER_MARK).unwrap_or(text);
        Ok(Some(InputLine::Text(text.to_owned())))
    }
}

pub(super) fn without_line_break(line: &[u8]) -> &[u8] {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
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
        for mark in ["", "\u{feff}"] {
            let text = format!("{mark}a 🦀é \r\n{}\n\nlast", "x".repeat(40));
            let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.as_bytes(), &little, &big] {
                assert_eq!(lines(bytes).unwrap(), expected);
            }
        }
        assert_eq!(lines(b"").unwrap(), []);
        assert_eq!(lines(b"\xe9\nx").unwrap(), [InputLine::NotUtf8, line("x")]);
    }

    #[test]
    fn invalid_utf16_is_an_error() {
        for bytes in [&b"a\0b"[..], b"a\0\0\xd8b\0", b"\xff\xfe\0\0a\0\0\0"] {
            assert_eq!(lines(bytes).unwrap_err().kind(), ErrorKind::InvalidData);
        }
    }

    #[test]
    fn an_endless_line_ends_the_input() {
        let mut reader = LineReader::new(BufReader::new(io::repeat(0)), 16);
        assert_eq!(reader.read().unwrap(), Some(InputLine::TooLong));
        assert_eq!(reader.read().unwrap_err().kind(), ErrorKind::InvalidData);
    }
}

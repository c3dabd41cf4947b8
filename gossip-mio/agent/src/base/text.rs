//! Bounded reading of text as editors and shells save it: UTF-8, or UTF-16 with a byte order mark,
//! and with any line ending.
//!
//! Errors do not name the source, so that the caller can say what it is for.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek};
use std::path::Path;

use encoding_rs::{DecoderResult, UTF_8};
use zeroize::Zeroizing;

/// The maximum size of a configuration, key or token file, in bytes.
pub(crate) const SETTINGS_LIMIT: usize = 1 << 20;

/// The problem of a line in an unsupported encoding whose bytes happen to decode.
pub(super) const CONTAINS_NUL: &str =
    "contains NUL, as in UTF-32 or in UTF-16 without a byte order mark";

/// Reads a file or a pipe of at most `limit` bytes as text whose lines end in LF.
pub(crate) fn read(path: &Path, limit: usize) -> io::Result<Zeroizing<String>> {
    read_whole(&File::open(path)?, limit)
}

/// On macOS, opening `/dev/fd/N` shares the offset of that descriptor, which an earlier read has
/// left at the end.
fn read_whole(mut file: &File, limit: usize) -> io::Result<Zeroizing<String>> {
    if file.metadata()?.is_file() {
        file.rewind()?;
    }
    read_from(file, limit)
}

/// Like [`read`], from any source.
pub(crate) fn read_from(source: impl Read, limit: usize) -> io::Result<Zeroizing<String>> {
    decode(&read_bytes(source, limit)?)
}

/// Reads at most `limit` bytes, and fails at the first byte beyond that.
pub(crate) fn read_bytes(source: impl Read, limit: usize) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut source = source.take(u64::try_from(limit).unwrap_or(u64::MAX).saturating_add(1));
    let (mut bytes, mut chunk) = (Zeroizing::new(Vec::new()), Zeroizing::new([0; 8192]));
    loop {
        let length = match source.read(chunk.as_mut_slice()) {
            Ok(0) => return Ok(bytes),
            Ok(length) => length,
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        let needed = bytes.len() + length;
        if needed > limit {
            let sentence = format!("it is larger than the limit of {}", size(limit));
            return Err(io::Error::new(ErrorKind::FileTooLarge, sentence));
        }
        if needed > bytes.capacity() {
            // A vector that grows by itself frees its old allocation without zeroing it.
            let mut larger = Zeroizing::new(Vec::with_capacity(needed.saturating_mul(2)));
            larger.extend_from_slice(&bytes);
            bytes = larger;
        }
        bytes.extend_from_slice(chunk.get(..length).unwrap_or_default());
    }
}

/// A limit as it appears in messages, such as "1 MiB".
pub(crate) fn size(bytes: usize) -> String {
    let units = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    match units.iter().find(|(unit, _)| bytes.is_multiple_of(*unit)) {
        Some((unit, name)) => format!("{} {name}", bytes / unit),
        None => format!("{bytes} bytes"),
    }
}

fn decode(bytes: &[u8]) -> io::Result<Zeroizing<String>> {
    // A byte order mark overrides the decoder's encoding.
    let mut decoder = UTF_8.new_decoder();
    let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let capacity = capacity.ok_or(ErrorKind::FileTooLarge)?;
    // The decoder never grows this buffer, so it leaves no copy behind.
    let mut decoded = Zeroizing::new(String::with_capacity(capacity));
    let (result, _) = decoder.decode_to_string_without_replacement(bytes, &mut decoded, true);
    let text = with_line_feeds(&decoded);
    let problem = if let Some(index) = text.lines().position(|line| line.contains('\0')) {
        format!("line {} {CONTAINS_NUL}", index + 1)
    } else if let Some(index) = text.lines().position(|line| line.starts_with('\u{feff}')) {
        // In concatenated files, it would become part of a token.
        format!("line {} has an extra byte order mark", index + 1)
    } else if result == DecoderResult::InputEmpty {
        return Ok(text);
    } else {
        let line = text.matches('\n').count() + 1;
        format!("line {line} is not valid {}", decoder.encoding().name())
    };
    let sentence = format!("{problem}; save the file as UTF-8");
    Err(io::Error::new(ErrorKind::InvalidData, sentence))
}

/// Replaces CRLF and CR with LF. `str::replace` would free its buffers without zeroing them.
fn with_line_feeds(text: &str) -> Zeroizing<String> {
    let mut result = Zeroizing::new(String::with_capacity(text.len()));
    let lines = text.split("\r\n").flat_map(|part| part.split('\r'));
    for (index, line) in lines.enumerate() {
        if index > 0 {
            result.push('\n');
        }
        result.push_str(line);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(bytes: &[u8]) -> Result<String, String> {
        let text = read_from(bytes, SETTINGS_LIMIT);
        text.map(|text| text.to_string()).map_err(|e| e.to_string())
    }

    #[test]
    fn a_file_with_a_shared_offset_can_be_read_again() {
        let mut file = tempfile::tempfile().unwrap();
        io::Write::write_all(&mut file, b"s3cret\n").unwrap();
        assert_eq!(*read_whole(&file, SETTINGS_LIMIT).unwrap(), "s3cret\n");
    }

    #[test]
    fn every_encoding_and_line_ending_gives_the_same_text() {
        let clean = "a = \"é 語 🦀\"\n\n# b\n".repeat(1000);
        for ending in ["\n", "\r\n", "\r"] {
            let plain = clean.replace('\n', ending);
            let marked = format!("\u{feff}{plain}");
            let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [plain.as_bytes(), marked.as_bytes(), &little, &big] {
                assert_eq!(text_of(bytes).unwrap(), clean, "{ending:?}");
            }
        }
        assert_eq!(text_of(b"").unwrap(), "");
    }

    #[test]
    fn invalid_text_is_refused_with_its_line() {
        for (bytes, expected) in [
            (&b"a\r\nb\r\n# caf\xe9\r\n"[..], "line 3 is not valid UTF-8"),
            (b"\xff\xfea\0\n\0b", "line 2 is not valid UTF-16"),
            (b"\xff\xfe\0\xd8a\0", "line 1 is not valid UTF-16"),
            (b"\xff\xfe\0\0a\0\0\0", "line 1 contains NUL"),
            (b"a\0b\0", "line 1 contains NUL"),
            (b"a\n\0b", "line 2 contains NUL"),
            (b"#\n\xef\xbb\xbfa", "line 2 has an extra byte order mark"),
            (b"\xef\xbb", "line 1 is not valid UTF-8"),
        ] {
            let error = text_of(bytes).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn the_limit_is_exact_and_ends_an_endless_source() {
        assert_eq!(read_bytes(&[7; 1024][..], 1024).unwrap().len(), 1024);
        let over = read_bytes(&[7; 1025][..], 1024).unwrap_err();
        assert_eq!(over.to_string(), "it is larger than the limit of 1 KiB");
        let endless = read_from(io::repeat(0), SETTINGS_LIMIT).unwrap_err();
        assert_eq!(endless.kind(), ErrorKind::FileTooLarge);
    }
}

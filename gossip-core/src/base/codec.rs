//! The canonical encoding, in which every value has exactly one representation.
//!
//! Postcard writes minimal varints, but also accepts longer ones. With two encodings of one entry,
//! replicas of the same log could differ in size. [`take`] therefore rejects non-minimal forms, so
//! whatever it returns re-encodes to the same bytes.
//!
//! [`append`] writes to a growable buffer, and a [`Writer`] to a fixed-size one.

use alloc::vec::Vec;

use postcard::ser_flavors::Size;
use postcard::{serialize_with_flavor, take_from_bytes, to_extend, to_slice};
use serde::{Deserialize, Serialize, Serializer};

/// Decodes a canonically encoded value from the front of `bytes`. Returns it with the rest.
pub(crate) fn take<'a, T: Deserialize<'a> + Serialize>(bytes: &'a [u8]) -> Option<(T, &'a [u8])> {
    let (part, rest): (T, _) = take_from_bytes(bytes).ok()?;
    debug_assert!(rest.len() <= bytes.len(), "the rest is a part of the bytes");
    let read = bytes.len().saturating_sub(rest.len());
    // Only varints have several encodings, and the non-canonical ones are all longer.
    let shortest = serialize_with_flavor(&part, Size::default()).ok()?;
    debug_assert!(shortest <= read, "no form is shorter than the shortest");
    (read == shortest).then_some((part, rest))
}

/// Decodes canonically encoded fields without serde, for the hottest paths. Each method returns
/// `None` where [`take`] would. They are inlined so that the position stays in registers.
#[derive(Debug)]
pub(crate) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// The unread bytes.
    pub(crate) const fn rest(&self) -> &'a [u8] {
        self.0
    }

    #[inline(always)]
    pub(crate) fn byte(&mut self) -> Option<u8> {
        let byte;
        (byte, self.0) = self.0.split_first()?;
        Some(*byte)
    }

    /// Four little-endian bytes.
    #[inline(always)]
    pub(crate) fn fixed_u32(&mut self) -> Option<u32> {
        let (bytes, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(u32::from_le_bytes(*bytes))
    }

    /// Eight little-endian bytes.
    #[inline(always)]
    pub(crate) fn fixed(&mut self) -> Option<u64> {
        let (bytes, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(u64::from_le_bytes(*bytes))
    }

    #[inline(always)]
    pub(crate) fn varint(&mut self) -> Option<u64> {
        let value;
        (value, self.0) = match self.0 {
            [low @ ..0x80, rest @ ..] => (u64::from(*low), rest),
            [low, high @ 1..0x80, rest @ ..] => {
                (u64::from(*low & 0x7f) | u64::from(*high) << 7, rest)
            }
            [low, middle @ 0x80..=0xff, high @ 1..0x80, rest @ ..] => {
                let lower = u64::from(*low & 0x7f) | u64::from(*middle & 0x7f) << 7;
                (lower | u64::from(*high) << 14, rest)
            }
            bytes => take_long_varint(bytes)?,
        };
        Some(value)
    }

    /// A byte string with a length prefix.
    #[inline(always)]
    pub(crate) fn bytes(&mut self) -> Option<&'a [u8]> {
        let len = usize::try_from(self.varint()?).ok()?;
        let bytes;
        (bytes, self.0) = self.0.split_at_checked(len)?;
        Some(bytes)
    }

    /// The tag of an `Option`: whether a value follows.
    #[inline(always)]
    pub(crate) fn flag(&mut self) -> Option<bool> {
        self.byte().filter(|tag| *tag <= 1).map(|tag| tag == 1)
    }
}

/// Decodes a varint of more than one byte.
fn take_long_varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let mut value = 0_u64;
    for (at, byte) in bytes.iter().take(10).enumerate() {
        value |= u64::from(byte & 0x7f) << at.wrapping_mul(7);
        if *byte < 0x80 {
            // The tenth byte holds only the top bit.
            let is_canonical = *byte > 0 && (at < 9 || *byte == 1);
            return is_canonical.then_some((value, bytes.get(at.wrapping_add(1)..)?));
        }
    }
    None
}

/// Appends one value to a growable buffer.
pub(crate) fn append(bytes: &mut Vec<u8>, part: &impl Serialize) {
    let extended = to_extend(part, bytes);
    debug_assert!(extended.is_ok(), "extending a Vec cannot fail");
}

/// Encodes a sequence of values into a fixed-size buffer.
///
/// Invariant: the first `len` bytes of the buffer hold whole values.
#[derive(Debug)]
pub(crate) struct Writer<'b> {
    buffer: &'b mut [u8],
    len: usize,
}

impl<'b> Writer<'b> {
    pub(crate) const fn new(buffer: &'b mut [u8]) -> Self {
        Self { buffer, len: 0 }
    }

    /// Appends a value if all of it fits. Returns whether it did.
    pub(crate) fn put(&mut self, part: &impl Serialize) -> bool {
        let Some(free) = self.buffer.get_mut(self.len..) else {
            debug_assert!(false, "no more is written than the buffer holds");
            return false;
        };
        let Ok(written) = to_slice(part, free) else {
            return false;
        };
        self.len = self.len.saturating_add(written.len());
        debug_assert!(self.len <= self.buffer.len());
        true
    }

    /// Appends raw bytes if all of them fit. Returns whether they did.
    #[cfg(any(feature = "queries", feature = "messages"))]
    pub(crate) fn append(&mut self, bytes: &[u8]) -> bool {
        let end = self.len.saturating_add(bytes.len());
        let Some(free) = self.buffer.get_mut(self.len..end) else {
            return false;
        };
        free.copy_from_slice(bytes);
        self.len = end;
        true
    }

    /// Pads with zeros up to `len`, or to the end of the buffer.
    pub(crate) fn pad(&mut self, len: usize) {
        let end = len.min(self.buffer.len());
        if let Some(padding) = self.buffer.get_mut(self.len..end) {
            padding.fill(0);
            self.len = end;
        }
    }

    /// Discards everything after the first `len` bytes.
    pub(crate) fn truncate(&mut self, len: usize) {
        debug_assert!(len <= self.len, "only what is written is taken back");
        self.len = self.len.min(len);
    }

    /// Overwrites the first value with one of the same length.
    pub(crate) fn rewrite(&mut self, part: &impl Serialize) {
        let rewritten = to_slice(part, self.buffer);
        debug_assert!(
            rewritten.is_ok_and(|written| written.len() <= self.len),
            "the first part was as long"
        );
    }

    /// The number of free bytes.
    pub(crate) fn remaining(&self) -> usize {
        debug_assert!(self.len <= self.buffer.len());
        self.buffer.len().saturating_sub(self.len)
    }

    /// The number of bytes written.
    pub(crate) const fn len(&self) -> usize {
        self.len
    }
}

/// Serialises a byte slice in one call: `#[serde(serialize_with = "codec::bytes")]`. Serde's
/// default gives the same encoding, but works byte by byte and is slower.
pub(crate) fn bytes<S: Serializer>(bytes: &&[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// Like [`bytes`], for an optional field.
pub(crate) fn optional_bytes<S: Serializer>(
    bytes: &Option<&[u8]>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    bytes.map(Bytes).serialize(serializer)
}

/// A byte slice that is serialised in one call.
pub(crate) struct Bytes<'a>(pub(crate) &'a [u8]);

impl Serialize for Bytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn non_canonical_varints_are_rejected() {
        assert_eq!(take::<u64>(&[5, 9]), Some((5, &[9][..])));
        assert_eq!(take::<u64>(&[0x85, 0, 9]), None);
        assert_eq!(take::<Option<u64>>(&[1, 5]), Some((Some(5), &[][..])));
        assert_eq!(take::<&[u8]>(&[1, 7]), Some((&[7][..], &[][..])));
        assert_eq!(take::<&[u8]>(&[0x81, 0, 7]), None);
        assert_eq!(take::<u64>(&[]), None);
    }

    #[test]
    fn a_writer_holds_whole_parts_and_no_more_than_its_buffer() {
        let mut buffer = [0; 4];
        let mut writer = Writer::new(&mut buffer);
        assert!(writer.put(&300_u16));
        assert!(!writer.put(&(1_u8, 2_u8, 3_u8)), "one byte too many");
        assert_eq!((writer.len(), writer.remaining()), (2, 2));
        assert!(writer.put(&7_u8) && writer.put(&8_u8) && !writer.put(&9_u8));
        writer.rewrite(&301_u16);
        writer.truncate(3);
        assert_eq!((writer.len(), writer.remaining()), (3, 1));
        assert_eq!(buffer[..3], [0xad, 2, 7]);
    }

    #[test]
    fn bulk_and_bytewise_encodings_are_equal() {
        for bytes in [&b""[..], b"a", &[200; 200]] {
            let (mut at_once, mut one_by_one) = (Vec::new(), Vec::new());
            append(&mut at_once, &Bytes(bytes));
            append(&mut one_by_one, &bytes);
            assert_eq!(at_once, one_by_one);
        }
    }
}

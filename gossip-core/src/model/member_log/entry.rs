//! Versioned log entries and their encoding.
//!
//! Entries are stored in wire format. A log is a sequence of encoded entries in version order. What
//! a peer lacks is a suffix of it, so serving a delta only copies a slice.

use alloc::vec::Vec;

use serde::Serialize;

use crate::base::codec;
use crate::base::key_value::{MAX_KEY, MAX_VALUE};

/// One write in a member's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub(crate) struct Entry<'a> {
    /// The sequence number that its writer assigned, starting at 1.
    pub(crate) version: u64,
    /// When it was written, in milliseconds since the writer's generation began.
    pub(crate) age: u64,
    /// The key; see [`attribute`](super::attribute).
    #[serde(serialize_with = "codec::bytes")]
    pub(crate) key: &'a [u8],
    /// The value, or `None` for a tombstone.
    #[serde(serialize_with = "codec::optional_bytes")]
    pub(crate) value: Option<&'a [u8]>,
}

impl<'a> Entry<'a> {
    /// Decodes a canonically encoded entry from the front of `bytes`. Returns it with the rest.
    ///
    /// Every lookup scans a log, and this is several times faster than a derived deserialiser.
    #[inline(always)]
    fn take(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let mut reader = codec::Reader::new(bytes);
        let entry = Self {
            version: reader.varint()?,
            age: reader.varint()?,
            key: reader.bytes()?,
            value: match reader.flag()? {
                true => Some(reader.bytes()?),
                false => None,
            },
        };
        Some((entry, reader.rest()))
    }

    /// Appends the encoded entry.
    pub(crate) fn append_to(&self, encoded: &mut Vec<u8>) {
        codec::append(encoded, self);
    }
}

/// An iterator over encoded entries. [`Entries::rest`] returns the remaining bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entries<'a>(&'a [u8]);

impl<'a> Entries<'a> {
    /// Wraps entries that [`Entries::check`] has accepted, or that this node wrote.
    pub(crate) const fn new(encoded: &'a [u8]) -> Self {
        Self(encoded)
    }

    /// Whether `encoded` is a valid sequence of entries with versions in `(after, upto]`:
    ///
    /// - versions strictly increase;
    /// - keys and values are within their size limits;
    /// - there are no trailing bytes.
    pub(crate) fn check(encoded: &[u8], after: u64, upto: u64) -> bool {
        let mut last = after;
        let mut entries = Entries::new(encoded);
        while !entries.0.is_empty() {
            let Some((entry, rest)) = Entry::take(entries.0) else {
                return false;
            };
            entries.0 = rest;
            let legal = entry.version > last
                && entry.version <= upto
                && (1..=MAX_KEY).contains(&entry.key.len())
                && entry.value.is_none_or(|value| value.len() <= MAX_VALUE);
            if !legal {
                return false;
            }
            last = entry.version;
        }
        true
    }

    /// The bytes not read yet.
    pub(crate) const fn rest(&self) -> &'a [u8] {
        self.0
    }

    /// The encoded entries with versions above `after`.
    pub(crate) fn after(mut self, after: u64) -> &'a [u8] {
        loop {
            let rest = self.0;
            match self.next() {
                Some(entry) if entry.version <= after => {}
                _ => return rest,
            }
        }
    }

    /// Iterates over the entries together with their encodings.
    pub(crate) fn with_bytes(mut self) -> impl Iterator<Item = (Entry<'a>, &'a [u8])> {
        core::iter::from_fn(move || {
            let encoded = self.0;
            let entry = self.next()?;
            let len = encoded.len().saturating_sub(self.0.len());
            Some((entry, encoded.get(..len)?))
        })
    }

    /// The longest prefix of whole entries within `limit` bytes, and its last version.
    pub(crate) fn fitting(self, limit: usize) -> (&'a [u8], Option<u64>) {
        let mut end = 0_usize;
        let mut reached = None;
        for (entry, bytes) in self.with_bytes() {
            let read = end.saturating_add(bytes.len());
            if read > limit {
                break;
            }
            end = read;
            reached = Some(entry.version);
        }
        (self.0.get(..end).unwrap_or_default(), reached)
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = Entry<'a>;

    #[inline]
    fn next(&mut self) -> Option<Entry<'a>> {
        if self.0.is_empty() {
            return None;
        }
        let taken = Entry::take(self.0);
        debug_assert!(taken.is_some(), "a run is checked before it is read");
        let (entry, rest) = taken?;
        debug_assert!(rest.len() < self.0.len(), "each step takes something");
        self.0 = rest;
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(versions: &[u64]) -> Vec<u8> {
        let mut encoded = Vec::new();
        for version in versions {
            Entry {
                version: *version,
                age: 0,
                key: b"k",
                value: Some(b"v"),
            }
            .append_to(&mut encoded);
        }
        encoded
    }

    #[test]
    fn an_entry_is_read_back_as_it_was_written() {
        let mut bytes = Vec::new();
        let entry = Entry {
            version: 300,
            age: 70_000,
            key: b"key",
            value: Some(b"value"),
        };
        let tombstone = Entry {
            version: 301,
            age: 0,
            key: b"key",
            value: None,
        };
        entry.append_to(&mut bytes);
        tombstone.append_to(&mut bytes);
        assert_eq!(Entries::new(&bytes).collect::<Vec<_>>(), [entry, tombstone]);
    }

    proptest::proptest! {
        #[test]
        fn an_entry_is_decoded_as_its_derived_encoding_says(
            bytes in proptest::collection::vec(proptest::sample::select(&[0, 1, 2, 0x80, 0xff]), 0..14),
        ) {
            proptest::prop_assert_eq!(Entry::take(&bytes), codec::take::<Entry<'_>>(&bytes));
        }
    }

    #[test]
    fn entries_must_ascend_within_bounds_without_trailing_bytes() {
        assert!(Entries::check(&encoded(&[2, 3, 9]), 1, 9));
        assert!(Entries::check(&[], 5, 5));
        assert!(!Entries::check(&encoded(&[2, 2]), 1, 9));
        assert!(!Entries::check(&encoded(&[1]), 1, 9));
        assert!(!Entries::check(&encoded(&[10]), 1, 9));
        let mut cut = encoded(&[2, 3]);
        cut.pop();
        assert!(!Entries::check(&cut, 1, 9));
    }

    #[test]
    fn suffixes_and_prefixes_end_between_entries() {
        let all = encoded(&[2, 3, 9]);
        let one = encoded(&[2]).len();
        assert_eq!(Entries::new(&all).after(1), all);
        assert_eq!(Entries::new(&all).after(2), &all[one..]);
        assert_eq!(Entries::new(&all).after(9), b"");
        assert_eq!(
            Entries::new(&all).fitting(2 * one),
            (&all[..2 * one], Some(3))
        );
        assert_eq!(
            Entries::new(&all).fitting(2 * one - 1),
            (&all[..one], Some(2))
        );
        assert_eq!(Entries::new(&all).fitting(0), (&b""[..], None));
    }
}

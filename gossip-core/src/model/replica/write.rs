//! A single write and its encoding, which is the same in memory, in the store and on the wire.

use alloc::boxed::Box;
use alloc::vec::Vec;

use postcard::take_from_bytes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::counter::writer::mix;
use super::delta::codec::EncodedItems;
use super::section::{Section, is_reserved};
use crate::base::hlc::Stamp;
use crate::base::key_value::{MAX_MAP_KEY, MAX_MAP_VALUE, Policy, is_printable};
use crate::base::origin::Origin;
use crate::base::{codec, fixed};

/// The wire encoding of [`Policy`], whose own serde form is the public one.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Policy")]
enum PolicyTag {
    LastWriteWins,
    KeepSiblings,
    Merge,
}

/// Which earlier writes of the same key a write replaces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Replaces {
    /// All earlier writes of the key by the same writer, and those in the write's causal context.
    #[default]
    Own,
    /// Only the writes in the write's causal context. Used by tombstones that delete the values
    /// that have lost to a concurrent delete or expired value (rule M15), so that they leave the
    /// same writer's other writes of the key intact. With a value, it marks a fold (rule M26).
    Context,
}

/// The TTL of a value that never expires. A counter's subtotal has no TTL at all, so this marks an
/// integer that was put with [`Policy::Merge`] as a plain value (rule M3b).
pub(super) const ENDLESS_TTL: u64 = u64::MAX;

/// The generation and the version of the last dot in the context of a fold.
pub(super) const FOLD_END: [u8; 9] = [3, 0, 0, 0, 0, 0, 0, 0xff, 1];

/// One write of a key. Its `Origin` (the writer's node id and generation) and its version identify
/// it permanently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write<'a> {
    /// The key. It comes first, so it can be read without decoding the rest.
    #[serde(serialize_with = "codec::bytes")]
    pub key: &'a [u8],
    /// The writer's hybrid logical clock timestamp: later than every one that it had seen, except
    /// future ones. That of an increment, or of a write with a TTL, can be earlier (rule M4).
    #[serde(with = "fixed")]
    pub stamp: Stamp,
    /// The sequence number in the writer's log, starting at 1.
    pub version: u64,
    /// How concurrent writes of the key are resolved.
    #[serde(with = "PolicyTag")]
    pub policy: Policy,
    /// Whether this write replaces all earlier writes of the same key by the same node and
    /// generation, or only those listed in `context`.
    pub replaces: Replaces,
    /// The TTL in milliseconds, measured from the stamp.
    pub lifetime: Option<u64>,
    /// The value, or `None` for a tombstone.
    #[serde(serialize_with = "codec::optional_bytes")]
    pub value: Option<&'a [u8]>,
    /// The writes of the same key that this one replaces, as an encoded [`CausalContext`].
    #[serde(serialize_with = "codec::bytes")]
    pub context: &'a [u8],
}

impl<'a> Write<'a> {
    /// Decodes an untrusted write. `None` unless it spans all of `bytes`, every field is within its
    /// limits, and every varint is minimal, so [`encode`](Self::encode) reproduces the same bytes.
    #[must_use]
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let write = Self::parse(bytes)?;
        let is_key = |key: &[u8]| (1..=MAX_MAP_KEY).contains(&key.len()) && is_printable(key);
        let has_valid_key = match Section::split(write.key) {
            // An anchor holds a generation.
            Some((_, [])) => write.value.is_none_or(|it| it.len() == size_of::<u64>()),
            Some((_, name)) => is_key(name),
            None => is_key(write.key),
        };
        let legal = has_valid_key
            && write.version > 0
            && write.value.is_none_or(|value| value.len() <= MAX_MAP_VALUE)
            && CausalContext(write.context).is_valid();
        legal.then_some(write)
    }

    /// This write's term in the hash of the shared keys. It is 0 for member state, and for
    /// tombstones, which replicas collect independently.
    pub(crate) fn shared_hash(&self) -> u64 {
        let Some(value) = self.value.filter(|_| !is_reserved(self.key)) else {
            return 0;
        };
        // The stamp and the version all but identify a write, so a few bytes settle the rare tie,
        // and the cost does not grow with the value.
        let tail = |bytes: &[u8]| match bytes.last_chunk() {
            Some(last) => u64::from_le_bytes(*last),
            None => (bytes.iter()).rfold(0, |word: u64, byte| word << 8 | u64::from(*byte)),
        };
        let words = [
            self.stamp.to_bits(),
            self.version,
            tail(self.key),
            tail(value),
        ];
        words.into_iter().fold(0, |hash, word| mix(hash ^ word))
    }

    /// Reads the fields of a write that has been [validated](Self::decode) before. `None` unless
    /// `bytes` is exactly one canonical encoding.
    ///
    /// Each write is read many times on its way into the map, and this is several times faster than
    /// the derived deserialiser.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = codec::Reader::new(bytes);
        let write = Self {
            key: reader.bytes()?,
            stamp: Stamp::from_bits(reader.fixed()?),
            version: reader.varint()?,
            policy: match reader.byte()? {
                0 => Policy::LastWriteWins,
                1 => Policy::KeepSiblings,
                2 => Policy::Merge,
                _ => return None,
            },
            replaces: match reader.byte()? {
                0 => Replaces::Own,
                1 => Replaces::Context,
                _ => return None,
            },
            lifetime: match reader.flag()? {
                true => Some(reader.varint()?),
                false => None,
            },
            value: match reader.flag()? {
                true => Some(reader.bytes()?),
                false => None,
            },
            context: reader.bytes()?,
        };
        reader.rest().is_empty().then_some(write)
    }

    /// The version of the write whose encoding starts with `prefix`, if `prefix` includes it.
    #[must_use]
    pub(crate) fn version_in(prefix: &[u8]) -> Option<u64> {
        let ((_key, _stamp, version), _): ((&[u8], [u8; 8], u64), _) = codec::take(prefix)?;
        Some(version)
    }

    /// Whether an encoded write, of which only a prefix may be known, is not member state.
    pub(crate) fn has_shared_key(prefix: &[u8]) -> bool {
        !is_reserved(key_of(prefix))
    }

    /// Encodes the write.
    #[must_use]
    pub fn encode(&self) -> Box<[u8]> {
        // With the exact size, boxing does not reallocate.
        let size = postcard::serialized_size(self).unwrap_or(0);
        let mut bytes = Vec::with_capacity(size);
        codec::append(&mut bytes, self);
        bytes.into_boxed_slice()
    }

    /// Encodes the write without its value.
    pub(super) fn encode_expired(self) -> Box<[u8]> {
        let value = None;
        Self { value, ..self }.encode()
    }

    /// Whether this write, made by `origin`, replaces the write of the same key that `other` made
    /// at `version`.
    #[must_use]
    pub(crate) fn replaces(&self, origin: Origin, other: Origin, version: u64) -> bool {
        (origin == other && version < self.version && self.replaces == Replaces::Own)
            || self.replaced().covers(other, version)
    }

    /// Whether the write stands for several subtotals of a counter (rule M26).
    #[must_use]
    pub fn is_fold(&self) -> bool {
        self.policy == Policy::Merge
            && self.value.is_some()
            && (self.replaces == Replaces::Context || self.context.ends_with(&FOLD_END))
    }

    /// The dots in the causal context. A fold has none, because the field holds its summands.
    pub(super) fn replaced(&self) -> ReplacedDots<'a> {
        ReplacedDots(if self.is_fold() { &[] } else { self.context })
    }

    /// The key as text. Empty for a reserved key, which is not UTF-8.
    #[must_use]
    pub fn key_text(&self) -> &'a str {
        core::str::from_utf8(self.key).unwrap_or_default()
    }

    /// When the write expires, in Unix milliseconds. A tombstone without a TTL counts as expired
    /// from its timestamp on. `None` for a value that never expires.
    pub(crate) const fn dies_at(&self) -> Option<u64> {
        let written = self.stamp.time().as_millis();
        match (self.value, self.lifetime) {
            (Some(_), None | Some(ENDLESS_TTL)) => None,
            // A tombstone with a TTL is an erased value, or supersedes a hider (rule M16).
            (_, Some(lifetime)) => Some(written.saturating_add(lifetime)),
            (None, None) => Some(written),
        }
    }
}

/// Extracts the key from an encoded write.
pub(super) fn key_of(bytes: &[u8]) -> &[u8] {
    // The length is a varint of one or two bytes.
    let (length, rest) = match bytes {
        [low @ ..0x80, rest @ ..] => (usize::from(*low), rest),
        [low, high, rest @ ..] => (usize::from(*low & 0x7f) | usize::from(*high) << 7, rest),
        _ => (0, bytes),
    };
    rest.get(..length).unwrap_or_default()
}

/// The encoded size above which a write is *large*: it is shared rather than copied.
const LARGE_WRITE_BYTES: usize = 2048;

/// Whether a write of this encoded size is large.
pub(super) const fn is_large(bytes: usize) -> bool {
    bytes > LARGE_WRITE_BYTES
}

/// The causal context of a write: for each writer, the version up to which the write replaces that
/// writer's writes of the key.
///
/// It usually omits the write's own writer: see [`Replaces`]. It is encoded as a sequence of pairs,
/// each a 16-byte `Origin` and a varint.
#[derive(Clone, Copy, Debug)]
pub struct CausalContext<'a>(pub &'a [u8]);

impl CausalContext<'_> {
    /// Whether the context includes, and so replaces, the write with this writer and version.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn covers(self, origin: Origin, version: u64) -> bool {
        self.into_iter()
            .any(|(other, upto)| other == origin && version <= upto)
    }

    fn is_valid(self) -> bool {
        let is_valid = |(_, version): &(Origin, u64)| *version > 0;
        self.0.is_empty() || EncodedItems::read(self.0, is_valid).is_some()
    }

    /// Encodes a context from its (writer, version) pairs.
    #[must_use]
    pub fn encode(dots: &[(Origin, u64)]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for dot in dots {
            codec::append(&mut bytes, dot);
        }
        bytes
    }
}

impl<'a> IntoIterator for CausalContext<'a> {
    type Item = (Origin, u64);
    type IntoIter = ContextDots<'a>;

    fn into_iter(self) -> ContextDots<'a> {
        ContextDots(self.0)
    }
}

/// An iterator over the (writer, version) pairs of a [`CausalContext`].
#[derive(Clone, Debug)]
pub struct ContextDots<'a>(&'a [u8]);

impl Iterator for ContextDots<'_> {
    type Item = (Origin, u64);

    fn next(&mut self) -> Option<(Origin, u64)> {
        if self.0.is_empty() {
            return None;
        }
        let (dot, rest) = take_from_bytes(self.0).ok()?;
        self.0 = rest;
        Some(dot)
    }
}

/// The dots of a [`CausalContext`] that name writes. It skips the [marks](super::counter::marks).
#[derive(Clone, Debug)]
pub(super) struct ReplacedDots<'a>(&'a [u8]);

impl ReplacedDots<'_> {
    /// Whether they include the write with this writer and version.
    pub(super) fn covers(mut self, origin: Origin, version: u64) -> bool {
        self.any(|(other, upto)| other == origin && version <= upto)
    }
}

impl Iterator for ReplacedDots<'_> {
    type Item = (Origin, u64);

    fn next(&mut self) -> Option<(Origin, u64)> {
        // Every subtotal has a mark, and every increment visits all subtotals. So it is not decoded.
        while let ([.., 0xff], version) = self.0.split_first_chunk::<16>()? {
            let last = version.iter().position(|byte| byte & 0x80 == 0)?;
            self.0 = version.get(last.saturating_add(1)..)?;
        }
        let (dot, rest) = take_from_bytes(self.0).ok()?;
        self.0 = rest;
        Some(dot)
    }
}

/// A small version vector: one version per writer.
pub(super) type DotList = SmallVec<(Origin, u64), 4>;

/// A causal context that would have more entries than this lists only the directly replaced writes.
/// Each entry costs 20 bytes per datagram; omitting entries means that a peer that needs a delta
/// may be sent the whole list of live versions.
pub(super) const MAX_CONTEXT_DOTS: usize = 2;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::identity::{Generation, NodeId};
    use proptest::prelude::*;

    const VALID_WRITE: Write<'_> = Write {
        key: b"k",
        stamp: Stamp::ZERO,
        version: 1,
        policy: Policy::LastWriteWins,
        replaces: Replaces::Own,
        lifetime: None,
        value: None,
        context: &[],
    };

    fn origin(id: u64) -> Origin {
        Origin {
            id: NodeId::from_u64(id),
            generation: Generation::new(Stamp::from_bits(9)),
        }
    }

    #[test]
    fn an_encoded_write_is_decoded_as_it_was() {
        let context = CausalContext::encode(&[(origin(1), 3), (origin(2), 900)]);
        let write = Write {
            key: b"user/123",
            stamp: Stamp::from_bits(77),
            version: 5,
            policy: Policy::KeepSiblings,
            replaces: Replaces::Context,
            lifetime: Some(1000),
            value: Some(b"x"),
            context: &context,
        };
        let bytes = write.encode();
        assert_eq!(Write::decode(&bytes), Some(write));
        assert_eq!(key_of(&bytes), b"user/123");
        let context = CausalContext(&context);
        assert!(context.covers(origin(1), 3) && !context.covers(origin(1), 4));
        assert!(context.covers(origin(2), 1) && !context.covers(origin(3), 1));
    }

    #[test]
    fn an_illegal_write_is_not_decoded() {
        assert!(Write::decode(&VALID_WRITE.encode()).is_some());
        let long = [b'k'; MAX_MAP_KEY + 1];
        let large = alloc::vec![0; MAX_MAP_VALUE + 1];
        for wrong in [
            Write {
                key: b"",
                ..VALID_WRITE
            },
            Write {
                key: &long,
                ..VALID_WRITE
            },
            Write {
                key: b"\n",
                ..VALID_WRITE
            },
            Write {
                key: b"\xff",
                ..VALID_WRITE
            },
            Write {
                version: 0,
                ..VALID_WRITE
            },
            Write {
                value: Some(&large),
                ..VALID_WRITE
            },
            Write {
                context: &[1, 2, 3],
                ..VALID_WRITE
            },
        ] {
            assert_eq!(Write::decode(&wrong.encode()), None, "{wrong:?}");
        }
    }

    #[test]
    fn keys_of_every_length_are_read_without_decoding() {
        for length in 1..=MAX_MAP_KEY {
            let key = &alloc::vec![b'k'; length];
            let write = Write { key, ..VALID_WRITE };
            let bytes = write.encode();
            assert_eq!(Write::decode(&bytes), Some(write));
            assert_eq!(key_of(&bytes), key);
        }
    }

    #[test]
    fn a_padded_key_length_is_rejected() {
        let mut bytes = VALID_WRITE.encode().into_vec();
        bytes.splice(..1, [0x81, 0]);
        assert_eq!(Write::decode(&bytes), None);
    }

    proptest! {
        #[test]
        fn parsing_agrees_with_the_derived_deserialiser(
            (key, context) in any::<(Vec<u8>, Vec<u8>)>(),
            value in prop::option::of(prop::collection::vec(any::<u8>(), 0..200)),
            (stamp, version, lifetime) in any::<(u64, u64, Option<u64>)>(),
            shift in 0..64_u32,
        ) {
            let write = Write {
                key: &key,
                stamp: Stamp::from_bits(stamp),
                version: version >> shift,
                lifetime,
                value: value.as_deref(),
                context: &context,
                ..VALID_WRITE
            };
            let bytes = write.encode();
            prop_assert_eq!(Write::parse(&bytes), Some(write));
            // The fields between the key and the value, and the first bytes of both.
            for at in (0..2).chain(key.len()..key.len() + 36).filter(|at| *at < bytes.len()) {
                prop_assert_eq!(Write::parse(&bytes[..at]), None);
                for byte in [0, 1, 2, 3, 0x80, 0xff] {
                    let mut changed = bytes.to_vec();
                    changed[at] = byte;
                    let derived = codec::take(&changed).filter(|(_, rest)| rest.is_empty());
                    prop_assert_eq!(Write::parse(&changed), derived.map(|(write, _)| write));
                }
            }
        }

        #[test]
        fn what_is_decoded_encodes_to_the_same_bytes(bytes: Vec<u8>) {
            if let Some(write) = Write::decode(&bytes) {
                prop_assert_eq!(&*write.encode(), &bytes[..]);
                prop_assert_eq!(key_of(&bytes), write.key);
            }
        }
    }
}

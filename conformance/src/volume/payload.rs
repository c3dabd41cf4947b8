//! Payloads that name their operation, so that a checker can verify them without storing them.

use gossip_core::{Key, MAX_MAP_VALUE, Value};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::num::{count, position};

/// The length of the operation's number, with which a payload starts.
const NUMBER_BYTES: usize = 8;

/// What is derived from an operation's number. Each purpose gets independent values.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    Payload,
    Answer,
    Target,
    Amount,
    Delay,
}

/// A pseudo-random number that depends only on the arguments.
pub(super) fn derive(number: u64, purpose: Purpose) -> u64 {
    let seed = match purpose {
        Purpose::Payload => 1,
        Purpose::Answer => 2,
        Purpose::Target => 3,
        Purpose::Amount => 4,
        Purpose::Delay => 5,
    };
    xxh3_64_with_seed(&number.to_le_bytes(), seed)
}

/// The contents of one payload: the operation's number, and a pattern derived from it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Payload {
    number: u64,
    pattern: [u8; 8],
    length: usize,
}

impl Payload {
    /// A payload of 8 to 39 bytes.
    pub(super) fn small(number: u64, purpose: Purpose) -> Self {
        let pattern = derive(number, purpose).to_le_bytes();
        let [extra, ..] = pattern;
        Self {
            number,
            pattern,
            length: NUMBER_BYTES + usize::from(extra % 32),
        }
    }

    /// A payload of 1,000 bytes for one operation in 256, and otherwise a small one.
    pub(super) fn mixed(number: u64) -> Self {
        let payload = Self::small(number, Purpose::Payload);
        match payload.pattern {
            [.., 0] => payload.enlarged(),
            _ => payload,
        }
    }

    /// A payload of any size up to the limit. One in 64 needs up to four datagrams, one in 1,024 has
    /// up to 64 KiB, and one in 16,384 up to 1 MiB.
    pub(super) fn sized(number: u64, purpose: Purpose) -> Self {
        let mut payload = Self::small(number, purpose);
        let [_, a, b, c, d, e, f, g] = payload.pattern;
        let drawn = position(u32::from_le_bytes([d, e, f, g]));
        payload.length = match u16::from_le_bytes([a, b]) {
            0 => MAX_MAP_VALUE - usize::from(c % 2),
            1..4 => MAX_MAP_VALUE - drawn % (MAX_MAP_VALUE - NUMBER_BYTES),
            4..68 => NUMBER_BYTES + drawn % (64 << 10),
            68..1092 => 1000 + drawn % 4096,
            _ => payload.length,
        };
        payload
    }

    /// The same with 1,000 bytes.
    pub(super) const fn enlarged(mut self) -> Self {
        self.length = 1000;
        self
    }

    /// The eight bytes at `index`. All differ, so that a part in the wrong place does not match.
    fn word(self, index: usize) -> [u8; NUMBER_BYTES] {
        if index == 0 {
            return self.number.to_le_bytes();
        }
        let offset = count(index).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (u64::from_le_bytes(self.pattern) ^ offset).to_le_bytes()
    }

    pub(super) fn to_value(self) -> Value {
        let words = 0..self.length.div_ceil(NUMBER_BYTES);
        let words: Vec<_> = words.map(|index| self.word(index)).collect();
        let mut bytes = words.into_flattened();
        bytes.truncate(self.length);
        Value::new(bytes).expect("no payload exceeds the limit")
    }

    pub(super) fn matches(self, bytes: &[u8]) -> bool {
        let mut words = bytes.chunks(NUMBER_BYTES).enumerate();
        bytes.len() == self.length && words.all(|(index, it)| self.word(index).starts_with(it))
    }
}

/// The operation that a payload names.
pub(super) fn number_of(bytes: &[u8]) -> Option<u64> {
    bytes.first_chunk().copied().map(u64::from_le_bytes)
}

/// The operation that a [mixed](Payload::mixed) payload names, unless it has been altered.
pub(super) fn verified_number(bytes: &[u8]) -> Option<u64> {
    number_of(bytes).filter(|number| Payload::mixed(*number).matches(bytes))
}

/// The topic of requests, messages and broadcasts.
pub(super) fn topic() -> Key {
    Key::new("soak").expect("the topic is short")
}

/// The map key with this index.
pub(super) fn key(index: usize) -> Key {
    Key::new(&format!("soak/{index}")).expect("the key is short")
}

/// The index of a [`key`].
pub(super) fn index_of(key: &Key) -> Option<usize> {
    key.as_str().strip_prefix("soak/")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_altered_or_truncated_payload_does_not_match() {
        for number in 0..50 {
            let small = Payload::small(number, Purpose::Answer);
            for payload in [small, small.enlarged()] {
                let bytes = payload.to_value().as_bytes().to_vec();
                assert!(payload.matches(&bytes));
                assert!(!payload.matches(&bytes[..bytes.len() - 1]));
                for at in [0, bytes.len() / 2, bytes.len() - 1] {
                    let mut altered = bytes.clone();
                    altered[at] ^= 1;
                    assert!(!payload.matches(&altered));
                }
            }
        }
    }

    #[test]
    fn a_payload_with_swapped_parts_does_not_match() {
        let payload = Payload::small(1, Purpose::Answer).enlarged();
        let mut bytes = payload.to_value().as_bytes().to_vec();
        bytes[200..600].rotate_left(200);
        assert!(!payload.matches(&bytes));
    }

    #[test]
    fn sizes_lie_on_both_sides_of_a_datagram_and_reach_the_limit() {
        let sizes = (0..500_000).map(|number| Payload::sized(number, Purpose::Payload).length);
        let sizes: std::collections::BTreeSet<usize> = sizes.collect();
        assert!(sizes.contains(&1024) && sizes.contains(&1025));
        assert_eq!(sizes.last(), Some(&MAX_MAP_VALUE));
    }
}

//! Payloads that name their operation, so that a checker can verify them without storing them.

use gossip_core::{Key, Value};
use xxhash_rust::xxh3::xxh3_64_with_seed;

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

    /// The same with 1,000 bytes.
    pub(super) const fn enlarged(mut self) -> Self {
        self.length = 1000;
        self
    }

    pub(super) fn to_value(self) -> Value {
        let mut bytes = self
            .pattern
            .repeat(self.length.div_ceil(self.pattern.len()));
        bytes.truncate(self.length);
        if let Some(start) = bytes.first_chunk_mut() {
            *start = self.number.to_le_bytes();
        }
        Value::new(bytes).expect("1,000 bytes fit a value")
    }

    pub(super) fn matches(self, bytes: &[u8]) -> bool {
        let mut pattern = bytes.chunks(NUMBER_BYTES).skip(1);
        bytes.len() == self.length
            && number_of(bytes) == Some(self.number)
            && pattern.all(|chunk| self.pattern.starts_with(chunk))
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
}

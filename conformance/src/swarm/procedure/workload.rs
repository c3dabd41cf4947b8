//! The writes of a procedure. Each value starts with the number of its write.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeSet;

use gossip_core::{Command, Key, Node, Policy, Value};
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

use crate::invariant::{Change, Reads};

use crate::sim::{Time, between, chance};

/// The TTL of the values that have one. Some expire during a procedure.
const TTL: Duration = Duration::from_secs(20);

/// The maximum size of a background write, which fits a datagram.
const MAX_BACKGROUND_VALUE: u64 = 200;

/// The size of the map and the rate of writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Load {
    /// The number of keys that are written before the first step.
    pub(super) keys: u64,
    /// The size of their values, and of the values in a burst.
    pub(super) value_size: u64,
    /// The time between background writes, if there are any.
    pub(super) period: Option<Duration>,
}

/// A write that is yet to be submitted.
pub(super) struct Write {
    pub(super) key: Key,
    pub(super) change: Change,
    pub(super) size: u64,
}

impl Load {
    pub(super) const fn map_size(self) -> u64 {
        self.keys * self.value_size
    }

    /// A put of a full-sized value.
    pub(super) fn put(self, index: u64) -> Write {
        Write {
            key: Key::new(&format!("k{index}")).expect("a valid key"),
            change: Change::Put,
            size: self.value_size,
        }
    }

    /// A put of a full-sized value to an existing or a new key.
    pub(super) fn random_put(self, rng: &mut ChaCha8Rng) -> Write {
        self.put(between(rng, 0, self.keys * 2))
    }

    /// A small put, a put with a TTL, or a delete. Most go to keys of their own, so that the map
    /// keeps its size.
    pub(super) fn background(self, now: Time, rng: &mut ChaCha8Rng, node: &Node) -> Write {
        let key = match chance(rng, 0.05) {
            true => self.random_put(rng).key,
            false => Key::new(&format!("s{}", between(rng, 0, 40))).expect("a valid key"),
        };
        let change = match between(rng, 0, 9) {
            // Deleting an absent key writes nothing.
            0 | 1 if node.get(&key).is_some() => Change::Delete,
            // Stamps are rounded down to a millisecond.
            2 => Change::PutUntil(now.since(Time::START) + TTL - Duration::from_millis(1)),
            _ => Change::Put,
        };
        let size = between(rng, 0, MAX_BACKGROUND_VALUE);
        Write { key, change, size }
    }
}

impl Write {
    pub(super) fn value(&self, number: usize) -> Value {
        let mut bytes = format!("{number} ").into_bytes();
        let size = usize::try_from(self.size).expect("values are small");
        bytes.resize(bytes.len().max(size), b'.');
        Value::new(bytes).expect("a valid value")
    }

    pub(super) fn command(&self, number: usize) -> Command {
        let (key, value) = (self.key.clone(), self.value(number));
        match self.change {
            Change::Put => Command::put(key, value),
            Change::PutUntil(_) => Command::Put {
                key,
                value,
                policy: Policy::LastWriteWins,
                lifetime: Some(TTL),
            },
            Change::Delete => Command::Delete { key },
        }
    }
}

/// The writes whose values a node reads.
pub(super) fn reads(node: &Node) -> Reads {
    let entries = node.entries("");
    let read = entries.filter_map(|(key, it)| Some((Key::new(key).ok()?, number(it.value)?)));
    read.collect()
}

/// The writes whose values a node stores, whether it reads them or not.
pub(super) fn held(node: &Node) -> BTreeSet<usize> {
    let held = node.map().held();
    held.filter_map(|(_, write)| number(write.value?)).collect()
}

/// The number of the write that a value came from.
pub(super) fn number(value: &[u8]) -> Option<usize> {
    let digits = value.split(|byte| *byte == b' ').next()?;
    str::from_utf8(digits).ok()?.parse().ok()
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} values of {} bytes", self.keys, self.value_size)?;
        match self.period {
            Some(period) => write!(f, ", and a small write every {period:?}"),
            None => Ok(()),
        }
    }
}

//! The configurations that the `cpu` and `catch-up` rows measure.

use clap::ValueEnum;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Variant {
    /// Encryption, values of 16-934 bytes, and every second write an overwrite
    Encrypted,
    /// Like `encrypted`, with the writes divided among all three nodes (`cpu` only)
    Writers,
    /// Like `encrypted`, with a store on every node and an AOF on every Redis server
    Stored,
    /// Like `encrypted`, with an event per write on each replica (`cpu` only)
    Events,
    /// No encryption, values of 100 bytes, and only new keys
    Plain,
}

impl Variant {
    pub(crate) fn is_encrypted(self) -> bool {
        self != Self::Plain
    }

    pub(crate) fn is_stored(self) -> bool {
        self == Self::Stored
    }

    /// The minimum and maximum size of a value. Sizes are uniformly distributed.
    pub(crate) fn value_bytes(self) -> (u32, u32) {
        match self {
            Self::Plain => (100, 100),
            _ => (16, 934),
        }
    }

    /// The mean number of writes to a key in the `cpu` row.
    pub(crate) fn writes_per_key(self) -> u32 {
        match self {
            Self::Plain => 1,
            _ => 2,
        }
    }

    pub(crate) fn writers(self) -> u8 {
        match self {
            Self::Writers => 3,
            _ => 1,
        }
    }
}

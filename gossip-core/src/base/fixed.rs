//! The wire encoding of ids, generations and stamps: eight little-endian bytes each.
//!
//! Mark such fields with `#[serde(with = "fixed")]`. The types' own serde implementations produce
//! the human-readable form.

use serde::{Deserializer, Serializer};

use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, NodeId};

/// A type that converts to and from a `u64`.
pub(crate) trait Fixed {
    fn to_number(&self) -> u64;
    fn of_number(number: u64) -> Self;
}

impl Fixed for NodeId {
    fn to_number(&self) -> u64 {
        self.as_u64()
    }

    fn of_number(number: u64) -> Self {
        Self::from_u64(number)
    }
}

impl Fixed for Stamp {
    fn to_number(&self) -> u64 {
        self.to_bits()
    }

    fn of_number(number: u64) -> Self {
        Self::from_bits(number)
    }
}

impl Fixed for Generation {
    fn to_number(&self) -> u64 {
        self.stamp().to_bits()
    }

    fn of_number(number: u64) -> Self {
        Self::new(Stamp::from_bits(number))
    }
}

pub(crate) fn serialize<T: Fixed, S: Serializer>(
    value: &T,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    postcard::fixint::le::serialize(&value.to_number(), serializer)
}

pub(crate) fn deserialize<'de, T: Fixed, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    postcard::fixint::le::deserialize(deserializer).map(T::of_number)
}

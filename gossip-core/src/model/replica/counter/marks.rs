//! The encoding of bases, delete receipts and ended expiries (rules M29, M30).
//!
//! Each is one *mark*: a dot in a write's context whose generation no clock reaches. A mark
//! replaces nothing. It names its writer, so it keeps its meaning if another write copies it.

use core::time::Duration;

use super::writer::{FINGERPRINT_MASK, Fingerprint, fingerprint};
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, NodeId};
use crate::base::key_value::{Policy, parse_count};
use crate::base::origin::Origin;
use crate::base::time::UnixTime;
use crate::model::replica::write::{CausalContext, Write};

/// The top byte of the generation of a mark.
const MARK_BITS: u64 = 0xff << 56;
/// The lowest bits of that generation, below the writer's fingerprint.
const BASE_KIND: u64 = 0;
const RECEIPT_KIND: u64 = 1;
const ENDED_KIND: u64 = 2;
// Kind 3 ends a fold.

/// The bits of a receipt's version field that hold its hour.
const HOUR_BITS: u32 = 16;
const MAX_RECEIPT_VERSION: u64 = u64::MAX >> HOUR_BITS;
pub(super) const HOUR_MS: u64 = 3_600_000;

type Dot = (Origin, u64);

/// Which receipts a delete keeps besides those of the subtotals that it replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReceiptLimits {
    /// How long a subtotal may take to arrive.
    pub max_age: Duration,
    /// The number of such receipts.
    pub max_count: usize,
}

impl ReceiptLimits {
    pub(super) const NONE: Self = Self {
        max_age: Duration::ZERO,
        max_count: 0,
    };

    pub(in crate::model::replica) const UNLIMITED: Self = Self {
        max_age: Duration::MAX,
        max_count: usize::MAX,
    };
}

/// A writer's running sum for a counter, as of one of its versions. Sums wrap around.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::model::replica) struct Progress {
    pub(in crate::model::replica) version: u64,
    pub(super) gross: i64,
}

impl Progress {
    /// The base of a sum that starts with this version.
    pub(in crate::model::replica) const fn before(version: u64) -> Self {
        Self {
            version: version.saturating_sub(1),
            gross: 0,
        }
    }

    /// The mark that makes this the base of a subtotal of `writer`.
    pub(in crate::model::replica) fn to_base_mark(self, writer: Origin) -> Dot {
        let origin = mark_origin(fingerprint(writer), BASE_KIND, self.gross);
        // The version of a dot is never zero.
        (origin, self.version.saturating_add(1))
    }
}

/// A delete's record of how much of one writer's sum it has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DeleteReceipt {
    pub(super) writer: Fingerprint,
    pub(super) seen: Progress,
    /// When a delete first recorded it, as given by [`hour_of`].
    pub(super) hour: u16,
}

impl DeleteReceipt {
    pub(super) fn to_mark(self) -> Dot {
        let version = self.seen.version.clamp(1, MAX_RECEIPT_VERSION);
        let origin = mark_origin(self.writer, RECEIPT_KIND, self.seen.gross);
        (origin, version << HOUR_BITS | u64::from(self.hour))
    }

    /// The hours from its own to `hour`. Zero if its own is later.
    pub(super) fn age(self, hour: u16) -> u16 {
        let age = hour.wrapping_sub(self.hour).cast_signed();
        age.max(0).cast_unsigned()
    }
}

/// The hours since the Unix epoch, which wrap around after seven years.
pub(super) const fn hour_of(time: UnixTime) -> u16 {
    let [low, high, ..] = time.as_millis().div_euclid(HOUR_MS).to_le_bytes();
    u16::from_le_bytes([low, high])
}

const fn mark_origin(writer: Fingerprint, kind: u64, gross: i64) -> Origin {
    Origin {
        id: NodeId::from_u64(gross.cast_unsigned()),
        generation: Generation::new(Stamp::from_bits(MARK_BITS | writer | kind)),
    }
}

/// The writer, the sum and the version field of each mark of a kind.
fn marks(context: &[u8], kind: u64) -> impl Iterator<Item = (Fingerprint, i64, u64)> {
    CausalContext(context)
        .into_iter()
        .filter_map(move |(origin, field)| {
            let bits = origin.generation.stamp().to_bits();
            let gross = origin.id.as_u64().cast_signed();
            (bits & !FINGERPRINT_MASK == MARK_BITS | kind).then_some((
                bits & FINGERPRINT_MASK,
                gross,
                field,
            ))
        })
}

/// The receipts in a context.
pub(super) fn receipts_in(context: &[u8]) -> impl Iterator<Item = DeleteReceipt> {
    marks(context, RECEIPT_KIND).map(|(writer, gross, field)| {
        let [low, high, ..] = field.to_le_bytes();
        let version = field >> HOUR_BITS;
        DeleteReceipt {
            writer,
            seen: Progress { version, gross },
            hour: u16::from_le_bytes([low, high]),
        }
    })
}

/// The mark by which a reset ends the period that would have expired at this Unix millisecond.
pub(super) const fn ended_mark(expiry: u64) -> Dot {
    (mark_origin(0, ENDED_KIND, expiry.cast_signed()), 1)
}

/// The ended expiries in a context.
pub(super) fn ended_in(context: &[u8]) -> impl Iterator<Item = u64> {
    marks(context, ENDED_KIND).map(|(_, expiry, _)| expiry.cast_unsigned())
}

/// The base of a subtotal that `writer` has written.
pub(in crate::model::replica) fn base_of(writer: Origin, write: &Write<'_>) -> Option<Progress> {
    let writer = fingerprint(writer);
    let (_, gross, field) = marks(write.context, BASE_KIND).find(|(it, ..)| *it == writer)?;
    let version = field.saturating_sub(1);
    Some(Progress { version, gross })
}

impl Write<'_> {
    /// Whether the write is a *reset*: the tombstone of a counter, with receipts.
    #[must_use]
    pub fn is_reset(&self) -> bool {
        self.value.is_none()
            && self.policy == Policy::Merge
            && self.lifetime.is_none()
            && receipts_in(self.context).next().is_some()
    }
}

/// One writer's share of a counter: its subtotal, or a start value that it has put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) version: u64,
    /// What the writer has added after its base.
    pub(super) value: i64,
    pub(super) base: Option<Progress>,
}

/// What deletes have left of a [`Part`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::model::replica) enum Remainder {
    Whole,
    /// The sum of the increments after a receipt.
    After(Progress, i64),
    Nothing,
}

impl Part {
    pub(super) fn of(writer: Origin, write: &Write<'_>) -> Option<Self> {
        let is_part = write.policy == Policy::Merge && !write.is_fold();
        Some(Self {
            version: write.version,
            value: parse_count(write.value.filter(|_| is_part)?)?,
            base: base_of(writer, write),
        })
    }

    /// As [`Part::of`], unless the write is a start value.
    pub(super) fn of_subtotal(writer: Origin, write: &Write<'_>) -> Option<Self> {
        Self::of(writer, write).filter(|it| write.lifetime.is_none() || it.base.is_some())
    }

    pub(super) fn progress(self) -> Progress {
        let before = self.base.map_or(0, |base| base.gross);
        Progress {
            version: self.version,
            gross: before.wrapping_add(self.value),
        }
    }

    /// What is left if a delete has seen the writer's sum up to `seen` (rule M29b).
    pub(super) fn remainder(self, seen: Progress) -> Remainder {
        if seen.version >= self.version {
            Remainder::Nothing
        } else if self.base.is_some_and(|base| seen.version > base.version) {
            Remainder::After(seen, self.progress().gross.wrapping_sub(seen.gross))
        } else {
            Remainder::Whole
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::model::replica::write::Replaces;

    proptest! {
        #[test]
        fn marks_round_trip_and_replace_nothing(
            id: u64, version in 1..=MAX_RECEIPT_VERSION, gross: i64, hour: u16,
        ) {
            let writer = Origin { id: NodeId::from_u64(id), generation: Generation::ZERO };
            let seen = Progress { version, gross };
            let receipt = DeleteReceipt { writer: fingerprint(writer), seen, hour };
            let dots = [seen.to_base_mark(writer), (writer, 7), receipt.to_mark()];
            let context = CausalContext::encode(&dots);
            let write = Write {
                key: b"k",
                stamp: Stamp::ZERO,
                version: 1,
                policy: Policy::Merge,
                replaces: Replaces::Own,
                lifetime: None,
                value: None,
                context: &context,
            };
            prop_assert!(Write::decode(&write.encode()).is_some_and(|it| it.is_reset()));
            prop_assert!(receipts_in(&context).eq([receipt]));
            prop_assert_eq!(base_of(writer, &write), Some(seen));
            let other = Origin { id: NodeId::from_u64(!id), ..writer };
            prop_assert_eq!(base_of(other, &write), None);
            prop_assert!(write.replaced().eq([(writer, 7)]));
        }
    }
}

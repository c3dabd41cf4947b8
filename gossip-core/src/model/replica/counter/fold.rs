//! The encoding of a fold.
//!
//! Its value is its total, and the rest is packed into its context, as dots of generations that no
//! clock reaches. A fold is therefore stored and replicated like any other write.

use alloc::vec::Vec;
use core::cmp::Ordering;

use super::marks::{Part, Progress};
use super::writer::{FINGERPRINT_MASK, Fingerprint, fingerprint};
use crate::base::codec;
use crate::base::key_value::{Policy, parse_count};
use crate::base::origin::Origin;
use crate::model::replica::write::{FOLD_END, Replaces, Write};

/// The bytes of each dot that carry data.
const DOT_DATA_BYTES: usize = 15;
/// The rest of each dot: the top byte of its generation, and its version.
const DOT_END: [u8; 2] = [0xff, 1];
const DOT_BYTES: usize = DOT_DATA_BYTES + DOT_END.len();

/// The size of each number in the head, and of each summand's label.
const WORD_BYTES: usize = 7;
/// The fields of [`Head`], and the number of summands.
const HEAD_WORDS: usize = 7;

/// The age, in epochs, at which a final summand is absorbed. Ages saturate at it.
pub(super) const MAX_AGE: u64 = 3;
/// The bit of a label that marks a final summand. The two below it hold the age.
const FINAL_BIT: u64 = 4;

/// The anchor of a fold that has lost its own. Such a fold always counts.
pub(super) const NO_ANCHOR: Fingerprint = 0;

/// When a writer started, in Unix milliseconds.
pub(super) const fn started(origin: Origin) -> u64 {
    origin.generation.stamp().time().as_millis()
}

/// The record of one folded subtotal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Summand {
    pub(super) writer: Fingerprint,
    /// Its base is unknown if the fold has no bases.
    pub(super) part: Part,
    /// Whether the writer is known to have ended, so that no later subtotal is expected.
    pub(super) is_final: bool,
    /// The epochs since the summand was made or became final.
    pub(super) age: u64,
}

/// What a fold holds besides its total and its summands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Head {
    /// The anchor of the first fold from which this one descends.
    pub(super) family: Fingerprint,
    pub(super) anchor: Fingerprint,
    /// The version of the anchor's base, if known. Only a delete changes a base.
    pub(super) anchor_base: Option<u64>,
    /// No folded writer, nor the anchor's, [`started`] later than this. Reads skip the later ones.
    pub(super) newest: u64,
    pub(super) epoch: u64,
    /// When the epoch began, in Unix milliseconds.
    pub(super) epoch_began: u64,
    /// The number of live members when subtotals were last folded.
    pub(super) members: u64,
}

impl Head {
    /// Encodes the context of a fold. The summands must be sorted by writer.
    pub(super) fn encode(&self, summands: &[Summand]) -> Vec<u8> {
        let head: [u64; HEAD_WORDS] = [
            self.family,
            self.anchor,
            self.newest,
            self.epoch,
            self.epoch_began,
            self.members,
            u64::try_from(summands.len()).unwrap_or(0),
        ];
        let label = |it: &Summand| it.writer | it.age | if it.is_final { FINAL_BIT } else { 0 };
        let mut data = Vec::new();
        for word in head.into_iter().chain(summands.iter().map(label)) {
            let [bytes @ .., _] = word.to_le_bytes();
            data.extend_from_slice(&bytes);
        }
        for summand in summands {
            codec::append(&mut data, &(summand.part.version, summand.part.value));
        }
        for Summand { part, .. } in summands {
            let distance = part
                .base
                .map(|base| part.version.wrapping_sub(base.version));
            let gross = part.base.map_or(0, |base| base.gross);
            codec::append(&mut data, &(distance.unwrap_or(0), gross));
        }
        data.resize(data.len().next_multiple_of(DOT_DATA_BYTES), 0);
        let mut context = Vec::new();
        for part in data.chunks(DOT_DATA_BYTES) {
            context.extend_from_slice(part);
            context.extend_from_slice(&DOT_END);
        }
        let anchor_base = self.anchor_base.map_or(0, |it| it.saturating_add(1));
        context.extend_from_slice(&anchor_base.to_le_bytes());
        context.extend_from_slice(&FOLD_END);
        context
    }
}

/// An encoded fold. Missing bytes read as zero, so every replica reads a malformed one alike.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fold<'a> {
    /// The sum of the summands, including the absorbed ones.
    pub(super) total: i64,
    /// When it expires, like all of its subtotals, in Unix milliseconds.
    pub(super) expiry: Option<u64>,
    /// The log of the pass that has written it.
    pub(super) writer: Fingerprint,
    version: u64,
    context: &'a [u8],
}

impl<'a> Fold<'a> {
    pub(super) fn of(origin: Origin, write: &Write<'a>) -> Option<Self> {
        write.is_fold().then(|| Self {
            total: write.value.and_then(parse_count).unwrap_or(0),
            expiry: write.dies_at(),
            writer: fingerprint(origin),
            version: write.version,
            context: write.context,
        })
    }

    /// The whole fold as one part of its counter.
    pub(super) const fn part(&self) -> Part {
        Part {
            version: self.version,
            value: self.total,
            base: None,
        }
    }

    fn word(&self, index: usize) -> u64 {
        let mut bytes = [0; 8];
        let positions = index.saturating_mul(WORD_BYTES)..;
        for (byte, at) in bytes.iter_mut().zip(positions).take(WORD_BYTES) {
            let skipped = at.div_euclid(DOT_DATA_BYTES).saturating_mul(DOT_END.len());
            *byte = (self.context.get(at.saturating_add(skipped))).map_or(0, |it| *it);
        }
        u64::from_le_bytes(bytes)
    }

    /// The number in the last dot. `None` if the fold has no bases, as stored by release 0.12.0.
    fn bases_word(&self) -> Option<u64> {
        let word = self.context.strip_suffix(&FOLD_END)?.last_chunk()?;
        Some(u64::from_le_bytes(*word))
    }

    pub(super) fn head(&self) -> Head {
        Head {
            family: self.word(0),
            anchor: self.word(1),
            anchor_base: self.bases_word().and_then(|it| it.checked_sub(1)),
            newest: self.word(2),
            epoch: self.word(3),
            epoch_began: self.word(4),
            members: self.word(5),
        }
    }

    /// The number of summands.
    fn len(&self) -> usize {
        let declared = usize::try_from(self.word(HEAD_WORDS - 1)).unwrap_or(usize::MAX);
        declared.min(self.context.len().div_euclid(WORD_BYTES))
    }

    fn label(&self, index: usize) -> u64 {
        self.word(index.saturating_add(HEAD_WORDS))
    }

    /// Whether there is a summand of this writer. O(log summands).
    pub(super) fn lists(&self, writer: Fingerprint) -> bool {
        let (mut low, mut high) = (0_usize, self.len());
        while low < high {
            let middle = low.midpoint(high);
            match (self.label(middle) & FINGERPRINT_MASK).cmp(&writer) {
                Ordering::Less => low = middle.saturating_add(1),
                Ordering::Equal => return true,
                Ordering::Greater => high = middle,
            }
        }
        false
    }

    /// The summands, up to the first one that is malformed or out of order.
    pub(super) fn summands(&self) -> Vec<Summand> {
        let mut data = Vec::new();
        for dot in self.context.as_chunks::<DOT_BYTES>().0 {
            data.extend_from_slice(dot.get(..DOT_DATA_BYTES).unwrap_or_default());
        }
        let start = (self.len().saturating_add(HEAD_WORDS)).saturating_mul(WORD_BYTES);
        let mut rest = data.get(start..).unwrap_or_default();
        let mut summands: Vec<Summand> = Vec::new();
        for label in (0..self.len()).map(|index| self.label(index)) {
            let writer = label & FINGERPRINT_MASK;
            let is_in_order = summands.last().is_none_or(|last| last.writer < writer);
            let Some(((version, value), after)) = codec::take(rest).filter(|_| is_in_order) else {
                break;
            };
            rest = after;
            summands.push(Summand {
                writer,
                part: Part {
                    version,
                    value,
                    base: None,
                },
                is_final: label & FINAL_BIT != 0,
                age: label & MAX_AGE,
            });
        }
        if self.bases_word().is_none() {
            return summands;
        }
        for Summand { part, .. } in &mut summands {
            let Some(((distance, gross), after)) = codec::take::<(u64, i64)>(rest) else {
                break;
            };
            rest = after;
            let version = part.version.wrapping_sub(distance);
            part.base = (distance > 0).then_some(Progress { version, gross });
        }
        summands
    }
}

/// The value of a write that is one writer's subtotal, and never expires (rule M3b).
pub(in crate::model::replica) fn subtotal_of(write: &Write<'_>) -> Option<i64> {
    let is_subtotal = write.policy == Policy::Merge
        && write.replaces == Replaces::Own
        && write.lifetime.is_none();
    parse_count(write.value.filter(|_| is_subtotal)?)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::model::replica::write::{CausalContext, MAX_CONTEXT_DOTS};

    proptest! {
        #[test]
        fn a_fold_is_decoded_as_it_was_and_covers_no_write(
            parts in prop::collection::btree_map(1..1_u64 << 52, any::<(u64, i64, bool)>(), 0..40),
        ) {
            let summands: Vec<_> = (parts.into_iter())
                .map(|(writer, (version, value, is_final))| {
                    let base = (version % 3 > 0).then_some(Progress { version: version / 2, gross: !value });
                    let part = Part { version, value, base };
                    Summand { writer: writer << 4, part, is_final, age: version % 4 }
                })
                .collect();
            let head = Head { family: 8, anchor: 16, anchor_base: Some(7), newest: 3, epoch: 4, epoch_began: 5, members: 6 };
            let context = head.encode(&summands);
            let fold = Fold { total: 0, expiry: None, writer: 0, version: 1, context: &context };
            prop_assert_eq!((fold.head(), &fold.summands()), (head, &summands));
            prop_assert!(summands.iter().all(|it| fold.lists(it.writer) && !fold.lists(it.writer | 8)));
            // A short context would be copied into the write that replaces the fold.
            let dots: Vec<_> = CausalContext(&context).into_iter().collect();
            prop_assert!(dots.len() > MAX_CONTEXT_DOTS);
            prop_assert!(dots.iter().all(|(it, _)| it.generation.stamp().to_bits() >> 56 == 0xff));
            prop_assert_eq!(CausalContext::encode(&dots), context);
        }

        #[test]
        fn a_malformed_fold_has_sorted_summands_within_its_size(context: Vec<u8>) {
            let summands = Fold { total: 0, expiry: None, writer: 0, version: 1, context: &context }.summands();
            prop_assert!(summands.is_sorted_by(|a, b| a.writer < b.writer));
            prop_assert!(summands.len() * WORD_BYTES <= context.len());
        }
    }
}

//! Fills datagrams with compressed write batches (rules W12a and W12b).
//!
//! The compressed size is known only afterwards, so the number of batches that fit is estimated from
//! the last ratio and corrected a few times. The work is linear in the size of the datagram.

use alloc::vec::Vec;

use crate::base::capability::has_compression;
use crate::base::codec;
use crate::base::memory_budget::MemoryBudget;
use crate::base::origin::Origin;
use crate::context::{Env, Members, Receiver, SharedBatch, add};
use crate::model::member_log::attribute::CAPABILITIES;
use crate::model::replica::Run;
use crate::wire::compression::{Lz4, decoded_limit};
use crate::wire::datagram::Encoder;
use crate::wire::message::Item;

/// Fewer bytes of writes repeat too little to be worth an attempt.
const MIN_INPUT_BYTES: usize = 512;
/// An attempt has failed unless it saves its input divided by this.
const MIN_SAVING_DIVISOR: usize = 8;
/// The most runs of the compressor for one datagram.
const MAX_ATTEMPTS: usize = 4;
/// The most datagrams that are sent without an attempt after repeated failures.
const MAX_BACKOFF_DATAGRAMS: u8 = 64;
/// The most bytes of an item's kind and length.
const ITEM_HEADER_BYTES: usize = 4;

/// Whether a process takes part in compression. One that has restarted may have other settings.
pub(crate) fn allows_compression(members: &Members, process: Origin) -> bool {
    let log = members.table.get(process.id).map(|record| record.log());
    let log = log.filter(|log| log.generation() == process.generation);
    log.and_then(|log| log.get(CAPABILITIES))
        .is_some_and(has_compression)
}

/// Whether a member lets others compress its writes. Its map log has a generation of its own.
fn writer_allows(members: &Members, batch: &Run<'_>) -> bool {
    let writer = members.table.get(batch.origin.id);
    writer
        .and_then(|it| it.log().get(CAPABILITIES))
        .is_some_and(has_compression)
}

/// The sizes of a compressed run of batches.
#[derive(Clone, Copy, Debug)]
struct Packed {
    batches: usize,
    input: usize,
    output: usize,
}

impl Packed {
    /// The input that fills `space` bytes at this ratio.
    fn capacity(self, space: usize) -> usize {
        let input = self.input.saturating_mul(space).checked_div(self.output);
        input.unwrap_or(0).min(decoded_limit(space))
    }

    const fn is_worthwhile(self) -> bool {
        self.input.saturating_sub(self.output) > self.input.div_euclid(MIN_SAVING_DIVISOR)
    }
}

/// The encoded batches that are candidates for one datagram.
#[derive(Debug, Default)]
struct Input {
    items: Vec<u8>,
    /// Where each batch ends in `items`.
    ends: Vec<usize>,
    /// The memory overhead of all batches at the receiver.
    overhead: usize,
}

impl Input {
    fn clear(&mut self) {
        self.items.clear();
        self.ends.clear();
        self.overhead = 0;
    }

    /// Adds a batch. Returns `false` if the receiver would refuse it (rules T13 and W12), in which
    /// case no other may follow.
    fn push(&mut self, batch: Run<'_>, space: usize) -> bool {
        codec::append(&mut self.items, &Item::MapRun(batch));
        self.overhead = self.overhead.saturating_add(batch.overhead());
        let len = self.items.len();
        let fits = len <= decoded_limit(space) && MemoryBudget::of(len).take(self.overhead);
        self.ends.extend(fits.then_some(len));
        fits
    }

    /// Whether the first `count` batches are the first ones of `batches`.
    fn matches<'a>(&self, count: usize, mut batches: impl Iterator<Item = Run<'a>>) -> bool {
        let rest = (0..count).try_fold(self.items.as_slice(), |items, _| {
            let (item, rest) = postcard::take_from_bytes::<Item<'_>>(items).ok()?;
            (item == Item::MapRun(batches.next()?)).then_some(rest)
        });
        rest.is_some()
    }
}

/// Compresses batches, and keeps the last result, because a relay sends it to several delegates.
#[derive(Debug, Default)]
pub(crate) struct Compressor {
    lz4: Lz4,
    input: Input,
    /// The output of the current attempt.
    attempt: Vec<u8>,
    /// The last result, and its sizes.
    payload: Vec<u8>,
    packed: Option<Packed>,
    /// The space that the last result has filled, if batches were left over.
    filled: Option<usize>,
    /// The datagrams to skip after the last failure, and how many of them remain.
    backoff: u8,
    skips: u8,
    /// Whether the last attempt had only one batch.
    was_single: bool,
    /// Whether the node has been given a key, and may not compress what it encrypts.
    pub(crate) is_stopped: bool,
    pub(crate) saved_bytes: u64,
}

impl Compressor {
    /// Writes the first of `batches` as one compressed item, and returns their number. `None` if
    /// this datagram is to be sent uncompressed.
    pub(crate) fn write<'a>(
        &mut self,
        env: &Env,
        members: &Members,
        to: Receiver,
        batches: impl Iterator<Item = Run<'a>> + Clone,
        encoder: &mut Encoder<'_>,
    ) -> Option<usize> {
        if self.is_backing_off(batches.clone()) {
            self.skips = self.skips.saturating_sub(1);
            return None;
        }
        if !self.should_try(env, members, batches.clone())
            || !allows_compression(members, members.locate(to)?.1?)
        {
            return None;
        }
        let space = encoder.remaining().checked_sub(ITEM_HEADER_BYTES)?;
        let packed = self.pack(members, batches, space)?;
        let before = encoder.len();
        encoder.item(&Item::Compressed(&self.payload)).then(|| {
            let written = encoder.len().saturating_sub(before);
            add(&mut self.saved_bytes, packed.input.saturating_sub(written));
            packed.batches
        })
    }

    /// Estimates how many bytes of batches like these fit one push. `None` if these do not fit, or
    /// would not be compressed.
    pub(crate) fn capacity(
        &mut self,
        env: &Env,
        members: &Members,
        held: &[SharedBatch],
    ) -> Option<usize> {
        let batches = held.iter().map(SharedBatch::batch);
        if self.is_backing_off(batches.clone()) || !self.should_try(env, members, batches.clone()) {
            return None;
        }
        let space = env.push_bytes().checked_sub(ITEM_HEADER_BYTES)?;
        let packed = self.pack(members, batches, space)?;
        // Small writes exhaust the receiver's memory budget before they fill the datagram.
        let excess = self.input.overhead.saturating_sub(packed.input);
        let affordable = packed
            .input
            .saturating_mul(MemoryBudget::of(0).left())
            .checked_div(excess);
        (packed.batches == held.len())
            .then(|| packed.capacity(space).min(affordable.unwrap_or(usize::MAX)))
    }

    /// A document that hardly compresses alone often compresses well beside another of its kind.
    fn is_backing_off<'a>(&self, mut batches: impl Iterator<Item = Run<'a>>) -> bool {
        self.skips > 0 && !(self.was_single && batches.nth(1).is_some())
    }

    fn should_try<'a>(
        &self,
        env: &Env,
        members: &Members,
        batches: impl Iterator<Item = Run<'a>>,
    ) -> bool {
        !self.is_stopped
            && env.config.allows_compression()
            && has_bytes(batches, MIN_INPUT_BYTES)
            && allows_compression(members, env.sender())
    }

    /// Makes `payload` hold as many of `batches` as fit `space`.
    fn pack<'a>(
        &mut self,
        members: &Members,
        batches: impl Iterator<Item = Run<'a>> + Clone,
        space: usize,
    ) -> Option<Packed> {
        let allowed = batches.clone().take_while(|it| writer_allows(members, it));
        // This says nothing about the other writers' data, so it is no reason to back off.
        if !has_bytes(allowed.clone(), MIN_INPUT_BYTES) {
            return None;
        }
        if let Some(last) = self.packed
            && last.output <= space
            && self.input.matches(last.batches, allowed.clone())
            && (self.filled == Some(space) || batches.clone().nth(last.batches).is_none())
        {
            return Some(last);
        }
        let estimate = self
            .packed
            .map_or(space.saturating_mul(2), |it| it.capacity(space));
        // A collector's full datagram must not be split because of a low estimate.
        let target = match has_bytes(batches.clone(), estimate.saturating_mul(2)) {
            true => estimate,
            false => decoded_limit(space),
        };
        self.packed = self.search(allowed, space, target);
        let next = self.packed.and_then(|it| batches.clone().nth(it.batches));
        self.filled = next.map(|_| space);
        // Ending a datagram early at each writer that takes no part would multiply the datagrams.
        if let Some(next) = next.filter(|it| !writer_allows(members, it)) {
            self.packed
                .take_if(|it| it.input.saturating_add(next.writes.len()) < space);
        }
        self.backoff = match self.packed {
            Some(_) => 0,
            None => self
                .backoff
                .saturating_mul(2)
                .clamp(1, MAX_BACKOFF_DATAGRAMS),
        };
        self.skips = self.backoff;
        self.was_single = batches.clone().nth(1).is_none();
        self.packed
    }

    /// Looks for the longest run of batches that fits `space`, starting with `target` bytes.
    fn search<'a>(
        &mut self,
        mut batches: impl Iterator<Item = Run<'a>>,
        space: usize,
        mut target: usize,
    ) -> Option<Packed> {
        self.input.clear();
        let (mut best, mut too_many, mut has_more) = (None::<Packed>, usize::MAX, true);
        for attempt in 1..=MAX_ATTEMPTS {
            if attempt == MAX_ATTEMPTS && best.is_none() {
                // The ratio is too uneven to estimate. This much fits at any ratio.
                target = space;
            }
            while has_more && self.input.items.len() < target {
                has_more = batches.next().is_some_and(|it| self.input.push(it, space));
            }
            let count = self.input.ends.partition_point(|end| *end <= target).max(1);
            if count >= too_many || best.is_some_and(|it| count <= it.batches) {
                break;
            }
            let input = *self.input.ends.get(count.checked_sub(1)?)?;
            self.lz4
                .compress(self.input.items.get(..input)?, &mut self.attempt)?;
            let packed = Packed {
                batches: count,
                input,
                output: self.attempt.len(),
            };
            if !packed.is_worthwhile() {
                break;
            }
            target = packed.capacity(space);
            if packed.output > space {
                too_many = count;
            } else {
                core::mem::swap(&mut self.payload, &mut self.attempt);
                best = Some(packed);
            }
        }
        best
    }
}

/// Whether the writes of these batches take at least `bytes`.
fn has_bytes<'a>(mut batches: impl Iterator<Item = Run<'a>>, mut bytes: usize) -> bool {
    batches.any(|batch| {
        bytes = bytes.saturating_sub(batch.writes.len());
        bytes == 0
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::capability::with_compression;
    use crate::protocol::testing::{context, generation};

    #[test]
    fn a_cached_result_is_not_reused_after_any_of_its_writers_withdraws_consent() {
        let mut context = context(|_| ());
        let writers = [2, 3].map(|number| context.learn(number));
        let advertise = |members: &mut Members, id, set: [u8; 3]| {
            (members.table).change_log(id, |log| log.write(0, CAPABILITIES, Some(&set)));
        };
        let mut writes = Vec::new();
        codec::append(&mut writes, &codec::Bytes(&[0; 900]));
        let batches = writers.map(|id| Run {
            origin: Origin {
                id,
                generation: generation(),
            },
            after: 0,
            upto: 1,
            writes: &writes,
        });
        let mut compressor = Compressor::default();
        let mut pack = |members: &Members| {
            (compressor.pack(members, batches.into_iter(), 1200)).map(|it| it.batches)
        };

        for id in writers {
            advertise(&mut context.members, id, with_compression([0; 3]));
        }
        assert_eq!(pack(&context.members), Some(2));
        advertise(&mut context.members, writers[1], [0; 3]);
        assert_eq!(pack(&context.members), Some(1));
    }
}

//! Pushed write batches.
//!
//! A batch (`Run`) covers the versions `(after, upto]` of one origin and contains all of them, even
//! dead ones. A replica may therefore apply its writes one by one, advancing its frontier, if
//! - its frontier is at least `after`, and
//! - each write's context is covered by the replica's frontiers or by the batch itself.
//!
//! The replica stops at the first write whose context is not covered. It does not defer the whole
//! batch, because two batches may each contain a write that depends on the other batch.
//!
//! The remainder is *early*, and is buffered among the [recent batches](super::recent_batches).

use alloc::vec::Vec;

use postcard::take_from_bytes;
use serde::{Deserialize, Serialize};

use super::map::Map;
use super::overhead;
use super::unpushed::UnpushedWrite;
use super::write::{CausalContext, Write};
use crate::base::codec;
use crate::base::memory_budget::MemoryBudget;
use crate::base::origin::Origin;

/// A batch of consecutive writes from one writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run<'a> {
    /// The node and generation that made the writes.
    pub origin: Origin,
    /// The version before the first write.
    pub after: u64,
    /// The version of the last write.
    pub upto: u64,
    /// The length-prefixed writes, in version order.
    #[serde(serialize_with = "codec::bytes")]
    pub writes: &'a [u8],
}

impl<'a> Run<'a> {
    /// Iterates over the encoded writes. Stops early at malformed bytes.
    pub fn writes(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let mut rest = self.writes;
        core::iter::from_fn(move || {
            if rest.is_empty() {
                return None;
            }
            let (write, after): (&[u8], _) = take_from_bytes(rest).ok()?;
            rest = after;
            Some(write)
        })
    }

    /// The memory overhead of applying the batch, in bytes.
    #[must_use]
    pub fn overhead(&self) -> usize {
        self.writes()
            .map(|bytes| overhead::of_write(Write::decode(bytes).as_ref()))
            .fold(overhead::LOG_OVERHEAD_BYTES, usize::saturating_add)
    }

    /// Whether the batch consists of valid writes with ascending versions in `(after, upto]`, ends
    /// at `upto`, and has no trailing bytes.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let mut last = self.after;
        let mut read = 0_usize;
        for bytes in self.writes() {
            let Some(write) = Write::decode(bytes) else {
                return false;
            };
            if write.version <= last || write.version > self.upto {
                return false;
            }
            last = write.version;
            let prefix = if bytes.len() < 128 { 1 } else { 2 };
            read = read.saturating_add(bytes.len()).saturating_add(prefix);
        }
        read == self.writes.len() && last == self.upto && self.after < self.upto
    }
}

/// The result of applying a pushed batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pushed {
    /// The batch was applied.
    Applied,
    /// The replica already knew every write of the batch.
    Known,
    /// All or part of it cannot be applied yet: the replica lacks this version, which precedes the
    /// batch or is in the next write's causal context.
    Early(Origin, u64),
    /// The batch is rejected: its writer is unknown, and so old that its log may have been pruned
    /// and forgotten.
    Refused,
    /// The batch has this replica's node id and generation, but another process wrote it. The
    /// replica must open a new log.
    Own,
}

impl Map {
    /// Whether there are local writes to push.
    #[must_use]
    pub fn has_unpushed(&self) -> bool {
        !self.unpushed.writes.is_empty()
    }

    /// The number of local writes that were not pushed, because the queue overflowed or a write was
    /// larger than a datagram.
    #[must_use]
    pub const fn skipped_pushes(&self) -> u64 {
        self.unpushed.skipped
    }

    /// Clears the push queue. Peers get those writes through anti-entropy.
    pub fn drop_unpushed(&mut self) {
        self.unpushed.writes.clear();
    }

    /// Encodes the next batch into `buffer`: at most `target_bytes` bytes of writes, or a single
    /// write of at most `max_bytes` bytes. `None` if the queue is empty, or if the next write is
    /// too large, in which case the queue is left to anti-entropy.
    pub fn poll_push<'b>(
        &mut self,
        target_bytes: usize,
        max_bytes: usize,
        buffer: &'b mut Vec<u8>,
    ) -> Option<Run<'b>> {
        buffer.clear();
        let first = self.unpushed.writes.front()?.0;
        let after = first.saturating_sub(1);
        let mut upto = after;
        let mut len = 0;
        let mut overhead_bytes = overhead::LOG_OVERHEAD_BYTES;
        for (version, write) in &self.unpushed.writes {
            let bytes: &[u8] = match write {
                UnpushedWrite::Dead(bytes) => bytes,
                UnpushedWrite::Held(slot) => match self.slab.get(*slot) {
                    Some(held) => &held.bytes,
                    None => break,
                },
            };
            debug_assert_eq!(
                Write::decode(bytes).map(|write| write.version),
                Some(*version)
            );
            codec::append(buffer, &bytes);
            overhead_bytes =
                overhead_bytes.saturating_add(overhead::of_write(Write::decode(bytes).as_ref()));
            let limit = if len == 0 { max_bytes } else { target_bytes };
            if buffer.len() > limit || overhead_bytes > MemoryBudget::of(buffer.len()).left() {
                break;
            }
            (upto, len) = (*version, buffer.len());
        }
        if upto == after {
            self.unpushed.skip();
            return None;
        }
        self.unpushed.writes.drain(
            ..self
                .unpushed
                .writes
                .partition_point(|(version, _)| *version <= upto),
        );
        buffer.truncate(len);
        Some(Run {
            origin: self.own,
            after,
            upto,
            writes: buffer,
        })
    }

    /// Applies a valid batch up to the first write with an unknown dependency.
    pub fn apply_push(&mut self, batch: &Run<'_>) -> Pushed {
        let known = self.known(batch.origin);
        if batch.upto <= known {
            return Pushed::Known;
        }
        if self.is_busy() {
            // Remote frontiers must not advance during a merge. Waiting for its own last version
            // keeps the batch buffered without triggering a repair request.
            return Pushed::Early(batch.origin, batch.upto);
        }
        if self.rejects_origin(batch.origin) {
            return Pushed::Refused;
        }
        if batch.origin == self.own {
            return Pushed::Own;
        }
        if batch.after > known {
            return Pushed::Early(batch.origin, batch.after);
        }
        let mut writes = batch
            .writes()
            .filter_map(|bytes| Some((Write::decode(bytes)?, bytes)))
            .skip_while(|(write, _)| write.version <= known)
            .peekable();
        let first = writes.peek();
        if let Some((origin, version)) =
            first.and_then(|(write, _)| self.lacks_context_of(batch.origin, write))
        {
            return Pushed::Early(origin, version);
        }
        let Some(log) = self.open(batch.origin) else {
            return Pushed::Refused;
        };
        let (mut applied, mut pushed) = (known, Pushed::Applied);
        for (write, bytes) in writes {
            if let Some((origin, version)) = self.lacks_context_of(batch.origin, &write) {
                pushed = Pushed::Early(origin, version);
                break;
            }
            self.merged = self.merged.saturating_add(1);
            self.insert(log, bytes.into());
            applied = write.version;
        }
        debug_assert!(pushed != Pushed::Applied || applied == batch.upto);
        self.raise(log, applied);
        pushed
    }

    /// Whether this replica has a log for every writer that the batch's causal contexts name.
    pub(super) fn has_logs_in_contexts(&self, batch: &Run<'_>) -> bool {
        batch.writes().filter_map(Write::decode).all(|write| {
            let mut dots = CausalContext(write.context).into_iter();
            dots.all(|(origin, _)| self.logs.slot(origin).is_some())
        })
    }

    /// Returns a write that this one depends on and the replica has not seen, if any. Earlier
    /// versions from the same writer arrive in the same batch and do not count.
    fn lacks_context_of(&self, origin: Origin, write: &Write<'_>) -> Option<(Origin, u64)> {
        let is_in_batch = |(other, version)| other == origin && version < write.version;
        CausalContext(write.context).into_iter().find(|dot| {
            let (other, version) = *dot;
            self.known(other) < version && !self.rejects_origin(other) && !is_in_batch(*dot)
        })
    }
}

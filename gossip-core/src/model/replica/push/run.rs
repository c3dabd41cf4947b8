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
//! The writes of an atomic batch, which share a stamp, count as one: a `Run` contains all of them
//! or none, and so does the part that a replica applies (rule M24a).
//!
//! The remainder is *early*, and is buffered among the [recent batches](super::recent_batches).

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::unpushed::BatchStamp;
use crate::base::codec;
use crate::base::origin::Origin;
use crate::model::replica::map::Map;
use crate::model::replica::overhead;
use crate::model::replica::write::Write;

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
        let mut reader = codec::Reader::new(self.writes);
        core::iter::from_fn(move || reader.bytes())
    }

    /// Iterates over the writes of a [valid](Self::is_valid) batch, each with its encoding.
    pub(crate) fn parsed(&self) -> impl Iterator<Item = (Write<'a>, &'a [u8])> + use<'a> {
        (self.writes()).filter_map(|bytes| Some((Write::parse(bytes)?, bytes)))
    }

    /// The memory overhead of applying the batch, in bytes.
    #[must_use]
    pub(crate) fn overhead(&self) -> usize {
        self.writes()
            .map(|bytes| overhead::of_write(Write::parse(bytes).as_ref()))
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
    /// and forgotten, or its log has forked.
    Refused,
    /// The batch has this replica's node id and generation, but another process wrote it. The
    /// replica must open a new log.
    Own,
}

impl Map {
    /// Whether there are local writes to push.
    #[must_use]
    pub(crate) fn has_unpushed(&self) -> bool {
        !self.unpushed.is_empty()
    }

    /// The number of local writes that were not pushed, because the queue overflowed or a write or
    /// atomic batch did not fit a datagram.
    #[must_use]
    pub const fn skipped_pushes(&self) -> u64 {
        self.unpushed.skipped()
    }

    /// Returns the size of the local writes since the last call, without those too large to push.
    pub(crate) fn take_written_bytes(&mut self) -> usize {
        core::mem::take(&mut self.unpushed.written_bytes)
    }

    /// Clears the push queue. Peers get those writes through anti-entropy.
    pub fn drop_unpushed(&mut self) {
        self.unpushed.clear();
    }

    /// Clears the push queue, and counts its writes as skipped, so that they are offered.
    pub(crate) fn skip_unpushed(&mut self) {
        self.unpushed.skip(usize::MAX);
    }

    /// Sets the number of writes at which the push queue overflows. It is at least 4,096.
    pub(crate) const fn limit_unpushed(&mut self, writes: usize) {
        self.unpushed.set_limit(writes);
    }

    /// Encodes the next batch into `buffer`: at most `target_bytes` bytes of writes, or a single
    /// write or atomic batch of at most `max_bytes` bytes. Larger ones are skipped and left to
    /// anti-entropy. `None` if the queue is empty.
    pub fn poll_push<'b>(
        &mut self,
        target_bytes: usize,
        max_bytes: usize,
        buffer: &'b mut Vec<u8>,
    ) -> Option<Run<'b>> {
        let (after, upto) =
            (self.unpushed).take_batch(&self.writes, target_bytes, max_bytes, buffer)?;
        Some(Run {
            origin: self.own,
            after,
            upto,
            writes: buffer,
        })
    }

    /// Applies a valid batch up to the first write or atomic batch with an unknown dependency.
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
        if self.rejects_origin(batch.origin) || self.refuses_pushes_of(batch.origin) {
            return Pushed::Refused;
        }
        if batch.origin == self.own {
            return Pushed::Own;
        }
        if batch.after > known {
            return Pushed::Early(batch.origin, batch.after);
        }
        let mut writes = batch
            .parsed()
            .skip_while(|(write, _)| write.version <= known)
            .peekable();
        let mut unit: SmallVec<&[u8], 8> = SmallVec::new();
        let (mut applied, mut pushed) = (None, Pushed::Applied);
        while let Some((write, bytes)) = writes.next() {
            if let Some((origin, version)) = self.lacks_context_of(batch.origin, &write) {
                pushed = Pushed::Early(origin, version);
                break;
            }
            unit.push(bytes);
            let stamp = BatchStamp::of(&write);
            if (writes.peek()).is_some_and(|(next, _)| BatchStamp::of(next).continues(stamp)) {
                continue;
            }
            let log = applied.map(|(log, _)| log);
            let Some(log) = log.or_else(|| self.open(batch.origin)) else {
                return Pushed::Refused;
            };
            self.count_batch(unit.len());
            for bytes in unit.drain(..) {
                self.count_merged(1);
                self.insert(log, bytes.into());
            }
            applied = Some((log, write));
        }
        if let Some((log, write)) = applied {
            let version = write.version;
            debug_assert!(pushed != Pushed::Applied || version == batch.upto);
            self.raise(log, version);
            self.logs.set_tip(log, write.fingerprint());
        }
        pushed
    }

    /// Whether this replica has a log for every writer that the batch's causal contexts name.
    pub(super) fn has_logs_in_contexts(&self, batch: &Run<'_>) -> bool {
        batch.parsed().all(|(write, _)| {
            let mut dots = write.replaced();
            dots.all(|(origin, _)| self.logs.slot(origin).is_some())
        })
    }

    /// Returns a write that this one depends on and the replica has not seen, if any. Earlier
    /// versions from the same writer arrive in the same batch and do not count.
    fn lacks_context_of(&self, origin: Origin, write: &Write<'_>) -> Option<(Origin, u64)> {
        let is_in_batch = |(other, version)| other == origin && version < write.version;
        write.replaced().find(|dot| {
            let (other, version) = *dot;
            self.known(other) < version && !self.rejects_origin(other) && !is_in_batch(*dot)
        })
    }
}

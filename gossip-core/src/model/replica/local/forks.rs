//! Detects that a log has forked (rule M28).
//!
//! A process that is reverted to a memory snapshot writes the same versions again, and has no local
//! means to notice that. Its peers therefore describe its log to it, and it compares that with its
//! [history](super::history).

use serde::{Deserialize, Serialize};

use super::history::Mismatch;
use super::own_log::{OwnLog, Rewrite};
use crate::base::fingerprint::{CHECKS_LOGS, Fingerprint};
use crate::base::fixed;
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use crate::model::replica::map::Map;
use crate::model::replica::push::run::Run;
use crate::model::replica::section::is_reserved;
use crate::model::replica::storage::logs::OriginLog;
use crate::model::replica::write::Write;

/// The bytes of a value that its write's fingerprint covers.
const FINGERPRINTED_VALUE_BYTES: usize = 32;

/// The reports of another checksum after which one peer suffices. That peer may itself have been
/// reverted, and gets this long to repair its own log first.
const MAX_MISMATCHES: u8 = 4;

/// The time within which the reports of two peers corroborate each other.
const MISMATCH_WINDOW_MS: u64 = 600_000;

/// No process makes this many writes: it would take nine years at a million per second.
const UNREACHABLE_VERSION: u64 = 1 << 48;

/// What a replica holds of a log, for the log's writer to compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LogCheck {
    /// The generation of the log.
    #[serde(with = "fixed")]
    pub generation: Generation,
    /// The latest known version.
    pub frontier: u64,
    /// The fingerprint of that version, or 0 if the replica has not seen its write.
    #[serde(with = "postcard::fixint::le")]
    pub tip: u32,
    /// The checksum of the log's permanent values. `None` while the replica is busy.
    pub checksum: Option<[u8; 4]>,
}

impl Write<'_> {
    /// A hash of the fields that neither expiry nor pruning changes.
    pub(crate) fn fingerprint(&self) -> u32 {
        let value = self.value.filter(|_| self.lifetime.is_none());
        let value = value.unwrap_or_default();
        Fingerprint::default()
            .number(self.version)
            .number(self.stamp.to_bits())
            .bytes(self.key)
            .bytes(value.get(..FINGERPRINTED_VALUE_BYTES).unwrap_or(value))
            .finish()
    }

    /// What the write adds to its log's checksum. Each replica frees tombstones, expired values and
    /// member state by itself, so those add nothing.
    pub(crate) fn checksum_term(&self) -> u32 {
        match CHECKS_LOGS && self.dies_at().is_none() && !is_reserved(self.key) {
            true => self.fingerprint(),
            false => 0,
        }
    }
}

impl Map {
    /// The logs of one node, oldest first.
    pub fn logs_of(&self, id: NodeId) -> impl Iterator<Item = Origin> {
        let generation = Generation::ZERO;
        (self.origins_after(Some(Origin { id, generation }))).take_while(move |log| log.id == id)
    }

    /// Describes a log for its writer.
    #[must_use]
    pub fn check_of(&self, origin: Origin) -> LogCheck {
        let [tip, checksum] = (self.logs.get(origin)).map_or([0; 2], OriginLog::fingerprints);
        LogCheck {
            generation: origin.generation,
            frontier: self.known(origin),
            tip,
            checksum: (!self.is_busy()).then_some(checksum.to_le_bytes()),
        }
    }

    /// The oldest log of this process that may have forked, with its last confirmed version.
    #[must_use]
    pub fn unconfirmed_log(&self) -> Option<(Origin, u64)> {
        let open = self.history.tails.iter().filter(|(_, it)| !it.is_settled);
        open.map(|(log, tail)| (*log, tail.confirmed))
            .find(|(log, confirmed)| *confirmed < self.frontier(*log))
    }

    /// Compares the end of one of this node's logs with a peer's. Unless the result is
    /// [`OwnLog::Sound`], the caller must pass it to [`reopen`](Self::reopen).
    pub fn on_check(&mut self, check: LogCheck) -> OwnLog {
        let origin = self.own_log_of(check);
        if self.retiring.is_some() || self.rejects_origin(origin) {
            return OwnLog::Sound;
        }
        self.unconfirm_if_forged(origin, check.frontier);
        let (known, is_closed) = (self.known(origin), origin != self.own);
        let mut is_match = false;
        if let Some(tail) = self.tail_mut(origin)
            && (!tail.is_settled || tail.checked == Some(known))
        {
            let written = tail.fingerprint(check.frontier).filter(|_| check.tip != 0);
            if check.frontier > known || written.is_some_and(|it| it != check.tip) {
                self.history.pending = Some((origin, Rewrite::Forked(tail.confirmed)));
                return OwnLog::Contested;
            }
            (is_match, tail.is_settled) = (written.is_some(), is_closed);
            tail.checked = Some(known);
        }
        self.on_peer_frontier(origin, check.frontier);
        if is_match {
            self.confirm(origin);
        }
        OwnLog::Sound
    }

    /// Compares the values in one of this node's logs with those of a peer that has the same digest.
    /// The result is as for [`on_check`](Self::on_check).
    pub fn on_checksum(&mut self, peer: NodeId, check: LogCheck) -> OwnLog {
        let origin = self.own_log_of(check);
        let checksums = self.check_of(origin).checksum.zip(check.checksum);
        let Some((ours, theirs)) = checksums.filter(|_| self.frontier(origin) > 0) else {
            return OwnLog::Sound;
        };
        let (mismatches, at) = (&mut self.history.mismatches, self.wall);
        if ours == theirs {
            mismatches.retain(|it| (it.peer, it.log) != (peer, origin));
            return OwnLog::Sound;
        }
        let last = mismatches.iter().find(|it| it.log == origin);
        let reports = last.map_or(0, |it| it.reports).saturating_add(1);
        let is_corroborated = last.is_some_and(|it| {
            it.peer != peer && at.as_millis().abs_diff(it.at.as_millis()) <= MISMATCH_WINDOW_MS
        });
        if !is_corroborated && reports < MAX_MISMATCHES {
            mismatches.retain(|it| it.log != origin && self.logs.slot(it.log).is_some());
            mismatches.push(Mismatch {
                log: origin,
                reports,
                peer,
                at,
            });
            return OwnLog::Sound;
        }
        mismatches.clear();
        self.history.pending = Some((origin, Rewrite::Diverged));
        OwnLog::Contested
    }

    /// Makes the next repair move a whole log, if a peer's frontier of it cannot be another branch.
    /// That peer may have dropped the confirmed writes too, although nothing has replaced them.
    pub(in crate::model::replica) fn unconfirm_if_forged(&mut self, log: Origin, frontier: u64) {
        let is_forged = frontier >= UNREACHABLE_VERSION && frontier > self.known(log);
        if let Some(tail) = self.tail_mut(log).filter(|_| is_forged) {
            tail.confirmed = 0;
            tail.bases.clear();
        }
    }

    const fn own_log_of(&self, check: LogCheck) -> Origin {
        Origin {
            id: self.own.id,
            generation: check.generation,
        }
    }

    /// Whether a pushed batch is the first to have another write at its log's frontier than this
    /// replica has seen. If so, only a delta can extend that log.
    pub(crate) fn disputes(&mut self, batch: &Run<'_>) -> bool {
        let Some(log) = self.logs.get(batch.origin).filter(|_| CHECKS_LOGS) else {
            return false;
        };
        let ([tip, _], end) = (log.fingerprints(), (log.origin, log.frontier));
        let differs = |write: Write<'_>| write.version == end.1 && write.fingerprint() != tip;
        tip != 0
            && (batch.after < end.1 && end.1 <= batch.upto)
            && batch.parsed().any(|(write, _)| differs(write))
            && self.history.disputed.replace(end) != Some(end)
    }

    /// This node's log that has forked last.
    #[must_use]
    pub const fn forked_log(&self) -> Option<Origin> {
        self.history.forked
    }

    /// Whether a batch could join two branches of a log.
    pub(in crate::model::replica) fn refuses_pushes_of(&self, origin: Origin) -> bool {
        let is_disputed = |(log, upto)| log == origin && upto == self.frontier(origin);
        CHECKS_LOGS
            && (self.history.forked == Some(origin)
                || self.history.disputed.is_some_and(is_disputed))
    }
}

//! Live sets: the live versions of every origin.
//!
//! A replica whose frontier is below a peer's GC watermark has missed tombstones that the peer has
//! collected. The peer therefore lists the live versions, and the replica drops every write that
//! the peer knew of and did not list.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::chunk::{DeltaPiece, LiveSegment};
use super::died::DeadRun;
use crate::base::codec;
use crate::base::origin::Origin;
use crate::model::replica::budget::{Budget, LOOKUP_COST};
use crate::model::replica::storage::paged::Paged;

/// The maximum size of a segment's runs, in bytes. With its headers, a segment fits any datagram.
const MAX_LIVE_SEGMENT_BYTES: usize = 200;

/// The maximum encoded size of a run: two varints.
const MAX_VERSION_RUN_BYTES: usize = 20;

/// An owned part of the list of versions that a replica still holds, waiting to be sent or applied.
#[derive(Clone, Debug)]
pub(crate) struct LiveSetPart {
    origin: Origin,
    after: u64,
    upto: u64,
    /// The run-length encoded versions, as in a [`LiveSegment`].
    runs: Vec<u8>,
    kind: LivePartKind,
}

/// What a part of a replica's list of live versions says about the versions that it covers.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LivePartKind {
    /// Exactly the versions in the runs are live.
    Live,
    /// The listed versions have been dropped since the list of live versions was built.
    Died,
    /// The writer's log has been removed, so all its versions up to `upto` are dead. There are no
    /// runs.
    Pruned,
}

impl LiveSetPart {
    pub(crate) fn new(segment: &LiveSegment<'_>, kind: LivePartKind) -> Self {
        Self {
            origin: segment.origin,
            after: segment.after,
            upto: segment.upto,
            runs: segment.runs.to_vec(),
            kind,
        }
    }

    pub(crate) const fn pruned(origin: Origin, upto: u64) -> Self {
        Self {
            origin,
            after: 0,
            upto,
            runs: Vec::new(),
            kind: LivePartKind::Pruned,
        }
    }

    fn segment(&self) -> LiveSegment<'_> {
        LiveSegment {
            origin: self.origin,
            after: self.after,
            upto: self.upto,
            runs: &self.runs,
        }
    }

    /// The part's wire form.
    pub(super) fn piece(&self) -> DeltaPiece<'_> {
        let (origin, upto) = (self.origin, self.upto);
        match self.kind {
            LivePartKind::Live => DeltaPiece::Live(self.segment()),
            LivePartKind::Died => DeltaPiece::Died(self.segment()),
            LivePartKind::Pruned => DeltaPiece::Pruned { origin, upto },
        }
    }

    /// The approximate memory usage, in bytes.
    pub(crate) fn size(&self) -> usize {
        size_of::<Self>().saturating_add(self.runs.len())
    }
}

/// Appends parts that list the writes dropped since the list of live versions was built.
pub(super) fn push_died(parts: &mut Paged<LiveSetPart>, died: impl Iterator<Item = DeadRun>) {
    let mut died: Vec<DeadRun> = died.collect();
    died.sort_unstable();
    for runs in died.chunk_by(|one, other| one.origin == other.origin) {
        if let Some(latest) = runs.iter().max_by_key(|run| run.last) {
            let mut writer = SegmentWriter::new(latest.origin, latest.last, LivePartKind::Died);
            for run in runs {
                writer.push_run(parts, run.first, run.last);
            }
            writer.finish(parts);
        }
    }
}

/// A run-length encoder for the versions of one log.
#[derive(Clone, Debug)]
pub(crate) struct SegmentWriter {
    /// The unfinished segment. Its `upto` is the end of the whole range, which only the final
    /// segment keeps.
    part: LiveSetPart,
    /// The last version that is encoded.
    encoded: u64,
    /// The first and last version of the run that is not encoded yet.
    run: Option<(u64, u64)>,
}

impl SegmentWriter {
    /// An encoder for versions in `1..=upto`.
    pub(crate) fn new(origin: Origin, upto: u64, kind: LivePartKind) -> Self {
        Self {
            part: LiveSetPart {
                kind,
                ..LiveSetPart::pruned(origin, upto)
            },
            encoded: 0,
            run: None,
        }
    }

    pub(crate) const fn origin(&self) -> Origin {
        self.part.origin
    }

    /// Adds a version. Versions must be ascending; those above `upto` are ignored.
    pub(crate) fn push(&mut self, parts: &mut Paged<LiveSetPart>, version: u64) {
        if version <= self.part.upto {
            self.push_run(parts, version, version);
        }
    }

    /// Adds the versions `first..=last`. Runs must ascend by `first`, and may overlap.
    fn push_run(&mut self, parts: &mut Paged<LiveSetPart>, first: u64, last: u64) {
        match &mut self.run {
            Some((_, end)) if first <= end.saturating_add(1) => *end = last.max(*end),
            _ => {
                self.end_run(parts);
                self.run = Some((first, last));
            }
        }
    }

    fn end_run(&mut self, parts: &mut Paged<LiveSetPart>) {
        let Some((first, last)) = self.run.take() else {
            return;
        };
        let skipped = first.saturating_sub(self.encoded).saturating_sub(1);
        let included = last.saturating_sub(first).saturating_add(1);
        codec::append(&mut self.part.runs, &(skipped, included));
        self.encoded = last;
        if self.part.runs.len() > MAX_LIVE_SEGMENT_BYTES.saturating_sub(MAX_VERSION_RUN_BYTES) {
            parts.push(LiveSetPart {
                upto: last,
                runs: core::mem::take(&mut self.part.runs),
                ..self.part
            });
            self.part.after = last;
        }
    }

    pub(crate) fn finish(mut self, parts: &mut Paged<LiveSetPart>) {
        self.end_run(parts);
        parts.push(self.part);
    }
}

/// A peer's list of the versions that it still holds, indexed for lookups.
#[derive(Clone, Debug, Default)]
pub(crate) struct LiveSet {
    origins: BTreeMap<Origin, LiveVersions>,
    /// The versions that the sender has dropped since it built the list.
    died: BTreeMap<Origin, VersionRuns>,
    /// The writers whose logs the sender has removed, each with the version up to which its writes
    /// are dead.
    pruned: BTreeMap<Origin, u64>,
}

/// The live versions of one writer.
#[derive(Clone, Debug, Default)]
struct LiveVersions {
    /// The last version that the sender knew.
    upto: u64,
    live: VersionRuns,
}

/// A set of one writer's versions, as a map from the first to the last version of each run.
#[derive(Clone, Debug, Default)]
struct VersionRuns(BTreeMap<u64, u64>);

impl VersionRuns {
    fn contains(&self, version: u64) -> bool {
        let run = self.0.range(..=version).next_back();
        run.is_some_and(|(_, last)| version <= *last)
    }

    /// Adds a run, merging it with those that it overlaps. Forged segments may overlap.
    fn insert(&mut self, (mut first, mut last): (u64, u64)) {
        if last < first {
            return;
        }
        while let Some((&start, &end)) = self.0.range(..=last).next_back()
            && end >= first
        {
            self.0.remove(&start);
            (first, last) = (first.min(start), last.max(end));
        }
        self.0.insert(first, last);
    }

    /// Frees runs. Returns whether all are freed.
    fn free(&mut self, budget: &mut Budget) -> bool {
        budget.free(|| self.0.pop_first())
    }
}

impl LiveSet {
    /// Adds one received part of the peer's list to the index.
    pub(crate) fn add(&mut self, part: &LiveSetPart, budget: &mut Budget) {
        budget.spend(LOOKUP_COST);
        let runs = match part.kind {
            LivePartKind::Live => {
                let versions = self.origins.entry(part.origin).or_default();
                versions.upto = versions.upto.max(part.upto);
                &mut versions.live
            }
            LivePartKind::Died => self.died.entry(part.origin).or_default(),
            LivePartKind::Pruned => {
                self.pruned.insert(part.origin, part.upto);
                return;
            }
        };
        for run in part.segment().runs() {
            budget.spend(LOOKUP_COST);
            runs.insert(run);
        }
    }

    /// Frees the version ranges within `budget`; there may be one per write. Returns whether all
    /// are freed.
    pub(crate) fn free(&mut self, budget: &mut Budget) -> bool {
        let live = self.origins.values_mut().map(|log| &mut log.live);
        live.chain(self.died.values_mut())
            .all(|runs| runs.free(budget))
    }

    /// Whether the sender has a log of this writer.
    pub(crate) fn has_log(&self, origin: Origin) -> bool {
        self.origins.contains_key(&origin)
    }

    /// The last version of a writer's log that the sender has removed, or 0 if it has no such
    /// record.
    pub(super) fn pruned_upto(&self, origin: Origin) -> u64 {
        self.pruned.get(&origin).copied().unwrap_or(0)
    }

    /// The highest version of a writer that the sender knows, live or dead.
    pub(crate) fn known(&self, origin: Origin) -> u64 {
        let log = self.origins.get(&origin).map_or(0, |log| log.upto);
        let died = self
            .died
            .get(&origin)
            .and_then(|died| died.0.last_key_value());
        let died = died.map_or(0, |(_, last)| *last);
        log.max(died).max(self.pruned_upto(origin))
    }

    /// The writers whose logs the sender has removed, each with its last known version.
    pub(crate) fn pruned_origins(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.pruned.iter().map(|(origin, upto)| (*origin, *upto))
    }

    /// Whether the sender has seen this write and no longer holds it.
    pub(crate) fn is_dead(&self, origin: Origin, version: u64) -> bool {
        let died = self.died.get(&origin);
        if died.is_some_and(|died| died.contains(version)) {
            return true;
        }
        match self.origins.get(&origin) {
            Some(log) => version <= log.upto && !log.live.contains(version),
            None => version <= self.pruned_upto(origin),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hlc::Stamp;
    use crate::base::identity::{Generation, NodeId};
    use alloc::collections::BTreeSet;
    use proptest::prelude::*;

    fn origin(id: u64) -> Origin {
        Origin {
            id: NodeId::from_u64(id),
            generation: Generation::new(Stamp::from_bits(1)),
        }
    }

    fn indexed(parts: &Paged<LiveSetPart>) -> LiveSet {
        let mut set = LiveSet::default();
        for part in parts.iter_from(0) {
            set.add(part, &mut Budget::new(1));
        }
        set
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn a_live_set_classifies_every_version(
            live in proptest::collection::btree_set(1..3000_u64, 0..1000),
            beyond in 0..10_u64,
            died in proptest::collection::vec((1..3020_u64, 0..20_u64), 0..200),
        ) {
            let frontier = live.last().copied().unwrap_or(0) + beyond;
            let mut parts = Paged::new();
            let mut writer = SegmentWriter::new(origin(1), frontier, LivePartKind::Live);
            for version in &live {
                writer.push(&mut parts, *version);
            }
            writer.finish(&mut parts);
            prop_assert!(parts.iter_from(0).all(|part| part.size() <= size_of::<LiveSetPart>() + MAX_LIVE_SEGMENT_BYTES));
            parts.push(LiveSetPart::pruned(origin(2), 7));
            let set = indexed(&parts);
            let dead: BTreeSet<u64> = (1..=frontier + 5)
                .filter(|version| set.is_dead(origin(1), *version))
                .collect();
            let expected: BTreeSet<u64> = (1..=frontier).filter(|v| !live.contains(v)).collect();
            prop_assert_eq!(&dead, &expected);
            let run = |&(first, more)| DeadRun { origin: origin(1), first, last: first + more };
            push_died(&mut parts, died.iter().map(run));
            let later = indexed(&parts);
            let dead: BTreeSet<u64> = (1..=frontier + 5)
                .filter(|version| later.is_dead(origin(1), *version))
                .collect();
            let died = died.into_iter().flat_map(|(first, more)| first..=first + more);
            let died = died.filter(|version| *version <= frontier + 5);
            prop_assert_eq!(dead, expected.into_iter().chain(died).collect::<BTreeSet<u64>>());
            prop_assert!(set.is_dead(origin(2), 7) && !set.is_dead(origin(2), 8));
            prop_assert_eq!((set.known(origin(1)), set.known(origin(2))), (frontier, 7));
        }
    }
}

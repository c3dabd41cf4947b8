//! Deltas that end at an earlier state of their sender, and the journal behind them (rule M6e).

use alloc::collections::BTreeMap;
use core::assert_matches;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use super::*;
use crate::model::replica::storage::journal::MAX_JOURNAL_BYTES;

struct Source {
    map: Map,
    sender: DeltaSender,
}

impl Source {
    /// A replica with a checkpoint after each of its values, which have 100 bytes.
    fn with_keys(keys: u64) -> Self {
        let (map, sender) = (map(1), DeltaSender::default());
        let mut source = Self { map, sender };
        for n in 0..keys {
            source.write(n, 100);
            source.checkpoint();
        }
        source
    }

    fn write(&mut self, key: u64, bytes: usize) {
        let time = 10 + self.map.latest_position();
        put(&mut self.map, time, &key.to_string(), &"v".repeat(bytes));
    }

    fn checkpoint(&mut self) {
        self.sender.checkpoint(&mut self.map, 1, usize::MAX);
    }

    fn answer(&mut self, to: &Map, pull: Pull, step_bytes: usize) -> Option<(Origin, u32)> {
        let mut vector = vec![VectorItem::Complete(None, None)];
        vector.extend(to.frontiers_after(None));
        let reply = (self.sender).on_pull(&self.map, to.own(), &pull, vector.into_iter());
        let session = (to.own(), reply.serve?);
        self.sender.allow_step(session, step_bytes);
        Some(session)
    }

    fn chunk(&mut self, session: (Origin, u32)) -> Option<Vec<u8>> {
        let mut buffer = [0; 250];
        let (len, _) = (self.sender).write_chunk(&self.map, session, false, &mut buffer)?;
        Some(buffer[..len].to_vec())
    }

    /// Sends one delta, and calls `between` between its chunks. Returns the last chunk's header.
    fn send(
        &mut self,
        to: &mut Map,
        step_bytes: usize,
        mut between: impl FnMut(&mut Self),
    ) -> Option<ChunkHead> {
        let session = self.answer(to, to.pull(true), step_bytes)?;
        let mut receiver = DeltaReceiver::default();
        for _ in 0..10_000 {
            if let Some(chunk) = self.chunk(session) {
                let (head, pieces) = read_chunk(&chunk).unwrap();
                match receiver.accept(to, session.0, self.map.own(), &head, pieces, NO_LIMITS) {
                    ChunkOutcome::Applied { .. } => return Some(head),
                    outcome => assert_eq!(outcome, ChunkOutcome::Kept),
                }
            }
            between(self);
        }
        panic!("the delta does not end");
    }
}

fn synced(id: u64) -> Map {
    let mut map = map(id);
    map.set_basis();
    map
}

fn content(map: &Map) -> impl PartialEq + core::fmt::Debug {
    let writes = (map.held()).map(|(origin, it)| ((origin, it.version), it.encode()));
    (
        map.frontiers().collect::<Vec<_>>(),
        writes.collect::<BTreeMap<_, _>>(),
    )
}

/// Random changes to a source, and a clone of it at each checkpoint.
struct History {
    rng: ChaCha8Rng,
    time: u64,
    other: Map,
    clones: BTreeMap<u64, Map>,
}

impl History {
    fn below(&mut self, end: u64) -> u64 {
        self.rng.next_u64() % end
    }

    fn advance(&mut self, source: &mut Source) {
        self.time += 1;
        let keys = 1 + self.below(12);
        let (time, name, action) = (self.time, self.below(keys).to_string(), self.below(10));
        let (map, peer) = match self.below(3) {
            0 => (&mut self.other, &source.map),
            _ => (&mut source.map, &self.other),
        };
        match action {
            0..4 => put(map, time, &name, &time.to_string().repeat(30)),
            4 => keep(map, time, &name, "sibling"),
            5 => delete(map, time, &name),
            6 | 7 => {
                delete(map, time, &name);
                collect(map, time + 1);
            }
            _ => sync_from(map, peer),
        }
        let before = source.map.journal_usage().checkpoints;
        if self.below(3) == 0 {
            source.checkpoint();
        }
        if source.map.journal_usage().checkpoints > before {
            (self.clones).insert(source.map.latest_position(), source.map.clone());
        }
    }
}

#[test]
fn a_step_equals_a_delta_from_a_clone_of_the_sender_at_its_checkpoint() {
    let (mut steps, mut live_sets, mut moved) = (0, 0, 0);
    for seed in 0..20 {
        let mut history = History {
            rng: ChaCha8Rng::seed_from_u64(seed.into()),
            time: 10,
            other: map(2),
            clones: BTreeMap::new(),
        };
        let (mut source, mut to) = (Source::with_keys(0), synced(3));
        source.map.limit_gaps(seed);
        source.map.limit_steps(20 + 10 * usize::from(seed));
        for _ in 0..10 {
            (0..10).for_each(|_| history.advance(&mut source));
            if history.below(6) == 0 {
                sync_from(&mut to, &history.other);
            }
            let (mut expected, bytes) = (to.clone(), 1 << history.below(10));
            let head = source.send(&mut to, bytes, |it| history.advance(it));
            if let Some(head) = head.filter(|it| it.end == ChunkEnd::Step) {
                sync_from(&mut expected, &history.clones[&head.as_of]);
                assert_eq!(content(&to), content(&expected), "seed {seed}");
                steps += 1;
                live_sets += u32::from(head.upto.live_set > 0);
            }
        }
        moved += source.map.journal_usage().moved_writes;
    }
    let counts = (live_sets, steps - live_sets, moved);
    assert_matches!(counts, (10.., 10.., 100..), "{counts:?}");
}

#[test]
fn a_snapshot_keeps_its_state_without_checkpoints_and_then_frees_the_journal() {
    let (mut source, mut to) = (Source::with_keys(0), synced(2));
    (0..20).for_each(|n| source.write(n, 100));
    let before = source.map.clone();
    source.send(&mut to, 1, |it| (10..20).for_each(|n| it.write(n, 50)));
    assert_eq!(content(&to), content(&before));
    assert!(source.map.journal_usage().moved_writes > 0);
    (0..5).for_each(|_| source.sender.on_round());
    source.write(0, 100);
    assert_eq!(source.map.journal_usage(), JournalUsage::default());
}

#[test]
fn a_step_is_the_longest_that_fits_unless_the_current_state_is_near() {
    for (bytes, writes) in [(1, 1), (600, 4), (1_150, 8), (2_000, 20)] {
        let (mut source, mut to) = (Source::with_keys(20), synced(2));
        let head = source.send(&mut to, bytes, |_| ()).unwrap();
        assert_eq!(
            (to.writes(), head.end == ChunkEnd::Step),
            (writes, writes < 20)
        );
    }
}

#[test]
fn a_step_that_had_no_effect_is_followed_by_a_later_one() {
    let mut source = Source::with_keys(20);
    let ends = [(); 2].map(|()| source.send(&mut synced(2), 1, |_| ()).unwrap().as_of);
    assert!(ends[0] < ends[1], "{ends:?}");
}

#[test]
fn an_evicted_session_does_not_resume_at_an_earlier_state() {
    let (mut source, to) = (Source::with_keys(20), synced(2));
    let pull = Pull {
        session: 7,
        ..to.pull(true)
    };
    let session = source.answer(&to, pull, 1).unwrap();
    let chunk = source.chunk(session).unwrap();
    assert_eq!(
        read_chunk(&chunk).unwrap().0.as_of,
        source.map.latest_position()
    );
}

#[test]
fn a_step_whose_peer_was_dismissed_resumes_as_a_step() {
    let (mut source, to) = (Source::with_keys(20), synced(2));
    let session = source.answer(&to, to.pull(true), 600).unwrap();
    let (first, _) = read_chunk(&source.chunk(session).unwrap()).unwrap();
    source.sender.drop_peer(to.own());
    let pull = Pull {
        session: session.1,
        cursor: first.upto,
        ..to.pull(true)
    };
    let session = source.answer(&to, pull, 600).unwrap();
    let (next, _) = read_chunk(&source.chunk(session).unwrap()).unwrap();
    assert!((first.as_of..source.map.latest_position()).contains(&next.as_of));
}

#[test]
fn repeated_requests_of_one_peer_do_not_evict_the_streamed_session_of_another() {
    let (mut source, served, waiting) = (Source::with_keys(20), synced(2), synced(3));
    let streamed = source.answer(&served, served.pull(true), 1).unwrap();
    source.sender.protect(streamed);
    source.sender.protect((waiting.own(), 7));
    let pull = Pull {
        session: 7,
        ..waiting.pull(true)
    };
    for _ in 0..40 {
        source.answer(&waiting, pull, 1).unwrap();
    }
    assert!(source.chunk(streamed).is_some());
}

#[test]
fn a_peer_that_keeps_opening_sessions_gets_a_live_set() {
    let (mut source, mut to) = (Source::with_keys(1), synced(2));
    delete(&mut source.map, 20, "0");
    collect(&mut source.map, 21);
    source.sender.checkpoint(&mut source.map, 1, 0);
    for n in 0..50 {
        source.write(n, 100);
        source.checkpoint();
    }
    source.map.limit_steps(16);
    assert!((10..100).any(|time| {
        put(&mut to, time, "own", "v");
        let session = source.answer(&to, to.pull(true), 1).unwrap();
        source.sender.work(&source.map);
        source.chunk(session).is_some()
    }));
}

#[test]
fn the_journal_stays_within_its_limit() {
    let mut source = Source::with_keys(5);
    for n in 0..200 {
        source.write(n % 5, 100);
        source.sender.checkpoint(&mut source.map, 1, 4_000);
        let usage = source.map.journal_usage();
        assert!(
            usage.bytes <= 4_000 && (5..40).contains(&usage.checkpoints),
            "{usage:?}"
        );
    }
    source.sender.checkpoint(&mut source.map, 1, 0);
    assert_eq!(source.map.journal_usage(), JournalUsage::default());
}

#[test]
fn a_step_continues_from_the_current_state_once_the_journal_overflows() {
    let (mut source, mut to) = (Source::with_keys(20), synced(2));
    let mut sizes = core::iter::repeat_n(1 << 20, 34).chain([1]);
    let head = source.send(&mut to, 600, |source| {
        for bytes in sizes.by_ref() {
            source.write(3, bytes);
            assert!(source.map.journal_usage().bytes <= MAX_JOURNAL_BYTES);
        }
    });
    assert_eq!(head.unwrap().end, ChunkEnd::Complete);
    assert_eq!(content(&to), content(&source.map));
}

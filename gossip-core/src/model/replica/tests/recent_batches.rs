//! Batches that are reordered, duplicated or lost.

use super::*;
use crate::model::replica::{RecentBatches, Wanted, read_wanted, write_wanted};
use alloc::vec::Vec;
use proptest::prelude::*;

/// A batch that owns its bytes.
#[derive(Clone, Debug)]
struct Sent {
    origin: Origin,
    after: u64,
    upto: u64,
    writes: Vec<u8>,
}

impl Sent {
    fn batch(&self) -> Run<'_> {
        Run {
            origin: self.origin,
            after: self.after,
            upto: self.upto,
            writes: &self.writes,
        }
    }
}

/// Drains a replica's unpushed writes, in batches of at most `limit` bytes.
fn pushed(map: &mut Map, limit: usize) -> Vec<Sent> {
    let mut buffer = Vec::new();
    let mut sent = Vec::new();
    while let Some(batch) = map.poll_push(limit, limit, &mut buffer) {
        sent.push(Sent {
            origin: batch.origin,
            after: batch.after,
            upto: batch.upto,
            writes: batch.writes.to_vec(),
        });
    }
    sent
}

/// Batches from three writers that overwrite each other in turn.
fn chain(writes: usize) -> (Vec<Sent>, Map) {
    let mut writers = [map(1), map(2), map(3)];
    let mut sent = Vec::new();
    for (n, time) in (0..writes).zip(1..) {
        let writer = &mut writers[n % 3];
        put(writer, time, if n % 2 == 0 { "a" } else { "b" }, "v");
        for batch in pushed(writer, 1000) {
            for other in &mut writers {
                other.apply_push(&batch.batch());
            }
            sent.push(batch);
        }
    }
    let [first, ..] = writers;
    (sent, first)
}

#[test]
fn mutually_dependent_batches_are_applied() {
    let (mut a, mut b, mut c) = (map(1), map(2), map(3));
    put(&mut a, 1, "k", "a1");
    sync_from(&mut b, &a);
    put(&mut b, 2, "k", "b1");
    sync_from(&mut a, &b);
    put(&mut a, 3, "k", "a2");
    sync_from(&mut b, &a);
    put(&mut b, 4, "k", "b2");
    let mut batches = RecentBatches::default();
    let (mut of_a, mut of_b) = (Vec::new(), Vec::new());
    let first = a.poll_push(1000, 1000, &mut of_a).unwrap();
    let second = b.poll_push(1000, 1000, &mut of_b).unwrap();
    assert_eq!((first.upto, second.upto), (2, 2));
    let early = Pushed::Early(b.own(), 1);
    assert_eq!(batches.take(&mut c, &first, Some(0)).pushed, early);
    assert_eq!(c.frontier(a.own()), 1, "its beginning is applied");
    assert_eq!(
        batches.take(&mut c, &second, Some(0)).pushed,
        Pushed::Early(a.own(), 2)
    );
    assert_eq!(c.summary(), b.summary());
    assert!(!batches.has_early());
    batches.check(&c);
}

#[test]
fn an_early_batch_is_applied_when_its_dependency_arrives() {
    let (sent, truth) = chain(6);
    let (mut target, mut batches) = (map(9), RecentBatches::default());
    for batch in sent.iter().rev() {
        assert!(target.summary() != truth.summary());
        let outcome = batches.take(&mut target, &batch.batch(), Some(0));
        assert!(outcome.is_first, "it is passed on, early or not");
        // The first two batches have no dependencies.
        let is_early = batch.after > 0 || batch.origin == origin(3, 1);
        assert_eq!(matches!(outcome.pushed, Pushed::Early(..)), is_early);
        batches.check(&target);
    }
    assert_eq!(target.summary(), truth.summary());
    assert!(!batches.has_early());
    let again = batches.take(&mut target, &sent[0].batch(), Some(0));
    assert!(!again.is_first, "it has come down this tree before");
    assert!(
        batches
            .take(&mut target, &sent[0].batch(), Some(1))
            .is_first
    );
}

#[test]
fn missing_ranges_are_exact() {
    let mut writer = map(1);
    let mut sent = Vec::new();
    for n in 1..=9 {
        put(&mut writer, n, "k", "v");
        sent.append(&mut pushed(&mut writer, 1000));
    }
    let (mut target, mut batches) = (map(9), RecentBatches::default());
    for n in [0, 3, 4, 7] {
        batches.take(&mut target, &sent[n].batch(), None);
    }
    let origin = writer.own();
    let hole = |after, upto| Wanted {
        origin,
        after,
        upto,
    };
    assert_eq!(batches.missing(&target), [hole(1, 3), hole(5, 7)]);
    assert!(batches.record_advertised(&target, origin, 9));
    assert_eq!(
        batches.missing(&target),
        [hole(1, 3), hole(5, 7), hole(8, 9)]
    );
    assert!(
        !batches.record_advertised(&target, origin, 1),
        "that is known"
    );
    for n in [1, 2, 5, 6, 8] {
        batches.take(&mut target, &sent[n].batch(), None);
    }
    assert_eq!(batches.missing(&target), []);
    assert_eq!(target.summary(), writer.summary());
}

#[test]
fn requested_batches_include_dead_writes() {
    let (mut writer, mut other) = (map(1), map(2));
    put(&mut writer, 1, "k", "first");
    let first = pushed(&mut writer, 1000);
    other.apply_push(&first[0].batch());
    put(&mut other, 2, "k", "second");
    let second = pushed(&mut other, 1000);
    let (mut target, mut batches) = (map(9), RecentBatches::default());
    let mut kept = RecentBatches::default();
    kept.keep_own(&first[0].batch());
    writer.apply_push(&second[0].batch());
    batches.take(&mut target, &second[0].batch(), None);
    let mut buffer = [0; 100];
    let len = write_wanted(&batches.missing(&target), &mut buffer);
    let answer: Vec<Sent> = read_wanted(&buffer[..len])
        .unwrap()
        .flat_map(|wanted| kept.holding(wanted))
        .map(|batch| Sent {
            origin: batch.origin,
            after: batch.after,
            upto: batch.upto,
            writes: batch.writes.to_vec(),
        })
        .collect();
    assert_eq!(answer.len(), 1);
    batches.take(&mut target, &answer[0].batch(), None);
    assert_eq!(get(&target, "k").unwrap(), "second");
    assert_eq!(target.summary(), writer.summary());
}

#[test]
fn an_overwritten_local_write_is_still_pushed() {
    let (mut a, mut b, mut c) = (map(1), map(2), map(3));
    put(&mut a, 1, "k", "first");
    // b receives it in a delta before a pushes it, and replaces it.
    sync_from(&mut b, &a);
    put(&mut b, 2, "k", "second");
    sync_from(&mut a, &b);
    put(&mut a, 3, "other", "third");
    let sent = pushed(&mut a, 1000);
    assert_eq!((sent.len(), sent[0].upto), (1, 2));
    assert_eq!(c.apply_push(&sent[0].batch()), Pushed::Applied);
    assert_eq!(get(&c, "k").unwrap(), "first");
}

#[test]
fn early_batches_are_bounded_and_expire() {
    let (mut target, mut batches) = (map(9), RecentBatches::default());
    let mut writer = map(1);
    put(&mut writer, 1, "k", &"v".repeat(900));
    let sent = pushed(&mut writer, 2000).remove(0);
    for n in 0..2000 {
        let forged = Sent {
            origin: Origin {
                id: NodeId::from_u64(1000 + n),
                ..sent.origin
            },
            after: 7,
            upto: 8,
            ..sent.clone()
        };
        batches.take(&mut target, &forged.batch(), Some(0));
    }
    assert!(batches.bytes() <= 1 << 20 && batches.early_bytes() <= 1 << 19);
    batches.check(&target);
    assert!(
        batches.take(&mut target, &sent.batch(), Some(0)).is_first,
        "others find room"
    );
    for _ in 0..17 {
        batches.begin_round(&mut target);
    }
    assert_eq!((batches.bytes(), batches.missing(&target).len()), (0, 0));
    batches.check(&target);
}

#[test]
fn an_early_batch_is_not_advertised_or_requested_after_expiry() {
    let (mut target, mut batches) = (map(9), RecentBatches::default());
    let (sent, _) = chain(3);
    let (applied, early) = (&sent[1], &sent[2]);
    batches.take(&mut target, &applied.batch(), Some(0));
    assert!(batches.record_advertised(&target, early.origin, early.upto));
    batches.take(&mut target, &early.batch(), Some(0));
    assert!(batches.has_early());
    assert_eq!(batches.last_of_next(None), Some((applied.origin, 1)));
    assert_eq!(batches.last_of_next(Some(applied.origin)), None);
    // Its dependency never arrives. Peers that fetched the batch later hold it for longer, so
    // requesting it again would keep it circulating forever.
    for _ in 0..17 {
        batches.begin_round(&mut target);
    }
    assert_eq!(batches.missing(&target), []);
    batches.check(&target);
}

#[test]
fn an_early_batch_is_retried_after_a_delta_and_each_round() {
    for is_notified in [true, false] {
        let (sent, truth) = chain(6);
        let (mut target, mut batches) = (map(9), RecentBatches::default());
        batches.take(&mut target, &sent[5].batch(), None);
        let mut other = map(8);
        for batch in &sent[..5] {
            other.apply_push(&batch.batch());
        }
        sync_from(&mut target, &other);
        assert!(batches.has_early());
        if is_notified {
            batches.release_all(&mut target);
        } else {
            batches.begin_round(&mut target);
        }
        assert_eq!(target.summary(), truth.summary());
        batches.check(&target);
    }
}

proptest! {
    /// Under any loss, duplication and reordering, repair requests deliver every batch.
    #[test]
    #[ignore = "long"]
    fn repair_requests_deliver_every_batch(
        order in proptest::collection::vec(0..40_usize, 0..80),
    ) {
        let (sent, truth) = chain(40);
        let mut kept = RecentBatches::default();
        for batch in &sent {
            kept.keep_own(&batch.batch());
        }
        let (mut target, mut batches) = (map(9), RecentBatches::default());
        for n in order {
            batches.take(&mut target, &sent[n].batch(), Some(0));
            batches.check(&target);
        }
        for batch in &sent {
            batches.record_advertised(&target, batch.origin, batch.upto);
        }
        for _ in 0..3 {
            for wanted in batches.missing(&target) {
                for batch in kept.holding(wanted) {
                    batches.take(&mut target, &batch, None);
                }
            }
            batches.check(&target);
        }
        prop_assert_eq!(target.summary(), truth.summary());
        prop_assert!(!batches.has_early());
        target.check();
    }
}

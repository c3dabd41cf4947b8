//! Long keys and large values, which deltas carry in fragments.

use core::assert_matches;

use super::failures::table;
use super::*;
use crate::base::key_value::{MAX_MAP_KEY, MAX_MAP_VALUE};
use crate::model::replica::delta::fragments::MAX_WRITE_BYTES;

/// Both ends of a delta, with one chunk per request.
#[derive(Default)]
struct Transfer {
    sender: DeltaSender,
    receiver: DeltaReceiver,
}

impl Transfer {
    fn chunk(&mut self, to: &Map, from: &Map, advertised: Vec<VectorItem>) -> Vec<u8> {
        let pull = self.receiver.pull(to, from.own());
        let reply = (self.sender).on_pull(from, to.own(), &pull, advertised.into_iter());
        let (session, mut buffer) = ((to.own(), reply.serve.unwrap()), vec![0; 1300]);
        let written = self.sender.write_chunk(from, session, true, &mut buffer);
        buffer.truncate(written.unwrap().0);
        buffer
    }

    fn deliver(&mut self, to: &mut Map, from: &Map, chunk: &[u8]) -> ChunkOutcome {
        let (head, pieces) = read_chunk(chunk).unwrap();
        let (me, it) = (to.own(), from.own());
        self.receiver.accept(to, me, it, &head, pieces, NO_LIMITS)
    }

    fn step(&mut self, to: &mut Map, from: &Map) -> ChunkOutcome {
        let advertised = self
            .receiver
            .peer()
            .map_or_else(|| table(to), |_| Vec::new());
        let chunk = self.chunk(to, from, advertised);
        self.deliver(to, from, &chunk)
    }

    /// Runs a delta to its end, and calls `between` after each chunk. Returns the number of chunks.
    fn run(
        &mut self,
        to: &mut Map,
        from: &mut Map,
        mut between: impl FnMut(&mut Self, &mut Map, u64),
    ) -> u64 {
        for chunks in 1..100 {
            match self.step(to, from) {
                ChunkOutcome::Ask => between(self, from, chunks),
                ChunkOutcome::Applied { .. } => return chunks,
                outcome => panic!("{outcome:?}"),
            }
        }
        panic!("the delta does not end");
    }
}

/// A value of 20,000 bytes, which takes 17 chunks. No fragment is valid in another such value.
fn document(n: u64) -> String {
    format!("{n:05}").repeat(4000)
}

fn with_document() -> (Map, Map) {
    let mut a = map(1);
    put(&mut a, 100, "doc", &document(0));
    (a, map(2))
}

#[test]
fn writes_of_mixed_sizes_fill_the_inner_chunks() {
    let (mut a, mut b) = (map(1), map(2));
    for n in 0..100 {
        put(&mut a, 100, &format!("k{n}"), &"v".repeat(n * 331 % 934));
    }
    let mut transfer = Transfer::default();
    transfer.step(&mut b, &a);
    assert_eq!(transfer.receiver.pull(&b, a.own()).cursor.offset, 0);
    loop {
        let chunk = transfer.chunk(&b, &a, Vec::new());
        if transfer.deliver(&mut b, &a, &chunk) != ChunkOutcome::Ask {
            break;
        }
        assert!(chunk.len() > 1300 - 96, "{}", chunk.len());
    }
    assert_eq!((b.summary(), b.bytes()), (a.summary(), a.bytes()));
}

#[test]
fn a_write_that_shrinks_between_fragments_is_sent_again() {
    let (mut a, mut b) = (map(1), map(2));
    put(&mut a, 999, "first", &"v".repeat(900));
    put(&mut a, 1000, "second", &"v".repeat(900));
    let expiring = Put {
        lifetime: Some(500),
        ..Put::value(&[7; 100], Policy::LastWriteWins)
    };
    // The first fragment ends within the key, which the tombstone keeps.
    a.put(at(1001), &key(&"k".repeat(MAX_MAP_KEY)), expiring);
    let chunks = Transfer::default().run(&mut b, &mut a, |_, a, n| {
        if n == 2 {
            a.tick(UnixTime::from_millis(2000));
            assert_eq!(a.erase_expired(UnixTime::from_millis(2000), 0), 1);
        }
    });
    assert_eq!((chunks, b.bytes()), (3, a.bytes()));
}

#[test]
fn the_largest_write_crosses_a_low_mtu_path() {
    let (mut a, mut b) = (map(1), map(2));
    let (text, value) = (
        "k".repeat(MAX_MAP_KEY),
        "0123456789abcdef".repeat(MAX_MAP_VALUE / 16),
    );
    put(&mut a, 100, &text, &value);
    let chunks = sync_in_chunks(&mut b, &a, 480);
    assert!(chunks < MAX_MAP_VALUE / 350, "{chunks}");
    assert!(get(&b, &text) == Some(value));
    delete(&mut b, 200, &text);
    sync_both(&mut a, &mut b);
    assert_eq!(get(&a, &text), None);
}

#[test]
fn a_delta_completes_while_its_large_value_is_overwritten() {
    let (mut a, mut b) = with_document();
    let chunks = Transfer::default().run(&mut b, &mut a, |transfer, a, n| {
        put(a, 100 + n, "doc", &document(n));
        transfer.sender.on_round();
    });
    assert!(chunks <= 18, "{chunks}");
    assert!(get(&b, "doc") == Some(document(0)));
    assert_eq!(b.frontier(a.own()), 1, "the later writes are still to come");
    sync_both(&mut a, &mut b);
    assert!(get(&b, "doc") == Some(document(chunks - 1)));
}

#[test]
fn small_writes_do_not_restart_a_large_value() {
    let (mut a, mut b) = with_document();
    // So many overwrites make the apply order move the large value to its end.
    let chunks = Transfer::default().run(&mut b, &mut a, |_, a, n| {
        (0..100).for_each(|_| put(a, 100 + n, "hot", "v"));
    });
    assert!(chunks <= 18, "{chunks}");
    assert!(get(&b, "doc") == Some(document(0)));
}

#[test]
fn a_digest_does_not_restart_a_large_value() {
    let (mut a, mut b) = with_document();
    let (me, digest) = (b.own(), b.pull(true));
    Transfer::default().run(&mut b, &mut a, |transfer, a, n| {
        put(a, 100 + n, "doc", &document(n));
        if n % 4 == 0 {
            let reply = transfer.sender.on_pull(a, me, &digest, core::iter::empty());
            let session = (me, reply.serve.unwrap());
            transfer
                .sender
                .write_chunk(a, session, true, &mut [0; 1300])
                .unwrap();
        }
    });
    assert!(get(&b, "doc") == Some(document(0)));
}

#[test]
fn a_large_value_that_is_collected_during_its_transfer_stays_deleted() {
    let (mut a, mut b) = with_document();
    Transfer::default().run(&mut b, &mut a, |_, a, n| {
        if n == 5 {
            delete(a, 200, "doc");
            collect(a, 1_000);
        }
    });
    sync_both(&mut a, &mut b);
    assert_eq!((a.writes(), b.writes()), (0, 0));
}

#[test]
fn a_large_value_resumes_after_its_sender_forgets_the_session() {
    for is_overwritten in [false, true] {
        let (mut a, mut b) = with_document();
        let mut transfer = Transfer::default();
        (0..10).for_each(|_| assert_eq!(transfer.step(&mut b, &a), ChunkOutcome::Ask));
        transfer.sender = DeltaSender::default();
        if is_overwritten {
            put(&mut a, 200, "doc", &document(1));
        }
        let chunk = transfer.chunk(&b, &a, table(&b));
        assert_eq!(transfer.deliver(&mut b, &a, &chunk), ChunkOutcome::Ask);
        assert_eq!(
            transfer.deliver(&mut b, &a, &chunk),
            ChunkOutcome::Unrelated
        );
        assert_eq!(
            transfer.receiver.bytes() < 1300,
            is_overwritten,
            "dead fragments are freed"
        );
        let chunks = transfer.run(&mut b, &mut a, |_, _, _| {});
        assert_eq!(chunks < 10, !is_overwritten, "{chunks}");
        assert!(get(&b, "doc") == get(&a, "doc"));
    }
}

#[test]
fn an_idle_session_releases_its_overwritten_value() {
    let (mut a, mut b) = with_document();
    Transfer::default().run(&mut b, &mut a, |transfer, a, n| {
        if n == 5 {
            put(a, 200, "doc", &document(1));
            (0..5).for_each(|_| transfer.sender.on_round());
        }
    });
    assert!(get(&b, "doc") == Some(document(1)));
}

#[test]
fn a_large_value_that_is_erased_during_its_transfer_is_never_torn() {
    for (at_chunk, keeps_snapshot) in [(1, true), (9, true), (1, false), (9, false)] {
        let (mut a, mut b) = (map(1), map(2));
        let value = document(0);
        let lease = Put {
            lifetime: Some(100),
            ..Put::value(value.as_bytes(), Policy::LastWriteWins)
        };
        a.put(at(100), &key("doc"), lease);
        Transfer::default().run(&mut b, &mut a, |transfer, a, n| {
            if n == at_chunk {
                a.tick(UnixTime::from_millis(200));
                assert_eq!(a.erase_expired(UnixTime::from_millis(200), 0), 1);
                if !keeps_snapshot {
                    (0..5).for_each(|_| transfer.sender.on_round());
                }
            }
        });
        assert!(get(&b, "doc").is_none(), "erasure reaches snapshots too");
        assert!(a.bytes() < 1024 && b.bytes() < 1024);
        assert_eq!(a.summary(), b.summary());
    }
}

#[test]
fn forged_fragments_drop_the_delta() {
    let (writer, other) = (origin(1, 1), origin(3, 1));
    let first = (writer, 3000, 0);
    for fragments in [
        &[(writer, MAX_WRITE_BYTES + 1, 0)][..],
        &[(writer, 3000, 1000)],
        &[first, (writer, 3000, 1001)],
        &[first, (writer, 3000, 999)],
        &[first, (writer, 2000, 1000)],
        &[first, (other, 3000, 1000)],
        // These fit together, but are not a write.
        &[first, (writer, 3000, 1000), (writer, 3000, 2000)],
    ] {
        let (mut b, mut receiver) = (map(2), DeltaReceiver::default());
        let head = ChunkHead {
            session: 1,
            receiver: b.own(),
            after: Cursor::default(),
            upto: Cursor::default(),
            as_of: 1,
            prune_stamp: Generation::ZERO,
            end: ChunkEnd::More,
        };
        let pieces = fragments
            .iter()
            .map(|&(origin, total, offset)| DeltaPiece::Write {
                origin,
                total,
                offset,
                bytes: &[0; 1000],
            });
        let outcome = receiver.accept(&mut b, head.receiver, writer, &head, pieces, NO_LIMITS);
        assert_eq!(outcome, ChunkOutcome::Inconsistent, "{fragments:?}");
        assert_eq!((receiver.bytes(), b.writes()), (0, 0));
    }
}

#[test]
fn unpolled_changes_of_large_values_overflow_by_size() {
    let (mut a, mut value) = (map(1), vec![0; MAX_MAP_VALUE]);
    let mut overwrite = |a: &mut Map| {
        value[0] += 1;
        a.put(
            at(100),
            &key("doc"),
            Put::value(&value, Policy::LastWriteWins),
        );
    };
    (0..20).for_each(|_| overwrite(&mut a));
    assert!(a.poll_change() == Some(MapChange::Lagged));
    for _ in 0..20 {
        overwrite(&mut a);
        assert_matches!(a.poll_change(), Some(MapChange::Value(_)));
    }
}

#[test]
#[cfg(feature = "store")]
#[ignore = "long"]
fn unpolled_store_changes_of_large_values_stay_bounded() {
    let (mut a, value) = (map(1), vec![0; MAX_MAP_VALUE]);
    a.restore(StoredReplica::default()).unwrap();
    for n in 0..100 {
        let text = format!("doc{}", n % 4);
        a.put(
            at(100),
            &key(&text),
            Put::value(&value, Policy::LastWriteWins),
        );
        a.drop_unpushed();
        assert!(a.unstored.encoded_bytes() <= 42 << 20, "after {n} writes");
    }
}

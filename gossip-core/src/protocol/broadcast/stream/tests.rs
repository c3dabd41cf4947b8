//! The ordering and gap rules, compared with a reference that handles one number at a time.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use super::*;
use crate::protocol::testing::at;

const SECOND: Duration = Duration::from_secs(1);

fn marker(dropped: u64, last: u64) -> ChannelMarker {
    ChannelMarker {
        incarnation_start: Generation::ZERO,
        dropped,
        last,
        ttl_millis: 10_000,
    }
}

fn stream() -> Stream {
    Stream::new(at(0), Generation::ZERO, 0)
}

/// The uptime of a process that is older than every broadcast.
const fn long_running(now: Instant) -> Uptime {
    Uptime {
        now,
        elapsed: Duration::from_secs(3600),
        usual_ttl: Duration::from_secs(10),
    }
}

/// Each number that the stream passes, and whether it was delivered.
fn drain(stream: &mut Stream, now: Instant) -> Vec<(u64, bool)> {
    let mut passed = Vec::new();
    while let Some(delivery) = stream.poll(long_running(now)) {
        match delivery {
            Delivery::Event { number, content } => {
                assert_eq!(*content, number.to_le_bytes());
                passed.push((number, true));
            }
            Delivery::Missed { first, last } => {
                assert!(first <= last);
                passed.extend((first..=last).map(|number| (number, false)));
            }
        }
    }
    passed
}

fn insert(stream: &mut Stream, number: u64, expires: u64) -> bool {
    stream.insert(number, &number.to_le_bytes(), at(expires))
}

#[derive(Default)]
struct Reference {
    position: u64,
    held: BTreeSet<u64>,
    dropped: u64,
    end: u64,
}

impl Reference {
    fn drain(&mut self) -> Vec<(u64, bool)> {
        let mut passed = Vec::new();
        while self.held.contains(&(self.position + 1)) || self.position < self.dropped {
            self.position += 1;
            passed.push((self.position, self.held.contains(&self.position)));
        }
        passed
    }
}

#[test]
fn a_stream_matches_the_reference_under_loss_reordering_and_eviction() {
    let (mut delivered, mut missed) = (0, 0);
    for seed in 0..300 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut below = |n: u64| rng.next_u64() % n;
        let (mut stream, mut reference) = (stream(), Reference::default());
        let mut sent = 1;
        for _ in 0..200 {
            sent += below(2);
            let number = sent - below(sent.min(12));
            match below(12) {
                0 => {
                    reference.dropped = reference.dropped.max(number.saturating_sub(6));
                    reference.end = sent;
                    stream.on_marker(at(0), &marker(reference.dropped, sent));
                }
                1 => {
                    reference.end = reference.end.max(number);
                    stream.on_advertised(number);
                }
                2 => {
                    assert_eq!(stream.evict(), !reference.held.is_empty());
                    match reference.held.first() {
                        Some(first) if *first <= reference.position => reference.held.pop_first(),
                        _ => reference.held.pop_last(),
                    };
                }
                3..=5 => {
                    let passed = drain(&mut stream, at(0));
                    assert_eq!(passed, reference.drain(), "seed {seed}");
                    delivered += passed.iter().filter(|(_, is_event)| *is_event).count();
                    missed += passed.iter().filter(|(_, is_event)| !is_event).count();
                }
                _ => {
                    let is_new = number > reference.position && reference.held.insert(number);
                    reference.end = reference.end.max(number);
                    assert_eq!(insert(&mut stream, number, 1000), is_new, "seed {seed}");
                }
            }
            assert_eq!(stream.bytes(), reference.held.len() * cost(&[0; 8]));
            let gaps = stream.gaps();
            let requested: Vec<u64> = gaps.iter().flat_map(|gap| gap.0 + 1..=gap.1).collect();
            let missing = reference.position + 1..=reference.end;
            let missing: Vec<u64> = missing.filter(|n| !reference.held.contains(n)).collect();
            assert!(missing.starts_with(&requested), "seed {seed}");
            assert!(missing == requested || gaps.len() == MAX_REQUESTED_GAPS);
        }
    }
    assert!(delivered > 1000 && missed > 1000, "{delivered}, {missed}");
}

#[test]
fn without_the_sender_a_gap_is_given_up_only_after_it_has_expired() {
    let mut stream = stream();
    stream.on_marker(at(0), &marker(0, 3));
    insert(&mut stream, 2, 5000);
    for (now, expected) in [
        (5999, &[][..]),
        (6000, &[(1, false), (2, true)]),
        (10_999, &[]),
        (11_000, &[(3, false)]),
    ] {
        stream.give_up_expired(at(now), SECOND);
        assert_eq!(drain(&mut stream, at(now)), expected, "at {now}");
    }
    stream.expire(at(11_000));
    assert!(stream.is_settled());
}

#[test]
fn only_gaps_before_the_first_delivery_count_as_backlog() {
    let mut stream = stream();
    stream.on_marker(at(0), &marker(4, 5));
    stream.mark_backlog(5);
    insert(&mut stream, 3, 1000);
    assert_eq!(drain(&mut stream, at(0)), [(3, true), (4, false)]);
}

#[test]
fn a_joining_node_reports_the_missing_broadcasts_of_an_ended_stream() {
    let mut stream = stream();
    stream.on_marker(at(0), &marker(1, 4));
    stream.mark_backlog(4);
    insert(&mut stream, 4, 1000);
    stream.close();
    assert_eq!(
        drain(&mut stream, at(0)),
        [(2, false), (3, false), (4, true)]
    );
}

#[test]
fn forged_numbers_mask_real_ones_only_until_they_have_expired() {
    let mut stream = stream();
    for number in [1, 2, 3, u64::MAX] {
        insert(&mut stream, number, 1000);
    }
    assert_eq!(drain(&mut stream, at(0)).len(), 3);
    for (now, is_forgotten) in [(30_999, false), (31_000, true)] {
        stream.expire(at(now));
        stream.forget_unconfirmed(at(now), SECOND, at(0));
        assert_eq!(stream.is_settled(), is_forgotten);
        assert_eq!(insert(&mut stream, 1, 60_000), is_forgotten);
    }
}

#[test]
fn a_forged_marker_masks_a_sender_only_temporarily() {
    let mut stream = stream();
    stream.on_marker(at(0), &marker(u64::MAX, u64::MAX));
    let uptime = long_running(at(0));
    assert!(stream.poll(uptime).is_some() && stream.poll(uptime).is_none());
    stream.on_marker(at(1000), &marker(0, 7));
    stream.forget_unconfirmed(at(30_000), SECOND, at(0));
    insert(&mut stream, 8, 60_000);
    assert_eq!(drain(&mut stream, at(30_000)), [(8, true)]);
}

#[test]
fn a_very_late_marker_does_not_report_delivered_broadcasts_as_missed() {
    let mut stream = stream();
    for number in 1..=3 {
        insert(&mut stream, number, 1000);
    }
    assert_eq!(drain(&mut stream, at(0)).len(), 3);
    stream.expire(at(31_000));
    stream.forget_unconfirmed(at(31_000), SECOND, at(0));
    stream.on_marker(at(40_000), &marker(4, 4));
    assert_eq!(drain(&mut stream, at(40_000)), [(4, false)]);
}

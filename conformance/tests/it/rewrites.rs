//! Exact interleavings around the rewrite of a forked or forgotten log (rules M23a to M28d).

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use conformance::testkit::key;
use gossip_core::replica::{
    ApplyLimits, ChunkOutcome, DeltaReceiver, DeltaSender, FoldPermit, FoldRules, Map, MapChange,
    Origin, OwnLog, PruneLimits, Put, StoredReplica, Writer, read_chunk, read_pull,
};
use gossip_core::{Generation, NodeId, Policy, Stamp, StoreBatch, UnixTime};

type Store = BTreeMap<Vec<u8>, Vec<u8>>;

const LAST_STAMP: Stamp = Stamp::from_bits(u64::MAX);

fn now() -> UnixTime {
    thread_local!(static MILLIS: Cell<u64> = const { Cell::new(1) });
    UnixTime::from_millis(MILLIS.replace(MILLIS.get() + 10))
}

fn generation() -> Generation {
    Generation::new(Stamp::at(now()))
}

fn restart(id: u64, store: &Store) -> Map {
    let (id, generation) = (NodeId::from_u64(id), generation());
    let mut map = Map::new(Origin { id, generation }, "", 256).with_history();
    let records = store.iter().map(|(key, value)| (&**key, &**value));
    map.restore(StoredReplica::of(records).unwrap()).unwrap();
    map
}

fn start(id: u64) -> Map {
    restart(id, &Store::new())
}

fn save(map: &mut Map, store: &mut Store) {
    let mut batch = StoreBatch::default();
    map.poll_store(&mut batch);
    for (key, value) in batch.iter() {
        match value {
            Some(value) => store.insert(key.to_vec(), value.to_vec()),
            None => store.remove(key),
        };
    }
}

fn put(map: &mut Map, name: &str) {
    let put = Put::value(b"v", Policy::KeepSiblings);
    map.put(Stamp::at(now()), &key(name), put);
}

fn add(map: &mut Map, name: &str, by: i64) {
    let increment = gossip_core::replica::Increment { by, lifetime: None };
    let planned = map.plan_addition(Stamp::at(now()), &key(name), increment);
    map.add(Stamp::at(now()), &key(name), planned.unwrap())
        .unwrap();
}

/// Merges a delta, but does not start the rewrite that it calls for.
fn merge(to: &mut Map, from: &Map) -> OwnLog {
    merge_within(None, to, from)
}

/// Like [`merge`], but the delta may end at a checkpoint after `step_bytes`.
fn merge_within(step_bytes: Option<usize>, to: &mut Map, from: &Map) -> OwnLog {
    let (mut sender, mut receiver) = (DeltaSender::default(), DeltaReceiver::default());
    let (own, peer, mut buffer) = (to.own(), from.own(), [0; 8192]);
    let pull = receiver.pull(to, peer);
    let (len, _) = to.write_vector(&pull, None, &mut buffer).unwrap();
    let (pull, vector) = read_pull(&buffer[..len]).unwrap();
    let Some(session) = sender.on_pull(from, own, &pull, vector).serve else {
        return OwnLog::Sound;
    };
    if let Some(step_bytes) = step_bytes {
        sender.allow_step((own, session), step_bytes);
    }
    let chunk = sender.write_chunk(from, (own, session), true, &mut buffer);
    let (head, pieces) = read_chunk(&buffer[..chunk.unwrap().0]).unwrap();
    let limits = ApplyLimits {
        stamp: LAST_STAMP,
        bytes: 1 << 30,
        logs: 0,
        room: 1 << 30,
    };
    let mut outcome = receiver.accept(to, own, peer, &head, pieces, limits);
    while to.is_busy() {
        outcome = to.work().unwrap_or(outcome);
    }
    match outcome {
        ChunkOutcome::Applied { own, .. } => own,
        outcome => panic!("{outcome:?}"),
    }
}

fn pull(to: &mut Map, from: &Map) {
    let log_state = merge(to, from);
    if log_state != OwnLog::Sound {
        to.reopen(generation(), log_state);
    }
}

fn converge(one: &mut Map, other: &mut Map) {
    for _ in 0..4 {
        pull(one, other);
        pull(other, one);
    }
    assert_eq!(one.summary(), other.summary());
}

fn forget(map: &mut Map, log: Origin) {
    map.close(log);
    map.prune(PruneLimits {
        now: LAST_STAMP,
        after: Duration::ZERO,
        empty_logs: 0,
        pruned_origins: 0,
    });
}

/// Raises the prune stamp above all generations so far.
fn age(map: &mut Map) {
    let mut departed = start(9);
    put(&mut departed, "aged");
    pull(map, &departed);
    put(map, "aged");
    forget(map, departed.own());
    assert_eq!(map.summary().prune_stamp, departed.own().generation);
}

/// Folds all subtotals but the oldest, and ends an epoch.
fn fold(map: &mut Map) {
    let rules = FoldRules {
        now: now(),
        permit: FoldPermit::All,
        expiring_permit: FoldPermit::All,
        members: 3,
        left_members: 0,
        lost_members: 0,
        settled_after: Duration::ZERO,
        min_subtotals: 1,
        overdue_after: Duration::ZERO,
        overdue_subtotals: usize::MAX,
        minority_subtotals: usize::MAX,
        epoch: Duration::from_millis(1),
        kept_summands: 0,
        max_epoch_summands: usize::MAX,
    };
    let mut pass = map.begin_folding(Stamp::at(now()), rules, |_| Writer::Lost);
    while map.fold_counters(&mut pass) {}
}

/// Reports another checksum of a log.
fn report_mismatch(map: &mut Map, peer: u64, log: Origin) -> OwnLog {
    let mut check = map.check_of(log);
    check.checksum = Some([7; 4]);
    map.on_checksum(NodeId::from_u64(peer), check)
}

#[test]
fn a_forked_log_below_the_prune_stamp_is_fetched_again() {
    for (is_mixed, restarts) in [(false, false), (true, false), (true, true)] {
        let (mut node, mut peer) = (start(1), start(2));
        put(&mut node, "common");
        pull(&mut peer, &node);
        age(&mut peer);
        pull(&mut node, &peer);
        let (log, mut lost) = (node.own(), node.clone());
        put(&mut lost, "before");
        pull(&mut peer, &lost);
        put(&mut node, "after");
        let log_state = if is_mixed {
            report_mismatch(&mut node, 2, log);
            report_mismatch(&mut node, 3, log)
        } else {
            node.on_check(peer.check_of(log))
        };
        assert_eq!(log_state, OwnLog::Contested);
        node.reopen(generation(), log_state);
        if restarts {
            let mut store = Store::new();
            save(&mut node, &mut store);
            node = restart(1, &store);
        }
        // Neither pruning nor the live set of a newcomer removes the log meanwhile.
        forget(&mut node, log);
        let mut newcomer = start(3);
        put(&mut newcomer, "new");
        newcomer.reopen(generation(), OwnLog::Pruned);
        pull(&mut node, &newcomer);
        converge(&mut peer, &mut node);
        for name in ["common", "before", "after"] {
            let is_held = |map: &Map| !map.siblings(name.as_bytes()).is_empty();
            assert!(is_held(&node) && is_held(&peer), "{name}, {is_mixed}");
        }
    }
}

#[test]
fn a_subtotal_that_continues_from_a_summand_counts_once() {
    let (mut peer, mut node) = (start(2), start(1));
    add(&mut peer, "count", 1000);
    // The subtotal in the closed log becomes the anchor.
    peer.reopen(generation(), OwnLog::Sound);
    add(&mut node, "count", 100);
    pull(&mut peer, &node);
    let log = node.own();
    node.on_peer_frontier(log, peer.frontier(log));
    fold(&mut peer);
    pull(&mut node, &peer);
    assert_eq!(node.summand(b"count", log), Some(100));
    add(&mut node, "count", 1);
    forget(&mut peer, log);
    (0..10).for_each(|_| fold(&mut peer));
    assert_eq!(peer.summand(b"count", log), None);
    converge(&mut node, &mut peer);
    assert_eq!(peer.count(b"count"), Some(1101));
}

/// Two keys with the same `Fingerprint`.
const SIMILAR_KEYS: [&str; 2] = ["ratelimit/10.0.5.104/count", "ratelimit/10.0.9.108/count"];

#[test]
fn similar_keys_keep_their_own_bases_after_a_revert() {
    let [first, second] = SIMILAR_KEYS;
    // The second key has another base, or none.
    for base in [Some(5000), None] {
        let (mut node, mut peer) = (start(1), start(2));
        add(&mut node, first, 100);
        if let Some(base) = base {
            add(&mut node, second, base);
        }
        pull(&mut peer, &node);
        let log = node.own();
        node.on_peer_frontier(log, peer.frontier(log));
        let mut lost = node.clone();
        for name in SIMILAR_KEYS {
            add(&mut lost, name, 1);
            add(&mut node, name, 10);
        }
        pull(&mut peer, &lost);
        assert_eq!(node.on_check(peer.check_of(log)), OwnLog::Contested);
        node.reopen(generation(), OwnLog::Contested);
        converge(&mut node, &mut peer);
        let totals = SIMILAR_KEYS.map(|name| peer.count(name.as_bytes()));
        assert_eq!(totals, [Some(111), Some(base.unwrap_or(0) + 11)]);
    }
}

#[test]
fn similar_keys_keep_their_own_bases_across_a_restart() {
    let (mut peer, mut node) = (start(2), start(1));
    for (name, base) in SIMILAR_KEYS.into_iter().zip([100, 5000]) {
        add(&mut peer, name, 1000);
        add(&mut node, name, base);
    }
    peer.reopen(generation(), OwnLog::Sound);
    pull(&mut peer, &node);
    let log = node.own();
    node.on_peer_frontier(log, peer.frontier(log));
    fold(&mut peer);
    pull(&mut node, &peer);
    for name in SIMILAR_KEYS {
        add(&mut node, name, 1);
    }
    let mut store = Store::new();
    save(&mut node, &mut store);
    let mut node = restart(1, &store);
    forget(&mut peer, log);
    (0..10).for_each(|_| fold(&mut peer));
    converge(&mut node, &mut peer);
    let totals = SIMILAR_KEYS.map(|name| peer.count(name.as_bytes()));
    assert_eq!(totals, [Some(1101), Some(6001)]);
}

#[test]
fn only_recent_mismatches_of_one_log_corroborate_each_other() {
    let mut node = start(1);
    let [first, second] = ["a", "b"].map(|name| {
        node.reopen(generation(), OwnLog::Sound);
        put(&mut node, name);
        node.own()
    });
    assert_eq!(report_mismatch(&mut node, 2, first), OwnLog::Sound);
    assert_eq!(report_mismatch(&mut node, 3, second), OwnLog::Sound);
    let mut later = node.clone();
    assert_eq!(report_mismatch(&mut node, 3, first), OwnLog::Contested);
    later.tick(UnixTime::from_millis(3_600_000));
    assert_eq!(report_mismatch(&mut later, 3, first), OwnLog::Sound);
    assert_eq!(report_mismatch(&mut later, 2, first), OwnLog::Contested);
}

#[test]
fn a_newcomers_check_does_not_hide_the_fork_of_a_closed_log() {
    let (mut node, mut peer) = (start(1), start(2));
    let (log, mut lost) = (node.own(), node.clone());
    put(&mut lost, "before");
    pull(&mut peer, &lost);
    put(&mut node, "after");
    node.reopen(generation(), OwnLog::Sound);
    assert_eq!(node.on_check(start(3).check_of(log)), OwnLog::Sound);
    assert_eq!(node.unconfirmed_log(), None, "no message waits any longer");
    assert_eq!(node.on_check(peer.check_of(log)), OwnLog::Contested);
}

/// A store with one forgotten log per counter, and a peer that has the rewrite of the last one.
fn lose_a_rewrite(counters: &[&str]) -> (Store, Map) {
    let (mut store, mut peer) = (Store::new(), start(2));
    for name in counters {
        let mut node = restart(1, &store);
        add(&mut node, name, 5);
        save(&mut node, &mut store);
    }
    age(&mut peer);
    let mut node = restart(1, &store);
    pull(&mut node, &peer);
    pull(&mut peer, &node);
    (store, peer)
}

#[test]
fn a_lost_rewrite_is_not_repeated_after_another_kill() {
    let (mut store, mut peer) = lose_a_rewrite(&["count"]);
    // This strips the forgotten log from the context of the copy.
    age(&mut peer);
    assert_eq!(peer.count(b"count"), Some(5));
    let mut killed = restart(1, &store);
    merge(&mut killed, &peer);
    save(&mut killed, &mut store);
    converge(&mut restart(1, &store), &mut peer);
    assert_eq!(peer.count(b"count"), Some(5));
}

#[test]
fn a_step_to_a_state_without_the_copies_does_not_repeat_a_lost_rewrite() {
    for is_rewritten in [true, false] {
        let (mut node, mut peer, mut store) = (start(1), start(2), Store::new());
        put(&mut node, "value");
        add(&mut node, "count", 5);
        save(&mut node, &mut store);
        age(&mut peer);
        let mut sender = DeltaSender::default();
        for number in 0..20 {
            put(&mut peer, &format!("key/{number}"));
            sender.checkpoint(&mut peer, 1, usize::MAX);
        }
        put(&mut peer, "last");
        if is_rewritten {
            let mut killed = restart(1, &store);
            pull(&mut killed, &peer);
            pull(&mut peer, &killed);
        }
        // It has started alone, so its initial sync is over and it accepts steps.
        let mut node = restart(1, &store);
        node.set_basis();
        let log_state = merge_within(Some(1), &mut node, &peer);
        assert!(node.siblings(b"last").is_empty(), "the delta is a step");
        if log_state != OwnLog::Sound {
            node.reopen(generation(), log_state);
        }
        converge(&mut node, &mut peer);
        let read = (peer.siblings(b"value").len(), peer.count(b"count"));
        assert_eq!(read, (1, Some(5)), "rewritten: {is_rewritten}");
    }
}

#[test]
fn a_subtotal_that_a_lost_rewrite_may_have_copied_is_reported() {
    let (store, mut peer) = lose_a_rewrite(&["uncopied", "copied"]);
    let mut node = restart(1, &store);
    converge(&mut node, &mut peer);
    assert_eq!(peer.count(b"copied"), Some(5));
    let mut changes = std::iter::from_fn(|| node.poll_change());
    assert!(changes.any(|it| matches!(it, MapChange::Dropped(it) if it.key == key("uncopied"))));
}

#[test]
#[ignore = "long"]
fn a_node_that_is_killed_twice_during_a_large_rewrite_keeps_every_key() {
    const KEYS: usize = 100_000;
    let (mut node, mut peer, mut store) = (start(1), start(2), Store::new());
    let old = node.own();
    (0..KEYS).for_each(|number| put(&mut node, &format!("key/{number}")));
    age(&mut peer);
    let unmoved = |map: &Map| map.held().filter(|(origin, _)| *origin == old).count();
    for left in [97_000, 50_000, 0] {
        pull(&mut node, &peer);
        while node.is_busy() && unmoved(&node) > left {
            node.work();
        }
        assert_eq!(node.is_busy(), left > 0);
        save(&mut node, &mut store);
        node = restart(1, &store);
    }
    pull(&mut node, &peer);
    assert_eq!((node.prefix(b"key/").count(), unmoved(&node)), (KEYS, 0));
}

//! Measures the exact heap usage that inputs cause in a node. The tests run sequentially on one
//! thread, because the allocation counter is process-wide.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

use core::time::Duration;

use cap::Cap;
use conformance::forge::{self, Body, Known};
use conformance::testkit::{
    FORGER, FORGER_ADDRESS, Loopback, MILLI, MINUTE, SECOND, address, stamp,
};
use gossip_core::hosting::HostedRequests;
use gossip_core::{Command, Config, Identity, Instant, Key, Node, UnixTime, Value};
use libtest_mimic::{Arguments, Failed, Trial};

#[global_allocator]
static ALLOCATOR: Cap<std::alloc::System> = Cap::new(std::alloc::System, usize::MAX);

/// A stamp shortly after the nodes start.
const STAMP: u64 = stamp(5);
const DATAGRAM: usize = 1400;
/// How many times each kind of datagram is sent.
const ROUNDS: usize = 8;

fn main() {
    let mut arguments = Arguments::from_args();
    arguments.test_threads = Some(1);
    let tests: [(&str, fn()); 12] = [
        ("in_steady_state_nothing_is_allocated", || steady(|_| {})),
        (
            "in_steady_state_nothing_is_allocated_for_encryption",
            || steady(encrypt),
        ),
        ("one_datagram_retains_at_most_twice_its_length", held),
        (
            "a_member_flood_retains_memory_proportional_to_its_size",
            flood,
        ),
        (
            "a_map_flood_retains_memory_proportional_to_its_size",
            || map_flood(Victim::new, 0),
        ),
        (
            "a_map_flood_before_the_sync_also_retains_the_index_of_active_logs",
            || map_flood(Victim::joining, ACTIVITY_BYTES_PER_LOG),
        ),
        (
            "out_of_order_batches_retain_half_a_megabyte_until_they_expire",
            early_flood,
        ),
        (
            "a_member_that_never_finishes_its_uploads_stays_within_its_share",
            || unfinished_uploads(1, 1, Consumer::Server, 22 << 20),
        ),
        (
            "unfinished_uploads_of_many_members_and_topics_stay_within_the_limit",
            || unfinished_uploads(7, 50, Consumer::Server, UPLOAD_BYTES),
        ),
        (
            "unfinished_uploads_for_events_stay_within_a_quarter_of_the_limit",
            || unfinished_uploads(7, 50, Consumer::Events, UPLOAD_BYTES / 4),
        ),
        ("a_reply_allocates_no_more_than_it_can_send", answers),
        (
            "a_store_batch_copies_small_writes_once_and_large_ones_never",
            store_batch,
        ),
    ];
    let trials = tests.map(|(name, test)| {
        Trial::test(name, move || -> Result<(), Failed> {
            test();
            Ok(())
        })
    });
    libtest_mimic::run(&arguments, trials.into()).exit();
}

/// An idle cluster allocates nothing during ten minutes of heartbeats and exchanges.
fn steady(configure: fn(&mut Config)) {
    let mut nodes = Loopback::new(12);
    for number in 0..12 {
        nodes.start(number, &format!("n{number}"), configure);
    }
    nodes.pass(2 * MINUTE);
    assert!(nodes.nodes().all(|node| node.metrics().live == 12));
    let before = ALLOCATOR.total_allocated();
    nodes.pass(10 * MINUTE);
    let allocated = ALLOCATOR.total_allocated() - before;
    assert_eq!(allocated, 0, "bytes allocated in ten minutes");
}

#[cfg(feature = "encryption")]
fn encrypt(config: &mut Config) {
    config.keys = vec![gossip_core::SecretKey::new([7; 32])];
}

/// Does nothing without the `encryption` feature.
#[cfg(not(feature = "encryption"))]
fn encrypt(_: &mut Config) {}

/// A node whose only peer is the sender of the forged datagrams.
struct Victim(Loopback);

impl Victim {
    fn new() -> Self {
        Self::with(1 * SECOND)
    }

    /// Creates one with the given gossip interval.
    fn with(interval: Duration) -> Self {
        Self::configured(|config| {
            config.interval = interval;
            config.bootstrap = true;
        })
    }

    /// Creates one whose seeds have not answered.
    fn joining() -> Self {
        Self::configured(|config| config.interval = 1 * SECOND)
    }

    fn configured(change: impl Fn(&mut Config)) -> Self {
        let mut alone = Loopback::new(1);
        alone.start(0, "n0", change);
        alone.pass(10 * SECOND);
        // A node ignores an unknown address until it has echoed a token.
        alone.prove();
        Self(alone)
    }

    fn node(&self) -> &Node {
        self.0.node(0)
    }

    /// Delivers a datagram, and returns how much the heap has grown before the node sends anything.
    fn holds_more_after(&mut self, body: &Body) -> usize {
        let datagram = self.0.framed(body);
        assert!(datagram.len() <= DATAGRAM);
        let dropped = self.node().metrics().dropped;
        let before = ALLOCATOR.allocated();
        self.0.deliver(0, FORGER_ADDRESS.into(), &datagram);
        // Drain the events, because the event queue has its own limit.
        while self
            .0
            .give(0, |node, _| node.poll_event())
            .flatten()
            .is_some()
        {}
        let after = ALLOCATOR.allocated();
        assert_eq!(
            self.node().metrics().dropped,
            dropped,
            "the datagram was dropped"
        );
        after.saturating_sub(before)
    }

    /// Sends the node's output, drains its events and advances time a little.
    fn rest(&mut self) {
        self.0.settle();
        self.0.pass(20 * MILLI);
    }
}

fn known(origin: u64, frontier: u64) -> Known {
    let generation = STAMP;
    Known {
        origin,
        generation,
        frontier,
    }
}

fn pushed() -> Body {
    Body::from(FORGER, STAMP).push()
}

fn leg(number: u8) -> Body {
    Body::from(FORGER, STAMP).exchange(number, 7)
}

/// Appends as many items as fit a datagram, each with a distinct id.
fn filled(mut body: Body, ids: &mut u64, item: impl Fn(Body, u64) -> Body) -> Body {
    let capacity = DATAGRAM - forge::HEADER - forge::TRAILER;
    loop {
        *ids = ids.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let longer = item(body.clone(), *ids);
        if longer.0.len() > capacity {
            return body;
        }
        body = longer;
    }
}

/// The heap growth that one datagram may cause. A pushed write batch is also cached for peers that
/// missed it, and that cache grows in steps.
fn limit(body: &Body) -> usize {
    let len = body.0.len() + forge::HEADER + forge::TRAILER;
    let is_push = body.0.get(forge::SENDER) == Some(&forge::message::PUSH);
    let kept = if is_push { len + 1536 } else { 0 };
    // With encryption, each member has a 32-byte replay window. Its log takes twice that in a
    // datagram.
    let windows = if cfg!(feature = "encryption") {
        len / 2
    } else {
        0
    };
    2 * len + 1024 + kept + windows
}

/// Whether a new node accepts everything in a datagram.
fn is_accepted(body: &Body) -> bool {
    let fits = body.0.len() <= DATAGRAM - forge::HEADER - forge::TRAILER;
    let mut victim = Victim::new();
    fits && {
        victim.holds_more_after(body);
        victim.node().metrics().refused_state == 0
    }
}

/// The datagram with the most items that a node accepts in full.
fn largest_accepted(item: impl Fn(usize) -> Body) -> Body {
    let taken = (1..).map(item).take_while(is_accepted).last();
    taken.expect("a single item is accepted")
}

fn held() {
    let mut victim = Victim::new();
    let ids = &mut 1;
    let tombstones = (1..=200).fold(Body::default(), |run, version| {
        let key = [b'a' + u8::try_from(version % 20).unwrap()];
        run.entry(version, 0, &key, None)
    });
    let keys = (1..=150).fold(Body::default(), |run, version| {
        let key = u16::try_from(0x4141 + version).unwrap().to_be_bytes();
        run.entry(version, 0, &key, Some(b"v"))
    });
    let value = Body::default().entry(1, 0, b"key", Some(&[7; 1000]));
    let votes = |generation: u64| {
        let ballot = |votes: Body, subject: u64| {
            let subject = Known {
                generation,
                ..known(subject << 58, 0)
            };
            votes.ballot(subject, 0)
        };
        let votes = (0..32).fold(Body::default(), ballot);
        Body::default().entry(1, 0, &[4], Some(&votes.0)).0
    };
    let receiver = Known::of(victim.node(), 0);
    let from = || Body::from(FORGER, STAMP);
    // Each kind is sent repeatedly, so later rounds reuse the capacity of earlier ones.
    let mut sums: Vec<(&str, usize, usize, usize, usize)> = Vec::new();
    for round in 0..u64::try_from(ROUNDS).unwrap() {
        let one = |number: u64| number << 50 | round;
        let run = |kind: u64, value| {
            move |n: usize| run_of(8 * kind + round, known(one(12 + kind), 0), n, value)
        };
        let writes = |kind: u64, value| {
            move |n: usize| {
                let writes = 1..=u64::try_from(n).unwrap();
                let delta = writes.fold(from().map_delta(receiver), |b, version| {
                    let whose = known(one(12 + kind), version);
                    let key = key_of(8 * kind + round, version);
                    let write = Body::default().write(whose, &key, value).0;
                    let total = u32::try_from(write.len()).unwrap();
                    b.part(whose, total, 0, &write)
                });
                delta.frontier(known(one(12 + kind), u64::try_from(n).unwrap()))
            }
        };
        let each = |head: Body, item: fn(Body, Known) -> Body| {
            move |n: usize| {
                let ids = (1..=u64::try_from(n).unwrap()).map(|id| id << 40 | round);
                ids.fold(head.clone(), |b, id| item(b, known(id, 1)))
            }
        };
        // A heartbeat names its sender by the top two bytes of the id, which must be unambiguous.
        let beating = (256 + round) << 48;
        let cases = [
            ("ping", from().ping(7)),
            (
                "tombstones",
                leg(2).delta(known(one(7), 200), 0, 200, 0, &tombstones.0),
            ),
            ("keys", leg(2).delta(known(one(8), 150), 0, 150, 0, &keys.0)),
            ("value", leg(2).delta(known(beating, 1), 0, 1, 0, &value.0)),
            // From a known member, because a heartbeat from an unknown one is dropped.
            ("heartbeat", Body::from(beating, STAMP).heartbeat(round)),
            (
                "votes",
                leg(2).delta(known(one(10), 1), 0, 1, 0, &votes(round)),
            ),
            (
                "votes of two members",
                (21..23).fold(leg(2), |b, author| {
                    b.delta(known(one(author), 1), 0, 1, 0, &votes(author + round))
                }),
            ),
            (
                "a partial log",
                leg(2).delta(known(one(11), 9), 0, 1, 0, &value.0),
            ),
            (
                "gaps",
                filled(leg(2), ids, |b, id| b.delta(known(id, 30), 10, 30, 0, &[])),
            ),
            (
                "writes of one key",
                filled(pushed(), &mut 0, |b, _| {
                    let version = u64::try_from(b.0.len()).unwrap();
                    b.run(known(one(12), version + 1), version, b"key")
                }),
            ),
            ("a batch of writes", largest_accepted(run(1, Some(&[])))),
            ("a batch of tombstones", largest_accepted(run(2, None))),
            (
                "writes of unknown origins",
                filled(pushed(), ids, |b, id| {
                    b.run(known(id, 1), 0, &id.to_be_bytes().map(|b| b & 31 | 64))
                }),
            ),
            ("a delta of writes", largest_accepted(writes(3, Some(&[])))),
            ("a delta of tombstones", largest_accepted(writes(4, None))),
            (
                "a delta of frontiers",
                largest_accepted(each(from().map_delta(receiver), Body::frontier)),
            ),
            (
                "a delta of pruned origins",
                largest_accepted(each(from().map_delta(receiver), Body::gone)),
            ),
            ("a map request", from().map_pull()),
            (
                "removals",
                filled(leg(2), ids, |b, _| b.removed(STAMP + round)),
            ),
        ];
        for (at, (what, body)) in cases.into_iter().enumerate() {
            let holds = victim.holds_more_after(&body);
            sums.resize(sums.len().max(at + 1), (what, body.0.len(), 0, 0, 0));
            let (_, _, max, sum, allowed) = &mut sums[at];
            // Skip the first round, in which the event queue grows to its full size.
            if round > 0 {
                *max = holds.max(*max);
                *sum += holds;
                *allowed += limit(&body);
            }
            victim.rest();
        }
    }
    let lists = |n: usize| {
        let ids = (1..=u64::try_from(n).unwrap()).map(|id| id << 40);
        ids.fold(from().map_chunk(receiver), |b, id| b.listed(known(id, 1)))
    };
    let lists = largest_accepted(lists);
    let holds = Victim::new().holds_more_after(&lists);
    sums.push((
        "a delta of lists",
        lists.0.len(),
        holds,
        holds,
        limit(&lists),
    ));
    for (what, sent, max, sum, allowed) in sums {
        let rounds = if what == "a delta of lists" {
            1
        } else {
            ROUNDS - 1
        };
        let (mean, allowed) = (sum / rounds, allowed / rounds);
        println!("{what}: sent {sent}, holds {mean}, at most {max}, of {allowed}");
        // A full table grows by an eighth, and a hash table doubles, so the bound is amortised over
        // datagrams. The flood tests check the running total. Here the tables are small, so no
        // single step may be large either.
        assert!(mean <= allowed, "{what}: {mean} bytes of {allowed}");
        assert!(max <= 2 * allowed, "{what}: {max} bytes of {allowed}");
    }
}

/// A push of an origin's first `n` writes or deletes, each for a different key.
fn run_of(round: u64, whose: Known, n: usize, value: Option<&[u8]>) -> Body {
    let n = u64::try_from(n).unwrap();
    let of = |frontier| Known { frontier, ..whose };
    let writes = (1..=n).fold(Body::default(), |b, version| {
        b.bytes(
            &Body::default()
                .write(of(version), &key_of(round, version), value)
                .0,
        )
    });
    pushed().runs(of(n), 0, &writes.0)
}

/// A two-byte key that is unique for each round and each number below 90.
fn key_of(round: u64, number: u64) -> [u8; 2] {
    [round, number].map(|n| b' ' + u8::try_from(n).unwrap())
}

/// The memory that fixed-size queues allocate on first use.
const QUEUES: usize = 12 * 1024;

/// The memory of the baseline and the active logs (rule M27). A synced node begins that index in a
/// round, and one that is not synced after a delta.
const ACTIVITY_BYTES_PER_LOG: usize = 64;

/// Compares a node's heap growth with the total allowance of the datagrams that it received.
struct Budget {
    before: usize,
    holds: usize,
    allowed: usize,
    datagrams: usize,
    /// The largest growth from one datagram, which occurs when a table grows. `alone` is that
    /// datagram's own allowance.
    max: usize,
    alone: usize,
}

impl Budget {
    fn new() -> Self {
        Self {
            before: ALLOCATOR.allocated(),
            holds: 0,
            allowed: 0,
            datagrams: 0,
            max: 0,
            alone: 0,
        }
    }

    /// Records a datagram that grew the heap by `took` bytes. Asserts that the total growth is
    /// within the total allowance, apart from the initial allocation of queues.
    fn spend(&mut self, what: &str, body: &Body, took: usize) {
        self.datagrams += 1;
        self.allowed += limit(body);
        self.holds = ALLOCATOR.allocated().saturating_sub(self.before);
        let (holds, allowed) = (self.holds, self.allowed);
        let queues = if self.datagrams < 100 { QUEUES } else { 0 };
        assert!(
            holds <= allowed + queues,
            "{what}: {holds} bytes held of {allowed} after {}",
            self.datagrams
        );
        if took > self.max {
            (self.max, self.alone) = (took, limit(body));
        }
    }
}

impl core::fmt::Display for Budget {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let Self {
            holds,
            allowed,
            max,
            alone,
            ..
        } = self;
        write!(
            f,
            "{holds} bytes held of {allowed}; largest step {max}, for a datagram with an \
             allowance of {alone}"
        )
    }
}

/// Tables grow in steps, but over a flood of members, memory stays proportional to the input.
fn flood() {
    let address_of = |id: u64| {
        let [a, b, c, d, ..] = id.to_le_bytes();
        [10, a, b, c, 1, d]
    };
    type Make = fn(Body, u64, &[u8]) -> Body;
    let member: Make = |b, id, log| b.delta(known(id, 3), 0, 3, 0, log);
    let removed: Make = |b, id, _| b.delta(known(id, 3), 0, 3, 0, &[]);
    let parts: Make = |b, id, log| b.delta(known(id, 9), 0, 3, 0, log);
    // Each member is in a datacenter of its own.
    let places: Make = |b, id, log| {
        let place = Body::default().entry(4, 0, &[3], Some(&id.to_le_bytes()));
        let log = [log, &place.0].concat();
        b.delta(known(id, 4), 0, 4, 0, &log)
    };
    let cases = [
        ("members", member),
        ("removed", removed),
        ("parts", parts),
        ("places", places),
    ];
    for (what, make) in cases {
        let mut victim = Victim::new();
        let ids = &mut 1;
        let mut budget = Budget::new();
        for _ in 0..200 {
            let body = filled(leg(2), ids, |b, id| {
                let log = Body::default().entry(1, 0, &[0], Some(&address_of(id)));
                let log = log
                    .entry(2, 0, &[1], Some(b"name"))
                    .entry(3, 0, &[2], Some(&[1]));
                make(b, id, &log.0)
            });
            let holds = victim.holds_more_after(&body);
            budget.spend(what, &body, holds);
            victim.rest();
        }
        let members = victim.node().metrics().members;
        println!("{what}: {budget}, {members} members");
    }
}

/// The same bound holds for the shared map, with each datagram as full as a node accepts.
fn map_flood(new_victim: fn() -> Victim, index_bytes_per_log: usize) {
    type Make = fn(Known, u64, usize) -> Body;
    let cases: [(&str, Make); 5] = [
        ("writes", |_, id, n| flooding_run(id, n, Some(&[]))),
        ("tombstones", |_, id, n| flooding_run(id, n, None)),
        ("origins", |_, id, n| {
            (0..n).fold(pushed(), |b, n| {
                let whose = known(spread(id, n), 1);
                b.run(whose, 0, &flooding_key(id, n))
            })
        }),
        ("frontiers", |receiver, id, n| {
            let head = Body::from(FORGER, STAMP).map_delta(receiver);
            (0..n).fold(head, |b, n| b.frontier(known(spread(id, n), 1)))
        }),
        ("graves", |receiver, id, n| {
            let head = Body::from(FORGER, STAMP).map_delta(receiver);
            (0..n).fold(head, |b, n| b.gone(known(spread(id, n), 1)))
        }),
    ];
    for (what, make) in cases {
        let mut victim = new_victim();
        let receiver = Known::of(victim.node(), 0);
        let n = (1..)
            .take_while(|n| is_accepted(&make(receiver, 1, *n)))
            .last();
        let mut budget = Budget::new();
        for id in 1..=200 {
            let body = make(receiver, id, n.unwrap());
            let logs = victim.node().map().logs();
            let holds = victim.holds_more_after(&body);
            budget.allowed += victim.node().map().logs().saturating_sub(logs) * index_bytes_per_log;
            budget.spend(what, &body, holds);
        }
        let map = victim.node().map();
        println!(
            "{what}: {} in each datagram, {budget}; {} logs, {} writes",
            n.unwrap(),
            map.logs(),
            map.writes()
        );
        assert_eq!(
            victim.node().metrics().refused_state,
            0,
            "part of the flood was refused"
        );
    }
}

/// Floods a node with write batches that follow a gap and can never be applied. Short batches have
/// the highest overhead per byte.
fn early_flood() {
    for (length, datagrams) in [(1000, 800), (0, 4000)] {
        let mut victim = Victim::with(200 * MILLI);
        // The first batch makes the queues allocate.
        let run = |id, length| {
            let write = Body::default().write(known(id, 8), b"k", Some(&vec![7; length]));
            pushed().runs(known(id, 8), 7, &Body::default().bytes(&write.0).0)
        };
        victim.holds_more_after(&run(1, length));
        victim.0.pass(5 * SECOND);
        let before = ALLOCATOR.allocated();
        let mut max = 0;
        for id in 2..=datagrams {
            victim.holds_more_after(&run(id, length));
            max = max.max(ALLOCATOR.allocated().saturating_sub(before));
            if id % 100 == 0 {
                victim.rest();
            }
        }
        victim.0.pass(5 * SECOND);
        let left = ALLOCATOR.allocated().saturating_sub(before);
        println!("early runs of {length}: at most {max} bytes held, {left} in the end");
        // The limit of 512 KB, plus the spare capacity of a table that has just grown.
        assert!((400_000..600_000).contains(&max), "{max} bytes held");
        assert!(left < QUEUES, "{left} bytes held in the end");
    }
}

/// The limit on the payloads of unread large requests (rule Q7).
const UPLOAD_BYTES: usize = 64 << 20;

/// The further memory of each open upload: its record, and its list of received ranges (rule Q11).
const UPLOAD_OVERHEAD_BYTES: usize = 17 << 10;

/// The memory of the record of each refused request (rule Q4a), in a table that has just grown.
const REFUSAL_BYTES: usize = 200;

/// What reads the requests of a topic.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Consumer {
    Server,
    Events,
}

/// Members begin far more uploads than fit, scatter single bytes over them, and finish none.
fn unfinished_uploads(members: usize, topics: usize, consumer: Consumer, limit: usize) {
    const UPLOADS: usize = 600;
    for size in [1 << 20, 200_000] {
        let mut cluster = Loopback::new(members + 1);
        for number in 0..=members {
            cluster.start(number, &format!("n{number}"), |_| {});
        }
        cluster.pass(10 * SECOND);
        if consumer == Consumer::Server {
            for topic in 0..topics {
                let topic = Key::new(&topic.to_string()).unwrap();
                cluster.give(0, |node, _| node.claim_requests(&topic));
            }
        }
        let to = Known::of(cluster.node(0), 0);
        let refused = |cluster: &Loopback| cluster.node(0).metrics().questions_refused;
        let before = ALLOCATOR.allocated();
        let mut admitted = 0;
        for upload in 0..UPLOADS {
            let sender = 1 + upload % members;
            let from = Known::of(cluster.node(sender), 0);
            let [low, high] = u16::try_from(upload).unwrap().to_le_bytes();
            let ticket = [0, 0x80, low, high, 0, 0];
            let topic = (upload % topics).to_string();
            let refused_before = refused(&cluster);
            // The first few have more gaps than a node tracks.
            let parts = if upload < 4 { 3000 } else { 2 };
            for number in 0..parts {
                let head = Body::from(from.origin, from.generation).flow(number);
                let part = head.request_part(ticket, to, size, 2 * number, &topic);
                let datagram = cluster.framed(&part.byte(7));
                cluster.deliver(0, address(sender), &datagram);
                cluster.settle();
            }
            admitted += usize::from(refused(&cluster) == refused_before);
        }
        let held = ALLOCATOR.allocated() - before;
        let records = admitted * UPLOAD_OVERHEAD_BYTES + UPLOADS * REFUSAL_BYTES;
        println!("{admitted} uploads of {size}: {held} bytes held of {limit} + {records}");
        assert!(held > limit / 2, "only {held} bytes held");
        assert!(held <= limit + records, "{held} bytes held");

        cluster.pass(11 * SECOND);
        let left = ALLOCATOR.allocated().saturating_sub(before);
        assert!(
            left <= UPLOADS * REFUSAL_BYTES,
            "{left} bytes held after 11 s"
        );
        cluster.pass(2 * MINUTE);
        let left = ALLOCATOR.allocated().saturating_sub(before);
        assert!(left < QUEUES, "{left} bytes held in the end");
    }
}

fn spread(id: u64, n: usize) -> u64 {
    let n = u64::try_from(n).unwrap();
    (id << 8 | n).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

fn flooding_key(id: u64, n: usize) -> [u8; 4] {
    let n = u64::try_from(n).unwrap();
    [n, id, id >> 5, n >> 5].map(|n| b'@' | u8::try_from(n & 31).unwrap())
}

fn flooding_run(id: u64, n: usize, value: Option<&[u8]>) -> Body {
    let of = |frontier| known(spread(id, 0), frontier);
    let writes = (0..n).fold(Body::default(), |b, at| {
        let version = u64::try_from(at).unwrap() + 1;
        b.bytes(
            &Body::default()
                .write(of(version), &flooding_key(id, at), value)
                .0,
        )
    });
    pushed().runs(of(u64::try_from(n).unwrap()), 0, &writes.0)
}

/// A datagram that repeatedly requests all member logs allocates no more than one exchange step can
/// send.
fn answers() {
    let mut victim = Victim::new();
    let ids = &mut 1;
    for _ in 0..150 {
        let body = filled(leg(2), ids, |b, id| b.delta(known(id, 3), 0, 3, 0, &[]));
        victim.holds_more_after(&body);
        victim.rest();
    }
    assert!(victim.node().metrics().members > 3000);
    let body = filled(leg(1), ids, |b, _| b.complete(0, 0));
    let holds = victim.holds_more_after(&body);
    let limit = 2 * 16 * DATAGRAM;
    assert!(holds <= limit, "{holds} bytes of {limit}");
}

/// A batch may hold the whole map, so each copy and each byte per change counts.
fn store_batch() {
    for (keys, len, copied) in [
        (5000, 0, 0),
        (5000, 100, 100),
        (500, 900, 900),
        (100, 9000, 0),
    ] {
        let identity = Identity::new("a", FORGER_ADDRESS.into()).unwrap();
        let (now, wall) = (Instant::ORIGIN, UnixTime::from_millis(1 << 40));
        let records: [(&[u8], &[u8]); 0] = [];
        let mut node = Node::restore(Config::lan(), identity, [1; 32], now, wall, records).unwrap();
        for n in 0..keys {
            let put = Command::put(
                Key::new(&n.to_string()).unwrap(),
                Value::new(vec![1; len]).unwrap(),
            );
            node.handle_command(now, put).unwrap();
        }
        let mut batch = node.poll_store().unwrap();
        let before = ALLOCATOR.total_allocated();
        batch.settle();
        let sorting = (ALLOCATOR.total_allocated() - before) / keys;
        assert!(sorting <= 20, "{sorting} bytes to sort a value of {len}");
        let before = ALLOCATOR.allocated();
        drop(batch);
        let held = (before - ALLOCATOR.allocated()) / keys;
        assert!(
            held <= copied + copied / 10 + 80,
            "{held} bytes to hold a value of {len}"
        );
    }
}

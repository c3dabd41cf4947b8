//! Draws the situations of the families `backlog` and `lossy-backlog`.

use fastrand::Rng;

use crate::draw::pick;
use crate::replicas::{one_network, sites};
use crate::situation::{
    Backlog, Cause, LOAD_FROM, Links, Situation, SlowMember, Stalls, Start, Stream, WRITE_OVERHEAD,
};

/// The default gossip interval.
const INTERVAL: f64 = 1.0;
/// The length of an outage, and the time that the holders run before the newcomers start.
const ABSENCE: f64 = 20.0;
/// How many times as fast as the holders' links a much faster link is.
const FAST: f64 = 20.0;
/// 1 Mbit/s. A sustained load uses only this rate, to save CPU time.
const MIN_RATE: f64 = 125e3;
/// With the sustained load, this fits the default `max_member_state`.
const MAX_BYTES: f64 = 4e6;
/// The size of all replicas together, which determines the CPU time.
const MAX_TOTAL_BYTES: f64 = 50e6;
const MAX_TOTAL_KEYS: usize = 100_000;
/// Four full packets.
const MIN_QUEUE_BYTES: f64 = 6000.0;
const MAX_NODES_UNDER_LOAD: usize = 21;
const LOAD_VALUE: usize = 900;
/// The sustained load overwrites its keys after about 4 MB. Any number of writers divides this.
const LOAD_KEYS: usize = 4200;
/// A run ends after this multiple of its longest bound, even if a node still lacks the backlog.
const MAX_SHARE_OF_BOUND: f64 = 4.0;

pub fn draw(rng: &mut Rng) -> Situation {
    let nodes = match rng.u8(..100) {
        0..30 => rng.usize(2..=6),
        30..80 => rng.usize(7..=21),
        80..95 => rng.usize(22..=60),
        _ => pick(rng, &[100, 100, 150, 200]),
    };
    let has_load = nodes <= MAX_NODES_UNDER_LOAD && rng.u8(..4) == 0;
    let (rate, load) = if has_load {
        (MIN_RATE, pick(rng, &[0.05, 0.14, 0.28]))
    } else {
        (pick(rng, &[MIN_RATE, MIN_RATE, 1e6, 1e6, 12.5e6]), 0.0)
    };
    let holders = pick(rng, &[1, 1, 1, 1, 2, 3]).min(nodes - 1);
    let mut it = if rng.u8(..5) == 0 {
        let far = rng.usize(1..=(nodes / 2).min(nodes - holders));
        let factor = pick(rng, &[0.5, 1.0, 4.0]);
        sites(rng, nodes - far, far, factor * rate)
    } else {
        one_network(nodes)
    };
    it.is_encrypted = rng.bool();
    it.is_member_state = rng.u8(..3) == 0;
    it.seeds = Some((0..holders).collect());
    it.streams.push(data(rng, nodes, rate));
    if has_load {
        it.load = load;
        it.value = LOAD_VALUE;
        it.keys = Some(LOAD_KEYS);
        it.writes_per_second = load * rate / (LOAD_VALUE + WRITE_OVERHEAD) as f64;
    }

    let cause = pick(rng, &[Cause::Import, Cause::Outage, Cause::Newcomers]);
    let (from, writers) = match cause {
        Cause::Import => (LOAD_FROM, holders),
        Cause::Outage | Cause::Newcomers => (LOAD_FROM + ABSENCE, pick(rng, &[1, holders])),
    };
    it.writers = writers;
    let bytes = it.streams[0].preloaded_bytes() + load * rate * (from - LOAD_FROM);
    let backlog = Backlog {
        cause,
        holders,
        links: pick(rng, &[Links::Equal, Links::FastPeers, Links::Unequal]),
        from,
        bytes,
        copy_time: bytes / (rate - load * rate),
    };
    add_links(&mut it, rng, &backlog, rate);
    add_cause(&mut it, &backlog);
    let longest = (0..nodes).map(|node| it.bound_of(node)).fold(0.0, f64::max);
    it.judged = from + longest..from + MAX_SHARE_OF_BOUND * longest;
    it.backlog = Some(backlog);
    it
}

/// The situation that `draw` gives for the same seed, with random loss at every receiver.
pub fn draw_lossy(rng: &mut Rng) -> Situation {
    let mut it = draw(rng);
    let loss = pick(rng, &[0.001, 0.01, 0.05]);
    for member in &mut it.slow {
        member.loss = loss;
    }
    it
}

/// The writes that the holders make at once.
fn data(rng: &mut Rng, nodes: usize, rate: f64) -> Stream {
    let affordable = MAX_BYTES.min(MAX_TOTAL_BYTES / nodes as f64);
    let bytes = affordable.min(pick(rng, &[0.5, 2.0, 2.0, 4.0]) * rate) as usize;
    let value = pick(rng, &[16, 100, 500, 500, 900, 3000, 100_000, 1_000_000]).min(bytes);
    let keys = (bytes / (value + WRITE_OVERHEAD)).clamp(1, MAX_TOTAL_KEYS / nodes);
    let batch = pick(rng, &[1, 1, 50]).min(keys.div_ceil(10));
    Stream {
        per_second: 0.0,
        batch,
        value,
        keys: None,
        ttl: None,
        preloaded: keys / batch,
        preloaded_at: Some(LOAD_FROM),
        span: None,
    }
}

/// The acceptable time for a backlog to reach all members of one datacenter.
fn epidemic_bound(members: usize, copy_time: f64) -> f64 {
    1.25 * ((members as f64).log2() + 2.0) * copy_time + 3.0 * INTERVAL
}

/// Gives each node a link and a bound. `rate` is that of the holders.
fn add_links(it: &mut Situation, rng: &mut Rng, backlog: &Backlog, rate: f64) {
    let load = it.load * rate;
    let transfer_time = |link: f64| backlog.bytes / (link - load);
    it.bound = epidemic_bound(it.near, backlog.copy_time);
    let mut peer_rate = rate;
    if backlog.links == Links::FastPeers {
        it.bound = it.bound.min(4.0 * backlog.copy_time + 3.0 * INTERVAL);
        peer_rate *= FAST;
    }
    // The sustained load must fit every link.
    let slow = if load > 0.0 {
        0.5
    } else {
        pick(rng, &[0.1, 0.25, 0.5])
    };
    let queue: f64 = pick(rng, &[0.05, 0.1, 0.2, 0.5]);
    for node in 0..it.nodes {
        let link = if node < backlog.holders {
            rate
        } else if backlog.links == Links::Unequal {
            rate * pick(rng, &[slow, 1.0, 1.0, 2.0, 4.0])
        } else {
            peer_rate
        };
        let mut bound = it.bound;
        if node >= it.near {
            let local = epidemic_bound(it.nodes - it.near, transfer_time(peer_rate));
            bound += transfer_time(it.rate) + local;
        }
        if link < rate {
            bound += transfer_time(link);
        }
        it.slow.push(SlowMember {
            node,
            downlink: Some(link),
            uplink: Some(link),
            queue: queue.max(MIN_QUEUE_BYTES / link),
            bound: Some(bound),
            ..SlowMember::default()
        });
    }
}

/// Keeps the data from the other nodes until the backlog starts to spread.
fn add_cause(it: &mut Situation, backlog: &Backlog) {
    match backlog.cause {
        Cause::Import => {}
        Cause::Outage => {
            let outage = LOAD_FROM..backlog.from;
            it.stalls = Some(Stalls {
                rack: 0..backlog.holders,
                times: vec![outage],
            });
        }
        Cause::Newcomers => {
            let starts = (backlog.holders..it.nodes).map(|node| Start {
                node,
                at: backlog.from,
                is_restart: false,
                bound: it.bound_of(node),
            });
            it.starts = starts.collect();
        }
    }
}

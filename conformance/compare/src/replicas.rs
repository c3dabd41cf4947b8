//! Draws the situations of the family `replicas`. Node 0 writes, and its new keys fit every link.

use fastrand::Rng;

use crate::draw::pick;
use crate::situation::{LOAD_FROM, Layout, Situation, SlowMember, Start, Stream, WRITE_OVERHEAD};

/// The guarantees allow a replica to lag by this many transfers of the keys that differ.
pub const TRANSFERS: f64 = 5.0;
/// The share of a link that is left for writes after the headers of datagrams.
const GOODPUT: f64 = 0.9;
/// 256 kbit/s.
const MIN_RATE: f64 = 32e3;
/// Faster streams are batched, to save CPU time.
const MAX_WRITES_PER_SECOND: f64 = 30.0;
/// A run of more than two bounds ends once the nodes have received this many bytes.
const MAX_TRAFFIC: f64 = 40e6;

pub fn draw(rng: &mut Rng) -> Situation {
    let mut it = match rng.u8(..100) {
        0..3 => large_table(rng),
        3..33 => slow_members(rng),
        33..57 => mixed_writes(rng),
        57..80 => slow_uplink(rng),
        _ => late_starts(rng),
    };
    it.writers = 1;
    it.is_ordered = true;
    it.is_encrypted = rng.bool();
    if rng.u8(..3) == 0 {
        let bytes = it.streams.iter().map(|stream| match stream.keys {
            Some(keys) => keys as f64 * stream.bytes_per_write(),
            None => stream.preloaded_bytes() + stream.rate() * (it.judged.end - LOAD_FROM),
        });
        // The margin covers metadata beyond `WRITE_OVERHEAD`.
        it.max_map = Some((1.1 * bytes.sum::<f64>()) as u32 + 8192);
    }
    it
}

/// The staleness that is acceptable where the writes fit the link.
pub fn base_bound(it: &Situation) -> f64 {
    5.0 + 8.0 * it.rtt
}

/// The acceptable lag behind a link. A transfer carries the table, and the keys that are added
/// while it runs, so the table gets only the rate that the new keys leave.
fn transfer_bound(it: &Situation, rate: f64) -> f64 {
    let table: f64 = it.streams.iter().map(Stream::preloaded_bytes).sum();
    let new_keys = it.streams.iter().filter(|it| it.keys.is_none());
    let spare = GOODPUT * rate - new_keys.map(Stream::rate).sum::<f64>();
    base_bound(it) + TRANSFERS * table / spare
}

/// The acceptable lag of a node that follows the writes across a link.
fn following_bound(it: &Situation, rate: f64) -> f64 {
    // Pushes may take two copies. Writes that fit even so need no transfers.
    if 2.0 * write_rate(it) <= GOODPUT * rate {
        base_bound(it)
    } else {
        transfer_bound(it, rate)
    }
}

fn write_rate(it: &Situation) -> f64 {
    it.streams.iter().map(Stream::rate).sum()
}

fn new_keys(rate: f64, value: usize) -> Stream {
    let keys_per_second = rate / (value + WRITE_OVERHEAD) as f64;
    let batch = (keys_per_second / MAX_WRITES_PER_SECOND).ceil().max(1.0);
    Stream {
        per_second: keys_per_second / batch,
        batch: batch as usize,
        value,
        keys: None,
        ttl: None,
        preloaded: 0,
        preloaded_at: None,
        span: None,
    }
}

/// A preloaded table of `bytes`, which is rewritten at `rate`.
fn table(bytes: f64, rate: f64, value: usize) -> Stream {
    let mut it = new_keys(rate, value);
    it.preloaded = (bytes / it.bytes_per_write()).ceil() as usize;
    it.keys = Some(it.preloaded);
    it
}

pub fn one_network(nodes: usize) -> Situation {
    Situation {
        near: nodes,
        nodes,
        ..Situation::default()
    }
}

pub fn sites(rng: &mut Rng, near: usize, far: usize, rate: f64) -> Situation {
    Situation {
        layout: Layout::FarSite,
        near,
        nodes: near + far,
        rate,
        rtt: pick(rng, &[0.002, 0.04]),
        queue: queue(rng, rate),
        ..Situation::default()
    }
}

pub fn queue(rng: &mut Rng, rate: f64) -> f64 {
    f64::max(pick(rng, &[0.05, 0.1, 0.2]), 6000.0 / rate)
}

fn add_slow_member(it: &mut Situation, rng: &mut Rng, node: usize, rate: f64) {
    it.slow.push(SlowMember {
        node,
        downlink: Some(rate),
        uplink: rng.bool().then_some(rate),
        queue: queue(rng, rate),
        loss: 0.0,
        has_download: false,
        bound: Some(following_bound(it, rate)),
    });
}

/// Lets the last slow member join while the writes run.
fn add_slow_newcomer(it: &mut Situation) {
    if let Some(&SlowMember {
        node,
        downlink: Some(rate),
        ..
    }) = it.slow.last()
    {
        let bound = transfer_bound(it, rate);
        it.starts.push(Start {
            node,
            at: LOAD_FROM + 5.0,
            is_restart: false,
            bound,
        });
    }
}

/// Judges the last third of a run in which a frozen or steadily lagging replica exceeds its bound.
fn set_duration(it: &mut Situation) {
    let bounds = (0..it.nodes).map(|node| it.bound_of(node));
    let bound = bounds
        .chain(it.starts.iter().map(|it| it.bound))
        .fold(0.0, f64::max);
    let affordable = MAX_TRAFFIC / (write_rate(it) * (it.nodes - 1) as f64);
    let shortest = f64::max(2.0 * bound, 60.0);
    let duration = affordable.clamp(shortest, f64::max(6.0 * bound, 90.0));
    it.judged = LOAD_FROM + duration * 2.0 / 3.0..LOAD_FROM + duration;
}

/// Slow members follow tables that together exceed 20 MB.
fn large_table(rng: &mut Rng) -> Situation {
    let (bytes, slow) = pick(rng, &[(6e6, 4), (11e6, 2), (22e6, 1)]);
    let rate = bytes / pick(rng, &[8.0, 13.0]);
    let mut it = one_network(1 + slow);
    it.streams.push(table(bytes, 1.3 * rate, 1000));
    it.bound = base_bound(&it);
    for node in 1..it.nodes {
        add_slow_member(&mut it, rng, node, rate);
    }
    if rng.u8(..3) == 0 {
        add_slow_newcomer(&mut it);
    }
    set_duration(&mut it);
    it
}

/// Members follow a rewritten table, each across its own link. Healthy members must keep up.
fn slow_members(rng: &mut Rng) -> Situation {
    let rate = pick(rng, &[MIN_RATE, MIN_RATE, 64e3, 125e3]);
    let (mut it, slow) = if rng.u8(..3) == 0 {
        let (near, far) = (pick(rng, &[1, 2]), pick(rng, &[2, 2, 3]));
        let slow = near + rng.usize(..far);
        (sites(rng, near, far, 16.0 * rate), slow..slow + 1)
    } else {
        let (healthy, slow) = (pick(rng, &[1, 1, 2]), pick(rng, &[2, 3, 4]));
        (one_network(healthy + slow), healthy..healthy + slow)
    };
    let (crossing, load) = (
        pick(rng, &[2.0, 5.0, 10.0]),
        pick(rng, &[0.3, 1.3, 1.3, 2.5]),
    );
    let value = pick(rng, &[300, 900, 900, 3000]);
    it.streams.push(table(crossing * rate, load * rate, value));
    if rng.u8(..4) == 0 {
        it.streams.push(new_keys(0.25 * rate, value));
    }
    it.bound = base_bound(&it);
    for node in slow {
        let factor = pick(rng, &[1.0, 1.0, 1.5]);
        add_slow_member(&mut it, rng, node, factor * rate);
    }
    if rng.u8(..4) == 0 {
        add_slow_newcomer(&mut it);
    }
    set_duration(&mut it);
    it
}

/// New keys and renewed records share the link to a member or to a small site.
fn mixed_writes(rng: &mut Rng) -> Situation {
    let rate = pick(rng, &[MIN_RATE, MIN_RATE, 64e3]);
    let (near, far) = (pick(rng, &[1, 2]), pick(rng, &[0, 0, 1, 2]));
    let mut it = match far {
        0 => one_network(near + 1),
        _ => sites(rng, near, far, rate),
    };
    let (crossing, load) = (
        pick(rng, &[2.0, 4.0]),
        pick(rng, &[0.5, 0.8, 0.8, 1.2, 2.5]),
    );
    let value = pick(rng, &[300, 900, 900]);
    it.streams = vec![
        table(crossing * rate, load * rate, value),
        new_keys(pick(rng, &[0.3, 0.5, 0.65]) * rate, value),
    ];
    let bound = following_bound(&it, rate);
    if far == 0 {
        it.bound = base_bound(&it);
        add_slow_member(&mut it, rng, near, rate);
    } else {
        it.bound = bound;
    }
    if rng.bool() {
        // No record expires on a replica that is within its bound.
        it.streams[0].ttl = Some((bound + LOAD_FROM + crossing / load).ceil());
    }
    set_duration(&mut it);
    it
}

/// One member has a slow uplink. Every member has a route that the writes fit, so all keep up.
fn slow_uplink(rng: &mut Rng) -> Situation {
    let rate = pick(rng, &[100e3, 200e3]);
    let (near, far) = (pick(rng, &[1, 2, 3]), pick(rng, &[1, 2, 2, 2, 3]));
    let mut it = sites(rng, near, far, 5.0 * rate);
    it.streams.push(new_keys(rate, pick(rng, &[900, 2000])));
    let node = if rng.bool() {
        near
    } else {
        rng.usize(..it.nodes)
    };
    // There is no route around the writer's uplink, so it has room for a copy to each member.
    let share = match node {
        0 => 1.3 * it.nodes as f64,
        _ => pick(rng, &[0.35, 0.6, 0.6, 1.5]),
    };
    it.slow.push(SlowMember {
        node,
        uplink: Some(share * rate),
        queue: queue(rng, share * rate),
        ..SlowMember::default()
    });
    it.bound = base_bound(&it);
    set_duration(&mut it);
    it
}

/// The members of a far site restart in turn, or one joins. Only a site of one needs the link.
fn late_starts(rng: &mut Rng) -> Situation {
    let rate = pick(rng, &[MIN_RATE, 64e3, 125e3]);
    let (near, far) = (pick(rng, &[1, 3, 4, 6]), pick(rng, &[1, 2, 2, 3, 3]));
    let mut it = sites(rng, near, far, rate);
    it.has_third_site = near > 3;
    it.seeds = Some(match rng.u8(..3) {
        0 => vec![0, near, it.nodes - 1],
        _ => vec![0, near / 2],
    });
    // A local transfer takes up to a second, so remote members have time to offer theirs.
    it.far_lan_rate = Some(pick(rng, &[20.0, 50.0]) * rate);
    it.streams
        .push(table(pick(rng, &[10.0, 20.0]) * rate, 0.0, 5000));
    if rng.bool() {
        it.streams.push(new_keys(0.05 * rate, 900));
    }
    it.bound = base_bound(&it);
    let bound = if far == 1 {
        transfer_bound(&it, rate)
    } else {
        it.bound
    };
    let is_restart = rng.u8(..4) > 0;
    let (first, count) = (rng.usize(..far), if is_restart { 2 * far } else { 1 });
    let mut at = LOAD_FROM + 5.0;
    for turn in 0..count {
        let node = near + (first + turn) % far;
        it.starts.push(Start {
            node,
            at,
            is_restart,
            bound,
        });
        at += bound + 10.0;
    }
    // A lone member may lag behind new writes while it fetches the table, so it is judged later.
    let from = if far == 1 { at } else { LOAD_FROM };
    it.judged = from..at + 20.0;
    it
}

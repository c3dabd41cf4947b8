//! Reflection attacks on a cluster without keys, which make nodes send traffic to a victim.
//!
//! The victim is an address that never answers. The measurements are:
//!
//! - [`answered`]: whether replies to random datagrams from the victim's address are larger than
//!   the requests.
//! - [`Liar::Blind`]: the traffic caused by a datagram from the victim's address that advertises a
//!   member there.
//! - [`Liar::Posing`]: the same, sent from a member's address.
//! - [`Liar::Proven`]: the same, sent by a peer that has validated its own address.

use core::net::SocketAddr;
use core::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::forge::{Body, HEADER, Known, TRAILER};
use crate::testkit::{FORGER, FORGER_ADDRESS, Loopback, MINUTE, address, echo, forger, stamp};

/// The attacker's own address, at which it receives replies.
const ACCOMPLICE: ([u8; 4], u16) = ([127, 0, 0, 1], 92);

/// The traffic from the attacker and to the victim.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// The bytes that the attacker sent.
    pub forged: usize,
    /// The bytes that nodes sent to the victim.
    pub reflected: usize,
    /// The datagrams that nodes sent to the victim.
    pub datagrams: usize,
}

impl Tally {
    /// The amplification factor: bytes to the victim per byte from the attacker.
    #[must_use]
    pub fn factor(&self) -> f64 {
        crate::num::amount(self.reflected) / crate::num::amount(self.forged.max(1))
    }
}

/// The bytes by which the reply to a ping may exceed the ping, if a member is advertised at the
/// victim's address. A node that has just sent a SYN there treats the ping as an address challenge
/// and resends the SYN, at most twice.
const SLACK: usize = 256;

/// The random datagram kind that stands for a ping.
const PING: u8 = 3;

/// What the nodes know about the victim's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victim {
    /// No member is known at the address.
    Stranger,
    /// An accomplice has advertised a member at the address.
    Member,
}

/// How an attacker advertises a member at the victim's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liar {
    /// By spoofing the victim's address, without seeing any replies.
    Blind,
    /// By spoofing the address of a member whose id and generation it knows.
    Posing,
    /// From its own validated address.
    Proven,
}

/// The log of a fake member that advertises the victim's address.
fn phantom(number: u64) -> (Known, Vec<u8>) {
    let ([a, b, c, d], port) = FORGER_ADDRESS;
    let [high, low] = port.to_be_bytes();
    let log = Body::default().entry(1, 0, &[0], Some(&[a, b, c, d, high, low]));
    let log = log.entry(2, 0, &[2], Some(&[1]));
    let known = Known {
        origin: FORGER.wrapping_add(number),
        generation: stamp(2),
        frontier: 2,
    };
    (known, log.0)
}

/// The size of a datagram with this body, in bytes.
fn length(body: &Body) -> usize {
    body.0.len().saturating_add(HEADER + TRAILER)
}

/// Delivers a datagram to the first node. Returns the datagrams that nodes then send to addresses
/// outside the cluster.
fn deliver(cluster: &mut Loopback, from: SocketAddr, body: &Body) -> Vec<(SocketAddr, Vec<u8>)> {
    let datagram = cluster.framed(body);
    cluster.deliver(0, from, &datagram);
    cluster.settle()
}

/// Advertises a fake member at the victim's address. Returns the bytes that the attacker sent.
fn advertise(cluster: &mut Loopback, by: Liar) -> usize {
    let (known, log) = phantom(0);
    let member = Known::of(cluster.node(1), 0);
    let (from, sender) = match by {
        Liar::Posing => (address(1), member),
        Liar::Blind | Liar::Proven => (FORGER_ADDRESS.into(), known),
    };
    let push = Body::from(sender.origin, sender.generation)
        .push()
        .delta(known, 0, 2, 0, &log);
    if by != Liar::Proven {
        deliver(cluster, from, &push);
        return length(&push);
    }
    let syn = forger().exchange(1, 7);
    let answer = deliver(cluster, ACCOMPLICE.into(), &syn);
    let challenge = answer.first().map(|(_, bytes)| echo(bytes));
    let proof = challenge.unwrap_or_default();
    deliver(cluster, ACCOMPLICE.into(), &proof);
    deliver(cluster, ACCOMPLICE.into(), &push);
    length(&syn) + length(&proof) + length(&push)
}

/// Sends random datagrams from the victim's address. Returns the largest number of bytes by which
/// the replies to one datagram exceeded its size. A ping from a member is allowed `SLACK` bytes
/// more.
#[must_use]
pub fn answered(victim: Victim, seed: u64) -> usize {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut cluster = Loopback::formed(rng.random_range(2..6), |_| {});
    for key in 0..rng.random_range(0..20) {
        cluster.put(0, &format!("key {key}"), [7; 300]);
    }
    let (known, log) = phantom(0);
    let member = || Body::from(known.origin, known.generation);
    if victim == Victim::Member {
        advertise(&mut cluster, Liar::Proven);
    }
    let mut worst = 0;
    for _ in 0..rng.random_range(1..60) {
        let from = if rng.random() {
            member()
        } else {
            Body::from(rng.random(), stamp(3))
        };
        let own = Known::of(cluster.node(0), 0);
        let hash = if rng.random() {
            cluster.node(0).table_hash()
        } else {
            rng.random()
        };
        let leg = rng.random_range(1..8);
        let kind = rng.random_range(0..10);
        let body = match kind {
            0 => from.exchange(leg, hash),
            1 => from.exchange(leg, hash).complete(0, 0),
            2 => from.exchange(leg, hash).delta(known, 0, 2, 0, &log),
            PING => from.ping(rng.random()),
            4 => from.heartbeat(rng.random_range(0..100)),
            5 => from.map_pull(),
            6 => from.map_want(Known { frontier: 9, ..own }),
            7 => from.push().delta(known, 0, 2, 0, &log),
            8 => from.pong().byte(rng.random_range(0..128)),
            _ => from.claim(stamp(1)),
        };
        let sent = deliver(&mut cluster, FORGER_ADDRESS.into(), &body);
        let answered: usize = sent.iter().map(|(_, bytes)| bytes.len()).sum();
        let slack = if victim == Victim::Member && kind == PING {
            SLACK
        } else {
            0
        };
        worst = worst.max(answered.saturating_sub(length(&body) + slack));
        if rng.random_bool(0.1) {
            // Let time pass, so that the silent member may be marked down.
            cluster.pass(Duration::from_millis(rng.random_range(0..20_000)));
        }
    }
    worst
}

/// Advertises a member at the victim's address, and counts the traffic for `time`.
#[must_use]
pub fn advertised(by: Liar, nodes: usize, time: Duration) -> Tally {
    let mut cluster = Loopback::formed(nodes, |_| {});
    cluster.heard.clear();
    let mut tally = Tally {
        forged: advertise(&mut cluster, by),
        ..Tally::default()
    };
    let end = cluster.now().saturating_add(time);
    loop {
        for heard in cluster.heard.drain(..) {
            if heard.to == FORGER_ADDRESS.into() {
                tally.datagrams = tally.datagrams.saturating_add(1);
                tally.reflected = tally.reflected.saturating_add(heard.bytes.len());
            }
        }
        let left = end.saturating_since(cluster.now());
        if left.is_zero() {
            return tally;
        }
        cluster.pass(left.min(MINUTE));
    }
}

//! The simulated network: delay, loss and other faults.

mod attachment;
mod bandwidth;
mod bursts;
mod damage;
mod delay;
mod endpoint;
mod fault;
mod links;
mod send_queue;
mod shape;
mod topology;

use core::time::Duration;
use std::collections::BTreeMap;

use rand_chacha::ChaCha8Rng;

use super::hosts::HostId;
use super::seeds::{Seeds, Stream, chance};
use super::time::{Time, nanos};
pub(crate) use attachment::Attachment;
pub(crate) use bandwidth::AccessLink;
pub use bandwidth::Bandwidth;
use bandwidth::TransmitQueue;
pub use bursts::Bursts;
use bursts::LinkState;
pub(crate) use damage::Damage;
pub use delay::Delay;
#[cfg(feature = "tools")]
pub(crate) use delay::Tail;
#[cfg(feature = "tools")]
pub(crate) use delay::exponential;
pub(crate) use endpoint::Endpoint;
pub use fault::{Effect, Fault, Scope};
pub use links::{Links, PATTERNS};
pub(crate) use send_queue::SendQueue;
pub use shape::{Nat, Shape, Source, Stack};
pub use topology::Topology;
pub(crate) use topology::round_robin;

/// The caller-chosen id of a fault. It seeds the fault's random stream, so removing one fault does
/// not change the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FaultId(u32);

impl FaultId {
    /// The fault with this number.
    #[must_use]
    pub const fn new(number: u32) -> Self {
        Self(number)
    }
}

/// A network with a topology, a base delay and a set of active faults.
#[derive(Debug)]
pub struct Network {
    seeds: Seeds,
    delay: Delay,
    rng: ChaCha8Rng,
    damage: ChaCha8Rng,
    topology: Topology,
    faults: Vec<Active>,
}

/// An active fault and its state.
#[derive(Debug)]
struct Active {
    id: FaultId,
    fault: Fault,
    rng: ChaCha8Rng,
    /// For bursts: the state of every link used so far.
    links: BTreeMap<(HostId, HostId), LinkState>,
    /// For bandwidth: the queue of each sender.
    queues: BTreeMap<HostId, TransmitQueue>,
}

/// The transit of one copy of a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Passage {
    /// Nanoseconds until it arrives.
    pub(crate) takes: u64,
    /// Its corruption, if any.
    pub(crate) damage: Option<Damage>,
}

impl Passage {
    /// When it arrives, if it is sent now.
    pub(crate) fn ends(self, now: Time) -> Time {
        Time::from_nanos(now.as_nanos().saturating_add(self.takes))
    }
}

/// Whether and how often a datagram arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    Lost,
    Once(Passage),
    /// The second copy is undamaged.
    Twice(Passage, Passage),
}

impl Delivery {
    /// The same outcome for a datagram that first waits for its sender's uplink.
    pub(crate) fn after(self, wait: Duration) -> Self {
        let delay = |passage: Passage| Passage {
            takes: passage.takes.saturating_add(nanos(wait)),
            ..passage
        };
        match self {
            Self::Lost => Self::Lost,
            Self::Once(passage) => Self::Once(delay(passage)),
            Self::Twice(first, second) => Self::Twice(delay(first), delay(second)),
        }
    }

    /// The passage of the first copy, if any arrives.
    pub(crate) const fn first(self) -> Option<Passage> {
        match self {
            Self::Lost => None,
            Self::Once(passage) | Self::Twice(passage, _) => Some(passage),
        }
    }
}

/// What a fault does to one datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Impact {
    Unaffected,
    Lost,
    Later(u64),
    Twice,
    Damaged(Damage),
}

impl Network {
    /// Creates a network without faults.
    #[must_use]
    pub fn new(seeds: Seeds, delay: Delay) -> Self {
        Self {
            seeds,
            delay,
            rng: seeds.rng(Stream::Network),
            damage: seeds.rng(Stream::Damage),
            topology: Topology::default(),
            faults: Vec::new(),
        }
    }

    /// Sets which hosts have a route to each other.
    pub(crate) fn set_topology(&mut self, topology: Topology) {
        self.topology = topology;
    }

    /// The routes that exist without any fault.
    #[must_use]
    pub(crate) const fn topology(&self) -> &Topology {
        &self.topology
    }

    pub(crate) fn set_site(&mut self, host: HostId, site: u32) {
        self.topology.set_site(host, site);
    }

    /// Adds a fault, replacing any with the same id. It lasts until it is removed.
    pub fn set(&mut self, id: FaultId, fault: Fault) {
        self.remove_fault(id);
        self.faults.push(Active {
            id,
            fault,
            rng: self.seeds.rng(Stream::Fault(id.0)),
            links: BTreeMap::new(),
            queues: BTreeMap::new(),
        });
    }

    /// Removes a fault.
    pub(crate) fn remove_fault(&mut self, id: FaultId) {
        self.faults.retain(|active| active.id != id);
    }

    /// Removes all faults. The topology stays.
    pub fn heal(&mut self) {
        self.faults.clear();
    }

    /// Whether two hosts have no route, or their link is cut in at least one direction.
    #[must_use]
    pub fn separates(&self, one: HostId, other: HostId) -> bool {
        !self.topology.has_route(one, other)
            || self.faults.iter().any(|active| {
                let scope = &active.fault.scope;
                active.fault.effect.severs()
                    && (scope.covers(one, other) || scope.covers(other, one))
            })
    }

    /// Whether a fault has such a high loss rate that exchanges rarely succeed.
    #[must_use]
    pub(crate) fn loses_most(&self) -> bool {
        let mut effects = self.faults.iter().map(|active| &active.fault.effect);
        effects.any(|effect| matches!(effect, Effect::Loss(share) if *share >= 0.9))
    }

    /// Draws a datagram's delay and applies the faults that cover it.
    pub(crate) fn carry(&mut self, now: Time, from: HostId, to: HostId, length: u64) -> Delivery {
        // Drawn for every datagram, so that faults do not shift the delays of the others.
        let mut passage = Passage {
            takes: self.delay.sample(&mut self.rng),
            damage: None,
        };
        if !self.topology.has_route(from, to) {
            return Delivery::Lost;
        }
        let mut duplicate = None;
        for active in &mut self.faults {
            if !active.fault.scope.covers(from, to) {
                continue;
            }
            match active.apply(now, from, to, length) {
                Impact::Unaffected => {}
                Impact::Lost => return Delivery::Lost,
                Impact::Later(by) => passage.takes = passage.takes.saturating_add(by),
                Impact::Twice => {
                    duplicate = Some(Passage {
                        takes: self.delay.sample(&mut active.rng),
                        damage: None,
                    });
                }
                Impact::Damaged(damage) => passage.damage = Some(damage),
            }
        }
        match duplicate {
            Some(duplicate) => Delivery::Twice(passage, duplicate),
            None => Delivery::Once(passage),
        }
    }

    /// Damages a datagram.
    pub(crate) fn damage(&mut self, damage: Damage, bytes: &mut Vec<u8>) {
        damage.apply(bytes, &mut self.damage);
    }
}

impl Active {
    fn apply(&mut self, now: Time, from: HostId, to: HostId, length: u64) -> Impact {
        let rng = &mut self.rng;
        match &self.fault.effect {
            Effect::Cut => Impact::Lost,
            Effect::Longer(limit) if length > *limit => Impact::Lost,
            Effect::Loss(share) if chance(rng, *share) => Impact::Lost,
            Effect::Bursts(bursts) => {
                let state = self
                    .links
                    .entry((from, to))
                    .or_insert_with(|| bursts.begin(now, rng));
                if bursts.loses(state, now, rng) {
                    Impact::Lost
                } else {
                    Impact::Unaffected
                }
            }
            Effect::Delay(delay) => Impact::Later(delay.sample(rng)),
            Effect::Reorder { share, by } if chance(rng, *share) => Impact::Later(by.sample(rng)),
            Effect::Duplicate(share) if chance(rng, *share) => Impact::Twice,
            Effect::Corrupt(share) if chance(rng, *share) => Impact::Damaged(Damage::draw(rng)),
            Effect::Bandwidth {
                bytes_per_s,
                buffer,
            } => {
                let queue = self.queues.entry(from).or_default();
                let sent = queue.push_bytes(now, length, *bytes_per_s, *buffer);
                sent.map_or(Impact::Lost, |at| Impact::Later(nanos(at.since(now))))
            }
            Effect::Loss(_)
            | Effect::Longer(_)
            | Effect::Reorder { .. }
            | Effect::Duplicate(_)
            | Effect::Corrupt(_) => Impact::Unaffected,
        }
    }
}

#[cfg(test)]
mod tests;

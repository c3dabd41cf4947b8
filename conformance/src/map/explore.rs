//! Exhaustive exploration of the states that three replicas reach with a few writes, deletes,
//! garbage collections, crashes and log prunings, and any number of deltas in between.
//!
//! Every action runs the real code. Deltas are applied whole, as one datagram; the random schedules
//! cover partial deltas.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use gossip_core::replica::{Origin, PruneLimits};
use gossip_core::{Key, Policy};

use super::replica::Replica;
use super::{Flaw, Missing, Replicas, Schedule};

/// The maximum number of times that each kind of action occurs in an explored run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Budget {
    /// Writes of a value.
    pub writes: u8,
    /// Deletes of the key.
    pub deletes: u8,
    /// Tombstone collections.
    pub collections: u8,
    /// Restarts without state.
    pub crashes: u8,
    /// Prunings, which remove the logs of ended generations from a replica's version vector.
    pub burials: u8,
}

/// The result of an exploration.
#[derive(Clone, Debug)]
pub struct Explored {
    /// The number of distinct states visited.
    pub states: usize,
    /// The first failure, with the actions that led to it.
    pub failure: Option<(Flaw, Vec<String>)>,
}

#[derive(Clone, Copy, Debug)]
enum Act {
    Write,
    Delete,
    Collect,
    Crash,
    Prune,
    Pull(usize),
}

const REPLICAS: usize = 3;

/// Visits every reachable state, and stops at the first failure. From each state, the replicas must
/// converge without losing or resurrecting a value.
#[must_use]
pub fn explore(budget: Budget, missing: Missing) -> Explored {
    let mut start = Replicas::new(&Schedule::default(), missing);
    start.replicas.clear();
    start.groups.clear();
    (start.time, start.generation, start.grace) = (1, 0, 0);
    (start.policy, start.forgets, start.max_pruned_origins) =
        (Policy::KeepSiblings, None, usize::MAX);
    for at in 0..REPLICAS {
        let replica = start.empty_replica(at);
        start.replicas.push(replica);
    }
    let mut seen = BTreeSet::from([start.state_hash(&budget)]);
    let mut open = vec![(start, budget, Vec::new())];
    while let Some((world, budget, path)) = open.pop() {
        if let Some(failure) = world.clone().finish() {
            let path = path.iter().map(|act| format!("{act:?}")).collect();
            let states = seen.len();
            let failure = Some((failure, path));
            return Explored { states, failure };
        }
        for at in 0..REPLICAS {
            let pulls = (0..REPLICAS).filter(|other| *other != at).map(Act::Pull);
            let acts = [
                (Act::Write, budget.writes),
                (Act::Delete, budget.deletes),
                (Act::Collect, budget.collections),
                (Act::Crash, budget.crashes),
                (Act::Prune, budget.burials),
            ];
            let acts = acts.into_iter().filter(|(_, left)| *left > 0);
            for act in acts.map(|(act, _)| act).chain(pulls) {
                let (mut world, mut budget) = (world.clone(), budget);
                world.act(at, act, &mut budget);
                if seen.insert(world.state_hash(&budget)) {
                    let mut path = path.clone();
                    path.push((at, act));
                    open.push((world, budget, path));
                }
            }
        }
    }
    Explored {
        states: seen.len(),
        failure: None,
    }
}

impl Replicas {
    fn empty_replica(&mut self, at: usize) -> Replica {
        self.generation += 1;
        let generation = (self.time << 16) + self.generation;
        Replica::new(crate::num::count(at), generation, 0, self.policy, false)
    }

    fn act(&mut self, at: usize, act: Act, budget: &mut Budget) {
        let Ok(key) = Key::new("k") else { return };
        let time = self.time;
        match act {
            Act::Write => {
                budget.writes -= 1;
                self.values += 1;
                let value = Some(self.values);
                self.replicas[at].write(time, &key, value, &mut self.truth);
            }
            Act::Delete => {
                budget.deletes -= 1;
                self.replicas[at].write(time, &key, None, &mut self.truth);
            }
            Act::Collect => {
                budget.collections -= 1;
                // Stamps issued within one millisecond may be ahead of the clock.
                self.replicas[at].collect(time + 1, 0, &mut self.truth);
            }
            Act::Crash => {
                budget.crashes -= 1;
                self.replicas[at] = self.empty_replica(at);
            }
            Act::Prune => {
                budget.burials -= 1;
                let live: Vec<_> = self.replicas.iter().map(Replica::id).collect();
                let memory = PruneLimits {
                    now: gossip_core::Stamp::from_bits(u64::MAX),
                    after: Duration::ZERO,
                    empty_logs: 0,
                    pruned_origins: usize::MAX,
                };
                let closed = |origin: Origin| !live.contains(&origin);
                self.replicas[at].forget(time, closed, memory, &mut self.truth);
            }
            Act::Pull(other) => {
                let Ok([receiver, sender]) = self.replicas.get_disjoint_mut([at, other]) else {
                    return;
                };
                receiver.catch_up(time, sender, self.missing, &mut self.truth);
            }
        }
    }

    /// A hash that identifies this state.
    fn state_hash(&self, budget: &Budget) -> u64 {
        let mut hasher = DefaultHasher::new();
        (budget, &self.truth, self.values).hash(&mut hasher);
        for replica in &self.replicas {
            let map = &replica.map;
            (map.own(), map.summary().hash, map.summary().prune_stamp).hash(&mut hasher);
            for log in map.frontiers() {
                (log.origin, log.frontier, log.floor).hash(&mut hasher);
            }
            let mut held: Vec<_> = map
                .held()
                .map(|(origin, write)| (origin, write.encode()))
                .collect();
            held.sort();
            held.hash(&mut hasher);
            map.pruned_origins().collect::<Vec<_>>().hash(&mut hasher);
            replica.known.hash(&mut hasher);
        }
        hasher.finish()
    }
}

//! Random schedules over replicas of the shared map.
//!
//! A [`Schedule`] runs on two to six replicas. They write, delete, collect tombstones and
//! prune logs. They push and pull over a network that loses, duplicates and reorders datagrams.
//! They are partitioned, restart without state and consider each other gone. After the faults end,
//! they must converge, resurrect no replaced value and lose no value that a survivor knew.
//!
//! One [`Workload`] runs whole nodes in the simulator instead, with an oracle of its own.
//!
//! With a rule disabled ([`Missing`]), some schedules must fail. That shows that they test the
//! rule.

#![expect(
    clippy::indexing_slicing,
    reason = "positions are drawn below the number of replicas"
)]

mod batches;
mod counters;
mod expiry;
mod explore;
mod member_state;
mod nodes;
mod reclaim;
mod relay;
mod replica;
mod reverts;
mod schedule;
mod score;
mod script;
mod tamper;
mod truth;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use gossip_core::replica::{Origin, PruneLimits, Reading};
use gossip_core::{Key, Policy};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

pub use explore::{Budget, Explored, explore};
pub use nodes::Script;
pub use replica::CheckpointCoverage;
use replica::{Datagram, Replica};
pub use schedule::{Feature, Schedule, Workload};
pub use score::Score;
pub(crate) use script::play_script;
pub(crate) use script::play_state_script;
pub use tamper::Missing;
use truth::{Knowledge, Ledger, Value};

use crate::sim::Fingerprint;

/// The maximum length of a schedule of writes.
const MAX_STEPS: u32 = 240;

/// How a schedule failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Flaw {
    /// Replicas that have the same writes read different values, or a value is torn.
    Diverged,
    /// A replaced value reappeared.
    Resurrected,
    /// A value that was never replaced was lost, or is missing from its atomic batch.
    Lost,
    /// The replicas did not converge after the faults ended.
    Restless,
    /// A total is not the sum of the increments that survive.
    Miscounted,
    /// A value expires at the wrong time, or is readable after it.
    Mistimed,
    /// A conflict event is false or missing.
    Misreported,
    /// A key takes too many writes or bytes, or an expired value is kept too long.
    Oversized,
    /// A valid write was refused, or an invalid one was not.
    Refused,
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Diverged => "diverged",
            Self::Resurrected => "resurrected",
            Self::Lost => "lost",
            Self::Restless => "restless",
            Self::Miscounted => "miscounted",
            Self::Mistimed => "mistimed",
            Self::Misreported => "misreported",
            Self::Oversized => "oversized",
            Self::Refused => "refused",
        })
    }
}

/// The replicas of one schedule and the network between them.
#[derive(Clone)]
struct Replicas {
    rng: ChaCha8Rng,
    missing: Missing,
    time: u64,
    generation: u64,
    replicas: Vec<Replica>,
    groups: Vec<u32>,
    flying: Vec<Flight>,
    truth: Ledger,
    values: Value,
    policy: Policy,
    /// The age at which a tombstone is collected.
    grace: u64,
    /// The probability that a step closes and prunes logs, including those of live replicas.
    forgets: Option<f64>,
    /// The maximum number of pruned logs that a replica remembers.
    max_pruned_origins: usize,
    max_bytes: usize,
    /// Whether replicas cache recent write batches and request missing ones.
    repairs: bool,
    /// Whether tombstones are collected before their grace period ends.
    is_crowded: bool,
    /// Whether replicas have stores.
    stores: bool,
    /// Whether values have TTLs and clocks go wrong.
    expires: bool,
    /// Whether a replica has erased a value before its TTL had passed.
    erased_early: bool,
    /// Milliseconds in one tick.
    tick_ms: u64,
    /// Whether long operations run in steps so small that other actions come in between.
    has_small_steps: bool,
    /// Whether replicas free losing values, and stop early collection at a random size.
    reclaims: bool,
    has_member_state: bool,
    workload: Workload,
    /// The number of steps after which the faults end, at the latest.
    max_steps: u32,
    /// Whether some steps interleave a whole delta with merges at its sender.
    relays: bool,
    /// Set if deltas may end at checkpoints.
    checkpoints: Option<Rc<RefCell<CheckpointCoverage>>>,
    /// The size limit above which a causal context lists only the directly replaced writes.
    max_context: usize,
    /// A hash of everything received by replicas that have since restarted.
    heard: Fingerprint,
}

/// A datagram in flight.
#[derive(Clone)]
struct Flight {
    from: usize,
    /// The sender's origin at the time of sending.
    sender: Origin,
    to: usize,
    datagram: Datagram,
}

impl Replicas {
    fn new(schedule: &Schedule, missing: Missing) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(schedule.seed);
        let has = |feature| schedule.features.contains(&feature);
        let has_counter = schedule.workload != Workload::Writes;
        let count = rng.random_range(2..=if has_counter { 4 } else { 6 });
        let policy = match rng.random_range(0..3) {
            0 => Policy::LastWriteWins,
            1 if has(Feature::Reclaim) => Policy::LastWriteWins,
            _ => Policy::KeepSiblings,
        };
        let expires = has(Feature::Expiry);
        let tick_ms = if expires { expiry::TICK_MS } else { 1 };
        let mut world = Self {
            missing,
            time: 1,
            generation: 0,
            replicas: Vec::new(),
            groups: vec![0; count],
            flying: Vec::new(),
            truth: Ledger::default(),
            values: 0,
            policy,
            grace: rng.random_range(0..4) * tick_ms,
            forgets: rng.random_bool(0.25).then_some(0.0),
            max_pruned_origins: usize::MAX,
            max_bytes: rng.random_range(160..400),
            repairs: has(Feature::Repair),
            is_crowded: has(Feature::EarlyGc),
            stores: has(Feature::Stores),
            expires,
            erased_early: false,
            tick_ms,
            has_small_steps: has(Feature::SmallSteps),
            reclaims: has(Feature::Reclaim),
            has_member_state: has(Feature::MemberState),
            workload: schedule.workload,
            max_steps: schedule.max_steps.unwrap_or(MAX_STEPS),
            relays: has(Feature::Relay),
            checkpoints: has(Feature::Checkpoints).then(Rc::default),
            max_context: schedule.max_context.unwrap_or(usize::MAX),
            heard: Fingerprint::default(),
            rng,
        };
        if has(Feature::Batches) {
            world.truth.checks_batches = true;
            if world.rng.random_bool(0.5) {
                world.values = truth::FIRST_LARGE_VALUE;
                world.max_bytes = world.rng.random_range(300..1400);
            }
        }
        for id in 0..count {
            let replica = world.new_replica(id);
            world.replicas.push(replica);
        }
        if world.forgets.is_some() {
            world.forgets = Some(world.rng.random_range(0.0..0.2));
            if world.rng.random_bool(0.2) {
                world.max_pruned_origins = world.rng.random_range(0..3);
            }
        }
        world
    }

    fn new_replica(&mut self, at: usize) -> Replica {
        self.generation += 1;
        let skew = self.rng.random_range(0..6) * self.tick_ms;
        // Some schedules mix the policies.
        let policy = if self.rng.random_bool(0.1) {
            Policy::LastWriteWins
        } else {
            self.policy
        };
        // The time goes in the upper bits, as in the stamp of a write.
        let generation = (self.time << 16) + self.generation;
        let mut replica = Replica::new(
            crate::num::count(at),
            generation,
            skew,
            policy,
            self.repairs,
        );
        if self.workload == Workload::Reverts {
            replica.map = replica.map.with_history();
        }
        replica.has_atomic_batches = self.truth.checks_batches;
        replica.map.limit_contexts(self.max_context);
        if self.has_small_steps {
            replica.map.limit_steps(self.rng.random_range(1..64));
        }
        if self.stores {
            replica.restore(&replica.clone(), 0, self.missing);
        }
        if let Some(coverage) = &self.checkpoints {
            replica.enable_checkpoints(self.rng.random(), coverage);
        }
        replica
    }

    fn play(&mut self) -> Option<Flaw> {
        match self.workload {
            Workload::Writes => self.play_writes(),
            Workload::Folds => self.play_with_counter(),
            Workload::Reverts => self.play_with_reverts(),
            Workload::Nodes => unreachable!("it runs in the simulator"),
        }
    }

    fn play_writes(&mut self) -> Option<Flaw> {
        let limit = if self.has_small_steps { MAX_STEPS } else { 90 };
        for _ in 0..self.rng.random_range(5..limit).min(self.max_steps) {
            self.step();
            if self.has_small_steps {
                for _ in 0..self.rng.random_range(0..6) {
                    let at = self.pick();
                    self.replicas[at].work(self.time, &mut self.truth);
                }
            }
        }
        self.finish()
    }

    /// Ends the faults, lets the replicas converge and checks the result.
    fn finish(&mut self) -> Option<Flaw> {
        let flaw = self.check_final_map().or_else(|| self.check_final_states());
        self.truth.flaw.or(flaw)
    }

    fn check_final_map(&mut self) -> Option<Flaw> {
        let held: BTreeSet<Value> = self
            .replicas
            .iter()
            .flat_map(|replica| Ledger::values(&replica.map))
            .collect();
        let dead = self.truth.dead(self.known());
        let mut excused = self.truth.excused(self.known());
        if !self.settle() {
            return Some(Flaw::Restless);
        }
        if self.hold_different_values() {
            return Some(Flaw::Diverged);
        }
        // Until a tombstone that hides a value is superseded, a replica that collected it before
        // the value arrived reads that value.
        if let Some(flaw) = self.check_reads() {
            return Some(flaw);
        }
        if let Some(flaw) = self.check_losers_are_freed() {
            return Some(flaw);
        }
        for _ in 0..2 {
            self.time += 20 * self.tick_ms;
            for replica in &mut self.replicas {
                replica.collect(self.time, self.grace, &mut self.truth);
            }
            if !self.settle() {
                return Some(Flaw::Restless);
            }
        }
        if let Some(flaw) = self.check_reads() {
            return Some(flaw);
        }
        excused.append(&mut self.truth.excused(self.known()));
        if self.hold_different_values() || self.differ(read) {
            return Some(Flaw::Diverged);
        }
        let read = Ledger::values(&self.replicas.first()?.map);
        let came_back = |value: &Value| !self.truth.was_reissued_blindly(*value);
        if read.intersection(&dead).any(came_back) {
            return Some(Flaw::Resurrected);
        }
        let is_lost = |value: &Value| !excused.contains(value) && !read.contains(value);
        let mut unexpired = held
            .iter()
            .filter(|value| !self.truth.has_expired(**value, self.time));
        unexpired.any(is_lost).then_some(Flaw::Lost)
    }

    fn hold_different_values(&self) -> bool {
        (1..self.replicas.len()).any(|at| self.unexpired(at) != self.unexpired(0))
    }

    fn trace(&mut self) -> Fingerprint {
        let mut all = self.heard;
        for at in 0..self.replicas.len() {
            let mut newcomer = self.new_replica(self.replicas.len());
            let replica = &mut self.replicas[at];
            newcomer.catch_up(self.time, replica, self.missing, &mut self.truth);
            all.join(self.replicas[at].heard);
            all.join(newcomer.heard);
        }
        all
    }

    fn known(&self) -> impl Iterator<Item = &Knowledge> {
        self.replicas.iter().map(|replica| &*replica.known)
    }

    /// Whether `shown` differs between any two replicas.
    fn differ<'a, T: PartialEq>(&'a self, shown: impl Fn(&'a Replica) -> T) -> bool {
        let mut shown = self.replicas.iter().map(shown);
        let first = shown.next();
        shown.any(|other| Some(other) != first)
    }

    fn pick(&mut self) -> usize {
        self.rng.random_range(0..self.replicas.len())
    }

    fn step(&mut self) {
        self.keep_states_published();
        self.time += self.rng.random_range(0..3) * self.tick_ms;
        let at = self.pick();
        if self.stores && self.rng.random_bool(0.5) {
            self.replicas[at].store(self.missing);
            self.replicas[at].check_store(&mut self.truth);
        }
        if let Some(often) = self.forgets
            && self.rng.random_bool(often)
        {
            return self.forget(at);
        }
        if self.relays && self.rng.random_bool(0.1) {
            return self.relay_step(at);
        }
        if self.has_member_state && self.rng.random_bool(0.25) {
            return self.random_state_step(at);
        }
        let key = if self.rng.random_bool(0.5) { "a" } else { "b" };
        let Ok(mut key) = Key::new(key) else { return };
        if self.reclaims && self.rng.random_bool(0.15) {
            return self.reclaim_step(at);
        }
        if self.truth.checks_batches {
            if self.rng.random_bool(0.25) {
                return self.batch_step(at);
            }
            key = self.draw_keys(1).pop().unwrap_or(key);
        }
        if self.repairs && self.rng.random_bool(0.15) {
            return self.repair(at);
        }
        if self.expires && self.rng.random_bool(0.2) {
            return self.expiry_step(at);
        }
        match self.rng.random_range(0..100) {
            0..18 => {
                self.values += 1;
                let (value, ttl) = (Some(self.values), self.draw_ttl());
                self.replicas[at].write_with_ttl(self.time, &key, value, ttl, &mut self.truth);
            }
            18..30 => self.replicas[at].write(self.time, &key, None, &mut self.truth),
            30..40 if self.is_crowded && self.rng.random_bool(0.5) => {
                self.replicas[at].relieve(self.time, &mut self.truth);
            }
            30..40 => {
                self.replicas[at].collect(self.time, self.grace, &mut self.truth);
            }
            40..44 => {
                for group in &mut self.groups {
                    *group = self.rng.random_range(0..2);
                }
            }
            44..48 => {
                let all = self.stores && self.rng.random_bool(0.2);
                for at in if all {
                    0..self.replicas.len()
                } else {
                    at..at + 1
                } {
                    self.restart(at);
                }
            }
            48..50 if self.forgets.is_some() => self.forget(at),
            48..52 => self.replicas[at].drop_staged(),
            52..62 => self.push(at),
            62..76 => {
                let other = self.pick();
                let whole = self.rng.random_bool(0.8);
                if other != at {
                    let it = self.replicas[other].id();
                    let pull = self.replicas[at].pull(it, whole, self.max_bytes);
                    self.send(at, other, pull);
                }
            }
            _ => {
                for _ in 0..self.rng.random_range(1..6) {
                    self.deliver();
                }
            }
        }
    }

    /// Restarts a replica, either empty or from its store.
    fn restart(&mut self, at: usize) {
        self.heard.join(self.replicas[at].heard);
        let mut restarted = self.new_replica(at);
        if self.stores && self.rng.random_bool(0.9) {
            let earlier = &self.replicas[at];
            let lost = match self.rng.random_range(0..4) {
                0 | 1 => 0,
                2 => self.rng.random_range(0..4),
                _ => self.rng.random_range(0..=earlier.batches()),
            };
            let batches = earlier.batches().saturating_sub(lost);
            restarted.restore(earlier, batches, self.missing);
        }
        self.replicas[at] = restarted;
        if self.expires {
            self.draw_clock(at);
            self.erase(at, None);
        }
    }

    fn forget(&mut self, at: usize) {
        let memory = PruneLimits {
            now: gossip_core::Stamp::from_bits(u64::MAX),
            after: Duration::from_millis(self.rng.random_range(0..20) * self.tick_ms),
            empty_logs: self.rng.random_range(0..3),
            pruned_origins: self.max_pruned_origins,
        };
        let wrong = self.rng.random_bool(0.3);
        let live: Vec<_> = self.replicas.iter().map(Replica::id).collect();
        let closed = |origin: Origin| wrong || !live.contains(&origin);
        self.replicas[at].forget(self.time, closed, memory, &mut self.truth);
    }

    /// One repair step: a replica learns another's frontiers, requests missing writes from it, or
    /// begins a new round.
    fn repair(&mut self, at: usize) {
        let other = self.pick();
        if other == at {
            return;
        }
        if self.rng.random_bool(0.1) {
            return self.replicas[at].begin_round(&mut self.truth);
        }
        if self.rng.random_bool(0.5) {
            self.advertise(other, at);
        }
        let wanted = self.replicas[at].want(self.max_bytes);
        self.send(at, other, wanted);
    }

    /// Advertises all frontiers of replica `from` to replica `to`.
    fn advertise(&mut self, from: usize, to: usize) {
        let frontiers = self.replicas[from].map.frontiers();
        let advertised: Vec<(Origin, u64)> =
            frontiers.map(|log| (log.origin, log.frontier)).collect();
        self.replicas[to].on_advertised(advertised.into_iter());
    }

    fn push(&mut self, at: usize) {
        let datagrams = self.replicas[at].push(self.max_bytes);
        for to in 0..self.replicas.len() {
            if to != at && self.rng.random_bool(0.6) {
                self.send(at, to, datagrams.clone());
            }
        }
    }

    fn send(&mut self, from: usize, to: usize, datagrams: Vec<Datagram>) {
        let sender = self.replicas[from].id();
        for datagram in datagrams {
            let flight = Flight {
                from,
                sender,
                to,
                datagram,
            };
            if self.rng.random_bool(0.1) {
                self.flying.push(flight.clone());
            }
            self.flying.push(flight);
        }
    }

    /// Delivers or drops one datagram in flight, usually the oldest.
    fn deliver(&mut self) {
        if self.flying.is_empty() {
            return;
        }
        let index = if self.rng.random_bool(0.7) {
            0
        } else {
            self.rng.random_range(0..self.flying.len())
        };
        let flight = self.flying.remove(index);
        if self.is_cut(&flight) || self.rng.random_bool(0.08) {
            return;
        }
        self.arrive(flight);
    }

    fn is_cut(&self, flight: &Flight) -> bool {
        self.groups[flight.from] != self.groups[flight.to]
    }

    fn arrive(&mut self, flight: Flight) {
        let Flight {
            from,
            sender,
            to,
            datagram,
        } = flight;
        match datagram {
            Datagram::Pull(bytes) => {
                let window = self.rng.random_range(1..4);
                let max_bytes = self.max_bytes;
                let answer = self.replicas[to].on_pull(sender, &bytes, window, max_bytes);
                if answer.is_empty() && self.replicas[to].is_waiting() {
                    // A node postpones its answer. Here the request arrives again later.
                    self.flying.push(Flight {
                        from,
                        sender,
                        to,
                        datagram: Datagram::Pull(bytes),
                    });
                }
                self.send(to, from, answer);
            }
            Datagram::Want(bytes) => {
                let answer = self.replicas[to].on_want(&bytes);
                self.send(to, from, answer);
            }
            Datagram::Chunk(bytes, known) => {
                let Ok([source, receiver]) = self.replicas.get_disjoint_mut([from, to]) else {
                    return;
                };
                let ask = receiver.on_chunk(
                    self.time,
                    (sender, &source.map),
                    (&bytes, &known),
                    self.missing,
                    &mut self.truth,
                );
                if ask {
                    let pull = self.replicas[to].continue_pull(sender);
                    self.send(to, from, pull);
                }
            }
            Datagram::Run {
                origin,
                after,
                upto,
                writes,
            } => {
                let run = gossip_core::replica::Run {
                    origin,
                    after,
                    upto,
                    writes: &writes,
                };
                for run in tamper::split(self.missing, run, &self.truth) {
                    self.replicas[to].on_run(self.time, &run, self.missing, &mut self.truth);
                }
            }
        }
    }

    /// Syncs all pairs of replicas without faults. Returns whether they converged.
    fn settle(&mut self) -> bool {
        self.flying.clear();
        if self.rng.random_bool(0.5) {
            for replica in &mut self.replicas {
                replica.drop_staged();
            }
        }
        for _ in 0..12 * self.replicas.len() {
            for at in 0..self.replicas.len() {
                for other in 0..self.replicas.len() {
                    if let Ok([receiver, source]) = self.replicas.get_disjoint_mut([at, other]) {
                        receiver.catch_up(self.time, source, self.missing, &mut self.truth);
                    }
                }
            }
            self.keep_states_published();
            let mut summaries = self.replicas.iter().map(|replica| replica.map.summary());
            let first = summaries.next();
            if summaries.all(|summary| Some(summary) == first) {
                return true;
            }
        }
        false
    }
}

fn read(replica: &Replica) -> Vec<(String, Vec<Reading<'_>>)> {
    replica.view()
}

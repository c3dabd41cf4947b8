//! Schedules in which a replica is reverted to a snapshot (rule M28), or returns after its logs
//! were forgotten and is killed while it rewrites them (rule M23a).
//!
//! A dot may name two writes here, so the oracle knows only what applications did. A value must be
//! read once, unless a writer has seen and replaced it. A counter must be the sum of all
//! increments. After a revert outside the conditions of rule M28c, the replicas only have to
//! converge.

use std::collections::BTreeSet;
use std::time::Duration;

use gossip_core::replica::{FoldPermit, FoldRules, Origin, PruneLimits, Writer};
use gossip_core::{Key, Stamp, UnixTime};
use rand::RngExt;

use super::counters::{EPOCH_MS, compare};
use super::replica::Replica;
use super::truth::Value;
use super::{Flaw, Replicas, read};

/// The rounds of checks within which the replicas must agree.
const MAX_CHECK_ROUNDS: usize = 60;

/// The datagrams within which one delta must arrive.
const MAX_DELTA_DATAGRAMS: usize = 10_000;

struct Schedule<'a> {
    world: &'a mut Replicas,
    /// The replica that is reverted or forgotten. It is the last one.
    victim: usize,
    keys: Vec<Key>,
    /// Each counter with its total.
    counters: Vec<(Key, i64)>,
    live: BTreeSet<Value>,
    /// The values that a running replica rewrites without knowing that they were replaced.
    blind: BTreeSet<Value>,
    /// Whether the oracle still applies.
    is_exact: bool,
    epoch: u64,
}

impl Replicas {
    pub(super) fn play_with_reverts(&mut self) -> Option<Flaw> {
        self.truth.is_unused = true;
        // The smallest datagrams of the other schedules cannot carry every write.
        self.max_bytes = 400;
        let keys = |names: &'static str| names.split(' ').filter_map(|name| Key::new(name).ok());
        let mut schedule = Schedule {
            victim: self.replicas.len() - 1,
            keys: keys("a b c d e").collect(),
            counters: keys("x y").map(|key| (key, 0)).collect(),
            live: BTreeSet::new(),
            blind: BTreeSet::new(),
            is_exact: true,
            epoch: 1,
            world: self,
        };
        schedule.play().err()
    }
}

impl Schedule<'_> {
    fn play(&mut self) -> Result<(), Flaw> {
        // A departed writer provides the anchors, so that the victim's log can become empty.
        (0..self.counters.len()).for_each(|counter| self.add(0, 1, counter));
        self.restart(0, None);
        self.steps()?;
        self.converge()?;
        for _ in 0..self.world.rng.random_range(0..3) {
            self.revert()?;
        }
        match self.world.rng.random_range(0..3) {
            0 => self.revert_unchecked(),
            1 => self.revert(),
            _ => self.forget_victim(),
        }
    }

    /// Advances the time beyond the skew of all clocks.
    fn tick(&mut self) -> u64 {
        self.world.time += 10 * self.world.tick_ms;
        self.world.time
    }

    fn steps(&mut self) -> Result<(), Flaw> {
        for _ in 0..self.world.rng.random_range(0..25) {
            let (time, at, other) = (self.tick(), self.world.pick(), self.world.pick());
            let world = &mut *self.world;
            world.replicas[at].work(time, &mut world.truth);
            match world.rng.random_range(0..20) {
                0..4 => self.write(self.victim, time),
                4..7 => self.write(at, time),
                7..10 => world.push(at),
                10..13 => (0..4).for_each(|_| world.deliver()),
                13 => world.repair(at),
                14 => world.replicas[at].relieve(time, &mut world.truth),
                15 => self.fold(),
                16 | 17 => self.pull(at, other),
                _ => self.expect_no_fork(at, other)?,
            }
        }
        Ok(())
    }

    fn write(&mut self, at: usize, time: u64) {
        let rng = &mut self.world.rng;
        if rng.random_bool(0.4) {
            let counter = rng.random_range(0..self.counters.len());
            return self.add(at, time, counter);
        }
        let key = rng.random_range(0..self.keys.len());
        self.replace(at, time, key);
    }

    fn add(&mut self, at: usize, time: u64, counter: usize) {
        let (world, (key, total)) = (&mut *self.world, &mut self.counters[counter]);
        // Two branches that make the same write at the same time have made it once.
        world.values += 1;
        let by = world.values.cast_signed();
        world.replicas[at].add(time, key, by, &mut world.truth);
        *total += by;
    }

    fn replace(&mut self, at: usize, time: u64, key: usize) {
        let (world, key) = (&mut *self.world, &self.keys[key]);
        for seen in world.replicas[at].values_of(key) {
            self.live.remove(&seen);
        }
        world.values += 1;
        let value = world.rng.random_bool(0.75).then_some(world.values);
        self.live.extend(value);
        world.replicas[at].replace(time, key, value, &mut world.truth);
    }

    /// The first replica folds the subtotals of all writers that it does not see running.
    fn fold(&mut self) {
        let time = self.tick();
        let rules = FoldRules {
            now: UnixTime::from_millis(self.epoch * EPOCH_MS),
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
            epoch: Duration::from_millis(EPOCH_MS),
            kept_summands: 0,
            max_epoch_summands: usize::MAX,
        };
        let world = &mut *self.world;
        let running: Vec<Origin> = world.replicas.iter().map(Replica::id).collect();
        let writer = |origin| match running.contains(&origin) {
            true => Writer::Present,
            false => Writer::Lost,
        };
        world.replicas[0].fold(time, rules, writer, &mut world.truth);
    }

    fn pull(&mut self, at: usize, from: usize) {
        let world = &mut *self.world;
        if let Ok([to, from]) = world.replicas.get_disjoint_mut([at, from]) {
            to.catch_up(world.time, from, world.missing, &mut world.truth);
        }
    }

    /// Sends checks to a replica. Returns whether it starts a repair.
    fn check(&mut self, at: usize, from: usize) -> bool {
        let (time, world) = (self.tick(), &mut *self.world);
        let pair = world.replicas.get_disjoint_mut([at, from]);
        pair.is_ok_and(|[to, from]| to.on_checks(time, &from.map, &mut world.truth))
    }

    fn expect_no_fork(&mut self, at: usize, from: usize) -> Result<(), Flaw> {
        match self.check(at, from) && self.is_exact {
            true => Err(Flaw::Restless),
            false => Ok(()),
        }
    }

    fn settle(&mut self) -> Result<(), Flaw> {
        self.tick();
        // A replica refuses the batches of its forked log, and gets a delta once they have expired.
        for replica in &mut self.world.replicas {
            replica.expire_batches();
        }
        self.world.settle().ok_or(Flaw::Restless)
    }

    /// Lets the replicas converge and confirm their logs, and compares them with the oracle.
    fn converge(&mut self) -> Result<(), Flaw> {
        for _ in 0..MAX_CHECK_ROUNDS {
            self.settle()?;
            let agrees = !self.world.differ(read);
            for at in 0..=self.victim {
                (0..=self.victim).try_for_each(|from| self.expect_no_fork(at, from))?;
            }
            if agrees {
                return if self.is_exact {
                    self.compare()
                } else {
                    Ok(())
                };
            }
        }
        Err(Flaw::Diverged)
    }

    fn compare(&self) -> Result<(), Flaw> {
        let replica = &self.world.replicas[0];
        let mut unread = self.live.clone();
        for value in self.keys.iter().flat_map(|key| replica.values_of(key)) {
            if !unread.remove(&value) && !self.blind.contains(&value) {
                return Err(Flaw::Resurrected);
            }
        }
        for (key, total) in &self.counters {
            let count = replica.map.count(key.as_str().as_bytes());
            compare(count.ok_or(Flaw::Diverged)?, *total)?;
        }
        unread.is_empty().ok_or(Flaw::Lost)
    }

    /// Puts a snapshot back, and lets the victim write before it hears a peer.
    fn restore(&mut self, snapshot: &Replica, taken: u64) {
        self.world.replicas[self.victim] = snapshot.clone();
        let now = self.tick();
        let time = if self.world.rng.random_bool(0.5) {
            taken
        } else {
            now
        };
        for _ in 0..self.world.rng.random_range(0..9) {
            self.write(self.victim, time);
        }
    }

    /// Restores a confirmed snapshot once or twice. A check precedes all other messages.
    fn revert(&mut self) -> Result<(), Flaw> {
        let (snapshot, taken) = (self.world.replicas[self.victim].clone(), self.world.time);
        let log = snapshot.id();
        self.steps()?;
        self.settle()?;
        for _ in 0..self.world.rng.random_range(1..3) {
            self.restore(&snapshot, taken);
            let (time, peer) = (self.tick(), self.world.rng.random_range(0..self.victim));
            let check = self.world.replicas[peer].map.check_of(log);
            let [old, new] = [peer, self.victim].map(|at| {
                let mut held = self.world.replicas[at].map.held();
                let tip = held.find(|(by, write)| (*by, write.version) == (log, check.frontier));
                tip.map(|(_, write)| (write.key, write.stamp, write.value))
            });
            let has_same_tip = old.is_some() && old == new;
            let victim = &mut self.world.replicas[self.victim];
            let reused = snapshot.map.frontier(log) + 1..=victim.map.frontier(log);
            // A peer that never saw the last write of the old branch cannot describe it. Nor does
            // that write distinguish the branches if both have made it, as the edge cases state.
            self.is_exact &= (check.tip != 0 && !has_same_tip) || !reused.contains(&check.frontier);
            if self.world.rng.random_bool(0.3) || (reused.is_empty() && check.frontier > 0) {
                victim.raise_generation(time);
            }
            self.check(self.victim, peer);
            self.steps()?;
            self.converge()?;
        }
        Ok(())
    }

    /// Takes and restores a snapshot at any time, and lets the branches mix.
    fn revert_unchecked(&mut self) -> Result<(), Flaw> {
        self.steps()?;
        let (snapshot, taken) = (self.world.replicas[self.victim].clone(), self.world.time);
        self.steps()?;
        self.is_exact = false;
        self.restore(&snapshot, taken);
        self.steps()?;
        self.converge()
    }

    /// Restarts a replica from its store, which may lose all but its first `durable` batches.
    fn restart(&mut self, at: usize, durable: Option<usize>) {
        self.tick();
        let world = &mut *self.world;
        world.replicas[at].store(world.missing);
        let all = world.replicas[at].batches();
        let batches = world.rng.random_range(durable.unwrap_or(all)..=all);
        let mut restarted = world.new_replica(at);
        restarted.restore(&world.replicas[at], batches, world.missing);
        world.replicas[at] = restarted;
        self.tick();
    }

    /// The victim writes while it is cut off, and returns after its peers have forgotten it.
    fn forget_victim(&mut self) -> Result<(), Flaw> {
        let (victim, confirmed) = (self.victim, self.live.clone());
        for _ in 0..self.world.rng.random_range(1..9) {
            let time = self.tick();
            self.write(victim, time);
        }
        match self.world.rng.random_bool(0.5) {
            true => self.restart(victim, None),
            false => self.blind = confirmed,
        }
        let mut away = self.world.replicas.remove(victim);
        away.store(self.world.missing);
        let durable = away.batches();
        self.outlive(away.id())?;
        self.world.replicas.push(away);
        for _ in 0..self.world.rng.random_range(0..3) {
            self.begin_to_return()?;
            if self.world.rng.random_bool(0.3) {
                self.settle()?;
            }
            self.restart(victim, Some(durable));
        }
        self.converge()
    }

    /// Replaces and folds all writes of a node, and forgets its logs.
    fn outlive(&mut self, gone: Origin) -> Result<(), Flaw> {
        let time = self.tick();
        (0..self.keys.len()).for_each(|key| self.replace(0, time, key));
        self.fold();
        let limits = PruneLimits {
            now: Stamp::from_bits(u64::MAX),
            after: Duration::ZERO,
            empty_logs: 0,
            pruned_origins: 0,
        };
        for at in 0..self.victim {
            self.settle()?;
            let world = &mut *self.world;
            world.replicas[at].forget(world.time, |it| it.id == gone.id, limits, &mut world.truth);
        }
        // Enough epochs absorb the summands.
        for _ in 0..self.world.rng.random_range(0..10) {
            self.epoch += 1;
            self.fold();
        }
        self.settle()
    }

    /// The victim fetches a delta, and stores each step until some point of its rewrite.
    fn begin_to_return(&mut self) -> Result<(), Flaw> {
        let (victim, world) = (self.victim, &mut *self.world);
        let (old, peer) = (world.replicas[victim].id(), world.replicas[0].id());
        let pull = world.replicas[victim].pull(peer, true, world.max_bytes);
        world.fly(victim, 0, pull);
        let mut datagrams = 0..MAX_DELTA_DATAGRAMS;
        while !world.flying.is_empty() || world.replicas[victim].map.is_busy() {
            world.replicas[0].finish_work(world.time, &mut world.truth);
            for flight in std::mem::take(&mut world.flying) {
                datagrams.next().ok_or(Flaw::Restless)?;
                world.arrive(flight);
            }
            let replica = &mut world.replicas[victim];
            replica.work(world.time, &mut world.truth);
            if replica.id() != old {
                replica.store(world.missing);
                if world.rng.random_bool(0.1) {
                    break;
                }
            }
        }
        world.flying.clear();
        Ok(())
    }
}

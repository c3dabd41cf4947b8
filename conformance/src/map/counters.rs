//! Schedules in which replicas also add to a counter, fold it and delete it.
//!
//! The oracle knows nothing of folds. A replica's total must be the sum of each writer's latest
//! subtotal within its frontiers, except those that a delete has seen.
//!
//! The schedules assume only what rule M26c does. Within an epoch, any replica folds at any time,
//! across any partition, and with wrong beliefs about who is gone. Between epochs the replicas
//! converge, except for one that may stay away for any number of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gossip_core::replica::{FoldPermit, FoldRules, Map, Origin, Writer};
use gossip_core::{Key, UnixTime};
use rand::RngExt;

use super::replica::Replica;
use super::{Flaw, Replicas};

/// The length of an epoch on the clock of the passes, which is far ahead of all stamps.
pub(super) const EPOCH_MS: u64 = 1 << 32;

type Vector = BTreeMap<Origin, u64>;

/// The frontiers of a replica, including those of the logs that it has pruned.
fn vector(map: &Map) -> Vector {
    let logs = map.frontiers().map(|log| (log.origin, log.frontier));
    logs.chain(map.pruned_origins()).collect()
}

fn covers(vector: &Vector, (origin, version): (Origin, u64)) -> bool {
    vector.get(&origin).is_some_and(|upto| version <= *upto)
}

/// Every subtotal and delete that was written.
#[derive(Default)]
struct Oracle {
    subtotals: BTreeMap<(Origin, u64), i64>,
    /// The dot of each delete, and what its writer knew.
    deletes: Vec<((Origin, u64), Vector)>,
}

impl Oracle {
    fn subtotal(&self, known: &Vector, origin: Origin) -> i64 {
        let upto = known.get(&origin).copied().unwrap_or(0);
        let latest = self
            .subtotals
            .range((origin, 0)..=(origin, upto))
            .next_back();
        let is_deleted = |dot| {
            let mut deletes = self.deletes.iter();
            deletes.any(|(delete, seen)| covers(known, *delete) && covers(seen, dot))
        };
        let live = latest.filter(|(dot, _)| !is_deleted(**dot));
        live.map_or(0, |(_, value)| *value)
    }

    fn total(&self, known: &Vector) -> i64 {
        known.keys().map(|it| self.subtotal(known, *it)).sum()
    }
}

/// A replica that is cut off from all others.
struct Away {
    replica: Replica,
    /// The processes that it has run since.
    processes: BTreeSet<Origin>,
}

struct Schedule<'a> {
    world: &'a mut Replicas,
    key: Key,
    oracle: Oracle,
    epoch: u64,
    /// What all replicas knew when the epoch began.
    settled: Vector,
    /// The processes that had ended by then.
    ended: BTreeSet<Origin>,
    away: Option<Away>,
    /// Whether the counter is deleted. Only what all replicas have seen is then folded (rule M26d).
    has_deletes: bool,
    /// Whether this epoch has had its delete. A replica could know a second one without the first.
    was_deleted: bool,
}

impl Replicas {
    pub(super) fn play_with_counter(&mut self) -> Option<Flaw> {
        // A forgotten writer may lose writes, so there would be no exact total.
        self.max_pruned_origins = usize::MAX;
        let mut schedule = Schedule {
            key: Key::new("counter").ok()?,
            oracle: Oracle::default(),
            epoch: 1,
            settled: Vector::new(),
            ended: BTreeSet::new(),
            away: None,
            has_deletes: self.rng.random_bool(0.3),
            was_deleted: false,
            world: self,
        };
        schedule.play().err().or_else(|| self.finish())
    }
}

impl Schedule<'_> {
    fn play(&mut self) -> Result<(), Flaw> {
        for _ in 0..self.world.rng.random_range(1..9) {
            for _ in 0..self.world.rng.random_range(5..30) {
                self.step()?;
            }
            self.end_epoch()?;
            if !self.has_deletes && self.world.rng.random_bool(0.3) {
                self.depart_or_return();
            }
        }
        (self.world.replicas).extend(self.away.take().map(|it| it.replica));
        self.end_epoch()?;
        // After a repair, the plain sum of the values is the total.
        self.fold(0, FoldPermit::Repair, false);
        let map = &self.world.replicas[0].map;
        let key = self.key.as_str().as_bytes();
        let values = map.held().filter(|(_, write)| write.key == key);
        let sum: i64 = values
            .filter_map(|(_, write)| str::from_utf8(write.value?).ok()?.parse::<i64>().ok())
            .sum();
        compare(sum, self.oracle.total(&vector(map)))
    }

    fn step(&mut self) -> Result<(), Flaw> {
        let at = self.world.pick();
        match self.world.rng.random_range(0..100) {
            0..25 => self.add(at)?,
            25..37 => {
                self.add(at)?;
                self.replace(at);
            }
            37..55 if self.is_synced(at) => self.fold(at, FoldPermit::All, true),
            55..58 if self.has_deletes && !self.was_deleted && self.is_synced(at) => {
                let world = &mut *self.world;
                let replica = &mut world.replicas[at];
                let seen = vector(&replica.map);
                let dot = replica.delete_counter(world.time, &self.key, &mut world.truth);
                self.oracle.deletes.push((dot, seen));
                self.was_deleted = true;
            }
            58..63 => self.step_away()?,
            63..73 => {
                let (other, world) = (self.world.pick(), &mut *self.world);
                if let Ok([to, from]) = world.replicas.get_disjoint_mut([at, other]) {
                    to.catch_up(world.time, from, world.missing, &mut world.truth);
                }
            }
            _ => {
                let world = &mut *self.world;
                (0..3).for_each(|_| world.step());
                world.replicas[at].work(world.time, &mut world.truth);
            }
        }
        self.check(at)
    }

    /// Whether a replica has all that was settled. One that has restarted may not.
    fn is_synced(&self, at: usize) -> bool {
        let known = vector(&self.world.replicas[at].map);
        (self.settled.iter()).all(|(origin, upto)| covers(&known, (*origin, *upto)))
    }

    /// Whether the oracle applies. A replica that has restarted may get a delete by push, and lack
    /// an earlier one.
    fn is_predictable(&self, at: usize) -> bool {
        !self.has_deletes || self.is_synced(at)
    }

    fn check(&self, at: usize) -> Result<(), Flaw> {
        let (map, key) = (&self.world.replicas[at].map, self.key.as_str().as_bytes());
        let total = map.count(key).ok_or(Flaw::Diverged)?;
        if map.get(key).map_or(Some(0), |it| it.total) != Some(total) {
            return Err(Flaw::Diverged);
        }
        match self.is_predictable(at) {
            true => compare(total, self.oracle.total(&vector(map))),
            false => Ok(()),
        }
    }

    fn add(&mut self, at: usize) -> Result<(), Flaw> {
        let is_predictable = self.is_predictable(at);
        let world = &mut *self.world;
        let by = world.rng.random_range(1..1000);
        let replica = &mut world.replicas[at];
        let before = vector(&replica.map);
        let (dot, subtotal) = replica.add(world.time, &self.key, by, &mut world.truth);
        self.oracle.subtotals.insert(dot, subtotal);
        match is_predictable {
            true => compare(subtotal, self.oracle.subtotal(&before, dot.0) + by),
            false => Ok(()),
        }
    }

    /// Restarts a replica, usually with all its writes.
    fn replace(&mut self, at: usize) {
        self.world.time += self.world.tick_ms;
        self.world.replicas[at].store(self.world.missing);
        self.world.restart(at);
    }

    /// Makes a pass. With `guesses`, the replica may be wrong about the processes of this epoch.
    fn fold(&mut self, at: usize, permit: FoldPermit, guesses: bool) {
        let world = &mut *self.world;
        let rules = FoldRules {
            now: UnixTime::from_millis(self.epoch * EPOCH_MS),
            permit,
            members: 3,
            left_members: 0,
            lost_members: 0,
            settled_after: Duration::ZERO,
            min_subtotals: world.rng.random_range(1..3),
            overdue_after: Duration::ZERO,
            overdue_subtotals: usize::MAX,
            minority_subtotals: usize::MAX,
            epoch: Duration::from_millis(EPOCH_MS),
            kept_receipts: 0,
            max_epoch_receipts: usize::MAX,
        };
        let mut running: BTreeSet<Origin> = world.replicas.iter().map(Replica::id).collect();
        running.extend(self.away.iter().flat_map(|it| &it.processes));
        let writer = |origin: Origin| {
            // No replica ever learns how some processes have ended.
            let fate = match origin.generation.stamp().counter() % 4 {
                0 => Writer::Lost,
                _ => Writer::Ended,
            };
            if self.ended.contains(&origin) {
                return fate;
            }
            match world.rng.random_range(0..4) {
                _ if self.has_deletes || !guesses => Writer::Present,
                0 => Writer::Lost,
                1 | 2 if !running.contains(&origin) => fate,
                _ => Writer::Present,
            }
        };
        world.replicas[at].fold(world.time, rules, writer, &mut world.truth);
    }

    fn end_epoch(&mut self) -> Result<(), Flaw> {
        if !self.world.settle() {
            return Err(Flaw::Restless);
        }
        // If all replicas have lost writes that the absent one has, none is synced until it
        // returns.
        if self.away.is_none() || self.is_synced(0) {
            self.settled = vector(&self.world.replicas[0].map);
        }
        self.ended = self.settled.keys().copied().collect();
        let absent = self.away.iter().flat_map(|it| &it.processes).copied();
        for running in self.world.replicas.iter().map(Replica::id).chain(absent) {
            self.ended.remove(&running);
        }
        (self.epoch, self.was_deleted) = (self.epoch + 1, false);
        (0..self.world.replicas.len()).try_for_each(|at| self.check(at))
    }

    fn depart_or_return(&mut self) {
        if let Some(away) = self.away.take() {
            return self.world.replicas.push(away.replica);
        }
        // It may fold before it notices that it is cut off.
        if self.world.rng.random_bool(0.5) {
            self.fold(self.world.replicas.len() - 1, FoldPermit::All, false);
        }
        self.away = self.world.replicas.pop().map(|replica| Away {
            processes: BTreeSet::from([replica.id()]),
            replica,
        });
    }

    /// The replica that is away adds to the counter, and may restart.
    fn step_away(&mut self) -> Result<(), Flaw> {
        let Some(mut away) = self.away.take() else {
            return Ok(());
        };
        let at = self.world.replicas.len();
        self.world.replicas.push(away.replica);
        self.add(at)?;
        if self.world.rng.random_bool(0.3) {
            self.replace(at);
        }
        away.replica = self.world.replicas.remove(at);
        away.processes.insert(away.replica.id());
        self.away = Some(away);
        Ok(())
    }
}

/// All increments are positive, so the sign of an error shows its kind.
pub(super) fn compare(read: i64, expected: i64) -> Result<(), Flaw> {
    match read.cmp(&expected) {
        std::cmp::Ordering::Less => Err(Flaw::Lost),
        std::cmp::Ordering::Equal => Ok(()),
        std::cmp::Ordering::Greater => Err(Flaw::Resurrected),
    }
}

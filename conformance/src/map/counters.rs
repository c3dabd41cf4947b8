//! Schedules in which replicas also add to a counter, fold it and delete it.
//!
//! The oracle knows nothing of subtotals, receipts or folds. A replica's total must be the sum of
//! the increments within its frontiers that no delete has seen. A put is a delete and an increment.
//!
//! The schedules assume only what rule M26c does. Within an epoch, any replica folds at any time,
//! across any partition, and with wrong beliefs about who is gone. Between epochs the replicas
//! converge, except for one that may stay away for any number of them. A delete is collected only
//! in a later epoch, which stands for `gc_grace`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gossip_core::replica::{FoldPermit, FoldRules, Map, Origin, Writer};
use gossip_core::{Key, UnixTime};
use rand::RngExt;

use super::replica::Replica;
use super::{Flaw, Replicas};

/// The length of an epoch on the clock of the passes, which is far ahead of all stamps.
pub(super) const EPOCH_MS: u64 = 1 << 32;

/// The ticks between two epochs, which exceed twice the skew of a clock.
const EPOCH_GAP_TICKS: u64 = 40;

/// More steps than the tombstones of a schedule need, even if each step collects only one.
const MAX_COLLECTION_STEPS: usize = 1000;

type Vector = BTreeMap<Origin, u64>;

/// The frontiers of a replica, including those of the logs that it has pruned.
fn vector(map: &Map) -> Vector {
    let logs = map.frontiers().map(|log| (log.origin, log.frontier));
    logs.chain(map.pruned_origins()).collect()
}

fn covers(vector: &Vector, (origin, version): (Origin, u64)) -> bool {
    vector.get(&origin).is_some_and(|upto| version <= *upto)
}

type Dot = (Origin, u64);

/// An increment or a delete.
struct Change {
    dot: Dot,
    /// What its writer knew.
    seen: Vector,
}

/// Every increment and delete that was made. All increments are positive.
#[derive(Default)]
struct Oracle {
    increments: Vec<(Change, i64)>,
    deletes: Vec<Change>,
}

impl Oracle {
    /// Whether a replica knows that an increment was deleted. It may lack the delete, but have a
    /// later increment that the same writer has made after the delete had reached it.
    fn is_deleted(&self, increment: Dot, known: &Vector) -> bool {
        let is_passed_on = |delete: Dot| {
            let mut later = self.increments.iter().map(|(it, _)| it);
            later.any(|it| {
                it.dot.0 == increment.0 && covers(known, it.dot) && covers(&it.seen, delete)
            })
        };
        let mut deletes = self.deletes.iter().filter(|it| covers(&it.seen, increment));
        deletes.any(|it| covers(known, it.dot) || is_passed_on(it.dot))
    }

    fn check(&self, total: i64, known: &Vector) -> Result<(), Flaw> {
        let counted = (self.increments.iter())
            .filter(|(it, _)| covers(known, it.dot) && !self.is_deleted(it.dot, known));
        compare(total, counted.map(|(_, by)| by).sum())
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
    /// Whether the counter is deleted. No replica then stays away for a whole epoch.
    has_deletes: bool,
    /// When the epoch began.
    began: u64,
}

impl Replicas {
    pub(super) fn play_with_counter(&mut self) -> Option<Flaw> {
        // A forgotten writer may lose writes, so there would be no exact total.
        self.max_pruned_origins = usize::MAX;
        let has_deletes = self.rng.random_bool(0.6);
        let collection = (self.grace, self.is_crowded);
        if has_deletes {
            self.grace = u64::MAX;
            self.is_crowded = false;
        }
        let mut schedule = Schedule {
            key: Key::new("counter").ok()?,
            oracle: Oracle::default(),
            epoch: 1,
            settled: Vector::new(),
            ended: BTreeSet::new(),
            away: None,
            has_deletes,
            began: 0,
            world: self,
        };
        let flaw = schedule.play().err();
        (self.grace, self.is_crowded) = collection;
        flaw.or_else(|| self.finish())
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
        if self.has_deletes {
            self.check_last_delete_leaves_nothing()
        } else {
            self.check_plain_sum()
        }
    }

    /// After a repair, the plain sum of the values is the total.
    fn check_plain_sum(&mut self) -> Result<(), Flaw> {
        self.fold(0, FoldPermit::Repair, false);
        let map = &self.world.replicas[0].map;
        let key = self.key.as_str().as_bytes();
        let values = map.held().filter(|(_, write)| write.key == key);
        let sum: i64 = values
            .filter_map(|(_, write)| str::from_utf8(write.value?).ok()?.parse::<i64>().ok())
            .sum();
        self.oracle.check(sum, &vector(map))
    }

    fn check_last_delete_leaves_nothing(&mut self) -> Result<(), Flaw> {
        self.fold(0, FoldPermit::Repair, false);
        self.replace_counter(0, None);
        // A clock that was ahead may have put stamps in the future.
        let held = self.world.replicas.iter().flat_map(|it| it.map.held());
        let stamps = held.map(|(_, write)| write.stamp.time().as_millis());
        self.world.time = stamps.fold(self.world.time, u64::max);
        for _ in 0..2 {
            self.end_epoch()?;
            (0..self.world.replicas.len()).try_for_each(|at| self.collect_all(at))?;
        }
        let key = self.key.as_str().as_bytes();
        let mut held = self.world.replicas.iter().flat_map(|it| it.map.held());
        match held.any(|(_, write)| write.key == key) {
            true => Err(Flaw::Restless),
            false => Ok(()),
        }
    }

    /// Deletes the counter, or puts a start value over it.
    fn replace_counter(&mut self, at: usize, start: Option<i64>) {
        let world = &mut *self.world;
        let replica = &mut world.replicas[at];
        let reading = replica.map.get(self.key.as_str().as_bytes());
        // As a node does nothing for a missing key. A put over a plain value is no delete.
        if reading.is_none_or(|it| start.is_some() && it.total.is_none()) {
            return;
        }
        let seen = vector(&replica.map);
        let dot = replica.replace_counter(world.time, &self.key, start, &mut world.truth);
        if let Some(by) = start {
            let seen = vector(&replica.map);
            self.oracle.increments.push((Change { dot, seen }, by));
        }
        self.oracle.deletes.push(Change { dot, seen });
    }

    /// Collects until no work is left, as a node does (rule M5b).
    fn collect_all(&mut self, at: usize) -> Result<(), Flaw> {
        for _ in 0..MAX_COLLECTION_STEPS {
            if !self.collect(at) {
                return Ok(());
            }
        }
        Err(Flaw::Restless)
    }

    /// Does one step of collecting the tombstones of earlier epochs. Returns whether work is left.
    fn collect(&mut self, at: usize) -> bool {
        let world = &mut *self.world;
        world.replicas[at].finish_work(world.time, &mut world.truth);
        let grace = world.time - self.began + EPOCH_GAP_TICKS / 2 * world.tick_ms;
        // A node collects by the time of its cluster.
        let grace = grace + world.replicas[at].clock_error;
        world.replicas[at].collect(world.time, grace, &mut world.truth)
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
            55..58 | 73..78 if self.has_deletes => {
                let start = self.world.rng.random_range(-3000..1000);
                self.replace_counter(at, (start > 0).then_some(start));
            }
            78..84 if self.has_deletes => {
                self.collect(at);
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
        let read = map.get(key).map(|it| it.total);
        // Start values alone are no counter yet.
        if read.is_none_or(|it| it.is_some()) && read.flatten().unwrap_or(0) != total {
            return Err(Flaw::Diverged);
        }
        match self.is_predictable(at) {
            true => self.oracle.check(total, &vector(map)),
            false => Ok(()),
        }
    }

    fn add(&mut self, at: usize) -> Result<(), Flaw> {
        let world = &mut *self.world;
        let by = world.rng.random_range(1..1000);
        let replica = &mut world.replicas[at];
        let seen = vector(&replica.map);
        let dot = replica.add(world.time, &self.key, by, &mut world.truth);
        let dot = dot.ok_or(Flaw::Diverged)?;
        self.oracle.increments.push((Change { dot, seen }, by));
        self.check(at)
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
            expiring_permit: permit,
            members: 3,
            left_members: 0,
            lost_members: 0,
            settled_after: Duration::ZERO,
            min_subtotals: world.rng.random_range(1..3),
            overdue_after: Duration::ZERO,
            overdue_subtotals: usize::MAX,
            minority_subtotals: usize::MAX,
            epoch: Duration::from_millis(EPOCH_MS),
            kept_summands: 0,
            max_epoch_summands: usize::MAX,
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
                _ if !guesses => Writer::Present,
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
        if self.has_deletes {
            // No store is older than `gc_grace`.
            let world = &mut *self.world;
            world
                .replicas
                .iter_mut()
                .for_each(|it| it.forget_earlier_stores(world.missing));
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
        self.epoch += 1;
        self.world.time += EPOCH_GAP_TICKS * self.world.tick_ms;
        self.began = self.world.time;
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

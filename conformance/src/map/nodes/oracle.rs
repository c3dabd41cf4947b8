//! What a node must read of a key, given the operations that it has received and its read clock.
//!
//! The oracle knows increments, processes and deletes, but no subtotals, receipts or folds:
//!
//! - A delete, a put or an import removes the values that its node, or the export, had seen.
//! - The surviving increments of a process are its *share*, and expire together.
//! - An expiry is *ended* once a value with that expiry has been removed.
//! - Of the last-write-wins writes, the one with the greatest stamp wins, even if it has expired.

use std::collections::BTreeSet;

use gossip_core::replica::{Map, Origin};

use super::history::{Effect, Expiry, History, Operation, Set};

/// How many earlier ended expiries a delete remembers (rule M30).
const MAX_INHERITED_EXPIRIES: usize = 8;

/// What the reads of a key return.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Content {
    /// The sum of its numbers, and when the last of them expires.
    pub(super) count: Option<(i64, Expiry)>,
    pub(super) text: Option<(String, Expiry)>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Share {
    pub(super) process: Origin,
    pub(super) increments: Set,
    /// Those, and the ones that only an import has removed. The next delete ends their expiry too.
    undeleted: Set,
    pub(super) expiry: Expiry,
    /// Whether it was put, and its process has not added to it.
    is_start_value: bool,
}

/// Why an increment must be refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    NoCounter,
    NeverExpires,
}

/// A key as one node knows it.
#[derive(Debug)]
pub(super) struct View<'a> {
    history: &'a History,
    pub(super) known: Set,
    pub(super) removed: Set,
    /// The shares that no delete has removed whole, including expired ones.
    shares: Vec<Share>,
    /// The time, by the clock of [`Operation::clock`].
    now: u64,
}

pub(super) fn is_ahead(expiry: Expiry, clock: u64) -> bool {
    expiry.is_none_or(|at| at > clock)
}

/// The later of two expiries.
pub(super) fn later(one: Expiry, other: Expiry) -> Expiry {
    Some(one?.max(other?))
}

/// Whether the TTL of a write has passed in real time, whatever the clock of its writer showed.
fn has_outlived_ttl(operation: &Operation, now: u64) -> bool {
    let stamp = operation.written.stamp.time().as_millis();
    let ttl = operation.expiry.map(|it| it.saturating_sub(stamp));
    ttl.is_some_and(|ttl| operation.clock + ttl <= now)
}

impl<'a> View<'a> {
    pub(super) fn new(history: &'a History, known: Set, now: u64) -> Self {
        let removed = history.removed_by(known);
        let replaced = history.removed_by(known & !history.imports);
        let mut shares: Vec<Share> = Vec::new();
        for (_, operation) in history.iter(known).rev() {
            let process = operation.written.process;
            if let Effect::Count {
                share,
                is_start_value,
                ..
            } = operation.effect
                && shares.iter().all(|it| it.process != process)
            {
                shares.push(Share {
                    process,
                    increments: share & !removed,
                    undeleted: share & !replaced,
                    expiry: operation.expiry,
                    is_start_value,
                });
            }
        }
        shares.retain(|it| it.undeleted != 0);
        Self {
            history,
            known,
            removed,
            shares,
            now,
        }
    }

    /// A share that was erased after it had expired by most clocks, or after its whole TTL, stays
    /// gone, also if the node reads by a slow clock (rule M4a).
    pub(super) fn drop_erased_shares(
        &mut self,
        median_clock: u64,
        is_erased: impl Fn(&Share) -> bool,
    ) {
        for share in &mut self.shares {
            let latest = self.history.iter(share.undeleted).next_back();
            let is_outlived = latest.is_some_and(|(_, it)| has_outlived_ttl(it, self.now));
            let has_ended = is_outlived || !is_ahead(share.expiry, median_clock);
            if has_ended && is_erased(share) {
                share.increments = 0;
            }
        }
    }

    pub(super) fn readable_shares(&self, clock: u64) -> impl Iterator<Item = &Share> + Clone {
        (self.shares.iter()).filter(move |it| it.increments != 0 && is_ahead(it.expiry, clock))
    }

    pub(super) fn readable_increments(&self, clock: u64) -> Set {
        (self.readable_shares(clock)).fold(0, |set, it| set | it.increments)
    }

    /// The last-write-wins values and deletes that nothing has replaced.
    pub(super) fn contenders(&self) -> Set {
        let standing = self.known & !self.removed;
        (self.history).select(standing, |it| it.written.is_last_write_wins)
    }

    /// Everything that a delete removes, including expired values.
    pub(super) fn values(&self) -> Set {
        (self.shares.iter()).fold(self.contenders(), |set, it| set | it.undeleted)
    }

    /// The expiries of the numbers, including past ones.
    fn share_expiries(&self) -> impl Iterator<Item = u64> {
        self.shares.iter().filter_map(|it| it.expiry)
    }

    /// The expiries of all values, including past ones.
    pub(super) fn expiries(&self) -> impl Iterator<Item = u64> {
        let texts = self.history.iter(self.contenders());
        (self.share_expiries()).chain(texts.filter_map(|(_, it)| it.expiry))
    }

    pub(super) fn content(&self, map: &Map, clock: u64) -> Content {
        let total = self.history.amounts(self.readable_increments(clock)).sum();
        let expiries = self.readable_shares(clock).map(|it| it.expiry);
        let winner = self.winner(map, clock);
        let winner = winner.filter(|it| !self.is_erased(map, it));
        Content {
            count: expiries.reduce(later).map(|expiry| (total, expiry)),
            text: winner.and_then(|it| Some((readable_text(it, clock)?.to_owned(), it.expiry))),
        }
    }

    /// Whether a text is gone after its whole TTL has passed, although a clock is behind its writer's.
    fn is_erased(&self, map: &Map, text: &Operation) -> bool {
        let dot = (text.written.process, text.written.version);
        let mut values = map.held().filter(|(_, it)| it.value.is_some());
        has_outlived_ttl(text, self.now) && values.all(|(origin, it)| (origin, it.version) != dot)
    }

    fn latest(&self, among: Set) -> Option<(Set, &Operation)> {
        (self.history.iter(among)).max_by_key(|(_, it)| (it.written.stamp, it.written.process))
    }

    fn winner(&self, map: &Map, clock: u64) -> Option<&Operation> {
        let contenders = self.contenders();
        let all = (self.history).select(self.known, |it| it.written.is_last_write_wins);
        let (one, latest) = self.latest(all)?;
        let has_late_loser = contenders & !one & self.history.late != 0;
        let is_dead = readable_text(latest, clock).is_none() || self.is_erased(map, latest);
        let may_be_collected = has_late_loser && is_dead;
        if contenders & one != 0 && !may_be_collected {
            return Some(latest);
        }
        // The latest write was collected, or replaced by a counter. A loser is gone only if some
        // replica had both before that (rule M15), which the frontiers do not show.
        let held = self.history.held_by(map, contenders);
        self.latest(held).map(|(_, it)| it)
    }

    fn ended(&self) -> BTreeSet<u64> {
        let ending = self.history.select(self.known, |it| !it.ends.is_empty());
        let inherited = (self.history.iter(ending)).fold(0, |set, (_, it)| set | it.saw);
        let latest = self.history.iter(ending & !inherited);
        latest.flat_map(|(_, it)| it.ends.iter().copied()).collect()
    }

    fn is_ended(&self, expiry: u64) -> bool {
        self.ended().contains(&expiry)
    }

    /// The expiries that a delete ends or inherits.
    pub(super) fn expiries_to_end(&self, map: &Map) -> Vec<u64> {
        let mut ends: Vec<u64> = self.share_expiries().collect();
        let is_reset = self
            .shares
            .iter()
            .any(|it| !it.is_start_value || it.expiry.is_some() || it.process != map.own());
        // No reset is written over erased shares alone, so the earlier ones stay as they are.
        let is_erased = |it: &Share| {
            !is_ahead(it.expiry, self.now) && self.history.held_by(map, it.undeleted) == 0
        };
        if !is_reset || self.shares.iter().all(is_erased) {
            ends.clear();
        } else {
            ends.extend(self.ended().into_iter().rev().take(MAX_INHERITED_EXPIRIES));
        }
        // A reset also replaces the texts that are concurrent with the counter (rule M29a).
        if is_reset {
            let held = self.history.held_by(map, self.contenders());
            ends.extend(self.history.iter(held).filter_map(|(_, it)| it.expiry));
        }
        ends
    }

    /// When a new period ends, which is never at an ended expiry.
    fn new_period(&self, mut expiry: u64) -> u64 {
        while self.is_ended(expiry) {
            expiry += 1;
        }
        expiry
    }

    /// The earlier increments that an increment by `process` keeps, and their common expiry.
    pub(super) fn add(
        &self,
        map: &Map,
        clock: u64,
        ttl_end: Option<u64>,
    ) -> Result<(Set, Expiry), Refusal> {
        if self.content(map, clock).text.is_some() {
            return Err(Refusal::NoCounter);
        }
        let shares = self.readable_shares(clock);
        let is_permanent = shares.clone().any(|it| it.expiry.is_none());
        if is_permanent && ttl_end.is_some() {
            return Err(Refusal::NeverExpires);
        }
        let own = shares.clone().find(|it| it.process == map.own());
        let kept = own.map_or(0, |it| it.increments);
        if own.map_or(is_permanent, |it| it.expiry.is_none()) {
            return Ok((kept, None));
        }
        let own = own.and_then(|it| it.expiry);
        // A start value begins a period, also if it restores the expiry of what it has replaced.
        let all = shares.filter_map(|it| {
            let expiry = it.expiry?;
            Some(if it.is_start_value {
                self.new_period(expiry)
            } else {
                expiry
            })
        });
        let expiry = (own.filter(|at| !self.is_ended(*at)))
            .or_else(|| all.clone().filter(|at| !self.is_ended(*at)).max())
            .or_else(|| ttl_end.map(|at| self.new_period(at)))
            .or(own)
            .or_else(|| all.max());
        Ok((kept, expiry))
    }
}

pub(super) fn readable_text(operation: &Operation, clock: u64) -> Option<&str> {
    match &operation.effect {
        Effect::Text(text) if is_ahead(operation.expiry, clock) => Some(text),
        _ => None,
    }
}

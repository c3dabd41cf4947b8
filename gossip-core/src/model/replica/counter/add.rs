//! Increments: the next subtotal of this replica, with its base and its expiry (rules M29c, M30).

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::marks::{Part, Progress, Remainder};
use super::writer::fingerprint;
use crate::base::hlc::Stamp;
use crate::base::key_value::{Key, Policy};
use crate::base::origin::Origin;
use crate::base::time::UnixTime;
use crate::model::replica::local::put::{Overwrite, Put, encoded_size, max_size};
use crate::model::replica::map::Map;
use crate::model::replica::storage::slab::WriteSlot;
use crate::model::replica::write::{CausalContext, DotList, Replaces};

/// A change of a counter.
#[derive(Clone, Copy, Debug)]
pub struct Increment {
    /// The amount, which may be negative.
    pub by: i64,
    /// The TTL in milliseconds that a new counter gets. An existing one keeps its expiry.
    pub lifetime: Option<u64>,
}

/// Why an increment is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddError {
    /// The key holds another kind of value.
    NoCounter,
    /// The increment has a TTL, but a part of the counter has none.
    NeverExpires,
}

/// The write that an increment results in.
#[derive(Debug)]
pub struct Addition {
    increment: Increment,
    /// The stamp, log and version for which it was planned.
    position: (Stamp, Origin, u64),
    subtotal: String,
    lifetime: Option<u64>,
    dots: DotList,
    /// The version of the receipt that becomes the base, and what that removes from the subtotal.
    rebase: Option<(u64, i64)>,
}

impl Addition {
    /// The new subtotal.
    pub(crate) fn put(&self) -> Put<'_> {
        Put {
            lifetime: self.lifetime,
            ..Put::value(self.subtotal.as_bytes(), Policy::Merge)
        }
    }
}

/// What an increment continues from.
struct Start {
    value: i64,
    base: Progress,
    /// When the value expires, in Unix milliseconds.
    expiry: Option<u64>,
    /// As in [`Addition`].
    rebase: Option<(u64, i64)>,
}

/// When the values of a counter expire, in Unix milliseconds.
#[derive(Default)]
struct Periods {
    /// Whether any value never expires.
    is_permanent: bool,
    /// The expiries that a delete has ended. The values that still have them have raced with it.
    ended: Vec<u64>,
    /// The latest expiry of a value that is not among those.
    current: Option<u64>,
    /// The latest expiry of a value that is.
    raced: Option<u64>,
}

impl Periods {
    /// When an increment expires (rule M30). `new` is the end of its own TTL.
    fn expiry(&self, own: Option<&Start>, new: Option<u64>) -> Option<u64> {
        let raced = match own {
            Some(own) if own.expiry.is_some_and(|at| self.ended.contains(&at)) => own.expiry,
            Some(own) => return own.expiry,
            None if self.is_permanent => return None,
            None => self.raced,
        };
        self.current.or(new.map(|at| self.unused(at))).or(raced)
    }

    /// The expiry for a new period, which must not be mistaken for one that has ended.
    fn unused(&self, mut at: u64) -> u64 {
        while self.ended.contains(&at) && at < u64::MAX {
            at = at.saturating_add(1);
        }
        at
    }
}

impl Map {
    fn periods(&self, first: WriteSlot, now: u64) -> Result<Periods, AddError> {
        let mut periods = Periods {
            ended: self.ended_expiries(first).collect(),
            ..Periods::default()
        };
        let sum = self.visit_readable(first, &mut |part| {
            let Some(at) = part.expires_at.map(UnixTime::as_millis) else {
                periods.is_permanent = true;
                return;
            };
            if at <= now {
                return;
            }
            // The application has chosen the expiry of a start value, also if it restores an old one.
            if periods.ended.contains(&at) && self.has_subtotal_or_fold(first, part.writer) {
                periods.raced = periods.raced.max(Some(at));
            } else {
                periods.current = periods.current.max(Some(periods.unused(at)));
            }
        });
        sum.saturated().ok_or(AddError::NoCounter)?;
        Ok(periods)
    }

    /// An increment replaces its writer's last one, and all writes with another policy. None of those
    /// is readable, but they would conflict with the counter.
    fn context_of_addition(&self, first: WriteSlot) -> DotList {
        self.context_of(first, Replaces::Own, |origin, write| {
            write.policy != Policy::Merge || (origin == self.own && !write.is_reset())
        })
    }

    fn has_subtotal_or_fold(&self, first: WriteSlot, writer: Origin) -> bool {
        let mut writes = self.writes_of(first).filter(|(by, _)| *by == writer);
        writes.any(|(_, it)| it.is_fold() || Part::of_subtotal(writer, &it).is_some())
    }

    /// Works out the write of an increment at `stamp`. O(writes of the key).
    ///
    /// # Errors
    /// [`AddError`] if the increment is refused.
    pub fn plan_addition(
        &self,
        stamp: Stamp,
        key: &Key,
        increment: Increment,
    ) -> Result<Addition, AddError> {
        let now = stamp.time().as_millis();
        let version = self.known(self.own).saturating_add(1);
        let first = self.first_of(key.as_str().as_bytes());
        let periods = match first {
            Some(first) => self.periods(first, now)?,
            None => Periods::default(),
        };
        if periods.is_permanent && increment.lifetime.is_some() {
            return Err(AddError::NeverExpires);
        }
        let own = first.and_then(|first| self.own_start(first, now));
        let new_expiry = increment.lifetime.map(|ttl| now.saturating_add(ttl));
        let expiry = periods.expiry(own.as_ref(), new_expiry);
        let start = own.unwrap_or(Start {
            value: 0,
            base: Progress::before(version),
            expiry,
            rebase: None,
        });
        let mut dots = first
            .map(|it| self.context_of_addition(it))
            .unwrap_or_default();
        dots.push(start.base.to_base_mark(self.own));
        Ok(Addition {
            increment,
            position: (stamp, self.own, version),
            subtotal: start.value.saturating_add(increment.by).to_string(),
            lifetime: expiry.map(|at| at.saturating_sub(now)),
            dots,
            rebase: start.rebase,
        })
    }

    /// Like [`overwrite`](Self::overwrite), for an increment.
    pub(crate) fn overwrite_by(
        &self,
        stamp: Stamp,
        key: &Key,
        addition: &Addition,
    ) -> Option<Overwrite> {
        let first = self.first_of(key.as_str().as_bytes())?;
        self.measure(stamp, first, addition.put(), &addition.dots)
    }

    /// Like [`put_size`](Self::put_size), for an increment.
    pub(crate) fn addition_size(&self, stamp: Stamp, key: &Key, addition: &Addition) -> usize {
        let (key, context) = (
            key.as_str().as_bytes(),
            CausalContext::encode(&addition.dots),
        );
        encoded_size(&self.next_write(stamp, key, addition.put(), &context))
    }

    /// An upper bound on the size of the write of an increment.
    pub(crate) fn estimate_addition(key: &Key, addition: &Addition) -> usize {
        max_size(
            key.as_str().as_bytes(),
            addition.put().value,
            addition.dots.len(),
        )
    }

    /// This replica's share of a counter, unless that has expired by `now` or was deleted.
    fn own_start(&self, first: WriteSlot, now: u64) -> Option<Start> {
        let log = self.logs.slot(self.own);
        let mut own = (self.writes.siblings(first))
            .filter(|(_, held)| Some(held.log) == log)
            .map(|(_, held)| held.write());
        let (part, expiry) = match own.find(|write| write.value.is_some()) {
            Some(write) if self.is_dead(&write) => return None,
            Some(write) => (Part::of(self.own, &write)?, write.dies_at()),
            // Peers that had removed this node may have folded its subtotal.
            None => self.folded_part(first, self.own)?,
        };
        if expiry.is_some_and(|at| at <= now) {
            return None;
        }
        let receipts = self.receipts_of(first);
        let (value, base, rebase) = match receipts.remainder_of(fingerprint(self.own), part) {
            Remainder::Nothing => return None,
            Remainder::Whole => {
                let base = part.base.unwrap_or(Progress::before(part.version));
                (part.value, base, None)
            }
            Remainder::After(seen, value) => {
                let removed = part.value.wrapping_sub(value);
                (value, seen, Some((seen.version, removed)))
            }
        };
        Some(Start {
            value,
            base,
            expiry,
            rebase,
        })
    }

    /// Makes a planned increment at `stamp`, and returns its version. Only the own log may have
    /// been reopened since it was planned.
    ///
    /// # Errors
    /// [`AddError`] if the writes that have yet to move from an earlier own log refuse it.
    pub fn add(&mut self, stamp: Stamp, key: &Key, planned: Addition) -> Result<u64, AddError> {
        let name = key.as_str().as_bytes();
        let was_retiring = self.retiring.is_some();
        self.move_retiring_key(name);
        let position = (stamp, self.own, self.known(self.own).saturating_add(1));
        let addition = match was_retiring || planned.position != position {
            true => self.plan_addition(stamp, key, planned.increment)?,
            false => planned,
        };
        let (key, put) = ((name, self.writes.find(name)), addition.put());
        let version = self.append(stamp, key, put, Replaces::Own, &addition.dots, None);
        if let Some((upto, removed)) = addition.rebase {
            self.reduce_confirmed_subtotal(name, upto, removed);
        }
        Ok(version)
    }
}

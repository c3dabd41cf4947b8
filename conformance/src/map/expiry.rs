//! The part of a schedule that concerns TTLs, wrong clocks and tombstones that hide values.
//!
//! Two invariants are checked on top of those of every schedule. No replica erases a value before
//! its TTL has passed, whatever its clock shows. And once the clocks are right and the network has
//! healed, replicas with equal hashes read the same, without waiting for a grace period.

use std::collections::BTreeSet;

use gossip_core::UnixTime;
use rand::RngExt;

use super::truth::{Ledger, Value};
use super::{Flaw, Replicas, read};

/// Milliseconds in one tick of these schedules. A replica measures TTLs in whole seconds.
pub(super) const TICK_MS: u64 = 1000;

/// A TTL that outlasts the schedule, in ticks.
const LONG_TTL: u64 = 1000;

/// A clock offset by which even long TTLs seem to have passed, in ticks.
const FAR_AHEAD: u64 = 2 * LONG_TTL;

impl Replicas {
    /// Draws the TTL of a write, in milliseconds.
    pub(super) fn draw_ttl(&mut self) -> Option<u64> {
        if !self.expires {
            return None;
        }
        let ticks = match self.rng.random_range(0..4) {
            0 => self.rng.random_range(0..30),
            1 => LONG_TTL,
            _ => return None,
        };
        Some(ticks * TICK_MS)
    }

    /// Gives a replica a clock that is right, somewhat ahead or far ahead.
    pub(super) fn draw_clock(&mut self, at: usize) {
        let ticks = match self.rng.random_range(0..4) {
            0 => self.rng.random_range(0..40),
            1 => FAR_AHEAD,
            _ => 0,
        };
        self.replicas[at].clock_error = ticks * TICK_MS;
    }

    /// Changes a replica's clock, or has it do a part of a node's periodic work.
    pub(super) fn expiry_step(&mut self, at: usize) {
        match self.rng.random_range(0..8) {
            0 | 1 => self.draw_clock(at),
            2 | 3 => self.replicas[at].supersede(self.time, &mut self.truth),
            4 => self.erase(at, Some(UnixTime::from_millis(self.time))),
            _ => self.erase(at, None),
        }
    }

    /// Has a replica erase what it may: by its monotonic clock, and by a `confirmed` time.
    pub(super) fn erase(&mut self, at: usize, confirmed: Option<UnixTime>) {
        let replica = &mut self.replicas[at];
        let before = Ledger::values(&replica.map);
        replica.tick(self.time);
        let uptime = std::time::Duration::from_millis(self.time);
        while replica.map.sweep(uptime) {}
        if let Some(confirmed) = confirmed {
            replica.map.erase_expired(confirmed, 0);
        }
        replica.note(&mut self.truth);
        let after = Ledger::values(&replica.map);
        let mut erased = before.difference(&after);
        self.erased_early |= erased.any(|value| !self.truth.has_expired(*value, self.time));
    }

    /// The values that a replica holds, without those whose TTL has passed.
    pub(super) fn unexpired(&self, at: usize) -> BTreeSet<Value> {
        let mut values = Ledger::values(&self.replicas[at].map);
        values.retain(|value| !self.truth.has_expired(*value, self.time));
        values
    }

    /// Corrects all clocks, and advances to a time that is not within the clock skew of an expiry.
    pub(super) fn correct_clocks(&mut self) {
        if !self.expires {
            return;
        }
        while self.truth.is_near_expiry(self.time) {
            self.time += TICK_MS;
        }
        for replica in &mut self.replicas {
            replica.clock_error = 0;
            replica.map.tick(UnixTime::from_millis(self.time));
        }
    }

    /// Lets the replicas run a few rounds without collecting, and compares what they read.
    pub(super) fn check_reads(&mut self) -> Option<Flaw> {
        // A replica that has collected a tombstone reads the value that it hides elsewhere, and
        // cannot free that loser. The check of losers therefore needs these rounds too.
        if !self.expires && !self.reclaims {
            return None;
        }
        self.correct_clocks();
        for at in 0..self.replicas.len() {
            self.erase(at, None);
            self.replicas[at].supersede(self.time, &mut self.truth);
        }
        if !self.settle() {
            return Some(Flaw::Restless);
        }
        self.correct_clocks();
        if self.erased_early {
            return Some(Flaw::Lost);
        }
        self.differ(read).then_some(Flaw::Diverged)
    }
}

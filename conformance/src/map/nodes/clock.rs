//! A node's read clock, by which TTLs end: its wall clock, or the median of its peers'.
//!
//! The median depends on which samples have arrived, and how long they took. The checker therefore
//! asks the node, and requires that the answer is the clock of some host, or is waiting for one.

use gossip_core::Command;

use super::oracle::View;
use super::run::Run;
use super::{Checked, fail};
use crate::map::Flaw;
use crate::testkit::{host, key};

/// The longest delay of a datagram, in milliseconds.
pub(super) const MAX_DELAY: u64 = 10;

/// How much older than its peer's clock a sample can be, with rounding.
const MAX_SAMPLE_AGE: u64 = MAX_DELAY + 2;

impl Run<'_> {
    pub(super) fn wall(&self, at: usize) -> u64 {
        let world = &self.cluster.world;
        world.host(host(at)).wall.read(world.now()).as_millis()
    }

    fn walls(&self) -> impl Iterator<Item = u64> {
        self.cluster.numbers().map(|at| self.wall(at))
    }

    /// A time that every read clock has reached.
    pub(super) fn earliest_clock(&self) -> u64 {
        self.walls().min().unwrap_or(0) - MAX_SAMPLE_AGE
    }

    /// A time that no read clock has passed.
    pub(super) fn latest_clock(&self) -> u64 {
        self.walls().max().unwrap_or(0)
    }

    /// A time that most clocks have reached.
    pub(super) fn median_clock(&self) -> u64 {
        let mut walls: Vec<u64> = self.walls().collect();
        walls.sort_unstable();
        walls[(walls.len() - 1) / 2]
    }

    /// Whether a key can read differently by the clocks of different hosts.
    pub(super) fn needs_read_clock(&self, view: &View<'_>) -> bool {
        let range = self.earliest_clock()..=self.latest_clock();
        view.expiries().any(|expiry| range.contains(&expiry))
    }

    /// When a TTL begins, after [`read_clock`](Self::read_clock): at that clock, at the wall clock,
    /// or at the later clock of a peer.
    pub(super) fn ttl_start(&self, at: usize) -> Checked<u64> {
        let node = self.cluster.node(at);
        let (start, clock) = (node.ttl_start().as_millis(), node.expiry_time().as_millis());
        let is_sampled = |wall: u64| (wall - MAX_SAMPLE_AGE..=wall + 1).contains(&start);
        let is_later_peer = start > self.wall(at) && self.walls().any(is_sampled);
        if start != clock && start != self.wall(at) && !is_later_peer {
            let detail = format!("n{at} begins a TTL at {start}, and reads by {clock}");
            return fail(Flaw::Mistimed, detail);
        }
        Ok(start)
    }

    pub(super) fn read_clock(&mut self, at: usize) -> Checked<u64> {
        // This command writes nothing, but tells the node the time.
        let _ = self.ask(at, Command::Delete { key: key("unused") })?;
        let clock = self.cluster.node(at).expiry_time().as_millis();
        let stall = self.cluster.node(at).expiry_stall().as_millis();
        let awaited = clock - u64::try_from(stall).expect("a stall is within the skew");
        // Rounding can make a sample seem a millisecond later.
        let is_sampled = |wall: u64| (wall - MAX_SAMPLE_AGE..=wall + 1).contains(&awaited);
        if clock > self.latest_clock() || !self.walls().any(is_sampled) {
            let ahead = i128::from(clock) - i128::from(self.wall(at));
            let detail = format!("the read clock of n{at} is {ahead:+} ms from its wall clock");
            return fail(Flaw::Mistimed, detail);
        }
        Ok(clock)
    }
}

//! Restarts, partitions and the second cluster, kept within the limits of the guarantees.

use std::ops::Range;

use gossip_core::{Command, Standing};

use super::run::{Process, Run};
use super::script::Exit;
use super::{Checked, fail};
use crate::map::Flaw;
use crate::testkit::host;

/// The absence, in milliseconds, after which an older value may beat an expired one (rule M14b).
const MAX_HIDING_ABSENCE: u64 = 3_600_000;

/// The intervals that a returning node may take to be found and to catch up.
const REUNION_INTERVALS: u64 = 40;

/// The intervals within which replicas must agree after the faults have ended.
const SETTLE_INTERVALS: u64 = 600;

/// The intervals for which a step waits for a sync or a departure.
const WAIT_INTERVALS: u64 = 12;

/// The second cluster, which has never met the first.
#[derive(Clone, Copy, Debug)]
pub(super) struct Standby {
    since: u64,
    is_first_lost: bool,
}

impl Run<'_> {
    pub(super) const fn first_spare(&self) -> usize {
        self.script.hosts.len() - self.script.spare
    }

    /// Makes these hosts each other's seeds.
    pub(super) fn set_seeds(&mut self, hosts: Range<usize>) -> Checked {
        let seeds: Vec<_> = hosts.clone().map(|at| host(at).address(0)).collect();
        for at in hosts {
            let mut config = self.cluster.config().clone();
            config.seeds.clone_from(&seeds);
            let set = self.cluster.world.set_config(host(at), config);
            set.expect("a valid configuration");
            if self.runs(at) {
                let seeds = seeds.clone();
                let _ = self.ask(at, Command::SetSeeds { seeds })?;
            }
        }
        Ok(())
    }

    /// Whether a host belongs to a cluster that is meant to run.
    fn is_in_service(&self, at: usize) -> bool {
        if at >= self.first_spare() {
            self.has_used_spares
        } else {
            self.standby.is_none_or(|it| !it.is_first_lost)
        }
    }

    pub(super) fn start(&mut self, at: usize) -> Checked {
        if self.runs(at) || !self.is_in_service(at) {
            return Ok(());
        }
        self.cluster.start(at);
        self.processes[at] = Process::default();
        self.resume_events(at);
        self.take_events()
    }

    pub(super) fn stop(&mut self, at: usize, exit: Exit) -> Checked {
        self.begin_outage();
        if exit == Exit::Leave {
            let _ = self.ask(at, Command::Leave)?;
            let has_left = |run: &Self| run.cluster.node(at).standing() == Standing::Left;
            self.wait(WAIT_INTERVALS, 4, has_left)?;
        }
        self.cluster.crash(at);
        // No process starts within the millisecond in which its predecessor did.
        self.pass(1)
    }

    pub(super) fn await_sync(&mut self, at: usize) -> Checked {
        let is_synced = |run: &Self| run.cluster.node(at).is_map_synced();
        self.wait(WAIT_INTERVALS, 4, is_synced).map(drop)
    }

    pub(super) fn cut(&mut self, hosts: &[usize]) {
        self.begin_outage();
        self.cluster.cut_off(hosts.iter().copied());
    }

    pub(super) fn heal(&mut self) {
        self.cluster.heal();
        if self.standby.is_some() {
            self.cluster.cut_off(0..self.first_spare());
        }
    }

    fn begin_outage(&mut self) {
        self.outage_since.get_or_insert(self.now());
    }

    pub(super) fn start_standby(&mut self) -> Checked {
        if self.has_used_spares || self.script.spare == 0 {
            return Ok(());
        }
        self.has_used_spares = true;
        self.standby = Some(Standby {
            since: self.outage_since.unwrap_or(self.now()),
            is_first_lost: false,
        });
        for history in self.keys.values_mut() {
            history.spread = 0;
        }
        self.cluster.cut_off(0..self.first_spare());
        let mut spares = self.first_spare()..self.script.hosts.len();
        self.set_seeds(spares.clone())?;
        spares.try_for_each(|at| self.start(at))
    }

    pub(super) fn lose_cluster(&mut self) {
        if let Some(standby) = &mut self.standby {
            standby.is_first_lost = true;
            (0..self.first_spare()).for_each(|at| self.cluster.crash(at));
        }
    }

    pub(super) fn reunite(&mut self) -> Checked {
        if self.standby.is_some() {
            self.mark_late();
            self.pass(1)?;
            self.set_seeds(0..self.script.hosts.len())?;
        }
        self.standby = None;
        self.settle()
    }

    pub(super) fn settle(&mut self) -> Checked {
        self.heal();
        self.cluster.numbers().try_for_each(|at| self.start(at))?;
        if !self.wait(SETTLE_INTERVALS, 1, Self::is_settled)? {
            return fail(Flaw::Restless, "the replicas do not converge".to_owned());
        }
        self.outage_since = None;
        if self.standby.is_none() {
            for history in self.keys.values_mut() {
                history.spread = history.all();
            }
        }
        Ok(())
    }

    fn is_settled(&self) -> bool {
        let is_apart = |at: &usize| self.standby.is_some() && *at >= self.first_spare();
        let (second, first): (Vec<_>, Vec<_>) = self.running().into_iter().partition(is_apart);
        [first, second].iter().all(|hosts| {
            let summary = |at: usize| self.cluster.node(at).map().summary();
            self.cluster.is_whole(hosts) && hosts.iter().all(|at| summary(*at) == summary(hosts[0]))
        })
    }

    /// Ends the absences that would exceed the limits if `time` more passed.
    pub(super) fn limit_absences(&mut self, time: u64) -> Checked {
        let end = self.now() + time + 2 * REUNION_INTERVALS * self.script.interval;
        if (self.standby).is_some_and(|it| end - it.since >= self.script.gc_grace) {
            self.reunite()?;
        }
        if (self.outage_since).is_some_and(|since| end - since >= self.script.gc_grace / 4) {
            self.settle()?;
        }
        Ok(())
    }

    /// Records which operations may arrive after a later tombstone has been collected, if time
    /// passes until `end`.
    pub(super) fn note_absences(&mut self, end: u64) {
        let reunion = REUNION_INTERVALS * self.script.interval;
        let is_long = |since| end + reunion - since >= MAX_HIDING_ABSENCE;
        if self.has_flooded || self.standby.is_some() || self.outage_since.is_some_and(is_long) {
            self.mark_late();
        }
    }

    pub(super) fn mark_late(&mut self) {
        for history in self.keys.values_mut() {
            history.late |= history.all() & !history.spread;
        }
    }
}

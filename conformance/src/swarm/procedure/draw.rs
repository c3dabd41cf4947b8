//! Draws a procedure from a seed.
//!
//! The cluster has up to five nodes, with or without stores. The first node has no seeds, or is its
//! own first seed. Nodes put and delete keys throughout, and most leaves follow a burst of writes.
//!
//! - **Rolling restart.** Each node in turn leaves and starts again under its name.
//! - **Rolling replacement.** Each node in turn is replaced by one with a new name, which starts
//!   before or after the leave.
//! - **Scale-down.** Nodes leave until one remains. The last to leave is sometimes cut off, and
//!   must report that.
//! - **Holder outage.** The only holder of the map is paused or cut off for up to 50 intervals
//!   while newcomers sync, and then leaves.

use core::time::Duration;

use gossip_core::{Config, Dissemination};
use rand_chacha::ChaCha8Rng;

use super::links::{Demand, Links};
use super::workload::Load;
use super::{AMPLE_LEAVE_INTERVALS, Procedure, ProcedureKind, Step};
use crate::sim::{HostId, Seeds, TrialStream, between, chance, nanos, pick};
use crate::swarm::random::choose;

const MILLI: Duration = Duration::from_millis(1);

pub(super) fn procedure(seed: u64) -> Procedure {
    use ProcedureKind::{HolderOutage, RollingReplacement, RollingRestart, ScaleDown};
    let rng = &mut Seeds::new(seed).trial_rng(TrialStream::Procedure);
    let kinds = [
        RollingRestart,
        RollingRestart,
        RollingReplacement,
        ScaleDown,
        HolderOutage,
    ];
    let kind = *choose(rng, &kinds);
    let founders = match kind {
        HolderOutage => 1,
        _ => *choose(rng, &[2, 2, 3, 3, 4, 5]),
    };
    let mut config = config(rng);
    let value_size = *choose(rng, &[300, 1000, 5000, 20_000]);
    let mut load = Load {
        keys: *choose(rng, &[50_000, 100_000, 200_000]) / value_size,
        value_size,
        period: choose(rng, &[None, Some(1), Some(4)]).map(|writes| config.interval / writes),
    };
    let is_varied = chance(rng, 0.5);
    if is_varied && chance(rng, 0.15) {
        // Enough for a window to open on a long path.
        (load.keys, load.value_size) = (6, 100_000);
    }
    let mut script = Script {
        seeds: founder_seeds(rng, founders),
        members: (0..founders).map(HostId::at).collect(),
        steps: Vec::new(),
        interval: config.interval,
        map_size: load.map_size(),
        rng,
    };
    match kind {
        RollingRestart => script.rolling_restart(),
        RollingReplacement => script.rolling_replacement(),
        ScaleDown => script.scale_down(),
        HolderOutage => script.holder_outage(),
        _ => unreachable!("not in `kinds`"),
    }
    let Script { seeds, steps, .. } = script;

    let demand = Demand {
        hosts: seeds.len(),
        interval: config.interval,
        map_size: load.map_size(),
    };
    let links = match is_varied {
        true => Links::varied(rng, demand),
        false => Links::short(rng, demand),
    };
    let has_stores = chance(rng, 0.4);
    let links = links.with_loss(rng);
    config.leave_timeout = match chance(rng, 0.15) {
        true => config.interval * *choose(rng, &[0, 2]),
        false => config.interval * AMPLE_LEAVE_INTERVALS,
    };
    Procedure {
        seed,
        kind,
        config,
        seeds,
        founders,
        has_stores,
        links,
        load,
        steps,
        fleet: None,
        steady_writes: None,
    }
}

pub(super) fn config(rng: &mut ChaCha8Rng) -> Config {
    let mut config = Config::lan();
    config.cluster = "swarm".to_owned();
    config.interval = MILLI * *choose(rng, &[200, 1000, 1000]);
    if chance(rng, 0.2) {
        config.dissemination = Dissemination::Periodic;
    }
    config
}

/// The seeds of each founding member. The first one may always start a cluster.
fn founder_seeds(rng: &mut ChaCha8Rng, founders: usize) -> Vec<Vec<HostId>> {
    let first = |count: usize| (0..count.min(founders)).map(HostId::at).collect();
    // As in the README, where the first node has no seeds; or the same list on all nodes.
    let (own, others) = *choose(rng, &[(0, 1), (0, 1), (1, 1), (3, 3)]);
    let seeds = |host| first(if host == 0 { own } else { others });
    (0..founders).map(seeds).collect()
}

/// The steps drawn so far, and the cluster that they result in.
struct Script<'a> {
    rng: &'a mut ChaCha8Rng,
    interval: Duration,
    map_size: u64,
    /// The seeds of each host.
    seeds: Vec<Vec<HostId>>,
    /// The running nodes.
    members: Vec<HostId>,
    steps: Vec<Step>,
}

impl Script<'_> {
    fn rolling_restart(&mut self) {
        for host in self.order() {
            self.leave(host);
            self.sleep(&[0, 0, 2, 10]);
            self.members.push(host);
            self.steps
                .extend([Step::Start(host), Step::AwaitSynced(host)]);
        }
    }

    fn rolling_replacement(&mut self) {
        let starts_first = chance(self.rng, 0.5);
        for old in self.order() {
            if !starts_first {
                self.leave(old);
            }
            let new = self.start_newcomer(self.members.clone());
            self.steps.push(Step::AwaitSynced(new));
            if starts_first {
                self.leave(old);
            }
        }
    }

    fn scale_down(&mut self) {
        for host in self.order().into_iter().skip(1) {
            self.leave(host);
        }
        if chance(self.rng, 0.3)
            && let Some(last) = self.steps.last_mut()
            && let Step::Leave(host) = *last
        {
            *last = Step::LeaveCutOff(host);
        }
    }

    fn holder_outage(&mut self) {
        let holder = HostId::at(0);
        let newcomers = 0..between(self.rng, 1, 3);
        let newcomers: Vec<_> = newcomers
            .map(|_| self.start_newcomer(vec![holder]))
            .collect();
        let each = |step: fn(HostId) -> Step| newcomers.iter().copied().map(step);
        self.steps.extend(each(Step::AwaitMembers));
        self.sleep(&[0, 1, 4]);
        let outage = *choose(self.rng, &[Step::Pause, Step::CutOff]);
        let lasts = self.interval * *choose(self.rng, &[3, 10, 50]);
        self.steps.push(outage(holder, lasts));
        self.steps.extend(each(Step::AwaitSynced));
        self.leave(holder);
    }

    /// The running nodes, by number or shuffled.
    fn order(&mut self) -> Vec<HostId> {
        let mut rest = self.members.clone();
        if chance(self.rng, 0.3) {
            return rest;
        }
        (0..rest.len())
            .map(|_| rest.swap_remove(pick(self.rng, rest.len())))
            .collect()
    }

    /// Makes a node leave, often right after a burst of writes to it or to another node.
    fn leave(&mut self, host: HostId) {
        if chance(self.rng, 0.6) {
            let other = *choose(self.rng, &self.members);
            let writer = *choose(self.rng, &[host, host, host, other]);
            let bytes = self.map_size / *choose(self.rng, &[2, 4, 20]);
            self.steps.push(Step::Burst(writer, bytes));
        }
        self.steps.push(Step::Leave(host));
        self.members.retain(|member| *member != host);
    }

    fn start_newcomer(&mut self, seeds: Vec<HostId>) -> HostId {
        let host = HostId::at(self.seeds.len());
        self.seeds.push(seeds);
        self.members.push(host);
        self.steps.push(Step::Start(host));
        host
    }

    /// Sleeps for up to one of these numbers of intervals.
    fn sleep(&mut self, intervals: &[u32]) {
        let limit = nanos(self.interval * *choose(self.rng, intervals));
        if limit > 0 {
            let time = Duration::from_nanos(between(self.rng, 0, limit));
            self.steps.push(Step::Sleep(time));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rolling_restarts_cover_each_seed_layout_with_and_without_stores() {
        let drawn: Vec<Procedure> = (1..=2000).map(procedure).collect();
        for (has_seeds, has_stores) in [(false, false), (false, true), (true, false), (true, true)]
        {
            let is_match = |it: &Procedure| {
                it.kind == ProcedureKind::RollingRestart
                    && it.has_stores == has_stores
                    && it.seeds[0].is_empty() != has_seeds
            };
            assert!(drawn.iter().any(is_match), "{has_seeds} {has_stores}");
        }
    }

    #[test]
    fn procedures_cover_long_paths_on_both_transports() {
        let seeds = 1..=2000;
        let drawn: Vec<Links> = seeds.map(|seed| procedure(seed).links).collect();
        assert!(drawn.iter().all(|it| it.max_rtt() <= 800 * MILLI));
        for kind in [(false, false), (false, true), (true, false), (true, true)] {
            let is_match = |it: &Links| {
                it.max_rtt() == 800 * MILLI && (it.has_streams, it.distant.is_some()) == kind
            };
            assert!(drawn.iter().any(is_match), "{kind:?}");
        }
    }
}

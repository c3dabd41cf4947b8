//! Draws a restart of seeds that have no stores.
//!
//! Any subset of the seeds stops, by a crash or a leave, and returns at the old or at a new address.
//! Sometimes most other members do too. Meanwhile, any of the other members pause for as long as the defaults tolerate. Nothing is
//! written, so each of those members holds the whole map throughout.

use core::time::Duration;

use rand_chacha::ChaCha8Rng;

use super::links::{Demand, Links};
use super::workload::Load;
use super::{AMPLE_LEAVE_INTERVALS, Procedure, ProcedureKind, Step, draw};
use crate::sim::{HostId, between, chance, nanos, pick};
use crate::swarm::random::choose;

/// The longest pause of a holder, in intervals.
const MAX_PAUSE_INTERVALS: u32 = 4;

pub(super) fn draw(seed: u64, rng: &mut ChaCha8Rng) -> Procedure {
    let founders = *choose(rng, &[2, 3, 4, 4, 5, 6, 9, 20]);
    let listed = 1 + pick(rng, founders.min(5));
    let all_seeds: Vec<HostId> = (0..listed).map(HostId::at).collect();
    let mut seeds = vec![all_seeds.clone(); founders];
    // A seed that lists none of its own is found only if a member calls it.
    for own in seeds.iter_mut().take(listed.min(founders - 1)) {
        if chance(rng, 0.3) {
            own.clear();
        }
    }

    let mut config = draw::config(rng);
    config.leave_timeout = config.interval * AMPLE_LEAVE_INTERVALS;
    let mut steps = Vec::new();
    for _ in 0..2 {
        let mut restarted = all_seeds.clone();
        let count = 1 + pick(rng, listed.min(founders - 1));
        while restarted.len() > count {
            restarted.swap_remove(pick(rng, restarted.len()));
        }
        // A rack or a node pool fails, and takes all members but a few with it.
        if chance(rng, 0.25) {
            let survivors = 1 + pick(rng, 3);
            restarted.extend((listed..founders.saturating_sub(survivors)).map(HostId::at));
        }
        steps.extend(restart(rng, config.interval, founders, &restarted));
    }

    let load = Load {
        keys: 20,
        value_size: 300,
        period: None,
    };
    let demand = Demand {
        hosts: founders,
        interval: config.interval,
        map_size: load.map_size(),
    };
    let links = if chance(rng, 0.3) {
        Links::varied(rng, demand)
    } else {
        Links::short(rng, demand)
    };
    Procedure {
        seed,
        kind: ProcedureKind::SeedRestart,
        config,
        seeds,
        founders,
        has_stores: false,
        links: links.with_loss(rng),
        load,
        steps,
        fleet: None,
        steady_writes: None,
    }
}

/// The steps of one restart, until every node has synced again.
fn restart(
    rng: &mut ChaCha8Rng,
    interval: Duration,
    founders: usize,
    restarted: &[HostId],
) -> Vec<Step> {
    let stop = *choose(rng, &[Step::Crash, Step::Crash, Step::Leave]);
    let mut steps: Vec<Step> = restarted.iter().copied().map(stop).collect();

    let mut timeline = Vec::new();
    let downtime = interval * *choose(rng, &[0, 0, 1, 3, 20, 90]);
    let spread = interval * *choose(rng, &[0, 1, 4]);
    let share_that_moves = *choose(rng, &[0.0, 0.5, 1.0]);
    for host in restarted {
        let at = downtime + up_to(rng, spread);
        if chance(rng, share_that_moves) {
            timeline.push((at, Step::Move(*host)));
        }
        timeline.push((at, Step::Start(*host)));
    }
    let share_that_pauses = *choose(rng, &[0.0, 0.5, 1.0, 1.0]);
    let pause_at = downtime.saturating_sub(interval) + up_to(rng, interval * 4);
    for host in (0..founders).map(HostId::at) {
        if !restarted.contains(&host) && chance(rng, share_that_pauses) {
            let length = interval * *choose(rng, &[2, MAX_PAUSE_INTERVALS, MAX_PAUSE_INTERVALS]);
            timeline.push((pause_at, Step::Suspend(host)));
            timeline.push((pause_at + length, Step::Resume(host)));
        }
    }

    timeline.sort_by_key(|(at, _)| *at);
    let mut now = Duration::ZERO;
    for (at, step) in timeline {
        if at > now {
            steps.push(Step::Sleep(at - now));
        }
        now = at;
        steps.push(step);
    }
    steps.extend(restarted.iter().copied().map(Step::AwaitSynced));
    steps.push(Step::Sleep(interval * *choose(rng, &[3, 30])));
    steps
}

fn up_to(rng: &mut ChaCha8Rng, limit: Duration) -> Duration {
    Duration::from_nanos(between(rng, 0, nanos(limit)))
}

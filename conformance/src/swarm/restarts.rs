//! TTL values, and nodes with wrong clocks that restart from their stores, alone or isolated.

use core::time::Duration;

use gossip_core::{Config, Policy};

use super::episode::{Episode, What, WrongClocks};
use super::random::{choose, within};
use super::timeline::Timeline;
use crate::sim::{Durability, HostId, Seeds, Time, TrialStream, between, chance, pick};

/// A TTL, in intervals, that outlasts every trial: expiry cannot mask a lost value.
const OUTLASTING_TTL: u32 = 100_000;

const DAY: Duration = Duration::from_hours(24);

/// What the nodes with wrong clocks can reach.
#[derive(Clone, Copy)]
enum Company {
    /// The whole cluster.
    Connected,
    /// Only each other, while the others keep running.
    Isolated,
    /// Only each other, because the others are down.
    Alone,
}

/// Adds these episodes to a third of all trials, and disks where there are none.
pub(super) fn draw(
    seed: u64,
    config: &Config,
    episodes: &mut Vec<Episode>,
    (hosts, ends): (usize, Time),
    disks: &mut Option<Durability>,
) {
    let rng = &mut Seeds::new(seed).trial_rng(TrialStream::Restarts);
    if !chance(rng, 1.0 / 3.0) {
        return;
    }
    disks.get_or_insert(Durability::Synced);
    let interval = config.interval;
    let now = within(rng, Time::START + interval * 5, ends.since(Time::START));
    let mut timeline = Timeline {
        episodes,
        interval,
        now,
    };
    for key in 0..between(rng, 1, 4) {
        let ttl = interval * *choose(rng, &[30, 150, OUTLASTING_TTL, OUTLASTING_TTL]);
        let policy = *choose(rng, &[Policy::LastWriteWins, Policy::KeepSiblings]);
        let writer = HostId::at(pick(rng, hosts));
        timeline.put(writer, &format!("ttl/{key}"), policy, Some(ttl));
    }
    timeline.wait(*choose(rng, &[1, 10]));

    let minority = (hosts.saturating_sub(1) / 2).max(1);
    let count = *choose(rng, &[1, 1, minority]);
    let mut right: Vec<HostId> = (0..hosts).map(HostId::at).collect();
    let take = |_| right.swap_remove(pick(rng, right.len()));
    let wrong: Vec<HostId> = (0..count).map(take).collect();
    let lasts = *choose(rng, &[5, 20, 70]);
    match choose(
        rng,
        &[Company::Connected, Company::Isolated, Company::Alone],
    ) {
        Company::Connected => {}
        Company::Isolated => timeline.partition(lasts, &wrong),
        Company::Alone => {
            for host in right {
                timeline.add(lasts, What::Restart(host));
            }
        }
    }

    // Past a short TTL, past every TTL, and past the defaults of `gc_grace` and `forget_after`.
    let past_every_ttl = interval * OUTLASTING_TTL * 2;
    let errors = [interval * 200, past_every_ttl, past_every_ttl + DAY * 40];
    let error = i64::try_from(choose(rng, &errors).as_millis()).unwrap_or(i64::MAX);
    let restarts = chance(rng, 0.8);
    for host in wrong.iter().filter(|_| restarts) {
        timeline.add(2, What::Restart(*host));
    }
    timeline.wait(1);
    let clocks = WrongClocks {
        hosts: wrong,
        ahead_ms: if chance(rng, 0.8) { error } else { -error },
        gain_ms: 0,
    };
    // The clocks are corrected before or after the others are back.
    timeline.add(*choose(rng, &[lasts / 2, lasts + 10]), What::Clocks(clocks));
}

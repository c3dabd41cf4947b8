//! Maps and attribute logs at their size limits.

use std::collections::BTreeMap;

use gossip_core::{Command, Config, Key, Policy};
use rand_chacha::ChaCha8Rng;

use super::episode::{Episode, What};
use super::random::{choose, within};
use super::timeline::Timeline;
use super::writes::{Target, Writes};
use crate::num::position;
use crate::sim::{Action, HostId, Seeds, Time, TrialStream, World, between, chance, pick};

/// The writes that fill a map or a log.
const WRITES_TO_FILL: u32 = 24;

/// The multiple of `max_map` beyond which a node refuses a delta.
const MERGE_LIMIT: usize = 4;

/// In a quarter of all trials, lowers `max_map` and `max_state` and adds episodes that reach them.
pub(super) fn draw(
    seed: u64,
    config: &mut Config,
    episodes: &mut Vec<Episode>,
    (hosts, ends): (usize, Time),
) {
    let rng = &mut Seeds::new(seed).trial_rng(TrialStream::Capacity);
    if !chance(rng, 0.25) {
        return;
    }
    config.max_map = *choose(rng, &[4096, 4096, 6000]);
    config.max_state = *choose(rng, &[256, 600, 2048]);
    let interval = config.interval;
    let now = within(rng, Time::START + interval * 5, ends.since(Time::START));
    let timeline = &mut Timeline {
        episodes,
        interval,
        now,
    };
    let mut shuffled: Vec<HostId> = (0..hosts).map(HostId::at).collect();
    shuffled.rotate_left(pick(rng, hosts));
    for host in shuffled.iter().take(2) {
        let writes = fill(rng, Target::Attributes, config.max_state);
        timeline.add(0, What::Burst(*host, writes));
    }
    match *shuffled {
        [deleter, writer, _, ..] if chance(rng, 0.5) => {
            collect_hiding_tombstone(rng, timeline, config, deleter, writer);
        }
        _ => merge_full_maps(rng, timeline, config, &shuffled),
    }
}

/// A burst of writes that exceeds `limit` bytes.
fn fill(rng: &mut ChaCha8Rng, to: Target, limit: u32) -> Writes {
    Writes {
        seed: between(rng, 0, u64::MAX),
        to,
        moments: 1,
        at_once: WRITES_TO_FILL * 3 / 2,
        keys: WRITES_TO_FILL * 4,
        length: position(limit / WRITES_TO_FILL),
    }
}

/// Isolated hosts fill their maps and meet again. Six full maps exceed what a node accepts.
fn merge_full_maps(
    rng: &mut ChaCha8Rng,
    timeline: &mut Timeline<'_>,
    config: &Config,
    hosts: &[HostId],
) {
    let sides = *choose(rng, &[2, 2, 3, 6]);
    let lasts = *choose(rng, &[3, 20]);
    for host in hosts.iter().take(sides) {
        timeline.partition(lasts, &[*host]);
        let policy = *choose(rng, &[Policy::LastWriteWins, Policy::KeepSiblings]);
        let writes = fill(rng, Target::Map(policy), config.max_map);
        timeline.add(0, What::Burst(*host, writes));
    }
}

/// A tombstone or an expired value hides a concurrent write at some replicas, while a full replica
/// that has not seen that write collects it early.
fn collect_hiding_tombstone(
    rng: &mut ChaCha8Rng,
    timeline: &mut Timeline<'_>,
    config: &Config,
    deleter: HostId,
    writer: HostId,
) {
    const KEY: &str = "hidden";
    const POLICY: Policy = Policy::LastWriteWins;
    const APART: u32 = 8;

    timeline.partition(APART, &[writer]);
    timeline.put(writer, KEY, POLICY, None);
    timeline.wait(1);
    if chance(rng, 0.7) {
        timeline.put(deleter, KEY, POLICY, None);
        timeline.delete(deleter, KEY);
    } else {
        timeline.put(deleter, KEY, POLICY, Some(config.interval * 3));
    }
    timeline.wait(1);
    // Later tombstones, because the newest sixteenth of `max_map` is never collected.
    for number in 0..8 {
        let key = format!("session/{number:050}");
        timeline.put(deleter, &key, POLICY, None);
        timeline.delete(deleter, &key);
    }
    timeline.wait(APART - 2);
    timeline.partition(*choose(rng, &[2, 20]), &[deleter]);
    let writes = fill(rng, Target::Map(POLICY), config.max_map);
    timeline.add(0, What::Burst(deleter, writes));
}

/// Whether the replicas together may be too large to merge, and a node reports that.
pub(super) fn is_overflow_reported(world: &World) -> bool {
    let nodes = || world.hosts().iter().filter_map(|host| host.node());
    let sizes: BTreeMap<u128, usize> = nodes()
        .map(|node| (node.map().summary().hash, node.map().bytes()))
        .collect();
    let total: usize = sizes.values().sum();
    let mut limits = world.hosts().iter().map(|host| host.config().max_map);
    limits.any(|max_map| total > position(max_map).saturating_mul(MERGE_LIMIT))
        && nodes().any(|node| node.metrics().map_overflow_peers > 0)
}

/// The commands with which every node deletes all that it reads.
pub(super) fn delete_all(world: &World) -> Vec<Action> {
    let mut actions = Vec::new();
    for host in world.hosts() {
        let entries = host.node().into_iter().flat_map(|node| node.entries(""));
        let keys = entries.filter_map(|(key, _)| Key::new(key).ok());
        let delete = |key| Action::Command(host.id(), Command::Resolve { key, value: None });
        actions.extend(keys.map(delete));
    }
    actions
}

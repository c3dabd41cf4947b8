//! Random disks and whole-cluster crashes.

use super::episode::{Episode, What};
use super::random::within;
use crate::sim::{Durability, HostId, Seeds, Stream, Time, chance, pick};

/// In 40 % of all trials, gives every host a disk. Most of those trials, and a few others, also
/// crash all processes at once.
pub(super) fn draw(
    seed: u64,
    episodes: &mut Vec<Episode>,
    hosts: usize,
    ends: Time,
) -> Option<Durability> {
    let rng = &mut Seeds::new(seed).rng(Stream::Disks);
    let disks = [Durability::Synced, Durability::Unsynced];
    let disks = disks.get(pick(rng, 5)).copied();
    let crashes = if disks.is_some() { 0.7 } else { 0.05 };
    if chance(rng, crashes) {
        let begins = within(rng, Time::START, ends.since(Time::START));
        // Hosts that crash or leave permanently are not restarted.
        let stays = |host: &HostId| {
            let is_end = |episode: &Episode| matches!(episode.what, What::Crash(gone) | What::Leave(gone) if gone == *host);
            !episodes.iter().any(is_end)
        };
        let staying: Vec<HostId> = (0..hosts).map(HostId::at).filter(stays).collect();
        let left = ends.since(begins);
        let starts = staying.into_iter().map(|host| {
            let at = within(rng, begins, left);
            (at.since(begins), host)
        });
        episodes.push(Episode {
            number: episodes.len(),
            begins,
            ends,
            what: What::RestartAll(starts.collect()),
        });
    }
    disks
}

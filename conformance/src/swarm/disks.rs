//! Random disks and whole-cluster crashes.

use super::episode::{Episode, What};
use super::random::within;
use crate::sim::{Durability, HostId, Seeds, Stream, Time, chance, pick};

/// In four of ten plans all hosts have disks. In most of those, and in a few others, all processes crash at once. From a
/// stream of its own, so that the rest of a plan is what it was before there were any.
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
        // Those that end for good stay away.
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

//! Draws the optional features that each node is built without.

use core::cmp::Reverse;

use gossip_core::Capability;

use super::episode::What;
use super::hosts::HostSettings;
use super::random::choose;
use super::trial::Trial;
use crate::sim::{Seeds, TrialStream, chance};

/// One capability of each optional feature.
const FEATURES: [Capability; 4] = [
    Capability::Map,
    Capability::BroadcastChannel,
    Capability::Messages,
    Capability::QueryRefusals,
];

/// The number of hosts that keep every feature, so that there is something to replicate.
const MIN_FULL_HOSTS: usize = 2;

/// Mixes builds in a third of all trials. In half of those, nearly all hosts have reduced builds.
pub(super) fn draw(trial: &Trial, hosts: &mut [HostSettings]) {
    let rng = &mut Seeds::new(trial.seed).trial_rng(TrialStream::Builds);
    let reduced = *choose(rng, &[0.0, 0.0, 0.0, 0.0, 0.3, 0.9]);
    // A host without the map skips its writes, so the busiest writers keep theirs.
    let mut ranked: Vec<_> = hosts.iter_mut().enumerate().collect();
    ranked.sort_by_key(|(host, _)| Reverse(writes_of(trial, *host)));
    for (_, own) in ranked.into_iter().skip(MIN_FULL_HOSTS) {
        if chance(rng, reduced) {
            let share = *choose(rng, &[1.0, 1.0, 0.5]);
            own.omitted
                .extend(FEATURES.into_iter().filter(|_| chance(rng, share)));
        }
    }
}

fn writes_of(trial: &Trial, host: usize) -> usize {
    let writers = trial.episodes.iter().filter_map(|it| match it.what {
        What::Map(writer, _)
        | What::Revision(writer, _)
        | What::State(writer, _)
        | What::Burst(writer, _) => Some(writer),
        _ => None,
    });
    writers.filter(|writer| writer.position() == host).count()
}

//! Draws the write load of a trial: bursts, streams and the sustained load.

use std::collections::BTreeSet;

use gossip_core::Config;

use super::episode::{Episode, What};
use super::random::{choose, within};
use super::sustained::{Sustained, draw_sustained};
use super::writes::{Writes, draw_rate};
use crate::sim::network::Delay;
use crate::sim::{HostId, Seeds, Stream, Time, chance, pick};

/// In a quarter of all trials, adds streams and bursts of writes during the faults. Most of those
/// trials also get a sustained load after convergence, which is returned.
pub(super) fn draw(
    seed: u64,
    config: &Config,
    episodes: &mut Vec<Episode>,
    places: &[usize],
    delay: &Delay,
    ends: Time,
) -> Option<Sustained> {
    let rng = &mut Seeds::new(seed).rng(Stream::Many);
    if !chance(rng, 0.25) {
        return None;
    }
    let hosts = places.len();
    let datacenters = places.iter().collect::<BTreeSet<_>>().len();
    let lasts = ends.since(Time::START);
    for _ in 0..pick(rng, 3) {
        let number = episodes.len();
        let begins = within(rng, Time::START, lasts);
        let episode = if chance(rng, 0.5) {
            let at_once = *choose(rng, &[10, 50]);
            let host = HostId::at(pick(rng, hosts));
            Episode {
                number,
                begins,
                ends: begins,
                what: What::Burst(host, Writes::draw(rng, 1, at_once)),
            }
        } else {
            let span = config.interval * *choose(rng, &[5, 20]);
            let span = span.min(ends.since(begins));
            let (moments, at_once) = draw_rate(rng, span, hosts, u64::MAX);
            Episode {
                number,
                begins,
                ends: begins + span,
                what: What::Stream(Writes::draw(rng, moments, at_once)),
            }
        };
        episodes.push(episode);
    }
    let mut sustained = draw_sustained(rng, config, hosts, datacenters, delay)?;
    // A low path MTU is remembered for a while, and writes that exceed it are not pushed.
    if episodes.iter().any(Episode::lowers_path_mtu) {
        sustained.soon = None;
    }
    Some(sustained)
}

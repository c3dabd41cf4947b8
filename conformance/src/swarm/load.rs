//! Draws the write load of a plan: bursts, streams and the sustained load.

use std::collections::BTreeSet;

use gossip_core::Config;

use super::episode::{Episode, What};
use super::random::{choose, within};
use super::sustained::{Sustained, draw_sustained};
use super::writes::{Writes, draw_rate};
use crate::sim::network::Delay;
use crate::sim::{HostId, Seeds, Stream, Time, chance, pick};

/// In every fourth plan, many writes: streams and bursts while other things happen, and most often a stream
/// in which replication has to keep up, once all is well again. From a stream of random numbers of its own,
/// and after all others, so that the rest of a plan is what it was before there were any.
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
    // A path that was narrow is taken for one for a while longer, and what it does not carry is not pushed.
    if episodes.iter().any(Episode::narrows_paths) {
        sustained.soon = None;
    }
    Some(sustained)
}

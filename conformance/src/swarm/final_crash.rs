//! Checks that crash detection still works after any trial.
//!
//! Once the cluster has converged, one more node crashes in a healthy network, and every other live
//! node must report that within a bound. Only trials that leave a single node alive are exempt.

use core::fmt;
use core::time::Duration;

use gossip_core::{Config, Dissemination};
use serde::{Deserialize, Serialize};

use super::episode::{Episode, What};
use super::random::choose;
use super::settings::extra_silence;
use super::sustained::{Sustained, max_latency};
use crate::sim::network::Links;
use crate::sim::{Host, HostId, Seeds, Stream, World, pick};

/// A crash of one more node at the end of a run, and the time allowed for detecting it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FinalCrash {
    /// The quiet period before the crash.
    pub quiet: Duration,
    /// The [deadline](crate::invariant::Deadline) for all nodes to report the crash. It is extended
    /// if the member has repeatedly been marked down and recovered.
    pub bound: Duration,
}

/// The intervals within which a crash is reported if votes are pushed: four until its observers
/// notice the silence, and one for a member that has to be asked.
const DETECTION_INTERVALS: u32 = 5;

/// The time for probing a silent member, which does not scale with the interval. With an interval
/// of one second, a crash is reported within six.
const PROBE_TIME: Duration = Duration::from_secs(1);

/// The maximum extra intervals of silence that are tolerated on a link that has lost heartbeats
/// (rule F11).
const MAX_LOSS_TOLERANCE: u32 = 12;

/// The intervals after which past loss no longer extends that tolerance.
const LOSS_MEMORY_INTERVALS: u32 = 130;

/// Draws the time of the crash: immediately, soon, or after past loss has ceased to count.
pub(super) fn draw(
    seed: u64,
    config: &Config,
    episodes: &[Episode],
    places: &[usize],
    then: (Option<&Sustained>, Option<Links>),
) -> FinalCrash {
    let rng = &mut Seeds::new(seed).rng(Stream::LastDeath);
    let quiet = *choose(rng, &[0, 20, LOSS_MEMORY_INTERVALS]);
    let (sustained, links) = then;
    let loses = episodes.iter().any(loses)
        || sustained.is_some_and(|sustained| sustained.loss > 0.0)
        || links.is_some();
    let tolerance = if loses && quiet < LOSS_MEMORY_INTERVALS {
        MAX_LOSS_TOLERANCE
    } else {
        0
    };
    FinalCrash {
        quiet: config.interval * quiet,
        bound: config.interval * (DETECTION_INTERVALS + tolerance)
            + PROBE_TIME
            + extra_silence(config)
            + vote_latency(config, places),
    }
}

/// Whether heartbeats may be lost, or look lost, in an episode.
const fn loses(episode: &Episode) -> bool {
    matches!(
        episode.what,
        What::Fault(_) | What::Pause(_) | What::Slow(..)
    )
}

/// The time that votes need to reach all nodes beyond a push. Without pushes, they spread like any
/// other write.
fn vote_latency(config: &Config, places: &[usize]) -> Duration {
    let datacenters = places.iter().max().map_or(1, |last| last.saturating_add(1));
    match config.dissemination {
        Dissemination::Eager => Duration::ZERO,
        Dissemination::Periodic => max_latency(config, places.len(), datacenters, 0.0),
    }
}

/// Picks a live node to crash, unless only one is left.
pub(super) fn victim(world: &World, seed: u64) -> Option<HostId> {
    let truth = world.truth();
    let hosts = world.hosts().iter();
    let live = hosts.filter(|host| truth.is_live(host.node_id()));
    let live: Vec<HostId> = live.map(Host::id).collect();
    // This stream also gave the time of the crash. The correlation is harmless.
    let rng = &mut Seeds::new(seed).rng(Stream::LastDeath);
    let drawn = pick(rng, live.len());
    live.get(drawn).copied().filter(|_| live.len() > 1)
}

impl fmt::Display for FinalCrash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "finally, after {:?}, one more node crashes, which must be reported within {:?}",
            self.quiet, self.bound
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::Time;

    fn bounds(config: &Config, episodes: &[Episode]) -> Vec<u64> {
        let drawn = (0..30).map(|seed| draw(seed, config, episodes, &[0, 0, 0], (None, None)));
        let mut bounds: Vec<u64> = drawn.map(|death| death.bound.as_secs()).collect();
        bounds.sort_unstable();
        bounds.dedup();
        bounds
    }

    #[test]
    fn the_detection_bound_is_six_seconds_without_loss() {
        let mut config = Config::lan();
        config.acceptable_pause = 1.4;
        assert_eq!(bounds(&config, &[]), [6]);
        let paused = Episode {
            number: 1,
            begins: Time::START,
            ends: Time::START,
            what: What::Pause(HostId::new(0)),
        };
        assert_eq!(
            bounds(&config, &[paused]),
            [6, 18],
            "loss may extend the bound"
        );
    }
}

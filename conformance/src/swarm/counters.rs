//! Random increments and deletes of counters, of which one expires.

use gossip_core::{Command, Config, Key};

use super::episode::{Episode, What};
use super::random::{choose, within};
use crate::invariant::COUNTER_PREFIX;
use crate::sim::{HostId, Seeds, Time, TrialStream, between, chance, pick};

/// Each command has its own power of four, which must fit a total.
const MAX_COMMANDS: u64 = 30;

/// Adds commands on counters to half of all trials.
pub(super) fn draw(
    seed: u64,
    config: &Config,
    episodes: &mut Vec<Episode>,
    (hosts, ends): (usize, Time),
) {
    let rng = &mut Seeds::new(seed).trial_rng(TrialStream::Counters);
    if chance(rng, 0.5) {
        return;
    }
    // Commands race if they are made during a fault, or at the same time.
    let edges = episodes.iter().flat_map(|it| [it.begins, it.ends]);
    let mut times: Vec<Time> = edges.filter(|at| *at <= ends).collect();
    times.push(within(rng, Time::START, ends.since(Time::START)));
    let times: Vec<Time> = (0..6).map(|_| *choose(rng, &times)).collect();
    let writers = *choose(rng, &[2, 3, hosts]);
    let ttl = config.interval * *choose(rng, &[5, 20, 200]);
    for number in 0..between(rng, 6, MAX_COMMANDS) {
        let name = *choose(rng, &["lasting", "lasting", "expiring"]);
        let key = Key::new(&format!("{COUNTER_PREFIX}{name}")).expect("a valid key");
        let by = 1 << (2 * number);
        let command = if chance(rng, 0.25) {
            Command::Delete { key }
        } else if name == "expiring" {
            Command::add_with_ttl(key, by, ttl)
        } else {
            Command::Add { key, by }
        };
        let begins = *choose(rng, &times);
        episodes.push(Episode {
            number: episodes.len(),
            begins,
            ends: begins,
            what: What::Map(HostId::at(pick(rng, writers.min(hosts))), command),
        });
    }
}

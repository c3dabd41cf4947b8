//! Random updates of member state.

use core::time::Duration;

use gossip_core::{AtomicBatch, Command, Config, Key, MAX_MAP_KEY, Policy, Value};
use rand::RngExt;
use serde::{Deserialize, Serialize};

use super::episode::{Episode, What};
use super::random::{choose, within};
use crate::num::position;
use crate::sim::{HostId, Seeds, Time, TrialStream, between, chance, pick};

/// Adds updates throughout a trial, mostly by hosts that are about to stop or be cut off.
pub(super) fn draw(
    seed: u64,
    config: &Config,
    episodes: &mut Vec<Episode>,
    (hosts, ends): (usize, Time),
) {
    let rng = &mut Seeds::new(seed).trial_rng(TrialStream::MemberState);
    let stops = episodes.iter().filter_map(|it| match it.what {
        What::Restart(host)
        | What::Crash(host)
        | What::Leave(host)
        | What::LeaveAndReturn(host)
        | What::Pause(host) => Some((host, it.begins)),
        _ => None,
    });
    let mut writers: Vec<_> = stops.take(4).collect();
    writers.extend([(); 3].map(|()| (HostId::at(pick(rng, hosts)), ends)));
    // The swarm cannot delete member state to let overfull maps merge.
    let max_size = position(config.max_map / 256).min(*choose(rng, &[100, 600, 3000, 20_000]));
    for _ in 0..between(rng, 4, 30) {
        let (host, stop) = *choose(rng, &writers);
        let latest = if chance(rng, 0.6) {
            stop.min(ends)
        } else {
            ends
        };
        let begins = within(rng, Time::START, latest.since(Time::START));
        let (number, size) = (episodes.len(), *choose(rng, &[0, 0, max_size]));
        let ttl = config.interval * *choose(rng, &[3, 20, 1000]);
        let what = What::State(
            host,
            StateUpdate {
                kinds: rng.random(),
                number,
                size,
                ttl,
            },
        );
        episodes.push(Episode {
            number,
            begins,
            ends: begins,
            what,
        });
    }
}

/// An update of up to four keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateUpdate {
    /// Two bits for each key select whether it is skipped, put, put with a TTL or deleted.
    pub kinds: u8,
    /// A number that no other update has.
    pub number: usize,
    /// The minimum size of each value. Large values come with long keys.
    pub size: usize,
    /// The TTL of the values that have one.
    pub ttl: Duration,
}

impl StateUpdate {
    pub(super) fn command(self) -> Command {
        let Self {
            kinds,
            number,
            size,
            ttl,
        } = self;
        let batch = (0..4).fold(AtomicBatch::new(), |batch, index| {
            let length = if index == 3 && size > 1000 {
                MAX_MAP_KEY
            } else {
                1
            };
            let key = Key::new(&format!("{index:.<length$}")).expect("a valid key");
            let value = Value::new(format!("{number:.<size$}")).expect("a valid value");
            match kinds >> (2 * index) & 3 {
                0 => batch,
                3 => batch.delete(key),
                kind => batch.put_with(
                    key,
                    value,
                    Policy::LastWriteWins,
                    (kind == 2).then_some(ttl),
                ),
            }
        });
        Command::update_state(batch)
    }
}

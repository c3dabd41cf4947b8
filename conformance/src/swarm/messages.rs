//! Random direct messages.

use core::time::Duration;

use gossip_core::{Command, Key, MessageId, Value};

use super::episode::{Episode, What};
use super::random::{choose, within};
use crate::num::count;
use crate::sim::{HostId, Seeds, Time, TrialStream, chance, pick};

/// Adds bursts of messages with unique payloads to half of all trials.
pub(super) fn draw(seed: u64, episodes: &mut Vec<Episode>, hosts: usize, ends: Time) {
    let rng = &mut Seeds::new(seed).trial_rng(TrialStream::Messages);
    let topic = Key::new("swarm").expect("a valid key");
    // Messages matter most when they are in flight as a fault begins or ends.
    let edges = episodes.iter().flat_map(|it| [it.begins, it.ends]);
    let mut times: Vec<Time> = edges.filter(|at| *at <= ends).collect();
    times.extend((0..=times.len()).map(|_| within(rng, Time::START, ends.since(Time::START))));
    for _ in 0..*choose(rng, &[0, 0, 4, 16]) {
        let begins = *choose(rng, &times);
        let (from, to) = (HostId::at(pick(rng, hosts)), HostId::at(pick(rng, hosts)));
        for _ in 0..*choose(rng, &[1, 3, 8]) {
            let number = episodes.len();
            let mut payload = number.to_le_bytes().to_vec();
            payload.resize(*choose(rng, &[8, 300]), b'm');
            let payload = Value::new(payload).expect("a valid value");
            let timeout = Duration::from_millis(*choose(rng, &[50, 2000, 20_000]));
            let (id, to) = (MessageId(count(number)), to.node_id());
            let command = match chance(rng, 0.75) {
                true => Command::send_acked(id, to, topic.clone(), payload, timeout),
                false => Command::send(to, topic.clone(), payload),
            };
            episodes.push(Episode {
                number,
                begins,
                ends: begins,
                what: What::Query(from, command),
            });
        }
    }
}

//! Random queries and answers.

use core::time::Duration;

use gossip_core::{Command, Key, NodeId, QueryId, Targets, Value};
use rand_chacha::ChaCha8Rng;

use super::episode::{Episode, What};
use super::random::{choose, within};
use crate::sim::{Answers, HostId, Seeds, Stream, Time, between, chance, pick};

/// Adds queries to a third of all trials. Returns how applications answer.
pub(super) fn draw(seed: u64, episodes: &mut Vec<Episode>, hosts: usize, ends: Time) -> Answers {
    let rng = &mut Seeds::new(seed).rng(Stream::Queries);
    let length = *choose(rng, &[0, 0, 20, 1000]);
    let answers = Answers {
        after: Duration::from_millis(*choose(rng, &[0, 0, 30, 3000])),
        payload: Value::new(vec![b'a'; length]).expect("a valid value"),
    };
    if !chance(rng, 0.34) {
        return answers;
    }
    for _ in 0..*choose(rng, &[1, 5, 20]) {
        let number = episodes.len();
        let begins = within(rng, Time::START, ends.since(Time::START));
        let command = draw_command(rng, number, hosts);
        let what = What::Query(HostId::at(pick(rng, hosts)), command);
        episodes.push(Episode {
            number,
            begins,
            ends: begins,
            what,
        });
    }
    answers
}

fn draw_command(rng: &mut ChaCha8Rng, number: usize, hosts: usize) -> Command {
    let targets = match between(rng, 0, 5) {
        0 => Targets::Showing {
            key: Key::new("a").expect("a valid key"),
            value: Value::default(),
        },
        1 | 2 => {
            // The range includes one node that does not exist.
            let some = (0..=hosts).filter(|_| chance(rng, 0.5));
            let some: Vec<NodeId> = some.map(|host| HostId::at(host).node_id()).collect();
            Targets::Members(some)
        }
        _ => Targets::All,
    };
    let length = *choose(rng, &[0, 10, 300]);
    Command::Query {
        id: QueryId(crate::num::count(number)),
        targets,
        name: Key::new("swarm").expect("a valid key"),
        payload: Value::new(vec![b'q'; length]).expect("a valid value"),
        timeout: Duration::from_millis(*choose(rng, &[50, 2000, 2000, 20_000])),
    }
}

/// Describes a query or a direct message for the trace.
pub(super) fn describe(command: &Command) -> String {
    match command {
        Command::Query {
            id,
            targets,
            timeout,
            ..
        } => format!("asks {targets:?} for {timeout:?} (query {})", id.0),
        Command::Send { to, .. } => format!("sends a best-effort message to {to}"),
        Command::SendAcked {
            id, to, timeout, ..
        } => format!("sends message {} to {to} within {timeout:?}", id.0),
        other => format!("receives the command {other:?}"),
    }
}

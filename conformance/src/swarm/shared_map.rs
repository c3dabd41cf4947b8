//! Random shared map writes.

use core::time::Duration;

use gossip_core::{Command, Config, Key, Policy, Value};
use rand_chacha::ChaCha8Rng;

use super::episode::{Episode, What};
use super::random::{choose, within};
use crate::sim::network::{Effect, Fault, Scope};
use crate::sim::{HostId, Seeds, Stream, Time, between, chance, pick};

/// Few keys, so that different nodes overwrite them.
const KEYS: [&str; 3] = ["map/a", "map/b", "map/c"];

/// Adds map writes to half of all trials. Some of those include a partition that lasts until
/// tombstones are collected. Returns the new end of the trial.
pub(super) fn draw(
    seed: u64,
    config: &mut Config,
    episodes: &mut Vec<Episode>,
    hosts: usize,
    ends: Time,
) -> Time {
    let rng = &mut Seeds::new(seed).rng(Stream::Map);
    if chance(rng, 0.5) {
        return ends;
    }
    let minute = Duration::from_mins(1);
    config.gc_grace = *choose(rng, &[config.gc_grace, minute, minute]);
    config.forget_after = *choose(rng, &[config.forget_after, config.gc_grace]);
    let mut ends = ends;
    if config.gc_grace == minute && chance(rng, 0.4) {
        // The partition outlasts `gc_grace`, so one side can delete a value and collect its
        // tombstone before the other learns of it.
        let begins = within(rng, Time::START, ends.since(Time::START));
        let set = (0..hosts).map(HostId::at).filter(|_| chance(rng, 0.3));
        let fault = Fault {
            scope: Scope::Across(set.collect()),
            effect: Effect::Cut,
        };
        episodes.push(Episode {
            number: episodes.len(),
            begins,
            ends: ends + minute * 5 / 3,
            what: What::Fault(fault),
        });
        ends = ends + minute * 2;
    }
    let max_writes = *choose(rng, &[6, 20, 60]);
    for _ in 0..between(rng, 2, max_writes) {
        let number = episodes.len();
        let begins = within(rng, Time::START, ends.since(Time::START));
        let host = HostId::at(pick(rng, hosts));
        let command = draw_command(rng, number, config.interval);
        episodes.push(Episode {
            number,
            begins,
            ends: begins,
            what: What::Map(host, command),
        });
    }
    ends
}

fn draw_command(rng: &mut ChaCha8Rng, number: usize, interval: Duration) -> Command {
    let key = *choose::<&str>(rng, &KEYS);
    let key = Key::new(key).expect("a valid key");
    // Values are unique, so that a read identifies its write.
    let mut value = format!("map {number} ").into_bytes();
    let length = *choose(rng, &[0, 0, 300, 1000]);
    value.resize(value.len().max(length), b'.');
    let value = Value::new(value).expect("a valid value");
    match between(rng, 0, 9) {
        0..=4 => Command::Put {
            key,
            value,
            policy: *choose(
                rng,
                &[Policy::LastWriteWins, Policy::KeepSiblings, Policy::Merge],
            ),
            lifetime: chance(rng, 0.2).then(|| interval * *choose(rng, &[3, 20])),
        },
        5..=7 => Command::Delete { key },
        _ => Command::Resolve {
            key,
            value: chance(rng, 0.7).then_some(value),
        },
    }
}

/// Describes a map command for the trace.
pub(super) fn describe(command: &Command) -> String {
    let start = |value: &Value| {
        let bytes = value.as_bytes();
        let start = bytes.get(..8).unwrap_or(bytes);
        format!("\"{}\"", start.escape_ascii())
    };
    match command {
        Command::Put {
            key,
            value,
            policy,
            lifetime,
        } => {
            let ttl = lifetime.map_or_else(String::new, |ttl| format!(", for {ttl:?}"));
            let size = value.len();
            format!(
                "puts {} ({size} bytes) under {key} ({policy:?}{ttl})",
                start(value)
            )
        }
        Command::Add { key, by } => format!("adds {by} to {key}"),
        Command::AddWithTtl {
            key, by, lifetime, ..
        } => format!("adds {by} to {key}, for {lifetime:?}"),
        Command::Delete { key } => format!("deletes {key} from the map"),
        Command::Resolve { key, value } => {
            let value = value.as_ref().map_or_else(|| "nothing".to_owned(), start);
            format!("resolves {key} to {value}")
        }
        Command::Batch { operations, .. } => {
            let writes = operations.iter().map(|operation| match operation.value() {
                Some(value) => format!(
                    "{:.16} = {} ({} bytes)",
                    operation.key(),
                    start(value),
                    value.len()
                ),
                None => format!("{:.16} deleted", operation.key()),
            });
            format!("applies a batch: {}", writes.collect::<Vec<_>>().join(", "))
        }
        Command::UpdateState { operations, .. } => {
            let batch = describe(&Command::batch(operations.clone()));
            format!("{batch} (member state)")
        }
        other => format!("{other:?}"),
    }
}

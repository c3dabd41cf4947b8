//! Random streams and bursts of writes.

use core::fmt;
use core::time::Duration;

use gossip_core::{Command, Key, Policy, Value};
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

use super::random::choose;
use crate::num::{count, position};
use crate::sim::{HostId, Seeds, Stream, between, chance, nanos, pick};

/// The kind of write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// The shared map, with this policy.
    Map(Policy),
    /// The writer's own attributes.
    Attributes,
}

/// A series of writes, determined by a seed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Writes {
    /// The seed for keys, values and times.
    pub seed: u64,
    /// The kind of write.
    pub to: Target,
    /// The number of times at which a node writes.
    pub moments: u32,
    /// The number of writes at each of those times.
    pub at_once: u32,
    /// The number of distinct keys.
    pub keys: u32,
    /// The minimum size of a value, in bytes.
    pub length: usize,
}

impl Writes {
    /// Spreads the writes over `span` and over these hosts. Returns each one's offset, writer and
    /// command.
    pub(super) fn within(
        &self,
        span: Duration,
        writers: &[HostId],
    ) -> Vec<(Duration, HostId, Command)> {
        let rng = &mut Seeds::new(self.seed).rng(Stream::Writes);
        let each = nanos(span)
            .checked_div(u64::from(self.moments))
            .unwrap_or(0);
        let mut script = Vec::new();
        for moment in 0..self.moments {
            let begins = each.saturating_mul(u64::from(moment));
            let at = Duration::from_nanos(begins.saturating_add(between(rng, 0, each)));
            let Some(&writer) = writers.get(pick(rng, writers.len())) else {
                break;
            };
            for turn in 0..self.at_once {
                let command = self.draw_command(rng, moment, turn);
                script.push((at, writer, command));
            }
        }
        script
    }

    fn draw_command(&self, rng: &mut ChaCha8Rng, moment: u32, turn: u32) -> Command {
        let key = pick(rng, position(self.keys));
        // The keys are unique to this series, so its last write determines each final value.
        let key = Key::new(&format!("{:06x}/{key}", self.seed & 0x00ff_ffff)).expect("a valid key");
        // Values are unique, so that a read identifies its write.
        let mut value = format!("{:x} {moment} {turn} ", self.seed).into_bytes();
        value.resize(value.len().max(self.length), b'.');
        let value = Value::new(value).expect("a valid value");
        match (self.to, between(rng, 0, 9)) {
            (Target::Attributes, 0) => Command::Unset { key },
            (Target::Attributes, _) => Command::Set { key, value },
            (Target::Map(_), 0) => Command::Delete { key },
            (Target::Map(_), 1) => Command::Resolve {
                key,
                value: chance(rng, 0.5).then_some(value),
            },
            (Target::Map(policy), _) => Command::Put {
                key,
                value,
                policy,
                lifetime: None,
            },
        }
    }

    pub(super) fn draw(rng: &mut ChaCha8Rng, moments: u32, at_once: u32) -> Self {
        // A quarter of all series write attributes.
        let policies = [
            Policy::LastWriteWins,
            Policy::LastWriteWins,
            Policy::KeepSiblings,
        ];
        let to = match pick(rng, 4) {
            0 => Target::Attributes,
            _ => Target::Map(*choose(rng, &policies)),
        };
        Self {
            seed: between(rng, 0, u64::MAX),
            to,
            moments,
            // Few at once, because each one triggers a check of all attributes of all members.
            at_once: match to {
                Target::Attributes => at_once.min(2),
                Target::Map(_) => at_once,
            },
            // Few keys, so that a node's attributes fit a few datagrams.
            keys: match to {
                Target::Attributes => *choose(rng, &[1, 5]),
                Target::Map(_) => *choose(rng, &[1, 5, 50]),
            },
            length: *choose(rng, &[0, 30, 100]),
        }
    }
}

/// The maximum number of write times multiplied by the number of nodes, which bounds the cost of a
/// run.
const MAX_DELIVERIES: u64 = 500;

/// Draws a rate of 5 to 200 writes per second, within the cost limit. Returns the number of write
/// times in `span`, and the number of writes at each.
pub(super) fn draw_rate(
    rng: &mut ChaCha8Rng,
    span: Duration,
    hosts: usize,
    max_writes: u64,
) -> (u32, u32) {
    let rate = *choose(rng, &[5, 20, 50, 200]);
    let writes = nanos(span).saturating_mul(rate).div_euclid(1_000_000_000);
    let writes = writes.min(max_writes);
    let max_moments = MAX_DELIVERIES.div_euclid(count(hosts).max(1)).max(1);
    let at_once = *choose(rng, &[1, 1, 4]);
    let at_once = writes.div_ceil(max_moments).clamp(at_once, 20);
    let moments = writes.div_euclid(at_once).clamp(1, max_moments);
    (
        u32::try_from(moments).unwrap_or(u32::MAX),
        u32::try_from(at_once).unwrap_or(1),
    )
}

impl fmt::Display for Writes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            moments,
            at_once,
            keys,
            length,
            ..
        } = self;
        let to = match self.to {
            Target::Map(policy) => format!("of the map ({policy:?})"),
            Target::Attributes => "of attributes".to_owned(),
        };
        write!(
            f,
            "{moments} x {at_once} writes of {keys} keys {to}, of {length} bytes or more"
        )
    }
}

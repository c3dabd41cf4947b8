//! Appends a sequence of related episodes to a trial.

use core::time::Duration;

use gossip_core::{Command, Key, Policy, Value};

use super::episode::{Episode, What};
use crate::sim::network::{Effect, Fault, Scope};
use crate::sim::{HostId, Time};

/// Adds episodes at a cursor that advances in intervals.
pub(super) struct Timeline<'a> {
    pub(super) episodes: &'a mut Vec<Episode>,
    pub(super) interval: Duration,
    pub(super) now: Time,
}

impl Timeline<'_> {
    pub(super) fn wait(&mut self, intervals: u32) {
        self.now = self.now + self.interval * intervals;
    }

    /// Adds an episode that begins at the cursor and lasts this many intervals.
    pub(super) fn add(&mut self, intervals: u32, what: What) {
        self.episodes.push(Episode {
            number: self.episodes.len(),
            begins: self.now,
            ends: self.now + self.interval * intervals,
            what,
        });
    }

    /// Partitions these hosts from the others.
    pub(super) fn partition(&mut self, intervals: u32, side: &[HostId]) {
        let scope = Scope::Across(side.iter().copied().collect());
        let effect = Effect::Cut;
        self.add(intervals, What::Fault(Fault { scope, effect }));
    }

    /// Writes a value that no other episode writes.
    pub(super) fn put(&mut self, host: HostId, key: &str, policy: Policy, ttl: Option<Duration>) {
        let value = format!("map {} ", self.episodes.len());
        let put = Command::Put {
            key: Key::new(key).expect("a valid key"),
            value: Value::new(value).expect("a valid value"),
            policy,
            lifetime: ttl,
        };
        self.add(0, What::Map(host, put));
    }

    pub(super) fn delete(&mut self, host: HostId, key: &str) {
        let key = Key::new(key).expect("a valid key");
        self.add(0, What::Map(host, Command::Delete { key }));
    }
}

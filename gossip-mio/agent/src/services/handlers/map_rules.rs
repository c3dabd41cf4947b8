//! Tracks the keys of `map_changed` rules.

use std::sync::Arc;
use std::time::SystemTime;

use gossip_mio::Handle;
use gossip_mio::gossip_core::{Key, Value};

use super::entry::Entry;
use super::known_keys::KnownKeys;
use super::queue::Skipped;
use super::{Handlers, LaneState};

impl LaneState {
    /// Whether `--watch-map` hides every key of a `map_changed` rule.
    pub(super) fn is_silenced_by(&self, shown: &[Key]) -> bool {
        self.rule.key_prefix().is_some_and(|wanted| {
            let overlaps = |shown: &str| shown.starts_with(wanted) || wanted.starts_with(shown);
            !shown.is_empty() && !shown.iter().map(Key::as_str).any(overlaps)
        })
    }

    /// Whether a key of a `map_changed` rule may have changed since the previous call.
    pub(super) fn take_key_changes(&mut self) -> bool {
        match &mut self.keys {
            Some(keys) if self.rule.key_prefix() == Some(keys.prefix.as_str()) => {
                keys.take_changes()
            }
            _ => true,
        }
    }

    /// Queues the changes that the marker `seq` replaced, if `--watch-map` would have shown them.
    pub(super) fn recover_keys(&mut self, seq: u64, shown: &[Key]) -> Skipped {
        let mut total = Skipped::default();
        let Some(keys) = &mut self.keys else {
            return total;
        };
        keys.recover(|key, line| {
            let covers = |prefix: &Key| key.as_str().starts_with(prefix.as_str());
            let entry = Entry::new(seq, SystemTime::now(), &line);
            if (shown.is_empty() || shown.iter().any(covers)) && self.rule.matches(&entry.object) {
                let skipped = self.queue.push(Arc::new(entry));
                total.superseded += skipped.superseded;
                total.lost += skipped.lost;
            }
        });
        total
    }
}

impl Handlers {
    /// Records a change that the rules are about to get as an event.
    pub(crate) fn record_change(&self, key: &Key, value: Option<&Value>) {
        for lane in self.lanes().iter() {
            if let Some(keys) = &mut lane.state().keys {
                keys.record(key, value);
            }
        }
    }

    /// Starts the watches that the current rules lack.
    pub(crate) fn watch_map(&self, handle: &Handle) {
        for lane in self.lanes().iter() {
            let mut state = lane.state();
            let rule = Arc::clone(&state.rule);
            let prefix = rule.key_prefix();
            if prefix != state.keys.as_ref().map(|keys| keys.prefix.as_str()) {
                state.keys = prefix.map(|it| KnownKeys::new(handle, it));
            }
        }
    }
}

//! Connects rules to watches of the shared map.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::thread;
use std::time::{Duration, Instant};

use gossip_mio::Handle;
use gossip_mio::gossip_core::{Key, Value};

use super::known_keys::KnownKeys;
use super::process::Stdout;
use super::queue::Skipped;
use super::{Handlers, Lane, LaneState, warn};
use crate::output::map::is_synced;
use crate::output::printable::escaped;
use crate::services::journal::Entry;
use crate::settings::rule::Trigger;

/// The interval at which an idle `watch` rule checks for a reload, the sync or a due retry.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The bounds of the delay before a failed run is repeated.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);

impl LaneState {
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
            let entry = Entry::new(seq, &line);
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
    /// Sets the prefixes of `--watch-map`, which cannot change.
    pub(crate) fn restrict_map(&self, prefixes: &[Key]) {
        self.shown_prefixes.get_or_init(|| prefixes.to_vec());
    }

    /// Records a change that the rules are about to get as an event.
    pub(crate) fn record_change(&self, key: &Key, value: Option<&Value>) {
        for lane in self.lanes().iter() {
            if let Some(keys) = &mut lane.state().keys {
                keys.record(key, value);
            }
        }
    }

    /// Starts the watches that the current rules lack.
    pub(crate) fn watch_map(self: &Arc<Self>, handle: &Handle) {
        for lane in self.lanes().iter() {
            let mut state = lane.state();
            let rule = Arc::clone(&state.rule);
            let prefix = rule.key_prefix();
            if prefix != state.keys.as_ref().map(|keys| keys.prefix.as_str()) {
                state.keys = prefix.map(|it| KnownKeys::new(handle, it));
            }
            if let Trigger::Watch(prefix) = rule.trigger.clone()
                && state.workers == 0
            {
                let (handlers, lane, handle) = (Arc::clone(self), Arc::clone(lane), handle.clone());
                let thread = thread::Builder::new().name("handler".to_owned());
                match thread.spawn(move || handlers.follow(&lane, &handle, &prefix)) {
                    Ok(_) => state.workers = 1,
                    Err(e) => warn(&rule, &format!("cannot start until the next reload: {e}")),
                }
            }
        }
    }

    /// The loop of a `watch` rule's thread, which ends with the rule or the node.
    fn follow(&self, lane: &Lane, handle: &Handle, prefix: &str) {
        let mut updates = handle.map().watch_prefix(prefix).into_iter();
        let mut entries = BTreeMap::new();
        let (mut has_synced, mut has_snapshot) = (false, false);
        // The program and the input of the last run.
        let (mut program, mut input) = (None, Vec::new());
        let mut retry: Option<(Instant, Duration)> = None;
        loop {
            if !has_synced && handle.read(is_synced) {
                // Only a snapshot from after the sync is known to be complete.
                updates = handle.map().watch_prefix(prefix).into_iter();
                has_synced = true;
            }
            let update = updates.next_timeout(POLL_INTERVAL);
            let mut state = lane.state();
            if state.is_removed || update == Err(RecvTimeoutError::Disconnected) {
                state.workers = 0;
                return lane.idle.notify_all();
            }
            let rule = Arc::clone(&state.rule);
            drop(state);
            let mut is_due = program.as_ref() != Some(&rule.run)
                || retry.is_some_and(|(failed, delay)| failed.elapsed() >= delay);
            if let (Ok(update), true) = (update, has_synced) {
                update.apply_to(&mut entries);
                // Keys and values always serialise.
                let text = serde_json::to_string(&entries).unwrap_or_default();
                let latest = (escaped(&text) + "\n").into_bytes();
                is_due |= latest != input;
                (input, has_snapshot) = (latest, true);
            }
            if is_due && has_snapshot {
                let variables = vec![("GOSSIP_PREFIX".to_owned(), prefix.to_owned())];
                let outcome = self.run(lane, &rule, variables, &input, Stdout::Log);
                let delay =
                    retry.map_or(MIN_RETRY_DELAY, |(_, last)| MAX_RETRY_DELAY.min(last * 2));
                retry = outcome.is_err().then(|| (Instant::now(), delay));
                program = Some(rule.run.clone());
            }
        }
    }
}

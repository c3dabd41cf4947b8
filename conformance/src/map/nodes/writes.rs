//! Submits writes to a node, and records them in the history of their key.

use std::time::Duration;

use gossip_core::replica::Origin;
use gossip_core::{AtomicBatch, Command, CommandError, Policy};

use super::history::{Effect, Expiry, Operation, Set, Written};
use super::oracle::Refusal;
use super::reads::expiry_of;
use super::run::{MAX_MAP, Run};
use super::{Checked, fail};
use crate::map::Flaw;
use crate::testkit::{key, value};

/// The length of the keys that a flood deletes.
const FLOOD_KEY_BYTES: usize = 200;

/// An operation that the oracle has worked out, before its node writes it.
pub(super) struct Intent {
    pub(super) effect: Effect,
    pub(super) expiry: Expiry,
    pub(super) removes: Set,
    pub(super) ends: Vec<u64>,
}

impl Run<'_> {
    pub(super) fn add(&mut self, at: usize, name: &str, by: i64, ttl: Option<u64>) -> Checked {
        let clock = self.read_clock(at)?;
        let start = self.ttl_start(at)?;
        let command = match ttl.map(Duration::from_millis) {
            Some(lifetime) => Command::add_with_ttl(key(name), by, lifetime),
            None => Command::Add { key: key(name), by },
        };
        let (view, history) = (self.view(at, name), &self.keys[name]);
        let map = self.cluster.node(at).map();
        let (kept, expiry) = match view.add(map, clock, ttl.map(|ttl| start + ttl)) {
            Ok(planned) => planned,
            Err(refusal) => return self.expect_refusal(at, command, refusal),
        };
        let intent = Intent {
            effect: Effect::Count {
                amount: by,
                share: kept | history.next(),
                is_start_value: false,
            },
            expiry,
            // None of these is readable, and the increment has seen them.
            removes: view.contenders()
                | history.select(self.own_operations(at, name), |it| {
                    it.written.is_last_write_wins
                }),
            ends: Vec::new(),
        };
        self.submit(at, name, command, intent).map(drop)
    }

    fn expect_refusal(&mut self, at: usize, command: Command, refusal: Refusal) -> Checked {
        match (self.ask(at, command)?, refusal) {
            (Err(CommandError::NoCounter), Refusal::NoCounter)
            | (Err(CommandError::CounterNeverExpires), Refusal::NeverExpires)
            | (Err(CommandError::ClockBehind { .. }), _) => Ok(()),
            (answer, _) => {
                let detail = format!("n{at} answers {answer:?} instead of {refusal:?}");
                fail(Flaw::Refused, detail)
            }
        }
    }

    /// Puts a start value, or a text if there is no number. Returns whether it was written.
    pub(super) fn put(
        &mut self,
        at: usize,
        name: &str,
        number: Option<i64>,
        ttl: Option<u64>,
    ) -> Checked<bool> {
        self.read_clock(at)?;
        let start = self.ttl_start(at)?;
        let history = &self.keys[name];
        let mut intent = self.removal(at, name);
        intent.expiry = ttl.map(|ttl| start + ttl);
        let (text, policy) = if let Some(amount) = number {
            let share = history.next();
            intent.effect = Effect::Count {
                amount,
                share,
                is_start_value: true,
            };
            (amount.to_string(), Policy::Merge)
        } else {
            let text = format!("text {}", history.operations.len());
            intent.effect = Effect::Text(text.clone());
            (text, Policy::LastWriteWins)
        };
        let (key, value) = (key(name), value(text));
        let lifetime = ttl.map(Duration::from_millis);
        let command = if history.operations.len() % 3 == 2 {
            Command::batch(AtomicBatch::new().put_with(key, value, policy, lifetime))
        } else {
            Command::Put {
                key,
                value,
                policy,
                lifetime,
            }
        };
        self.submit(at, name, command, intent)
    }

    pub(super) fn delete(&mut self, at: usize, name: &str) -> Checked {
        let key = key(name);
        let siblings = self.cluster.node(at).siblings(&key);
        let has_text = siblings.iter().any(|it| it.policy != Policy::Merge);
        let command = if has_text && siblings.len() > 1 {
            Command::Resolve { key, value: None }
        } else {
            Command::Delete { key }
        };
        let intent = self.removal(at, name);
        self.submit(at, name, command, intent).map(drop)
    }

    /// The earlier operations of a node's process. Its next write replaces their values, even on a
    /// node that has missed their delete.
    fn own_operations(&self, at: usize, name: &str) -> Set {
        let (history, own) = (&self.keys[name], self.cluster.node(at).map().own());
        history.select(history.all(), |it| it.written.process == own)
    }

    /// The removal of all values that a node has seen.
    fn removal(&self, at: usize, name: &str) -> Intent {
        let view = self.view(at, name);
        Intent {
            effect: Effect::Nothing,
            expiry: None,
            removes: view.values() | self.own_operations(at, name),
            ends: view.expiries_to_end(self.cluster.node(at).map()),
        }
    }

    /// Submits a command, and records its operation. Returns whether the node has written it.
    pub(super) fn submit(
        &mut self,
        at: usize,
        name: &str,
        command: Command,
        intent: Intent,
    ) -> Checked<bool> {
        let node = self.cluster.node(at);
        let before = (node.map().own(), node.map().frontier(node.map().own()));
        let siblings = node.siblings(&key(name));
        let has_siblings =
            siblings.len() > 1 && siblings.iter().any(|it| it.policy != Policy::Merge);
        drop(siblings);
        let saw = self.keys[name].known_to(node.map());
        match self.cluster.ask(at, command) {
            Ok(()) => {}
            Err(CommandError::ClockBehind { .. }) => return Ok(false),
            Err(CommandError::Unresolved { .. })
                if has_siblings && matches!(intent.effect, Effect::Text(_)) =>
            {
                return Ok(false);
            }
            Err(error) => return fail(Flaw::Refused, format!("n{at} refuses: {error}")),
        }
        let Some(written) = self.written_since(at, name, before) else {
            if matches!(intent.effect, Effect::Nothing) {
                return Ok(false);
            }
            return fail(Flaw::Lost, format!("n{at} has not written {name}"));
        };
        let has_value = !matches!(intent.effect, Effect::Nothing);
        let operation = Operation {
            written,
            effect: intent.effect,
            expiry: intent.expiry,
            clock: self.earliest_clock(),
            saw,
            removes: intent.removes,
            ends: intent.ends,
        };
        self.note_operation(name, &operation);
        self.history(name).operations.push(operation);
        self.take_events()?;
        if has_value {
            self.check_expiry(at, name, written, intent.expiry)?;
        }
        Ok(true)
    }

    /// The write of a key that a node has made after the dot `before`.
    fn written_since(&self, at: usize, name: &str, before: (Origin, u64)) -> Option<Written> {
        let map = self.cluster.node(at).map();
        let new = map.held().filter(|(origin, write)| {
            let is_new = *origin != before.0 || write.version > before.1;
            *origin == map.own() && is_new && write.key == name.as_bytes()
        });
        // A put over a counter follows a reset in the same atomic batch.
        let (process, write) = new.min_by_key(|(_, it)| (it.is_reset(), it.version))?;
        Some(Written {
            process,
            version: write.version,
            stamp: write.stamp,
            is_last_write_wins: write.policy == Policy::LastWriteWins,
        })
    }

    fn check_expiry(&self, at: usize, name: &str, written: Written, expiry: Expiry) -> Checked {
        let siblings = self.cluster.node(at).siblings(&key(name));
        let own = siblings.iter().find(|it| it.writer == written.process);
        match own.map(expiry_of) {
            Some(actual) if actual != expiry => {
                let writes = self.describe_writes(at, name);
                let detail = format!(
                    "the write of {name} by n{at} expires at {actual:?} instead of {expiry:?}\n{writes}"
                );
                fail(Flaw::Mistimed, detail)
            }
            _ => Ok(()),
        }
    }

    pub(super) fn flood(&mut self, at: usize) -> Checked {
        self.has_flooded = true;
        self.mark_late();
        let deletes = crate::num::position(MAX_MAP) / FLOOD_KEY_BYTES;
        for _ in 0..4 {
            let mut batch = AtomicBatch::new();
            for _ in 0..deletes / 3 {
                self.flooded_keys += 1;
                let name = format!("session/{:0>FLOOD_KEY_BYTES$}", self.flooded_keys);
                batch = batch.delete(key(&name));
            }
            if let Err(error) = self.ask(at, Command::batch(batch))? {
                return fail(Flaw::Refused, format!("n{at} refuses deletes: {error}"));
            }
            self.pass(self.script.interval / 4)?;
        }
        Ok(())
    }
}

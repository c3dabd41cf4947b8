//! Exports and imports of counters, with the commands that the agent uses.

use gossip_core::{Command, Node};

use super::history::{Effect, Expiry, Operation, Set};
use super::reads::{content_of, expiry_of};
use super::run::Run;
use super::writes::Intent;
use super::{Checked, fail};
use crate::map::Flaw;
use crate::testkit::key;

/// An import leaves a key alone whose expiry differs by at most this many milliseconds.
const EXPIRY_TOLERANCE: u64 = 1000;

/// A counter or a start value in an export.
#[derive(Clone, Debug)]
pub(super) struct Record {
    name: String,
    total: i64,
    expiry: Expiry,
    is_counter: bool,
    receipts: Vec<u8>,
    /// The increments in the total.
    counted: Set,
    /// Those, and the ones that the node knew to be deleted or expired.
    seen: Set,
}

impl Record {
    fn is_held_by(&self, node: &Node) -> bool {
        let Some((total, expiry)) = content_of(node, &self.name).count else {
            return false;
        };
        let is_same_expiry = match (expiry, self.expiry) {
            (Some(one), Some(other)) => one.abs_diff(other) <= EXPIRY_TOLERANCE,
            (one, other) => one == other,
        };
        total == self.total
            && is_same_expiry
            && !node.lacks_counter_receipts(&key(&self.name), &self.receipts)
    }
}

impl Run<'_> {
    pub(super) fn export(&mut self, at: usize) -> Checked {
        self.export.clear();
        let clock = self.read_clock(at)?;
        for name in self.keys.keys().cloned().collect::<Vec<_>>() {
            let node = self.cluster.node(at);
            let content = content_of(node, &name);
            let (Some((total, expiry)), None) = (content.count, content.text) else {
                continue;
            };
            let view = self.view(at, &name);
            let is_count = |it: &Operation| matches!(it.effect, Effect::Count { .. });
            let record = Record {
                total,
                expiry,
                is_counter: node.get(&key(&name)).is_some_and(|it| it.total.is_some()),
                receipts: node.counter_receipts(&key(&name)),
                counted: view.readable_increments(clock),
                seen: self.keys[&name].select(view.known | view.removed, is_count),
                name,
            };
            self.export.push(record);
        }
        Ok(())
    }

    pub(super) fn import(&mut self, at: usize) -> Checked {
        self.await_sync(at)?;
        if !self.cluster.node(at).is_map_synced() {
            return Ok(());
        }
        for record in self.export.clone() {
            let name = &record.name;
            if !self.keys[name].has_capacity() {
                continue;
            }
            self.read_clock(at)?;
            let clock = self.ttl_start(at)?;
            let node = self.cluster.node(at);
            let has_expired = record.expiry.is_some_and(|it| it <= clock);
            let is_refused = content_of(node, name).text.is_some()
                || (!record.is_counter && node.siblings(&key(name)).len() > 1);
            if !has_expired && !is_refused && !record.is_held_by(node) {
                self.import_receipts(at, &record)?;
                self.import_total(at, &record, clock)?;
            }
        }
        Ok(())
    }

    fn import_receipts(&mut self, at: usize, record: &Record) -> Checked {
        let name = &record.name;
        let view = self.view(at, name);
        let unseen = record.counted & !(view.known | view.removed);
        let command = Command::ImportReceipts {
            key: key(name),
            receipts: record.receipts.clone(),
        };
        let intent = Intent {
            effect: Effect::Nothing,
            expiry: None,
            // Like a delete, it passes on what its node knows to be removed.
            removes: record.seen | view.removed,
            ends: Vec::new(),
        };
        let import = self.keys[name].next();
        // A node that has seen all of them only adds the difference.
        if self.submit(at, name, command, intent)? {
            self.history(name).imports |= import;
        } else if unseen != 0 {
            let amounts: Vec<_> = self.keys[name].amounts(unseen).collect();
            let detail = format!("the import of {name} at n{at} does not remove {amounts:?}");
            return fail(Flaw::Miscounted, detail);
        }
        Ok(())
    }

    fn import_total(&mut self, at: usize, record: &Record, clock: u64) -> Checked {
        let (name, node) = (&record.name, self.cluster.node(at));
        let siblings = node.siblings(&key(name));
        let is_permanent =
            record.expiry.is_none() && siblings.iter().all(|it| expiry_of(it).is_none());
        if record.is_counter && is_permanent {
            return self.add(at, name, record.total - node.count(&key(name)), None);
        }
        let ttl = record.expiry.map(|it| it - clock);
        if self.put(at, name, Some(record.total), ttl)? && record.is_counter {
            self.add(at, name, 0, None)?;
        }
        Ok(())
    }
}

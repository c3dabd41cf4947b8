//! Counters: no increment counts twice, or after a delete that has seen it.
//!
//! The amounts of the counters under [`COUNTER_PREFIX`] are distinct powers of four. A total
//! therefore shows which increments it includes, and a repeated one sets a bit that is no amount.

use std::collections::BTreeMap;

use gossip_core::replica::Origin;
use gossip_core::{Command, Key, Node};

use super::{MapViolation, Violation};

/// The prefix of the keys that [`Counters`] checks.
pub(crate) const COUNTER_PREFIX: &str = "counted/";

#[derive(Debug, Default)]
struct Counter {
    /// The sum of the accepted increments.
    added: i64,
    /// The dot of each delete, and the total that its node read before.
    deletes: Vec<((Origin, u64), i64)>,
}

/// The accepted increments and deletes of each counter.
#[derive(Debug, Default)]
pub(crate) struct Counters(BTreeMap<Key, Counter>);

/// A command on one of the counters.
#[derive(Debug)]
pub(crate) enum Counting {
    Add(Key, i64),
    /// With the total that it sees.
    Delete(Key, i64),
}

impl Counting {
    /// Call this before the node gets the command.
    pub(crate) fn of(command: &Command, node: &Node) -> Option<Self> {
        let counting = match command {
            Command::Add { key, by } | Command::AddWithTtl { key, by, .. } => {
                Self::Add(key.clone(), *by)
            }
            Command::Delete { key } => Self::Delete(key.clone(), node.count(key)),
            _ => return None,
        };
        let (Self::Add(key, _) | Self::Delete(key, _)) = &counting;
        key.as_str().starts_with(COUNTER_PREFIX).then_some(counting)
    }
}

impl Counters {
    /// Records a command that `node` has accepted.
    pub(crate) fn wrote(&mut self, node: &Node, counting: Counting) {
        let (Counting::Add(key, _) | Counting::Delete(key, _)) = &counting;
        let counter = self.0.entry(key.clone()).or_default();
        match &counting {
            Counting::Add(_, by) => counter.added |= by,
            Counting::Delete(_, 0) => {}
            Counting::Delete(_, seen) => {
                let own = node.map().own();
                let dot = (own, node.map().frontier(own));
                counter.deletes.push((dot, *seen));
            }
        }
    }

    /// Checks what a node reads of every counter.
    pub(crate) fn check(&self, node: &Node) -> Option<Violation> {
        self.0.iter().find_map(|(key, counter)| {
            let total = node.count(key);
            let holds_reset = |dot| {
                let mut held = node.map().held();
                held.any(|(origin, write)| (origin, write.version) == dot && write.is_reset())
            };
            let mut undone = counter.deletes.iter().filter(|(_, seen)| total & seen != 0);
            let (key, value) = (key.to_string(), total.to_string().into_bytes());
            if total & !counter.added != 0 {
                Some(MapViolation::NeverWritten { key, value }.into())
            } else if undone.any(|(dot, _)| holds_reset(*dot)) {
                Some(MapViolation::Resurrected { key, value }.into())
            } else {
                None
            }
        })
    }
}

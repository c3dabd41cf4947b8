//! The commands of one steady writer.

use gossip_core::{AtomicBatch, Command, Key};
use rand_chacha::ChaCha8Rng;

use super::{Pattern, SteadyWrites};
use crate::invariant::{Change, DOCUMENT_PREFIX};
use crate::sim::{HostId, between, pick};
use crate::swarm::procedure::workload::Write;
use crate::swarm::random::choose;

/// The number of documents that each writer revises with batches.
const DOCUMENTS: u64 = 2;

/// A node that writes keys of its own. On a common key, a lagging replica's own later write would
/// rightly hide everything that arrives.
pub(super) struct Writer {
    pub(super) host: HostId,
    load: SteadyWrites,
    created: u64,
    /// The new keys that have not been deleted.
    live: Vec<Key>,
}

impl Writer {
    pub(super) const fn new(host: HostId, load: SteadyWrites) -> Self {
        Self {
            host,
            load,
            created: 0,
            live: Vec::new(),
        }
    }

    /// The writes of the next command.
    pub(super) fn draw(&mut self, rng: &mut ChaCha8Rng) -> Vec<Write> {
        let (host, size) = (self.host, self.load.size);
        let (key, change) = match (self.load.pattern, between(rng, 0, 9)) {
            (Pattern::Mixed, 0) => return self.revision(rng),
            (Pattern::Mixed, 1) if !self.live.is_empty() => (
                self.live.swap_remove(pick(rng, self.live.len())),
                Change::Delete,
            ),
            (Pattern::Overwrites, _) | (Pattern::Mixed, 2..=5) => {
                let index = between(rng, 1, self.load.hot_keys);
                (key(&format!("{host}/hot/{index}")), Change::Put)
            }
            (Pattern::NewKeys | Pattern::Mixed, _) => {
                self.created += 1;
                let key = key(&format!("{host}/new/{}", self.created));
                self.live.push(key.clone());
                (key, Change::Put)
            }
        };
        vec![Write { key, change, size }]
    }

    /// A batch of three keys. The simulator checks after each step that no node reads part of it.
    fn revision(&self, rng: &mut ChaCha8Rng) -> Vec<Write> {
        let document = between(rng, 1, DOCUMENTS);
        let last = *choose(rng, &[Change::Put, Change::Delete]);
        let parts = [Change::Put, Change::Put, last].into_iter().enumerate();
        let writes = parts.map(|(part, change)| Write {
            key: key(&format!("{DOCUMENT_PREFIX}{}/{document}/{part}", self.host)),
            change,
            size: self.load.size / 3,
        });
        writes.collect()
    }
}

/// The command that makes these writes, which are numbered from `first`.
pub(super) fn command(writes: &[Write], first: usize) -> Command {
    if let [write] = writes {
        return write.command(first);
    }
    let mut batch = AtomicBatch::new();
    for (write, number) in writes.iter().zip(first..) {
        batch = match write.change {
            Change::Delete => batch.delete(write.key.clone()),
            _ => batch.put(write.key.clone(), write.value(number)),
        };
    }
    Command::batch(batch)
}

fn key(text: &str) -> Key {
    Key::new(text).expect("a valid key")
}

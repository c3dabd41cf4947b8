//! Random large values, long keys, atomic batches and bursts of broadcasts.

use gossip_core::{AtomicBatch, Command, Config, Key, MAX_MAP_KEY, Value};
use serde::{Deserialize, Serialize};

use super::episode::{Episode, What};
use super::random::{choose, within};
use crate::invariant::DOCUMENT_PREFIX;
use crate::num::position;
use crate::sim::{HostId, Seeds, Time, TrialStream, between, chance, pick};

/// For each document, the number of its keys and their length.
const SHAPES: [(usize, usize); 4] = [(1, 12), (1, MAX_MAP_KEY), (4, 12), (3, 100)];

/// A revision of a document: a value of at least each size, and a delete for each remaining key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    /// Which document is written.
    pub document: usize,
    /// A number that no other revision has.
    pub number: u64,
    /// The minimum size of each value.
    pub sizes: Vec<usize>,
}

impl Revision {
    pub(super) fn command(&self) -> Command {
        revision(self.document, self.number, &self.sizes)
    }
}

/// Adds revisions of documents to half of all trials, and a burst of broadcasts to some of those.
pub(super) fn draw(
    seed: u64,
    config: &Config,
    episodes: &mut Vec<Episode>,
    (hosts, ends): (usize, Time),
) {
    let rng = &mut Seeds::new(seed).trial_rng(TrialStream::Documents);
    if chance(rng, 0.5) {
        return;
    }
    // A transfer matters most when it is in progress as a fault begins or ends.
    let edges = episodes.iter().flat_map(|it| [it.begins, it.ends]);
    let mut times: Vec<Time> = edges.filter(|at| *at <= ends).collect();
    times.extend((0..=times.len()).map(|_| within(rng, Time::START, ends.since(Time::START))));
    let max_size = *choose(rng, &[3000, 3000, 3000, 6000, 6000, 70_000]);
    // A small map must stay mergeable when every host has written its own revisions.
    let max_size = max_size.min(position(config.max_map / 24));
    let mut add = |begins, what| {
        let number = episodes.len();
        episodes.push(Episode {
            number,
            begins,
            ends: begins,
            what,
        });
    };
    let writers = *choose(rng, &[1, 2, hosts]);
    for number in 0..between(rng, 2, 12) {
        let (begins, host) = (*choose(rng, &times), HostId::at(pick(rng, writers)));
        let sizes = (0..=pick(rng, 4)).map(|_| *choose(rng, &[0, 600, 1025, 2500, max_size]));
        let sizes: Vec<_> = sizes.map(|size| size.min(max_size)).collect();
        let document = pick(rng, SHAPES.len());
        add(
            begins,
            What::Revision(
                host,
                Revision {
                    document,
                    number,
                    sizes,
                },
            ),
        );
    }
    if chance(rng, 0.2) {
        // More than a member log holds by default.
        let burst = What::Broadcast(HostId::at(pick(rng, hosts)), 400);
        add(*choose(rng, &times), burst);
    }
}

/// The command that writes a revision of a document: a value of at least each size, and a delete
/// for each remaining key. `number` must be unique, and `sizes` must not be empty.
pub(crate) fn revision(document: usize, number: u64, sizes: &[usize]) -> Command {
    let document = document % SHAPES.len();
    let (parts, key_len) = SHAPES.get(document).copied().unwrap_or_default();
    let key = |part: usize| {
        let key = format!("{DOCUMENT_PREFIX}{document}/{part}");
        Key::new(&format!("{key:.<key_len$}")).expect("a valid key")
    };
    let value = |part: usize, size: usize| {
        // Every line differs, so a chunk that is misplaced or from another revision shows.
        let mut text = String::new();
        while text.is_empty() || text.len() < size {
            text += &format!("{number} {part} {}\n", text.len());
        }
        Value::new(text).expect("a valid value")
    };
    if parts == 1 {
        return Command::put(key(0), value(0, sizes.first().copied().unwrap_or(0)));
    }
    let batch = (0..parts).fold(AtomicBatch::new(), |batch, part| match sizes.get(part) {
        Some(size) => batch.put(key(part), value(part, *size)),
        None => batch.delete(key(part)),
    });
    Command::batch(batch)
}

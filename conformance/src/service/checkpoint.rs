//! Judges replication while writes continue, when the replicas may never be equal.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use gossip_core::replica::Origin;
use gossip_net::{Handle, Key, Node, NodeId};

use super::convergence::Divergence;

/// The checkpoints that all nodes must reach, one after another. A transfer skips overwritten
/// versions, so the second one covers the writes that replaced those of the first.
const ROUNDS: u8 = 2;

/// The latest version of each log that any node knew at one moment.
struct Checkpoint {
    attributes: Vec<(Handle, u64)>,
    map: BTreeMap<Origin, (Handle, u64)>,
}

impl Checkpoint {
    fn take(nodes: &[Handle]) -> Self {
        let mut map = BTreeMap::new();
        for node in nodes {
            for log in node.read(|it| Vec::from_iter(it.map().frontiers())) {
                if map
                    .get(&log.origin)
                    .is_none_or(|(_, version)| *version < log.frontier)
                {
                    map.insert(log.origin, (node.clone(), log.frontier));
                }
            }
        }
        let own = |node: &Handle| (node.clone(), member_version(node, node.id()));
        let attributes = nodes.iter().map(own).collect();
        Self { attributes, map }
    }

    fn missing_on(&self, viewer: &Handle) -> Option<Divergence> {
        for (owner, version) in &self.attributes {
            if member_version(viewer, owner.id()) < *version {
                return Some(Divergence::Attributes(viewer.name(), owner.name()));
            }
        }
        self.map.iter().find_map(|(origin, (holder, version))| {
            // A log that its holder has pruned since then has nothing left to replicate.
            let wanted = holder.read(|it| it.map().frontier(*origin)).min(*version);
            let is_behind = viewer.read(|it| map_version(it, *origin)) < wanted;
            is_behind.then(|| Divergence::Map(holder.clone(), viewer.clone()))
        })
    }
}

fn member_version(viewer: &Handle, id: NodeId) -> u64 {
    viewer.read(|node| node.member(id).map_or(0, |it| it.frontier()))
}

fn map_version(node: &Node, origin: Origin) -> u64 {
    let pruned = node.map().pruned_origins().find(|it| it.0 == origin);
    pruned.map_or_else(|| node.map().frontier(origin), |it| it.1)
}

/// A wait until every node holds the changes that were made before it began.
pub(super) struct CatchUp {
    pub(super) began: Duration,
    nodes: Vec<Handle>,
    checkpoint: Checkpoint,
    round: u8,
}

impl CatchUp {
    pub(super) fn begin(now: Duration, nodes: &[Handle]) -> Self {
        Self {
            began: now,
            nodes: nodes.to_vec(),
            checkpoint: Checkpoint::take(nodes),
            round: 1,
        }
    }

    /// Returns what a node still lacks, or `None` once the wait is over.
    pub(super) fn poll_missing(&mut self) -> Option<Divergence> {
        loop {
            let missing = self
                .nodes
                .iter()
                .find_map(|it| self.checkpoint.missing_on(it));
            if missing.is_some() || self.round == ROUNDS {
                return missing;
            }
            self.checkpoint = Checkpoint::take(&self.nodes);
            self.round += 1;
        }
    }
}

/// The keys for which two nodes have different values from different writers. A replica that merely
/// lags has a writer in common with the others.
pub(super) fn contested_keys(nodes: &[Handle]) -> BTreeSet<Key> {
    let writers = |node: &Node| {
        let mut writers = BTreeMap::<Key, BTreeSet<NodeId>>::new();
        for (origin, write) in node.map().held() {
            if let Ok(key) = Key::new(&String::from_utf8_lossy(write.key)) {
                writers.entry(key).or_default().insert(origin.id);
            }
        }
        writers
    };
    let mut contested = BTreeSet::new();
    for (one, other) in nodes.iter().zip(nodes.iter().skip(1)) {
        let theirs = other.read(writers);
        for (key, ours) in one.read(writers) {
            if theirs.get(&key).is_some_and(|it| it.is_disjoint(&ours))
                && one.map().get(key.as_str()) != other.map().get(key.as_str())
            {
                contested.insert(key);
            }
        }
    }
    contested
}

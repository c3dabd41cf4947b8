//! The ground truth of a fleet: its pods, and which of them has received each shared write.

use std::collections::{BTreeMap, BTreeSet};

use gossip_core::replica::Origin;
use gossip_core::{Key, Node, Readiness, ReplicationWait, Value};

use crate::sim::{HostId, Time};

/// An accepted write to the shared map. Member state is not included.
pub(super) struct SharedWrite {
    pub(super) writer: HostId,
    /// The writer's log, and the version in it.
    pub(super) dot: (Origin, u64),
    pub(super) key: Key,
    /// Its number in the ledger, or `None` for an addition to the counter.
    pub(super) number: Option<usize>,
    /// The pods that have received it, including those that have stopped since.
    pub(super) holders: BTreeSet<HostId>,
    /// Whether a replication wait has reported it as replicated.
    pub(super) is_confirmed: bool,
}

impl SharedWrite {
    pub(super) fn is_known_to(&self, node: &Node) -> bool {
        let (origin, version) = self.dot;
        node.map().frontier(origin) >= version
    }
}

/// A write that another pod held when a pod started.
pub(super) struct Inherited {
    /// Its position among the shared writes.
    pub(super) index: usize,
    pub(super) holder: HostId,
    pub(super) was_holder_ready: bool,
    pub(super) was_confirmed: bool,
}

/// A running pod.
pub(super) struct Pod {
    /// What it reported after its latest input.
    pub(super) readiness: Readiness,
    /// Whether it was then ready as a member of a cluster, rather than on its own.
    pub(super) is_ready_with_peers: bool,
    /// When it started, or was last seen ready or in the excused wait.
    pub(super) waits_since: Time,
    pub(super) inherited: Vec<Inherited>,
    /// The member state that it has accepted.
    pub(super) state: BTreeMap<Key, Value>,
    /// Its open replication wait, and the number of shared writes when that began.
    pub(super) confirmation: Option<(ReplicationWait, usize)>,
    pub(super) leave: Option<Leave>,
}

/// A leave in progress.
pub(super) struct Leave {
    pub(super) since: Time,
    /// The positions of the shared writes that the pod held at that time.
    pub(super) held: Vec<usize>,
    /// The pods that it then considered live, and that have been ready ever since.
    pub(super) ready_peers: BTreeSet<HostId>,
    /// The pods that have since been killed, or have reported an incomplete hand-over.
    pub(super) lost_peers: BTreeSet<HostId>,
    pub(super) is_incomplete: bool,
}

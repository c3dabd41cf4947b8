//! Waits until a number of members hold this node's writes (rule M25b).

use alloc::collections::BTreeMap;

use smallvec::SmallVec;

use crate::api::command::{CommandError, MAX_REPLICATION_WAITS};
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use crate::context::{Effects, Env, Members};
use crate::model::membership::Record;
use crate::model::replica::Map;
use crate::protocol::local::departure::{PEERS_PER_REQUEST, sample_staying};

/// The maximum number of members that are asked at once, so that their responses fit a socket
/// buffer.
const MAX_ASKED_PEERS: usize = 32;

/// A wait that [`Node::begin_replication_wait`](crate::Node::begin_replication_wait) has started.
#[derive(Debug)]
#[must_use = "the node keeps the wait until it is passed to `Node::end_replication_wait`"]
pub struct ReplicationWait(u64);

/// The open waits, and what members have confirmed while there were any.
#[derive(Debug, Default)]
pub(super) struct ReplicationWaits {
    waits: BTreeMap<u64, Wait>,
    next_id: u64,
    /// Whether accepted member state has yet to be written to the map.
    is_suspended: bool,
    /// Each member's generation, and its frontiers of this node's logs.
    confirmed: BTreeMap<NodeId, (Generation, BTreeMap<Origin, u64>)>,
}

#[derive(Clone, Copy, Debug)]
struct Wait {
    /// This node's current log, and its frontier, when the wait began.
    log: Origin,
    upto: u64,
    peers: usize,
}

/// The versions that a member must hold: one for each log of this node.
type Required = SmallVec<[(Origin, u64); 4]>;

impl Wait {
    /// Earlier logs are required in full. So are later ones, to which the writes may have moved.
    fn required(&self, map: &Map) -> Required {
        let own = map.frontiers().filter(|log| log.origin.id == self.log.id);
        let required = own.map(|log| match log.origin == self.log {
            true => (log.origin, log.frontier.min(self.upto)),
            false => (log.origin, log.frontier),
        });
        required.filter(|(_, upto)| *upto > 0).collect()
    }
}

impl ReplicationWaits {
    pub(super) fn is_empty(&self) -> bool {
        self.waits.is_empty()
    }

    pub(super) fn begin(
        &mut self,
        map: &Map,
        peers: usize,
    ) -> Result<ReplicationWait, CommandError> {
        if self.waits.len() >= MAX_REPLICATION_WAITS {
            return Err(CommandError::TooManyWaits);
        }
        let (id, log) = (self.next_id, map.own());
        self.next_id = id.wrapping_add(1);
        let upto = map.frontier(log);
        self.waits.insert(id, Wait { log, upto, peers });
        Ok(ReplicationWait(id))
    }

    pub(super) fn end(&mut self, ReplicationWait(id): ReplicationWait) {
        self.waits.remove(&id);
        if self.waits.is_empty() {
            self.confirmed.clear();
        }
    }

    /// Keeps all waits from being met, until [`resume`](Self::resume).
    pub(super) const fn suspend(&mut self) {
        self.is_suspended = true;
    }

    /// Extends suspended waits to what has been written since.
    pub(super) fn resume(&mut self, map: &Map) {
        if core::mem::take(&mut self.is_suspended) {
            for wait in self.waits.values_mut() {
                wait.upto = map.frontier(wait.log);
            }
        }
    }

    /// Records that a staying peer holds a log up to a version.
    pub(super) fn record(&mut self, map: &Map, peer: Origin, origin: Origin, upto: u64) {
        if self.is_empty() || origin.id != map.own().id {
            return;
        }
        let fresh = || (peer.generation, BTreeMap::new());
        let entry = self.confirmed.entry(peer.id).or_insert_with(fresh);
        if entry.0 != peer.generation {
            *entry = fresh();
        }
        let known = entry.1.entry(origin).or_default();
        *known = upto.max(*known);
    }

    /// Forgets the members that no longer count, so that churn cannot grow the table.
    pub(super) fn on_round(&mut self, members: &Members) {
        self.confirmed.retain(|&id, &mut (generation, _)| {
            members.table.is_staying(Origin { id, generation })
        });
    }

    /// The number of staying members that hold the writes of a wait.
    pub(super) fn replicas(
        &self,
        env: &Env,
        members: &Members,
        map: &Map,
        wait: &ReplicationWait,
    ) -> usize {
        let wait = self.waits.get(&wait.0).filter(|_| !self.is_suspended);
        wait.map_or(0, |wait| self.count(env, members, &wait.required(map)))
    }

    fn count(&self, env: &Env, members: &Members, required: &Required) -> usize {
        let counts = |record: &&Record| {
            record.id() != env.own_id && record.is_staying() && self.holds(record, required)
        };
        if required.is_empty() {
            return members.table.iter().filter(counts).count();
        }
        let responders = self.confirmed.keys();
        let records = responders.filter_map(|id| members.table.get(*id));
        records.filter(counts).count()
    }

    fn holds(&self, record: &Record, required: &Required) -> bool {
        let confirmed = self.confirmed.get(&record.id());
        let confirmed =
            confirmed.filter(|(generation, _)| *generation == record.log().generation());
        let frontier = |origin| confirmed.and_then(|(_, frontiers)| frontiers.get(origin));
        record.has_map() && (required.iter()).all(|(origin, upto)| frontier(origin) >= Some(upto))
    }

    /// The members to ask for their version vectors: as many as a wait lacks, and some to spare.
    pub(super) fn peers_to_ask(
        &self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        map: &Map,
    ) -> SmallVec<[NodeId; 16]> {
        let (mut missing, mut latest) = (0, Required::new());
        for wait in self.waits.values() {
            let required = wait.required(map);
            let lacking = (wait.peers).saturating_sub(self.count(env, members, &required));
            if lacking > 0 {
                (missing, latest) = (lacking.max(missing), required);
            }
        }
        if missing == 0 {
            return SmallVec::new();
        }
        let count = missing.saturating_add(PEERS_PER_REQUEST - 1);
        let lacks = |record: &Record| record.has_map() && !self.holds(record, &latest);
        sample_staying(env, members, effects, count.min(MAX_ASKED_PEERS), lacks)
    }
}

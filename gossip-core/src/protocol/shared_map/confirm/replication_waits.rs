//! Waits until a number of members hold this node's writes (rule M25b).

use alloc::collections::BTreeMap;

use smallvec::SmallVec;

use crate::api::command::{CommandError, MAX_REPLICATION_WAITS};
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use crate::context::{Effects, Env, Members};
use crate::model::membership::{Audience, Record};
use crate::model::replica::{Map, VersionVector};
use crate::protocol::local::departure::{PEERS_PER_REQUEST, sample_staying};

/// The maximum number of members that are asked at once, so that their responses fit a socket
/// buffer.
const MAX_ASKED_PEERS: usize = 32;

/// With more logs of its own, a node compares whole vectors, which costs only the active logs.
const MAX_LISTED_OWN_LOGS: usize = 8;

/// A wait that [`Node::begin_replication_wait`](crate::Node::begin_replication_wait) has started.
#[derive(Debug)]
#[must_use = "the node keeps the wait until it is passed to `Node::end_replication_wait`"]
pub struct ReplicationWait(u64);

/// The open waits, and what members have confirmed while there were any.
#[derive(Debug, Default)]
pub(crate) struct ReplicationWaits {
    waits: BTreeMap<u64, Wait>,
    next_id: u64,
    confirmed: BTreeMap<NodeId, Confirmed>,
}

/// What one generation of a member holds at least.
#[derive(Debug, Default)]
struct Confirmed {
    generation: Generation,
    vector: VersionVector,
    /// Whether `vector` has the frontiers of all logs, and not only of this node's.
    is_whole: bool,
}

#[derive(Clone, Copy, Debug)]
struct Wait {
    /// This node's current log, and its frontier, when the wait began.
    log: Origin,
    upto: u64,
    peers: usize,
}

/// The frontiers of this node's logs, in all its generations.
fn own_frontiers(map: &Map) -> impl Iterator<Item = (Origin, u64)> {
    let first = Origin {
        generation: Generation::ZERO,
        ..map.own()
    };
    map.logs_since(first).map(|log| (log.origin, log.frontier))
}

impl Wait {
    /// The version of a log that a member must hold. Earlier logs of this node are required in
    /// full. So are later ones, to which the writes may have moved.
    fn required(&self, origin: Origin, frontier: u64) -> u64 {
        match origin {
            _ if origin == self.log => frontier.min(self.upto),
            _ if origin.id == self.log.id => frontier,
            _ => 0,
        }
    }

    fn is_met_by(&self, map: &Map, confirmed: Option<&Confirmed>) -> bool {
        if let Some(confirmed) = confirmed.filter(|it| it.is_whole) {
            let mut lacked = map.ahead_of(&confirmed.vector);
            return lacked.all(|(log, known)| known >= self.required(log.origin, log.frontier));
        }
        let known = |origin| confirmed.map_or(0, |it| it.vector.frontier(origin));
        own_frontiers(map).all(|(origin, upto)| known(origin) >= self.required(origin, upto))
    }
}

impl ReplicationWaits {
    pub(crate) fn is_empty(&self) -> bool {
        self.waits.is_empty()
    }

    pub(crate) fn begin(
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

    pub(crate) fn end(&mut self, ReplicationWait(id): ReplicationWait) {
        self.waits.remove(&id);
        if self.waits.is_empty() {
            self.confirmed.clear();
        }
    }

    /// Records that a staying peer holds a log up to a version.
    pub(crate) fn record(&mut self, map: &Map, peer: Origin, origin: Origin, upto: u64) {
        if self.is_empty() || origin.id != map.own().id {
            return;
        }
        self.confirmed_by(peer).vector.raise(map, origin, upto);
    }

    /// Records the version vector of a staying peer, which may be older than the last one.
    pub(crate) fn record_all(&mut self, map: &Map, peer: Origin, vector: &VersionVector) {
        if self.is_empty() {
            return;
        }
        let confirmed = self.confirmed_by(peer);
        let has_many_logs = own_frontiers(map).nth(MAX_LISTED_OWN_LOGS).is_some();
        if has_many_logs && map.abridged_len().is_some() {
            let previous = core::mem::replace(&mut confirmed.vector, vector.clone());
            confirmed.is_whole = true;
            for (log, _) in map.ahead_of(vector) {
                (confirmed.vector).raise(map, log.origin, previous.frontier(log.origin));
            }
        } else {
            for (origin, _) in own_frontiers(map) {
                confirmed.vector.raise(map, origin, vector.frontier(origin));
            }
        }
    }

    fn confirmed_by(&mut self, Origin { id, generation }: Origin) -> &mut Confirmed {
        let confirmed = self.confirmed.entry(id).or_default();
        if confirmed.generation != generation {
            *confirmed = Confirmed {
                generation,
                ..Confirmed::default()
            };
        }
        confirmed
    }

    /// Forgets the members that no longer count, so that churn cannot grow the table.
    pub(crate) fn on_round(&mut self, members: &Members) {
        self.confirmed
            .retain(|&id, &mut Confirmed { generation, .. }| {
                members.table.is_staying(Origin { id, generation })
            });
    }

    /// The number of staying members that hold the writes of a wait.
    pub(crate) fn replicas(
        &self,
        env: &Env,
        members: &Members,
        map: &Map,
        wait: &ReplicationWait,
    ) -> usize {
        let wait = self.waits.get(&wait.0);
        wait.map_or(0, |wait| self.count(env, members, map, wait))
    }

    fn count(&self, env: &Env, members: &Members, map: &Map, wait: &Wait) -> usize {
        let counts = |record: &&Record| {
            record.id() != env.own_id && record.is_staying() && self.holds(record, map, wait)
        };
        if wait.is_met_by(map, None) {
            return members.table.iter().filter(counts).count();
        }
        let responders = self.confirmed.keys();
        let records = responders.filter_map(|id| members.table.get(*id));
        records.filter(counts).count()
    }

    fn holds(&self, record: &Record, map: &Map, wait: &Wait) -> bool {
        let confirmed = self.confirmed.get(&record.id());
        let confirmed = confirmed.filter(|it| it.generation == record.log().generation());
        record.has_map() && wait.is_met_by(map, confirmed)
    }

    /// The members to ask for their version vectors: as many as a wait lacks, and some to spare.
    pub(crate) fn peers_to_ask(
        &self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        map: &Map,
    ) -> SmallVec<NodeId, 16> {
        let (mut missing, mut latest) = (0, None);
        for wait in self.waits.values() {
            let lacking = (wait.peers).saturating_sub(self.count(env, members, map, wait));
            if lacking > 0 {
                (missing, latest) = (lacking.max(missing), Some(wait));
            }
        }
        let Some(latest) = latest else {
            return SmallVec::new();
        };
        let count = missing.saturating_add(PEERS_PER_REQUEST - 1);
        let lacks = |record: &Record| record.has_map() && !self.holds(record, map, latest);
        sample_staying(
            env,
            members,
            effects,
            Audience::Map,
            count.min(MAX_ASKED_PEERS),
            lacks,
        )
    }
}

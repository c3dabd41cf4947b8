//! The map's part of a graceful leave: which versions no staying member has confirmed, and which
//! peer gets the bandwidth (rules N5a and M25a).

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use smallvec::SmallVec;

use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::time::{Instant, part};
use crate::context::{Effects, Env, Members};
use crate::model::membership::{Audience, MemberState, Record};
use crate::model::replica::{Map, VersionVector};
use crate::protocol::local::departure::{PEERS_PER_REQUEST, sample_staying};

/// The maximum number of members that are remembered to have the same map.
const MAX_COPIES: usize = 8;

/// The window of every peer but the preferred one. It keeps their transfers alive.
const BACKGROUND_WINDOW_CHUNKS: u32 = 2;

/// The number of requests by other peers, with none by the preferred one, after which that one is
/// replaced. They have then fetched more than its largest window.
const MAX_BACKGROUND_REQUESTS: u32 = 64;

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct MapHandOver {
    /// `None` unless this node is handing over.
    logs: Option<LogStates>,
    /// Whether this node has begun to leave.
    has_begun: bool,
    preferred: Option<Preferred>,
    /// The staying members that have sent a whole version vector during the hand-over.
    responders: BTreeSet<NodeId>,
    /// The members whose version vector was equal to this node's at `copies_revision`.
    copies: heapless::Vec<NodeId, MAX_COPIES>,
    copies_revision: u64,
}

#[derive(Debug, Default)]
struct LogStates {
    /// This node's shared frontiers when it declared `Leaving`.
    held: VersionVector,
    /// The last version vector of a staying member that was known in full, and that member.
    vector: Option<(VersionVector, Origin)>,
    /// The highest frontier of each log that a staying member has listed, and that member.
    listed: BTreeMap<Origin, (u64, Origin)>,
}

/// The staying peer that fetches at full speed. One complete copy ends the hand-over, whereas equal
/// shares of the link would finish several copies equally late.
#[derive(Clone, Copy, Debug)]
struct Preferred {
    peer: Origin,
    /// When its next request or acknowledgement is overdue.
    overdue_at: Instant,
    /// The number of requests by other peers since its last one.
    overtaken: u32,
}

impl Preferred {
    fn is_fetching(&self, env: &Env) -> bool {
        env.now < self.overdue_at
    }
}

/// A peer's share of the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Share {
    /// What flow control and the sharing among large transfers allow.
    Normal,
    /// All that flow control allows.
    Whole,
    /// At most this many chunks per request.
    AtMost(u32),
}

impl MapHandOver {
    pub(crate) const fn is_active(&self) -> bool {
        self.logs.is_some()
    }

    pub(crate) const fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Starts the hand-over, or extends it to what the map holds now.
    pub(crate) fn begin(&mut self, map: &Map) {
        self.has_begun = true;
        self.logs.get_or_insert_default().held = VersionVector::of_shared_keys(map);
    }

    pub(crate) fn end(&mut self) {
        (self.logs, self.preferred) = (None, None);
    }

    /// Records that a staying peer holds a log up to a version.
    pub(crate) fn record(&mut self, members: &Members, peer: Origin, origin: Origin, upto: u64) {
        let Some(logs) = &mut self.logs else { return };
        let (known, by) = logs.listed.entry(origin).or_insert((upto, peer));
        if *known <= upto || !members.table.is_staying(*by) {
            (*known, *by) = (upto, peer);
        }
    }

    /// Records the version vector of a staying peer, and keeps what only the previous one confirms.
    pub(crate) fn record_all(
        &mut self,
        members: &Members,
        map: &Map,
        peer: Origin,
        vector: &VersionVector,
    ) {
        let Some(logs) = &mut self.logs else { return };
        if let Some((previous, by)) = logs.vector.replace((vector.clone(), peer))
            && members.table.is_staying(by)
        {
            for (log, _) in map.ahead_of(vector) {
                self.record(members, by, log.origin, previous.frontier(log.origin));
            }
        }
    }

    /// Whether the map holds a version that no staying member has confirmed. Member state does not
    /// count: its owner publishes it again, or it ends with its owner.
    pub(crate) fn is_pending(&self, env: &Env, members: &Members, map: &Map) -> bool {
        let Some(logs) = &self.logs else { return false };
        let is_unconfirmed = |origin, frontier: u64, known: u64| {
            // A member that leaves at the same time may have handed its writes to this one.
            let required = match may_grow(env, members, origin) {
                true => logs.held.frontier(origin).min(frontier),
                false => frontier,
            };
            let listed = logs.listed.get(&origin);
            let listed = listed.filter(|(_, by)| members.table.is_staying(*by));
            listed.map_or(0, |(upto, _)| *upto).max(known) < required
        };
        match &logs.vector {
            Some((vector, by)) if members.table.is_staying(*by) => map
                .ahead_of(vector)
                .any(|(log, known)| is_unconfirmed(log.origin, log.shared_frontier(), known)),
            _ => map
                .shared_frontiers()
                .any(|(origin, upto)| is_unconfirmed(origin, upto, 0)),
        }
    }

    /// Records that a staying member has sent the end of its version vector.
    pub(crate) fn on_whole_vector(&mut self, peer: NodeId) {
        if self.is_active() {
            self.responders.insert(peer);
        }
    }

    /// Some of the members that have not sent their version vectors yet.
    pub(crate) fn silent_peers(
        &self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
    ) -> SmallVec<NodeId, 16> {
        let is_silent = |it: &Record| it.has_map() && !self.responders.contains(&it.id());
        sample_staying(
            env,
            members,
            effects,
            Audience::Map,
            PEERS_PER_REQUEST,
            is_silent,
        )
    }

    /// The members to ask for their version vectors. A request would disturb a transfer.
    pub(crate) fn peers_to_ask(
        &self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
    ) -> SmallVec<NodeId, 16> {
        let preferred = self.preferred.map(|it| it.peer.id);
        let is_other = |record: &Record| record.has_map() && Some(record.id()) != preferred;
        let mut peers = sample_staying(
            env,
            members,
            effects,
            Audience::Map,
            PEERS_PER_REQUEST,
            is_other,
        );
        let finished = self.preferred.filter(|it| !it.is_fetching(env));
        Extend::extend(&mut peers, finished.map(|it| it.peer.id));
        peers
    }

    /// The peer that fetches at full speed.
    pub(crate) fn preferred_peer(&self) -> Option<Origin> {
        self.preferred.map(|it| it.peer)
    }

    /// Decides a peer's share of the link when it requests the next window of a delta. `timeout` is
    /// the time that its next request may take, as far as that is known.
    pub(crate) fn on_window_request(
        &mut self,
        env: &Env,
        members: &Members,
        peer: Origin,
        timeout: Duration,
    ) -> Share {
        if !self.is_active() {
            return Share::Normal;
        }
        let is_staying = members.table.is_staying(peer);
        let current = self.preferred.as_mut().filter(|it| {
            it.peer != peer && it.is_fetching(env) && members.table.is_staying(it.peer)
        });
        match current {
            Some(current) if !is_staying || current.overtaken < MAX_BACKGROUND_REQUESTS => {
                current.overtaken = current.overtaken.saturating_add(1);
                Share::AtMost(BACKGROUND_WINDOW_CHUNKS)
            }
            _ if is_staying => {
                self.preferred = Some(Preferred {
                    peer,
                    overdue_at: env.now + timeout.max(part(env.config.interval, 4)),
                    overtaken: 0,
                });
                Share::Whole
            }
            _ => Share::Normal,
        }
    }

    /// Records that a member has the same version vector as this node.
    pub(crate) fn on_equal_map(&mut self, map: &Map, peer: NodeId) {
        let revision = map.shared_revision();
        if core::mem::replace(&mut self.copies_revision, revision) != revision {
            self.copies.clear();
        }
        if !self.copies.contains(&peer) {
            if self.copies.is_full() {
                self.copies.remove(0);
            }
            let _ = self.copies.push(peer);
        }
    }

    /// Some of the members that were last seen with the shared keys as they are now.
    pub(crate) fn copies(&self, map: &Map) -> &[NodeId] {
        match self.copies_revision == map.shared_revision() {
            true => &self.copies,
            false => &[],
        }
    }
}

/// Whether the writer of a log may keep writing, so that the hand-over could never catch up with it.
fn may_grow(env: &Env, members: &Members, origin: Origin) -> bool {
    if origin.id == env.own_id {
        // A successor may have started under this node's name.
        return origin.generation > env.generation;
    }
    members.table.get(origin.id).is_some_and(|record| {
        (record.is_staying() || record.state() == MemberState::Down)
            && record.log().generation() <= origin.generation
    })
}

//! Keeps the two branches of a reverted node's log apart until it has noticed the fork (rule M28b).
//!
//! Requests and deltas name versions only. Serving one could append the new branch to the old one,
//! and merging one could drop new writes for the deaths of old ones. A node that has a reason for
//! suspicion therefore asks the sender for a check first.

use smallvec::SmallVec;

use super::machine::SharedMap;
use super::push::batches::PRIMARY_TREE;
use super::reclaim::upkeep::keep_own_log_open;
use super::transfer::sending::{Peer, summary_of};
use crate::base::capability::has_log_checks;
use crate::base::fingerprint::CHECKS_LOGS;
use crate::base::identity::NodeId;
use crate::base::logging::log_limited;
use crate::base::origin::Origin;
use crate::base::time::{Instant, part};
use crate::context::{Effects, Env, MapOutgoing, Members, Outgoing, Receiver};
use crate::model::member_log::attribute::CAPABILITIES;
use crate::model::membership::segment::Segment;
use crate::model::replica::{
    AbridgedMark, ChunkHead, LogCheck, Map, OwnLog, RecentBatches, Run, VectorItem, read_pull,
    read_wanted,
};
use crate::wire::check::Check;
use crate::wire::datagram::{Datagram, Encoder, Space};
use crate::wire::message::{Item, Message, PushHead};

/// A write is suspect if no datagram arrives for an interval divided by this.
const SILENCE_DIVISOR: u32 = 4;

/// It is also suspect if no datagram had arrived for this many intervals.
const PAUSE_INTERVALS: u32 = 3;

/// Whether a member sends checks, and answers requests for them.
pub(crate) fn answers_checks(members: &Members, id: NodeId) -> bool {
    let advertised = || members.table.get(id)?.log().get(CAPABILITIES);
    CHECKS_LOGS && advertised().is_some_and(has_log_checks)
}

/// Whether a datagram has an abridged vector, which may confirm a log without listing it.
fn is_abridged(datagram: &Datagram<'_>) -> bool {
    let first = || read_pull(datagram.items.bytes())?.1.next();
    datagram.message == Message::MapPull && AbridgedMark::read(first()).is_some()
}

fn chunk_head(datagram: &Datagram<'_>) -> Option<ChunkHead> {
    let chunk = (datagram.message == Message::MapChunk).then(|| datagram.items.bytes())?;
    ChunkHead::take(chunk).map(|(head, _)| head)
}

/// The frontier of a log that a request or a SYN shows its sender to have.
fn frontier_in(map: &Map, datagram: &Datagram<'_>, log: Origin) -> Option<u64> {
    let of_log = |item| match item {
        VectorItem::Frontier(origin, upto) if origin == log => Some(upto),
        _ => None,
    };
    let if_equal = |hash| (hash == map.summary().hash).then(|| map.frontier(log));
    let mut items = datagram.items;
    match datagram.message {
        Message::MapPull => {
            let (pull, mut items) = read_pull(items.bytes())?;
            if_equal(u128::from_le_bytes(pull.hash)).or_else(|| items.find_map(of_log))
        }
        Message::MapWant => {
            let wanted = read_wanted(items.bytes())?.filter(|it| it.origin == log);
            wanted.map(|it| it.after).min()
        }
        Message::Exchange(_) => if_equal(summary_of(datagram.found.map).hash).or_else(|| {
            items.find_map(|item| match item {
                Item::MapTold(item) => of_log(item),
                _ => None,
            })
        }),
        _ => None,
    }
}

impl SharedMap {
    /// Records the arrival of any datagram.
    pub(crate) fn on_datagram(&mut self, env: &Env) {
        let suspicion = &mut self.suspicion;
        let is_older =
            |at: Option<Instant>, age| CHECKS_LOGS && at.is_some_and(|at| env.now - at >= age);
        let (wrote_at, heard_at) = (
            suspicion.wrote_at.take(),
            suspicion.heard_at.replace(env.now),
        );
        if is_older(wrote_at, part(env.config.interval, SILENCE_DIVISOR))
            || is_older(heard_at, env.intervals(PAUSE_INTERVALS))
        {
            suspicion.is_raised = self.map.unconfirmed_log().is_some();
        }
    }

    /// Whether a peer's frontiers may refer to other writes of this node than its own do.
    pub(crate) fn suspects_fork(&self) -> bool {
        let is_suspect = |(log, _)| self.suspicion.is_raised || log != self.map.own();
        CHECKS_LOGS && self.map.unconfirmed_log().is_some_and(is_suspect)
    }

    /// Gives the request for a check that replaces a repair request whose response would be dropped.
    pub(super) fn check_before_repair<'a>(
        &self,
        members: &'a Members,
    ) -> impl Fn(NodeId) -> Option<MapOutgoing> + use<'a> {
        let suspect = self.map.unconfirmed_log().filter(|_| self.suspects_fork());
        move |member| {
            let (log, _) = suspect.filter(|_| answers_checks(members, member))?;
            let to = Receiver::Member(member);
            Some(MapOutgoing::Check { to, log })
        }
    }

    /// Learns from a message what its sender holds of this node's logs. Returns `false` if the
    /// message is dropped for a check. Its sender repeats it.
    pub(super) fn admit_message(
        &mut self,
        members: &Members,
        effects: &mut Effects,
        peer: Peer,
        datagram: &Datagram<'_>,
    ) -> bool {
        if matches!(datagram.message, Message::Push(_)) {
            return true;
        }
        if effects.stale.generation {
            // A check in this datagram has shown a fork. Its batches are still cached.
            return false;
        }
        let unconfirmed = self.map.unconfirmed_log();
        self.suspicion.is_raised &= unconfirmed.is_some();
        if let Some((log, confirmed)) = unconfirmed
            && answers_checks(members, peer.origin.id)
        {
            let (written, is_suspect) = (self.map.frontier(log), self.suspects_fork());
            let is_response = matches!(datagram.message, Message::MapChunk | Message::MapRuns);
            let needs_check = match frontier_in(&self.map, datagram, log) {
                Some(upto) => upto > written || is_suspect && upto > confirmed,
                None => is_suspect && (is_response || is_abridged(datagram)),
            };
            // Staging a chunk changes nothing, whereas its flow would take a drop for congestion.
            let may_merge = |head| self.receiving.may_complete(peer.origin, &head);
            if needs_check && chunk_head(datagram).is_none_or(may_merge) {
                let to = peer.receiver();
                effects.send(Outgoing::Map(MapOutgoing::Check { to, log }));
                return false;
            }
        }
        // A repair request may start behind batches that its sender has only buffered.
        if datagram.message != Message::MapWant {
            let logs: SmallVec<Origin, 2> = self.map.unreplicated_logs().collect();
            for log in logs {
                if let Some(upto) = frontier_in(&self.map, datagram, log) {
                    self.map.on_peer_frontier(log, upto);
                }
            }
        }
        true
    }

    /// Handles what the sender of a datagram holds of one of this node's logs.
    pub(crate) fn on_check(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        datagram: &Datagram<'_>,
        check: LogCheck,
    ) {
        // An earlier run from the same snapshot may have opened that log.
        let _ = (effects.hlc).observe(&env.clock, env.now, check.generation.stamp());
        self.suspicion.is_raised &= check.generation != self.map.own().generation;
        let mut log_state = self.map.on_check(check);
        if log_state == OwnLog::Sound && self.agrees(datagram.found.map) {
            log_state = self.map.on_checksum(datagram.sender.id, check);
        }
        if log_state != OwnLog::Sound {
            log_limited!(warn, effects.logger, env.now, "repair",
                "a peer holds other map writes of this node, as after a revert to a snapshot",
                peer = %datagram.sender.id);
            keep_own_log_open(env, effects, &mut self.map, log_state);
            effects.stale.generation = true;
            self.emit_changes(effects);
        }
    }

    /// Notifies the writer of a batch that contradicts its log. Returns whether it does.
    pub(super) fn dispute(
        &mut self,
        members: &Members,
        effects: &mut Effects,
        batch: &Run<'_>,
    ) -> bool {
        let (is_disputed, log) = (self.map.disputes(batch), batch.origin);
        if is_disputed && log.id != self.map.own().id && answers_checks(members, log.id) {
            let to = Receiver::Member(log.id);
            effects.send(Outgoing::Map(MapOutgoing::Check { to, log }));
        }
        is_disputed
    }

    /// Stops serving the batches of a branch that this node has just taken back.
    pub(super) fn drop_forked_batches(&mut self) {
        let forked = self.map.forked_log();
        if CHECKS_LOGS && core::mem::replace(&mut self.suspicion.forked, forked) != forked {
            self.repair.batches = RecentBatches::default();
            self.pushing.on_fork();
        }
    }

    /// Encodes a push with the check of a log, or with the request for one if it is this node's.
    pub(super) fn write_check(
        &self,
        env: &Env,
        to: Receiver,
        log: Origin,
        space: Space<'_>,
    ) -> Option<usize> {
        let receiver = match to {
            _ if !CHECKS_LOGS => return None,
            Receiver::Peer(_, peer) => peer.id,
            Receiver::Member(id) => id,
            _ => log.id,
        };
        let head = PushHead {
            tree: PRIMARY_TREE,
            segment: Segment::only(receiver),
        };
        let mut encoder = Encoder::new(space, env.sender(), Message::Push(head))?;
        let check = match log.id == env.own_id {
            true => Check::Request(log.generation),
            false => Check::Map(self.map.check_of(log)),
        };
        check.write(&mut encoder);
        Some(encoder.len())
    }
}

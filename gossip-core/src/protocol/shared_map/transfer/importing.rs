//! Connects [imports](super::imports) to the messages and the deltas in progress.

use smallvec::SmallVec;

use super::imports::{BypassSlot, NOTICE_INTERVALS};
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::time::{Instant, millis};
use crate::context::{Effects, Env, MapOutgoing, Members, Outgoing, Receiver};
use crate::model::membership::Audience;
use crate::model::membership::datacenter::DatacenterId;
use crate::model::membership::segment::Segment;
use crate::protocol::dissemination::trees::{offer_delegations, ranked_bridges};
use crate::protocol::failure::votes::Votes;
use crate::protocol::shared_map::machine::SharedMap;
use crate::protocol::shared_map::push::offers::is_local;
use crate::protocol::shared_map::push::pauses::LONG_PAUSE_INTERVALS;
use crate::wire::message::ImportNotice;

impl SharedMap {
    /// Whether this node requests nothing from a datacenter, because the importer does, or
    /// because a local member has the map.
    pub(in super::super) fn avoids_datacenter(&self, env: &Env, from: DatacenterId) -> bool {
        // Ending an initial sync takes a short delta from remote bridges too (rule M12d).
        let is_finishing_sync = self.map.has_basis() && !self.is_synced();
        self.imports.awaits(env, from) && !is_finishing_sync || self.first_sync.postpones(from)
    }

    /// Sends a notice if this node is the importer, and `source` is in another datacenter.
    pub(in super::super) fn announce_import(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        source: Origin,
    ) {
        if !is_local(env, members, source.id)
            && ranked_bridges(members, votes, env.own_id).next() == Some(env.own_id)
            // A full map cannot pass on what it receives.
            && self.overflow_peers() == 0
            && !self.imports.has_resigned(env.now)
            && (self.imports).admit_notice(env, members.table.datacenter_of(source.id))
        {
            let fetches = self
                .receiving
                .sources
                .across_link_to(env, members, source.id);
            let bytes = fetches.map(|it| it.bytes()).max().unwrap_or(0);
            let notice = ImportNotice {
                source: source.id,
                bytes: u64::try_from(bytes).unwrap_or(u64::MAX),
                lag_ms: self.map.has_basis().then(|| millis(self.lag())),
            };
            send_notice(env, members, effects, votes, Segment::ALL, notice);
        }
    }

    /// Handles an acknowledgement of a delta that this node began to send at `began`.
    pub(crate) fn on_forwarding(
        &mut self,
        env: &Env,
        members: &Members,
        to: NodeId,
        began: Instant,
    ) {
        // An importer that lags itself is bypassed, which needs its notices.
        if forwards_slowly(env, members, to, began) && self.is_current(env) {
            self.imports.on_slow_peer(env, to);
            // A member that waits for its turn falls behind as well.
            if let Some(waiting) = self.uplink.uploads().waits_for_bandwidth() {
                self.imports.on_slow_peer(env, waiting);
            }
        }
    }

    /// Handles a delta after which its receiver is further behind than before.
    pub(super) fn on_growing_lag(
        &mut self,
        env: &Env,
        members: &Members,
        to: NodeId,
        began: Instant,
    ) {
        // No second member can show whose link is slow, so the other member gets to try.
        if is_site_of_two(env, members) && forwards_slowly(env, members, to, began) {
            self.imports.resign(env, self.lag());
        }
    }

    fn is_current(&self, env: &Env) -> bool {
        self.lag() <= env.link_intervals(NOTICE_INTERVALS)
    }

    /// As an importer that has resigned, has a remote sender turn to the next bridge.
    pub(in super::super) fn decline_import(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        by: NodeId,
    ) {
        let own = self.map.own();
        if !self.imports.has_resigned(env.now)
            || is_local(env, members, by)
            || self.pauses.has_requested(env.now, by, own)
        {
            return;
        }
        let mut bridges = ranked_bridges(members, votes, own.id);
        if bridges.next() == Some(own.id) && bridges.next().is_some() {
            let log = (own, self.map.frontier(own));
            self.pauses
                .request(env, effects, by, log, LONG_PAUSE_INTERVALS);
        }
    }

    /// Renews the notices once per round, because chunks pause for a round trip at a time.
    pub(crate) fn renew_imports(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
    ) {
        let reachable = members.table.datacenters().reachable_len();
        self.imports.on_round(reachable);
        // With two slow members as evidence, a lag here points to the same slow uplink.
        if is_site_of_two(env, members) {
            self.imports.on_own_lag(env, self.lag());
        }
        let sources: SmallVec<Origin, 4> = self.receiving.sources.peers().collect();
        for source in sources {
            self.announce_import(env, members, effects, votes, source);
        }
    }

    /// Handles a notice, which this node is to pass on to `segment`.
    pub(in super::super) fn on_import_notice(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        segment: Segment,
        notice: ImportNotice,
    ) {
        send_notice(env, members, effects, votes, segment, notice);
        let bridges = || ranked_bridges(members, votes, env.own_id);
        let rank = bridges().position(|id| id == env.own_id);
        let tolerance = env.link_intervals(NOTICE_INTERVALS);
        // An importer that is far behind would deliver this node's missing writes last. Only
        // bridges can compare, because other members do not learn what they lack.
        let max_lag = millis(self.lag().saturating_mul(2).saturating_add(tolerance));
        let is_level = notice.lag_ms.is_some() == self.map.has_basis()
            && (rank.is_none() || notice.lag_ms <= Some(max_lag));
        let is_remote =
            members.table.get(notice.source).is_some() && !is_local(env, members, notice.source);
        if !is_level || !is_remote || rank == Some(0) {
            return;
        }
        // While the importer keeps this node up to date, a bypass has nothing to gain.
        let slot = rank.filter(|_| self.lag() > tolerance || !self.map.has_basis());
        let slot = slot.map(|rank| BypassSlot {
            index: rank.saturating_sub(1),
            bridges: bridges().skip(1).count(),
        });
        let from = members.table.datacenter_of(notice.source);
        self.imports.on_notice(env, from, slot);
        if self.avoids_datacenter(env, from) {
            let bytes = usize::try_from(notice.bytes).unwrap_or(usize::MAX);
            let is_there = |id: NodeId| members.table.datacenter_of(id) == from;
            self.receiving.sources.yield_to_local(env, bytes, is_there);
            return;
        }
        // As a challenger, the source is admitted beside a slow delta from the importer.
        let sources = &mut self.receiving.sources;
        if slot.is_some()
            && sources.across_link_to(env, members, notice.source).count() == 0
            && let Some((_, source)) = members.locate(Receiver::Member(notice.source))
            && sources.choose_challenger(env, source.into_iter()).is_some()
        {
            self.request_delta(env, members, effects, notice.source);
        }
    }
}

/// Whether a delta that began at `began` goes to a local member, and is slow.
fn forwards_slowly(env: &Env, members: &Members, to: NodeId, began: Instant) -> bool {
    let is_slow = env.now - began > env.link_intervals(NOTICE_INTERVALS);
    is_slow && is_local(env, members, to)
}

fn is_site_of_two(env: &Env, members: &Members) -> bool {
    members.table.overlay(Audience::Map).local(env.own_id).len() == 2
}

fn send_notice(
    env: &Env,
    members: &Members,
    effects: &mut Effects,
    votes: &Votes,
    segment: Segment,
    notice: ImportNotice,
) {
    for delegation in offer_delegations(env, members, votes, segment) {
        effects.send(Outgoing::Map(MapOutgoing::Importing { delegation, notice }));
    }
}

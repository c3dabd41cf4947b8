//! Connects [offers](super::offers) to local writes, messages and delta requests.

use alloc::vec::Vec;

use super::offers::is_local;
use crate::base::codec;
use crate::context::{Effects, Env, Members, Receiver};
use crate::model::membership::segment::Segment;
use crate::model::replica::VectorItem;
use crate::protocol::failure::votes::Votes;
use crate::protocol::shared_map::dispatch::Incoming;
use crate::protocol::shared_map::machine::SharedMap;
use crate::protocol::shared_map::transfer::receiving::MAX_PULL_FRONTIERS;
use crate::protocol::shared_map::transfer::sources::Purpose;
use crate::wire::message::{Item, Turn};

impl SharedMap {
    /// Offers the local log to all members if a write has been left out of the pushes.
    pub(in super::super) fn offer_skipped(&mut self, env: &Env) {
        let skipped = self.map.skipped_pushes();
        if core::mem::replace(&mut self.offered_skips, skipped) != skipped {
            let own = self.map.own();
            let latest = (own, self.map.frontier(own));
            self.offers.record(env, latest, env.own_id, Segment::ALL);
        }
    }

    /// Handles a member's offer, which this node is to pass on to `segment`.
    pub(in super::super) fn on_offer(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        segment: Segment,
        incoming: &Incoming<'_>,
    ) {
        let source = incoming.peer.origin.id;
        if members.table.get(source).is_none() {
            return;
        }
        for item in incoming.datagram.items {
            if let Item::MapTold(VectorItem::Frontier(origin, upto)) = item
                && !self.map.rejects_origin(origin)
                && (origin != self.map.own() || upto <= self.map.frontier(origin))
            {
                self.offers.record(env, (origin, upto), source, segment);
                self.announce_import(env, members, effects, votes, incoming.peer.origin);
            } else if let Item::MapBusy(payload) = item
                && let Some(turn) = Turn::read(payload)
            {
                return self.on_turn(env, incoming.peer.origin, turn);
            } else if let Item::MapBusy(payload) = item
                && is_local(env, members, source)
                && let Some((notice, _)) = codec::take(payload)
            {
                // One notice per datagram, because each is forwarded.
                return self.on_import_notice(env, members, effects, votes, segment, notice);
            }
        }
    }

    /// Passes on the offered writes that have arrived, and requests those that have not.
    pub(in super::super) fn spread(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
    ) {
        if let Some(arrival) = self.receiving.take_arrival() {
            // Anti-entropy may have brought it, in which case no member has offered it here.
            let (writer, segment) = match is_local(env, members, arrival.from) {
                true => (arrival.large_writer, Segment::only(env.own_id)),
                false => (arrival.large_writer.or(arrival.writer), Segment::ALL),
            };
            if let Some(writer) = writer {
                let latest = (writer, self.map.frontier(writer));
                self.offers.record(env, latest, arrival.from, segment);
            }
        }
        if self.offers.is_empty() || self.map.is_busy() {
            return;
        }
        self.offers.forward(env, members, effects, votes, &self.map);
        // Without a basis, the response would be a second copy of the whole map.
        let awaits_basis = self.map.serves_initial_sync() && !self.map.has_basis();
        if awaits_basis && self.receiving.is_busy()
            // Each request would draw a first chunk from a full link.
            || self.receiving.awaits_first_turn(env.now, &self.map)
            || !self.receiving.admits(env, Purpose::Requested)
        {
            return;
        }
        let timeout = self.receiving.timeout(self.repair.timing.timeout());
        let is_underway = |source, writer| {
            let mut across_link = self.receiving.sources.across_link_to(env, members, source);
            let datacenter = members.table.datacenter_of(source);
            self.receiving.is_fetching(&self.map, source, writer)
                // In these cases, the request would draw a second copy between the datacenters.
                || across_link.next().is_some()
                || self.imports.awaits(env, datacenter)
                || self.first_sync.postpones(datacenter)
        };
        if let Some(request) =
            (self.offers).poll_request(env, members, effects, timeout, is_underway)
            && let Some((to, Some(peer))) = members.locate(Receiver::Member(request.to))
        {
            for origin in self.offers.lacking() {
                self.map.activate(origin);
            }
            let frontiers = self.frontiers_for(request.is_retry);
            self.receiving
                .ask(env, effects, (to, peer), Purpose::Requested, frontiers);
        }
    }

    /// Schedules [`spread`](Self::spread) after a change that no message has caused.
    pub(in super::super) fn spread_soon(&self, env: &Env, effects: &mut Effects) {
        if !self.offers.is_empty() || self.receiving.has_arrival() {
            effects.flush_soon(env);
        }
    }

    /// The version vector entries for a request. The whole vector saves the round trip that a wrong
    /// guess costs, so it is sent if it is short or a guess may have failed.
    pub(in super::super) fn frontiers_for(&self, is_retry: bool) -> Vec<VectorItem> {
        let listed = self.map.abridged_len().unwrap_or_else(|| self.map.logs());
        if is_retry || listed < MAX_PULL_FRONTIERS {
            // A list that is too long for one request stands for the abridged or whole vector.
            let all = self.map.frontiers_after(None).take(MAX_PULL_FRONTIERS);
            return all.chain([VectorItem::Complete(None, None)]).collect();
        }
        let mut frontiers = self.sending.recent(&self.map, MAX_PULL_FRONTIERS);
        let lacking = self.offers.lacking();
        frontiers.extend(lacking.map(|it| VectorItem::Frontier(it, self.map.frontier(it))));
        frontiers
    }
}

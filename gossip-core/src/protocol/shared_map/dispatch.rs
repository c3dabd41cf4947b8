//! The entry points for messages and timers.

use super::machine::SharedMap;
use super::transfer::fetch::Delivery;
use super::transfer::sending::{FlowAction, Peer};
use crate::base::memory_budget::MemoryBudget;
use crate::context::{Effects, Env, Members, Timer};
use crate::model::membership::segment::Segment;
use crate::protocol::failure::votes::Votes;
use crate::wire::datagram::Datagram;
use crate::wire::message::{Message, OFFER_TREE};

/// A datagram from a peer that is authorised to send it.
pub(crate) struct Incoming<'a> {
    pub(crate) peer: Peer,
    pub(crate) datagram: &'a Datagram<'a>,
    /// The remaining memory budget of the datagram (rule T13).
    pub(crate) budget: &'a mut MemoryBudget,
    /// Whether a flow is about to deliver more of the same response.
    pub(crate) is_unfinished: bool,
}

impl SharedMap {
    /// Handles a map message, or the map's items in a SYN or a push. Ignores other messages.
    pub(crate) fn on_message(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        mut incoming: Incoming<'_>,
    ) -> FlowAction {
        let (peer, datagram) = (incoming.peer, incoming.datagram);
        self.receiving.on_heard(peer.origin);
        if !self.admit_message(members, effects, peer, datagram) {
            return FlowAction::Nothing;
        }
        // The timer follows only the values that the map holds, and one may arrive expired.
        self.map.tick(self.expiry_time(env, env.now));
        if matches!(datagram.message, Message::Push(head) if head.segment == Segment::ALL) {
            self.decline_import(env, members, effects, votes, peer.origin.id);
        }
        let mut action = FlowAction::Nothing;
        let items = datagram.items;
        match datagram.message {
            Message::Exchange(head) if head.is_syn() => {
                self.observe_digest(members, peer.origin, datagram);
                self.on_summary(env, effects, peer, head.mode, datagram.found.map, items);
            }
            Message::Push(head) if head.tree == OFFER_TREE => {
                self.on_offer(env, members, effects, votes, head.segment, &incoming);
            }
            Message::Push(head) => self.on_push(env, members, effects, votes, head, &mut incoming),
            Message::MapPull => action = self.on_pull(env, members, effects, peer, items),
            Message::MapChunk => {
                let delivery = datagram
                    .found
                    .flow
                    .map_or(Delivery::Window, |_| Delivery::Flow);
                action = self.on_chunk(env, members, effects, (peer, delivery), items);
            }
            Message::MapWant => self.on_want(env, members, effects, peer, items),
            Message::MapRuns => {
                self.on_batches(env, members, effects, votes, &mut incoming);
                action = FlowAction::Acknowledge;
            }
            _ => {}
        }
        if action == FlowAction::Acknowledge && datagram.found.flow.is_some() {
            self.announce_import(env, members, effects, votes, peer.origin);
        }
        self.spread(env, members, effects, votes);
        action
    }

    /// Handles one of the map's timers.
    pub(crate) fn on_timer(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        timer: Timer,
    ) {
        match timer {
            Timer::AdvertiseBatches => self.on_advertise_due(env, members, effects),
            Timer::Gap => self.on_gap_due(env, members, effects),
            Timer::PushCheck => self.uplink.on_check_due(env, members, effects),
            Timer::Repair => self.on_repair_due(env, members, effects),
            _ => debug_assert!(false, "the timer belongs to another component"),
        }
    }
}

//! The inputs of the broadcast channel: commands, messages and time.

mod log_changes;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use smallvec::SmallVec;

use super::ends::{END_ADVERTISEMENT_ROUNDS, advertise_ends};
use super::hand_over::{Confirmation, confirm};
use super::log_path::{delivered_from, marker_in};
use super::output::{item, transmit};
use super::repair::{Repair, response};
use super::sending::Sending;
use super::start::Uptime;
use super::stream::Stream;
use super::streams::{DELIVERY_PAUSE, Streams, delivery_quota, live_sender};
use super::uplink::Uplink;
use crate::api::command::CommandError;
use crate::base::codec;
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, Value};
use crate::base::origin::Origin;
use crate::base::time::Instant;
use crate::context::{BroadcastItem, Effects, Env, Members, Receiver, Timer};
use crate::model::member_log::broadcast::BroadcastNumber;
use crate::model::member_log::log::Log;
use crate::model::membership::segment::{Delegation, Segment};
use crate::model::membership::{Audience, MemberState};
use crate::protocol::dissemination::relay::{Payload, Relay};
use crate::protocol::dissemination::trees::{bridge_delegations, remote_delegations};
use crate::protocol::failure::votes::Votes;
use crate::protocol::local::broadcast::{Broadcast, Broadcasts};
use crate::protocol::local::departure::Holding;
use crate::wire::broadcast::{BroadcastHead, Numbered, Parts, StreamEnd, read_content};
use crate::wire::message::PushHead;

/// What the failure detector knows about the network.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Network<'a> {
    pub(crate) votes: &'a Votes,
    /// Whether datagrams are being lost.
    pub(crate) is_lossy: bool,
}

/// The broadcast channel. See the [module](super).
#[derive(Debug, Default)]
pub(crate) struct Channel {
    streams: Streams,
    /// For each member without a stream, when the broadcasts delivered from its log have expired at
    /// the latest. Their own expiry times depend on two wall clocks, which may differ or be set.
    logged_expiries: BTreeMap<NodeId, Instant>,
    sending: Sending,
    uplink: Uplink,
    repair: Repair,
    confirmation: Confirmation,
    relay: Relay<BroadcastItem>,
    /// When to continue a delivery that ran out of quota.
    next_delivery: Option<Instant>,
}

fn encode_content(name: &str, payload: &[u8]) -> Vec<u8> {
    let mut content = Vec::new();
    codec::append(&mut content, &name);
    content.extend_from_slice(payload);
    content
}

/// Sending.
impl Channel {
    /// Sends a broadcast over the channel, under the next number of `numbering`.
    ///
    /// # Errors
    /// [`CommandError`] if it is too large, exceeds the rate limit or could not be delivered.
    pub(crate) fn send(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        numbering: &mut Broadcasts,
        name: &Key,
        payload: &Value,
    ) -> Result<(), CommandError> {
        Broadcasts::check_size(env, name, payload)?;
        let content = encode_content(name.as_str(), payload.as_bytes());
        self.uplink.check(env)?;
        self.sending.charge(env, &content)?;
        self.uplink.on_send(env, self.streams.of_member(env.own_id));
        let id = numbering.take_number(env);
        self.retain_own(env, effects, id, &content);
        self.confirmation.on_sent(id.number);
        if env.is_eager() {
            self.sending.schedule_push(env, id.number);
            let origin = Origin {
                id: env.own_id,
                generation: id.incarnation_start,
            };
            self.repair.schedule_advertisement(env, origin);
        }
        // The first marker precedes every later broadcast in the log, so that those wait for the
        // ones on the channel.
        if !self.sending.has_marker()
            && let Some(stream) = self.streams.of_member(env.own_id)
        {
            self.sending.publish_marker(env, members, effects, stream);
        }
        effects.is_channel_in_use = true;
        self.set_timer(env, effects);
        Ok(())
    }

    /// Retains a broadcast that this node has written to its log, so that its marker covers both
    /// paths.
    pub(crate) fn on_own_logged(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        id: BroadcastNumber,
        name: &Key,
        payload: &Value,
    ) {
        self.retain_own(
            env,
            effects,
            id,
            &encode_content(name.as_str(), payload.as_bytes()),
        );
    }

    fn retain_own(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        id: BroadcastNumber,
        content: &[u8],
    ) {
        let origin = Origin {
            id: env.own_id,
            generation: id.incarnation_start,
        };
        if self.streams.get(origin).is_none() {
            self.streams.open(env, origin, 0);
        }
        let expires = env.now + env.config.broadcast_ttl;
        let append = |stream: &mut Stream| stream.append(id.number, content, expires);
        self.streams.change(origin, append);
        self.streams.enforce_budget(env, effects);
    }

    /// Brings this node's marker up to date, if it has one. Returns whether it changed.
    pub(crate) fn update_marker(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
    ) -> bool {
        self.sending.has_marker()
            && (self.streams.of_member(env.own_id))
                .is_some_and(|stream| self.sending.publish_marker(env, members, effects, stream))
    }

    /// Whether some of this node's broadcasts have yet to be pushed.
    pub(crate) const fn is_pushing(&self) -> bool {
        self.sending.deadline().is_some()
    }

    /// Pushes this node's new broadcasts, if that is due (rule B9).
    fn push(&mut self, env: &Env, members: &Members, effects: &mut Effects, network: Network<'_>) {
        let stream = self.streams.of_member(env.own_id);
        let Some(due) = stream.and_then(|stream| self.sending.poll_push(env, stream)) else {
            return;
        };
        let is_single_tree = due.is_in_series && !network.is_lossy;
        for (tree, bridge) in remote_delegations(env, members, effects, Audience::Channel) {
            // Each bridge still gets a copy, because repair between datacenters is slow.
            let tree = if is_single_tree { 0 } else { tree };
            BroadcastItem::send(effects, tree, [bridge], &due.items);
        }
        for tree in (0..env.config.push_trees).filter(|tree| *tree == 0 || !is_single_tree) {
            let segment = Segment::ALL;
            if let Some(to) = self.uplink.delegate(env, members, effects) {
                BroadcastItem::send(effects, tree, [Delegation { to, segment }], &due.items);
            } else {
                let items = due.items.iter().cloned();
                self.relay.add(env.now, tree, segment, items);
            }
        }
        self.forward(env, members, effects, network.votes);
    }

    /// Forwards all queued broadcasts down their trees.
    pub(crate) fn forward(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
    ) {
        self.relay.forward(env, members, effects, votes);
    }
}

/// Handing over.
impl Channel {
    /// What a hand-over has to wait for, if anything.
    pub(crate) fn unconfirmed(&self, env: &Env) -> Option<Holding<'static>> {
        (self.confirmation).unconfirmed(self.streams.of_member(env.own_id)?)
    }

    /// Asks some members to confirm this node's broadcasts, unless one has.
    pub(crate) fn request_confirmations(
        &self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
    ) {
        if let Some(own) = self.streams.of_member(env.own_id) {
            self.confirmation.request(env, members, effects, own);
        }
    }

    /// Handles a staying member's message. Returns whether it confirms more of this node's
    /// broadcasts.
    pub(crate) fn on_confirmation(
        &mut self,
        env: &Env,
        head: BroadcastHead,
        parts: Parts<'_>,
    ) -> bool {
        let own = self.streams.of_member(env.own_id);
        let own = own.filter(|_| !matches!(head, BroadcastHead::Push(_)));
        own.is_some_and(|own| self.confirmation.on_message(env, own, head, parts))
    }
}

/// Receiving.
impl Channel {
    /// Answers a request that the trust rule has allowed.
    pub(crate) fn on_request(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        (to, requester): (Receiver, NodeId),
        parts: Parts<'_>,
    ) {
        if confirm(effects, &self.streams, (to, requester), parts) {
            return;
        }
        let own_position = { parts }.find_map(|part| match part {
            Numbered::Want { origin, after, .. } if origin.id == env.own_id => Some(after),
            _ => None,
        });
        let serves_own = own_position
            .is_some_and(|position| self.uplink.admit_request(env, requester, position));
        let admitted = parts.filter(|part| match part {
            Numbered::Want { origin, .. } => serves_own || origin.id != env.own_id,
            _ => true,
        });
        let items = response(&self.streams, admitted);
        for item in items.iter() {
            if let BroadcastItem::Event { origin, number, .. } = *item
                && origin.id == env.own_id
            {
                self.uplink.on_repaired(env, requester, number);
            }
        }
        transmit(effects, to, BroadcastHead::Response, items);
    }

    /// Records the position in this node's stream that a member's advertisement shows, if any.
    fn note_position(&mut self, env: &Env, source: NodeId, parts: Parts<'_>) {
        let Some(own) = self.streams.of_member(env.own_id) else {
            return;
        };
        let positions = parts.filter_map(|part| match part {
            Numbered::Position { origin, number } | Numbered::Event { origin, number, .. } => {
                let is_own = origin.id == env.own_id && origin.generation == own.incarnation_start;
                is_own.then_some(number)
            }
            Numbered::Want { .. } | Numbered::End { .. } => None,
        });
        if let Some(position) = positions.max() {
            self.uplink.on_report(env, own, source, position);
        }
    }

    /// Handles any message but a request. `logged` is the state of the log path.
    pub(crate) fn on_message(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        logged: &Broadcasts,
        (source, head, parts): (NodeId, BroadcastHead, Parts<'_>),
    ) {
        let mut senders = SmallVec::<Origin, 4>::new();
        let mut forwarded = Vec::new();
        for part in parts {
            match part {
                Numbered::Position { origin, number } => {
                    if self.admit(env, members, logged, origin) {
                        (self.streams).change(origin, |stream| stream.on_advertised(number));
                        if !senders.contains(&origin) {
                            senders.push(origin);
                        }
                    }
                }
                Numbered::End { origin, end } => {
                    if self.on_end(env, members, effects, origin, &end)
                        && !senders.contains(&origin)
                    {
                        senders.push(origin);
                    }
                }
                Numbered::Event {
                    origin,
                    number,
                    left,
                    content,
                } if origin.id != env.own_id && self.streams.get(origin).is_some() => {
                    self.streams.change(origin, |stream| {
                        if stream.insert(number, content, env.now + left) {
                            stream.on_activity(env.now);
                        } else {
                            stream.on_duplicate(number, env.now + left);
                        }
                        if source == origin.id {
                            stream.on_senders_copy(Uptime::of(env), number, env.now + left);
                        }
                        // An earlier process may have sent it in its log.
                        if !stream.is_superseded {
                            effects.is_channel_in_use = true;
                        }
                        if let BroadcastHead::Push(push) = head
                            && let Some(held) = stream.mark_forwarded(number, push.tree)
                        {
                            forwarded.push((origin.id, item(origin, number, held)));
                        }
                    });
                }
                Numbered::Event { .. } | Numbered::Want { .. } => {}
            }
        }
        match head {
            BroadcastHead::Push(push) => self.relay(env, members, effects, votes, push, forwarded),
            BroadcastHead::Response => self.repair.on_response(env, source),
            BroadcastHead::Advertisement => self.note_position(env, source, parts),
            BroadcastHead::Request => {}
        }
        let mut quota = self.quota(env);
        for origin in senders {
            let position = |streams: &Streams| streams.get(origin).map(Stream::position);
            let before = position(&self.streams);
            self.streams.deliver(env, effects, origin, &mut quota);
            if position(&self.streams) != before || quota == 0 {
                self.repair.schedule_advertisement(env, origin);
                if head == BroadcastHead::Response {
                    self.repair.on_progress(origin);
                }
            }
            self.request_if_behind(env, origin, source);
        }
        self.finish_input(env, effects, quota);
    }

    /// Postpones the requests for the streams in a response, because a flow is delivering its rest.
    #[cfg(feature = "map")]
    pub(crate) fn await_rest(&mut self, env: &Env, parts: Parts<'_>) {
        for part in parts {
            if let Numbered::Position { origin, .. } = part {
                self.repair.await_rest(env, origin);
            }
        }
    }

    /// Applies a peer's report of a stream's end (rule B17). Returns whether the stream is open.
    fn on_end(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        origin: Origin,
        end: &StreamEnd,
    ) -> bool {
        let sender = members.table.get(origin.id);
        let Some(sender) =
            sender.filter(|it| it.id() != env.own_id && it.state() != MemberState::Removed)
        else {
            return false;
        };
        let predates_start = end.idle > env.uptime();
        let marker = marker_in(env, sender.log());
        let is_unknown = self.streams.get(origin).is_none();
        if is_unknown {
            let is_earlier = origin.generation < marker.incarnation_start;
            let is_over = predates_start && end.expired == end.last;
            if !is_earlier || is_over || !self.streams.open_superseded(env, effects, origin, 0) {
                return false;
            }
        }
        self.streams.change(origin, |stream| {
            if live_sender(members, origin.id, stream).is_some() {
                return stream.on_advertised(end.last);
            }
            // The marker with this process's TTL is gone. Of two estimates, the shorter one makes
            // broadcasts seem younger, and so loses none.
            let successors_ttl = Duration::from_millis(marker.ttl_millis.into());
            let ttl = end.left.saturating_add(end.idle).min(successors_ttl);
            stream.start.on_estimated_ttl(ttl);
            if predates_start && (is_unknown || stream.has_backlog()) {
                stream.mark_backlog(end.last);
            }
            if stream.on_end(env.now, end) && !predates_start {
                stream.advertisements_due = END_ADVERTISEMENT_ROUNDS;
            }
        });
        true
    }

    /// Whether `origin` is a known process of another member. Opens the stream of a current one if
    /// its first broadcast has overtaken its marker.
    fn admit(&mut self, env: &Env, members: &Members, logged: &Broadcasts, origin: Origin) -> bool {
        if origin.id == env.own_id {
            return false;
        }
        if self.streams.get(origin).is_some() {
            return true;
        }
        if self.streams.of_member(origin.id).is_some() {
            return false;
        }
        let record = members.table.get(origin.id).filter(|record| {
            record.state() != MemberState::Removed && record.log().generation() == origin.generation
        });
        if let Some(record) = record {
            self.open(env, logged, origin, record.log());
        }
        record.is_some()
    }

    /// Opens a stream after the broadcasts that were delivered from `log`.
    fn open(&mut self, env: &Env, logged: &Broadcasts, origin: Origin, log: &Log) {
        self.streams
            .open(env, origin, delivered_from(logged, origin, log));
    }

    /// Forwards pushed broadcasts to the id range that this node is responsible for.
    fn relay(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        head: PushHead,
        items: Vec<(NodeId, BroadcastItem)>,
    ) {
        for run in items.chunk_by(|one, other| one.0 == other.0) {
            let Some((sender, _)) = run.first() else {
                continue;
            };
            let bridges = bridge_delegations(
                env,
                members,
                effects,
                Audience::Channel,
                votes,
                *sender,
                head.tree,
            );
            if !bridges.is_empty() {
                let run: Vec<_> = run.iter().map(|(_, item)| item.clone()).collect();
                BroadcastItem::send(effects, head.tree, bridges, &run);
            }
        }
        let live = members.table.overlay(Audience::Channel).local(env.own_id);
        if !items.is_empty() && !head.segment.is_empty_but_for(env.own_id, live) {
            let items = items.into_iter().map(|(_, item)| item);
            self.relay.hold(env, members, effects, votes, head, items);
            self.relay.forward_when_due(env, members, effects, votes);
        }
    }

    /// Drops a member's streams. Call it before the removal is reported to the application.
    pub(crate) fn on_removed(&mut self, env: &Env, effects: &mut Effects, id: NodeId) {
        self.logged_expiries.remove(&id);
        self.streams.on_removed(env, effects, id);
    }

    fn request_if_behind(&mut self, env: &Env, origin: Origin, source: NodeId) {
        if self.streams.get(origin).is_some_and(Stream::is_behind) {
            self.repair.schedule_request(env, origin, source);
        }
    }

    /// The number of events that this input may deliver: none during a pause.
    fn quota(&self, env: &Env) -> usize {
        self.next_delivery.map_or(delivery_quota(env), |_| 0)
    }

    /// Restores the memory bound and sets the timer. `quota` is what the input has left of it.
    fn finish_input(&mut self, env: &Env, effects: &mut Effects, quota: usize) {
        if quota == 0 {
            let at = env.now + DELIVERY_PAUSE;
            self.next_delivery.get_or_insert(at);
        }
        self.streams.enforce_budget(env, effects);
        self.set_timer(env, effects);
    }
}

/// Time and views.
impl Channel {
    /// Expires broadcasts, and gives up the gaps that can no longer be repaired.
    pub(crate) fn on_round(&mut self, env: &Env, members: &mut Members, effects: &mut Effects) {
        // This comes first, so that what it calls expired has been for a round, on every node.
        let ended_absence = members.table.take_ended_absence();
        advertise_ends(env, members, effects, &mut self.streams, ended_absence);
        if self.streams.expire(env, members) {
            let mut quota = self.quota(env);
            self.streams.deliver_all(env, effects, &mut quota);
            self.finish_input(env, effects, quota);
        }
    }

    /// Runs the pushes, deliveries, requests and advertisements that are due.
    pub(crate) fn on_due(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        network: Network<'_>,
    ) {
        self.push(env, members, effects, network);
        let mut quota = delivery_quota(env);
        if let Some(own) = self.streams.of_member(env.own_id) {
            self.uplink.review(env, members, effects, own);
        }
        if self.next_delivery.take_if(|at| *at <= env.now).is_some() {
            self.streams.deliver_all(env, effects, &mut quota);
        }
        if (self.repair).request(env, members, effects, &mut self.streams) {
            self.streams.deliver_all(env, effects, &mut quota);
        }
        (self.repair).advertise(env, members, effects, &self.streams, network.is_lossy);
        self.finish_input(env, effects, quota);
    }

    fn set_timer(&self, env: &Env, effects: &mut Effects) {
        let deadlines = [
            self.sending.deadline(),
            self.uplink.deadline(),
            self.repair.deadline(env.now),
            self.next_delivery,
        ];
        // An earlier deadline stays, or a steady flow of inputs would postpone overdue requests.
        if let Some(next) = deadlines.into_iter().flatten().min() {
            let next = next.max(env.next_instant());
            effects.timers.advance(Timer::Broadcasts, next);
        }
    }

    /// The memory of all retained broadcasts.
    pub(crate) const fn bytes(&self) -> usize {
        self.streams.bytes()
    }

    /// The retained broadcasts of a member, in order.
    pub(crate) fn retained(&self, id: NodeId) -> impl Iterator<Item = Broadcast<'_>> {
        let stream = self.streams.of_member(id).into_iter();
        stream.flat_map(|stream| {
            stream.after(0).filter_map(|(number, held)| {
                let (name, payload) = read_content(&held.content)?;
                Some(Broadcast {
                    incarnation_start: stream.incarnation_start,
                    number,
                    name,
                    payload,
                })
            })
        })
    }
}

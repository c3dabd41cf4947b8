//! Outgoing direct messages: limits, deadlines, pacing and outcomes.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use rand_core::Rng;

use super::channel::{Channel, Step};
use super::inbox::Inbox;
use super::output::transmit;
use super::shares::Shares;
use crate::api::command::{CommandError, check_timeout};
use crate::api::event::Event;
use crate::api::message::{MAX_PENDING_MESSAGES, MessageId, SendFailure};
use crate::base::capability::Capability;
use crate::base::identity::{Generation, NodeId};
use crate::base::key_value::{Key, Value};
use crate::base::logging::log;
use crate::base::time::Instant;
use crate::context::{Effects, Env, Members, Receiver, Timer, count};
use crate::model::member_log::attribute::{Declared, STATUS};
use crate::model::membership::{MemberState, Record};
use crate::protocol::capabilities;
use crate::protocol::path_mtu::PathMtu;
use crate::wire::direct::DirectHead;
use crate::wire::frame::MAX_FRAME_OVERHEAD_BYTES;

/// The maximum number of datagrams per [`MESSAGE_BURST_PERIOD`], to all members together. A larger
/// burst of full datagrams would overflow a default socket buffer.
const MAX_MESSAGE_BURST: usize = 32;
const MESSAGE_BURST_PERIOD: Duration = Duration::from_millis(1);

/// How long a best-effort message waits for a session and its turn before it is dropped.
const BEST_EFFORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum bytes of a `Data` datagram besides its topic and payload: the frame, the sender, two
/// kinds, the session, the number, a flag and the topic's length.
const DATA_OVERHEAD_BYTES: usize = MAX_FRAME_OVERHEAD_BYTES + 16 + 2 + 8 + 10 + 1 + 2;

/// The parameters of a send command.
pub(crate) struct NewMessage {
    pub(crate) to: NodeId,
    pub(crate) topic: Key,
    pub(crate) payload: Value,
    /// The id and timeout of an acknowledged message.
    pub(crate) ack: Option<(MessageId, Duration)>,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Sender {
    /// The number of messages accepted or refused so far. It exceeds every message number used.
    next_serial: u64,
    pending: BTreeMap<u64, Pending>,
    shares: Shares,
    /// The deadline and serial number of each pending message.
    deadlines: BTreeSet<(Instant, u64)>,
    channels: BTreeMap<NodeId, Channel>,
    schedule: Schedule,
    outcomes: VecDeque<(MessageId, NodeId, Result<(), SendFailure>)>,
    /// The messages whose outcome goes to `claimed_outcomes` instead of becoming an event.
    claimed: BTreeSet<MessageId>,
    claimed_outcomes: Vec<(MessageId, Result<(), SendFailure>)>,
    /// Whether unclaimed outcomes are discarded, because nothing polls them.
    is_closed: bool,
    /// The datagrams that may still be sent before `refills_at`.
    budget: usize,
    refills_at: Instant,
}

#[derive(Debug)]
struct Pending {
    to: NodeId,
    topic: Key,
    payload: Value,
    /// `None` for a best-effort message.
    id: Option<MessageId>,
    deadline: Instant,
    /// Its number, while it is in flight.
    number: Option<u64>,
    refusals: u32,
}

impl Pending {
    /// The failure at its deadline. Only a message that is not in flight is known to be undelivered.
    const fn timeout_failure(&self) -> SendFailure {
        match (self.number, self.refusals) {
            (None, 1..) => SendFailure::Overloaded,
            _ => SendFailure::TimedOut,
        }
    }
}

/// When each channel has to be polled next.
#[derive(Debug, Default)]
struct Schedule {
    by_time: BTreeSet<(Instant, NodeId)>,
    by_member: BTreeMap<NodeId, Instant>,
}

impl Schedule {
    /// Schedules a channel, unless it is scheduled earlier.
    fn advance(&mut self, id: NodeId, at: Instant) {
        if self.by_member.get(&id).is_none_or(|set| at < *set) {
            self.remove(id);
            self.by_member.insert(id, at);
            self.by_time.insert((at, id));
        }
    }

    fn remove(&mut self, id: NodeId) {
        if let Some(at) = self.by_member.remove(&id) {
            self.by_time.remove(&(at, id));
        }
    }
}

impl Sender {
    /// Accepts a message, and sends it if the window and the pacing allow.
    ///
    /// # Errors
    /// [`CommandError`] if the message is too large, the member cannot receive it, or too many are
    /// pending.
    pub(crate) fn send(
        &mut self,
        env: &Env,
        members: &Members,
        path_mtu: &PathMtu,
        effects: &mut Effects,
        inbox: &mut Inbox,
        message: NewMessage,
    ) -> Result<(), CommandError> {
        let NewMessage {
            to,
            topic,
            payload,
            ack,
        } = message;
        env.check_datagram_size(Some(&topic), &payload)?;
        if let Some((_, timeout)) = ack {
            check_timeout(timeout)?;
        }
        let generation = check_receiver(members, to)?;
        let is_local = to == env.own_id;
        let used = self.pending.len().saturating_add(self.outcomes.len());
        let free = (2 * MAX_PENDING_MESSAGES).saturating_sub(used);
        if !self.shares.admits(to, &topic, free) || (is_local && !inbox.has_capacity(&topic)) {
            return Err(CommandError::TooManyMessages);
        }
        count(&mut effects.metrics.messages_sent);
        let id = ack.map(|(id, _)| id);
        if is_local {
            inbox.deliver(effects, to, topic, payload);
            self.record_outcome(id, to, Ok(()));
            return Ok(());
        }
        self.review_one(members, effects, to);
        let serial = self.next_serial;
        self.next_serial = serial.saturating_add(1);
        let timeout = ack.map_or(BEST_EFFORT_TIMEOUT, |(_, it)| it);
        let deadline = env.now + timeout;
        self.shares.add(to, &topic);
        let pending = Pending {
            to,
            topic,
            payload,
            id,
            deadline,
            number: None,
            refusals: 0,
        };
        self.pending.insert(serial, pending);
        self.deadlines.insert((deadline, serial));
        let channel = self.channels.entry(to);
        let channel = channel.or_insert_with(|| Channel::new(generation, serial));
        channel.push(serial);
        self.schedule.advance(to, env.now);
        self.on_due(env, members, path_mtu, effects);
        Ok(())
    }

    /// Handles a member's `Accept`, `Receipt`, `Busy` or `Reset`.
    pub(super) fn on_response(
        &mut self,
        env: &Env,
        members: &Members,
        path_mtu: &PathMtu,
        effects: &mut Effects,
        from: NodeId,
        head: DirectHead,
    ) {
        let Some(channel) = self.channels.get_mut(&from) else {
            return;
        };
        match head {
            DirectHead::Accept { nonce, session } => channel.on_accept(env.now, nonce, session),
            DirectHead::Receipt { session, number } => {
                if let Some(serial) = channel.on_decision(env.now, session, number)
                    && let Some(message) = self.pending.get(&serial)
                {
                    channel.resume(env.now, &message.topic);
                    self.finish(effects, serial, Ok(()));
                }
            }
            DirectHead::Busy { session, number } => {
                if let Some(serial) = channel.on_decision(env.now, session, number)
                    && let Some(message) = self.pending.get_mut(&serial)
                {
                    channel.park(env.now, &message.topic, number, message.refusals);
                    message.number = None;
                    message.refusals = message.refusals.saturating_add(1);
                    // The retry uses a further number, which a later channel must not reuse.
                    self.next_serial = self.next_serial.saturating_add(1);
                }
            }
            DirectHead::Reset { session } => {
                for serial in channel.on_reset(session) {
                    self.finish(effects, serial, Err(SendFailure::MemberRestarted));
                }
            }
            DirectHead::Open { .. } | DirectHead::Data { .. } => return,
        }
        self.schedule.advance(from, env.now);
        self.on_due(env, members, path_mtu, effects);
    }

    /// Fails the messages that have timed out, sends what is due, and sets the timer.
    pub(crate) fn on_due(
        &mut self,
        env: &Env,
        members: &Members,
        path_mtu: &PathMtu,
        effects: &mut Effects,
    ) {
        let now = env.now;
        while let Some(&(_, serial)) = self.deadlines.first().filter(|(at, _)| *at <= now) {
            let failure = self
                .pending
                .get(&serial)
                .map_or(SendFailure::TimedOut, Pending::timeout_failure);
            // Its place in the window is free now.
            if let Some(to) = self.finish(effects, serial, Err(failure)) {
                self.schedule.advance(to, now);
            }
        }
        if self.refills_at <= now {
            // Leave room in the outbox for heartbeats.
            let share = usize::from(env.config.outbox).div_ceil(2);
            let burst = env.lateness.scale(MAX_MESSAGE_BURST, MESSAGE_BURST_PERIOD);
            self.budget = burst.min(share);
            self.refills_at = now + MESSAGE_BURST_PERIOD;
        }
        while self.budget > 0
            && let Some(&(_, to)) = self.schedule.by_time.first().filter(|(at, _)| *at <= now)
        {
            self.schedule.remove(to);
            let address = members.table.get(to).and_then(Record::address);
            let mtu = address.map_or(usize::MAX, |address| path_mtu.limits(env, address).max);
            self.serve(env, effects, to, mtu);
        }
        self.set_timer(effects);
    }

    fn set_timer(&self, effects: &mut Effects) {
        let send = self
            .schedule
            .by_time
            .first()
            .map(|(at, _)| match self.budget {
                0 => self.refills_at.max(*at),
                _ => *at,
            });
        let deadline = self.deadlines.first().map(|(at, _)| *at);
        let next = deadline.map(|deadline| send.map_or(deadline, |send| send.min(deadline)));
        effects.timers.set(Timer::Message, next);
    }

    /// Sends a channel's due datagrams within the budget, and reschedules it.
    fn serve(&mut self, env: &Env, effects: &mut Effects, to: NodeId, mtu: usize) {
        while self.budget > 0
            && let Some(channel) = self.channels.get_mut(&to)
            && let Some(step) = channel.poll(env.now, || effects.rng.next_u32().to_le_bytes())
        {
            self.budget = self.budget.saturating_sub(1);
            self.emit_step(effects, to, step, mtu);
        }
        if let Some(due) = self.channels.get(&to).and_then(|it| it.due(env.now)) {
            // A channel that has used up the budget goes behind those that are waiting.
            self.schedule.advance(to, due.max(env.next_instant()));
        }
    }

    fn emit_step(&mut self, effects: &mut Effects, to: NodeId, step: Step, mtu: usize) {
        let to = Receiver::Member(to);
        match step {
            Step::Open { nonce } => {
                let padding = [0; 8];
                transmit(effects, to, DirectHead::Open { nonce, padding }, None);
            }
            Step::Data {
                session,
                number,
                serial,
                is_first,
            } => {
                let Some(message) = self.pending.get_mut(&serial) else {
                    return debug_assert!(false, "a channel holds only pending messages");
                };
                message.number = Some(number);
                let size = message
                    .topic
                    .as_str()
                    .len()
                    .saturating_add(message.payload.as_bytes().len());
                if size > mtu.saturating_sub(DATA_OVERHEAD_BYTES) {
                    self.finish(effects, serial, Err(SendFailure::PathMtuExceeded));
                    return;
                }
                let wants_receipt = message.id.is_some();
                let head = DirectHead::Data {
                    session,
                    number,
                    wants_receipt,
                };
                let content = (message.topic.clone(), message.payload.clone());
                transmit(effects, to, head, Some(content));
                if !is_first {
                    count(&mut effects.metrics.messages_retransmitted);
                    log!(trace, effects.logger, "message", "retransmitted a message",
                        peer = %message.to, number = number);
                }
                if !wants_receipt {
                    self.finish(effects, serial, Ok(()));
                }
            }
        }
    }

    /// Removes a pending message and records its outcome. Returns its receiver.
    fn finish(
        &mut self,
        effects: &mut Effects,
        serial: u64,
        outcome: Result<(), SendFailure>,
    ) -> Option<NodeId> {
        let message = self.pending.remove(&serial)?;
        self.shares.remove(message.to, &message.topic);
        self.deadlines.remove(&(message.deadline, serial));
        if let Some(channel) = self.channels.get_mut(&message.to) {
            channel.remove(&message.topic, serial, message.number);
        }
        if let Err(reason) = outcome {
            log!(debug, effects.logger, "message", "a message failed" as reported,
                peer = %message.to, reason = ?reason);
            count(&mut effects.metrics.messages_failed);
        }
        self.record_outcome(message.id, message.to, outcome);
        Some(message.to)
    }

    /// Fails the messages to all members that are down, have left or have restarted.
    pub(crate) fn review(&mut self, members: &Members, effects: &mut Effects) {
        for id in self.channels.keys().copied().collect::<Vec<_>>() {
            self.review_one(members, effects, id);
        }
    }

    /// As [`Sender::review`], for one member.
    pub(crate) fn review_one(&mut self, members: &Members, effects: &mut Effects, id: NodeId) {
        let Some(channel) = self.channels.get(&id) else {
            return;
        };
        let failure = match members.table.get(id).map(reachable_generation) {
            None => SendFailure::MemberDown,
            Some(Err(failure)) => failure,
            Some(Ok(generation)) if generation == channel.generation => return,
            Some(Ok(_)) => SendFailure::MemberRestarted,
        };
        self.close(effects, id, failure);
    }

    /// Whether any message has yet to be sent or confirmed.
    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Fails all messages, because this node is leaving.
    pub(crate) fn end(&mut self, effects: &mut Effects) {
        while let Some(id) = self.channels.keys().next().copied() {
            self.close(effects, id, SendFailure::Left);
        }
    }

    fn close(&mut self, effects: &mut Effects, id: NodeId, failure: SendFailure) {
        self.schedule.remove(id);
        if let Some(channel) = self.channels.remove(&id) {
            for serial in channel.serials() {
                self.finish(effects, serial, Err(failure));
            }
        }
        self.set_timer(effects);
    }

    fn record_outcome(
        &mut self,
        id: Option<MessageId>,
        to: NodeId,
        outcome: Result<(), SendFailure>,
    ) {
        match id {
            Some(id) if self.claimed.remove(&id) => self.claimed_outcomes.push((id, outcome)),
            Some(id) if !self.is_closed => self.outcomes.push_back((id, to, outcome)),
            _ => {}
        }
    }

    /// Reserves a message's outcome for [`Sender::poll_claimed`].
    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn claim(&mut self, id: MessageId) {
        self.claimed.insert(id);
    }

    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn unclaim(&mut self, id: MessageId) {
        self.claimed.remove(&id);
    }

    #[cfg(feature = "unstable-hosting")]
    pub(crate) const fn has_claimed(&self) -> bool {
        !self.claimed_outcomes.is_empty()
    }

    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn poll_claimed(&mut self) -> Option<(MessageId, Result<(), SendFailure>)> {
        self.claimed_outcomes.pop()
    }

    pub(crate) fn poll_outcome(&mut self) -> Option<Event> {
        let (message, to, outcome) = self.outcomes.pop_front()?;
        Some(match outcome {
            Ok(()) => Event::MessageDelivered { message, to },
            Err(reason) => Event::MessageFailed {
                message,
                to,
                reason,
            },
        })
    }

    /// The number of outcomes that wait to become events.
    pub(crate) fn unpolled(&self) -> usize {
        self.outcomes.len()
    }

    pub(crate) fn close_events(&mut self) {
        self.is_closed = true;
        self.outcomes.clear();
    }

    /// Forgets the channels that have neither messages nor a usable session.
    pub(super) fn expire_channels(&mut self, env: &Env) {
        self.channels.retain(|id, channel| {
            let is_idle = channel.is_idle(env.now);
            if is_idle {
                self.schedule.remove(*id);
            }
            !is_idle
        });
        self.outcomes.shrink_to_fit();
    }
}

/// Checks that a member can receive messages, and returns its generation.
fn check_receiver(members: &Members, id: NodeId) -> Result<Generation, CommandError> {
    let record = members.table.get(id);
    let record = record.filter(|record| record.state() != MemberState::Removed);
    let record = record.ok_or(CommandError::UnknownMember(id))?;
    let generation = reachable_generation(record).ok();
    // The capabilities precede the status in a log, so they are unknown while that is missing.
    let generation = generation.filter(|_| record.log().get(STATUS).is_some());
    let generation = generation.ok_or(CommandError::MemberNotUp(id))?;
    capabilities::require(Capability::Messages, [record])?;
    Ok(generation)
}

/// A member's generation, unless it is down or has left.
fn reachable_generation(record: &Record) -> Result<Generation, SendFailure> {
    match (record.state(), record.declared()) {
        (MemberState::Left, _) | (_, Declared::Leaving | Declared::Left) => {
            Err(SendFailure::MemberLeft)
        }
        (MemberState::Down | MemberState::Removed, _) => Err(SendFailure::MemberDown),
        (MemberState::Live, _) => Ok(record.log().generation()),
    }
}

//! The streams of all senders: their shared memory budget, and delivery to the application.
//!
//! # Invariants
//!
//! - There is at most one stream per member.
//! - `bytes` is the sum over all streams, and is within `Config::broadcast_buffer` between inputs.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::stream::{Delivery, Stream};
use crate::api::event::Event;
use crate::base::bounded::Bounded;
use crate::base::identity::{Generation, NodeId};
use crate::base::key_value::{Key, Value};
use crate::base::origin::Origin;
use crate::context::{Effects, Env, Members, count};
use crate::model::membership::MemberState;
use crate::wire::broadcast::read_content;

/// The maximum number of ended streams whose position is remembered.
const MAX_CLOSED_STREAMS: usize = 32;

/// The maximum number of events that one input delivers.
const MAX_DELIVERIES_PER_INPUT: usize = 256;

/// A stream under pressure gives up at least this fraction, so that the search for the largest one
/// is rare.
const EVICTION_DIVISOR: usize = 16;

/// All streams, this node's own included. See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Streams {
    streams: BTreeMap<NodeId, Stream>,
    bytes: usize,
    closed: Bounded<Closed, MAX_CLOSED_STREAMS>,
}

/// A stream that has ended. It returns with a removed sender, or if an earlier log of its sender
/// displaced it after clocks were set back (rule B3).
#[derive(Debug)]
struct Closed {
    origin: Origin,
    position: u64,
    /// Whether the sender was removed, so that its unexpired broadcasts are delivered again (rule
    /// B4).
    was_removed: bool,
}

/// The limit on the memory of all streams.
pub(super) fn buffer_bytes(env: &Env) -> usize {
    usize::try_from(env.config.broadcast_buffer).unwrap_or(usize::MAX)
}

/// The number of events that one input may deliver. Closing a gap can release thousands, which
/// would overflow the event queue.
pub(super) fn delivery_quota(env: &Env) -> usize {
    let share = usize::from(env.config.event_queue).div_euclid(4);
    share.min(MAX_DELIVERIES_PER_INPUT)
}

impl Streams {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn of_member(&self, id: NodeId) -> Option<&Stream> {
        self.streams.get(&id)
    }

    /// The stream of a sender's process.
    pub(super) fn get(&self, origin: Origin) -> Option<&Stream> {
        let stream = self.of_member(origin.id);
        stream.filter(|stream| stream.incarnation_start == origin.generation)
    }

    /// Changes a member's stream, if it has one.
    pub(super) fn change<R>(
        &mut self,
        id: NodeId,
        change: impl FnOnce(&mut Stream) -> R,
    ) -> Option<R> {
        let stream = self.streams.get_mut(&id)?;
        let others = self.bytes.saturating_sub(stream.bytes());
        let result = change(stream);
        self.bytes = others.saturating_add(stream.bytes());
        Some(result)
    }

    /// Creates a stream whose broadcasts up to `position` have been dealt with.
    pub(super) fn open(&mut self, env: &Env, origin: Origin, position: u64) {
        let closed = self.closed.take_first(|closed| closed.origin == origin);
        let (position, backlog) = match closed {
            Some(closed) if closed.was_removed => (position, closed.position),
            Some(closed) => (position.max(closed.position), 0),
            None => (position, 0),
        };
        let mut stream = Stream::new(env.now, origin.generation, position);
        stream.mark_backlog(backlog);
        let replaced = self.streams.insert(origin.id, stream);
        debug_assert!(replaced.is_none(), "a stream is closed before the next");
    }

    /// Ends a member's stream unless it belongs to the process `current`.
    pub(super) fn close_unless(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        id: NodeId,
        current: Generation,
    ) {
        if self
            .of_member(id)
            .is_some_and(|stream| stream.incarnation_start != current)
        {
            let closed = self.close(env, effects, id);
            self.closed.extend(closed);
        }
    }

    /// Ends the stream of a member that is being removed.
    pub(super) fn on_removed(&mut self, env: &Env, effects: &mut Effects, id: NodeId) {
        let mut ended: Vec<_> = self
            .closed
            .take_all(|closed| closed.origin.id == id)
            .collect();
        ended.extend(self.close(env, effects, id));
        self.closed.extend(ended.into_iter().map(|closed| Closed {
            was_removed: true,
            ..closed
        }));
    }

    /// Delivers what a stream holds, within one input's quota, and reports the rest as missed.
    fn close(&mut self, env: &Env, effects: &mut Effects, id: NodeId) -> Option<Closed> {
        let mut stream = self.streams.remove(&id)?;
        self.bytes = self.bytes.saturating_sub(stream.bytes());
        stream.close();
        deliver(env, effects, id, &mut stream, &mut delivery_quota(env));
        stream.clear();
        deliver(env, effects, id, &mut stream, &mut 1);
        let generation = stream.incarnation_start;
        Some(Closed {
            origin: Origin { id, generation },
            position: stream.position(),
            was_removed: false,
        })
    }

    /// Emits what is ready in one stream, as far as `quota` lasts.
    pub(super) fn deliver(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        id: NodeId,
        quota: &mut usize,
    ) {
        self.change(id, |stream| deliver(env, effects, id, stream, quota));
    }

    /// Emits what is ready in any stream, as far as `quota` lasts.
    pub(super) fn deliver_all(&mut self, env: &Env, effects: &mut Effects, quota: &mut usize) {
        for (id, stream) in &mut self.streams {
            deliver(env, effects, *id, stream, quota);
        }
    }

    /// Applies the passing of time. Returns whether a stream is behind, and so may have become
    /// ready to deliver.
    pub(super) fn expire(&mut self, env: &Env, members: &Members) -> bool {
        let (now, interval) = (env.now, env.config.interval);
        let mut is_any_behind = false;
        for (id, stream) in &mut self.streams {
            if stream.is_settled() {
                continue;
            }
            let others = self.bytes.saturating_sub(stream.bytes());
            stream.expire(now);
            let sender = members.table.get(*id);
            match sender.filter(|sender| sender.state() == MemberState::Live) {
                Some(sender) => stream.forget_unconfirmed(now, interval, sender.since()),
                None => stream.give_up_expired(now, interval),
            }
            self.bytes = others.saturating_add(stream.bytes());
            is_any_behind |= stream.is_behind();
        }
        is_any_behind
    }

    /// Evicts broadcasts until the budget is met (rule B14). Other senders lose theirs from the
    /// largest stream down. This node's own may take half of the budget, because once it drops one,
    /// every receiver gives it up.
    pub(super) fn enforce_budget(&mut self, env: &Env, effects: &mut Effects) {
        let (budget, own) = (buffer_bytes(env), env.own_id);
        self.shrink(effects, own, budget.div_euclid(2));
        while self.bytes > budget {
            let others = self.streams.iter().filter(|(id, _)| **id != own);
            let sizes = others.map(|(id, stream)| (stream.bytes(), *id));
            let Some((bytes, largest)) = sizes.max().filter(|(bytes, _)| *bytes > 0) else {
                return;
            };
            let keep = bytes.saturating_sub(bytes.div_ceil(EVICTION_DIVISOR));
            self.shrink(effects, largest, keep);
        }
    }

    fn shrink(&mut self, effects: &mut Effects, id: NodeId, max_bytes: usize) {
        self.change(id, |stream| {
            while stream.bytes() > max_bytes && stream.evict() {
                count(&mut effects.metrics.broadcasts_evicted);
            }
        });
    }
}

fn deliver(env: &Env, effects: &mut Effects, from: NodeId, stream: &mut Stream, quota: &mut usize) {
    let incarnation_start = stream.incarnation_start;
    while *quota > 0
        && let Some(delivery) = stream.poll(env.now)
    {
        *quota = quota.saturating_sub(1);
        match delivery {
            Delivery::Event { number, content } => {
                let (name, payload) = read_content(&content).unwrap_or_default();
                let (Some(name), Some(payload)) = (Key::short(name), Value::small(payload)) else {
                    debug_assert!(false, "content is validated before it is held");
                    continue;
                };
                effects.emit(Event::Broadcast {
                    from,
                    incarnation_start,
                    number,
                    name,
                    payload,
                });
            }
            Delivery::Missed { first, last } => {
                let missed = last.saturating_sub(first).saturating_add(1);
                let total = &mut effects.metrics.broadcasts_missed;
                *total = total.saturating_add(missed);
                effects.emit(Event::BroadcastsMissed {
                    from,
                    incarnation_start,
                    first,
                    last,
                });
            }
        }
    }
}

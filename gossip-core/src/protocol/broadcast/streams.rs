//! The streams of all senders: their shared memory budget, and delivery to the application.
//!
//! # Invariants
//!
//! - A member has at most one current stream, and [`MAX_SUPERSEDED_STREAMS`] of earlier processes.
//! - `bytes` is the sum over all streams, and is within `Config::broadcast_buffer` between inputs.

use alloc::collections::BTreeMap;
use core::ops::RangeInclusive;
use core::time::Duration;

use super::start::Uptime;
use super::stream::{Delivery, Stream};
use crate::api::event::Event;
use crate::base::bounded::Bounded;
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, NodeId};
use crate::base::key_value::{Key, Value};
use crate::base::origin::Origin;
use crate::context::{Effects, Env, Members, count};
use crate::model::membership::{MemberState, Record};
use crate::wire::broadcast::read_content;

/// The maximum number of streams of a member's earlier processes.
const MAX_SUPERSEDED_STREAMS: usize = 16;

/// The maximum number of dropped streams whose position is remembered.
const MAX_CLOSED_STREAMS: usize = 32;

/// The maximum number of events that one input delivers.
const MAX_DELIVERIES_PER_INPUT: usize = 256;

/// A stream under pressure gives up at least this fraction, so that the search for the largest one
/// is rare.
const EVICTION_DIVISOR: usize = 16;

/// All streams, this node's own included. See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Streams {
    streams: BTreeMap<Origin, Stream>,
    bytes: usize,
    closed: Bounded<Closed, MAX_CLOSED_STREAMS>,
}

/// A stream that was dropped. It returns with a removed sender, or if earlier logs of its sender
/// displaced it after clocks were set back (rule B3).
#[derive(Debug)]
struct Closed {
    origin: Origin,
    position: u64,
}

/// The limit on the memory of all streams.
pub(super) fn buffer_bytes(env: &Env) -> usize {
    usize::try_from(env.config.broadcast_buffer).unwrap_or(usize::MAX)
}

/// The pause after an input has used up its quota of events, in which the application reads them.
pub(super) const DELIVERY_PAUSE: Duration = Duration::from_millis(2);

/// The number of events that one input may deliver. Closing a gap can release thousands, which
/// would overflow the event queue.
pub(super) fn delivery_quota(env: &Env) -> usize {
    let share = usize::from(env.config.event_queue).div_euclid(4);
    share.min(env.lateness.scale(MAX_DELIVERIES_PER_INPUT, DELIVERY_PAUSE))
}

/// The keys of all streams of a member.
const fn of(id: NodeId) -> RangeInclusive<Origin> {
    let (first, last) = (
        Generation::ZERO,
        Generation::new(Stamp::from_bits(u64::MAX)),
    );
    Origin {
        id,
        generation: first,
    }..=Origin {
        id,
        generation: last,
    }
}

/// The record of a stream's sender, unless that process is gone: restarted, down or left.
pub(super) fn live_sender<'a>(
    members: &'a Members,
    id: NodeId,
    stream: &Stream,
) -> Option<&'a Record> {
    let sender = members.table.get(id);
    sender.filter(|sender| !stream.is_superseded && sender.state() == MemberState::Live)
}

impl Streams {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The stream of a member's current process.
    pub(super) fn of_member(&self, id: NodeId) -> Option<&Stream> {
        let mut streams = self.streams.range(of(id)).rev().map(|(_, stream)| stream);
        streams.find(|stream| !stream.is_superseded)
    }

    /// The stream of a sender's process.
    pub(super) fn get(&self, origin: Origin) -> Option<&Stream> {
        self.streams.get(&origin)
    }

    /// All streams, for changes that leave their size alone.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (Origin, &mut Stream)> {
        (self.streams.iter_mut()).map(|(origin, stream)| (*origin, stream))
    }

    /// Changes a stream, if it exists.
    pub(super) fn change<R>(
        &mut self,
        origin: Origin,
        change: impl FnOnce(&mut Stream) -> R,
    ) -> Option<R> {
        let stream = self.streams.get_mut(&origin)?;
        let others = self.bytes.saturating_sub(stream.bytes());
        let result = change(stream);
        self.bytes = others.saturating_add(stream.bytes());
        Some(result)
    }

    /// Creates a stream whose broadcasts up to `position` have been dealt with.
    pub(super) fn open(&mut self, env: &Env, origin: Origin, position: u64) {
        let closed = self.closed.take_first(|closed| closed.origin == origin);
        let position = closed.map_or(position, |closed| closed.position.max(position));
        let stream = Stream::new(env.now, origin.generation, position);
        let replaced = self.streams.insert(origin, stream);
        debug_assert!(replaced.is_none(), "a stream is opened once");
    }

    /// Creates the stream of a member's earlier process, unless it is too old to be kept. Returns
    /// whether it did.
    pub(super) fn open_superseded(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        origin: Origin,
        position: u64,
    ) -> bool {
        // A stream that was dropped to meet the limit must not be passed a second time.
        if (self.superseded(origin.id).nth(MAX_SUPERSEDED_STREAMS - 1))
            .is_some_and(|oldest| origin < oldest)
        {
            return false;
        }
        self.open(env, origin, position);
        self.change(origin, |stream| stream.is_superseded = true);
        self.drop_excess(env, effects, origin.id);
        true
    }

    /// Records which process a member's log belongs to. The streams of its others are superseded.
    pub(super) fn set_current(&mut self, env: &Env, effects: &mut Effects, current: Origin) {
        for (origin, stream) in self.streams.range_mut(of(current.id)) {
            stream.is_superseded = *origin != current;
        }
        self.drop_excess(env, effects, current.id);
    }

    /// A member's superseded streams, newest first.
    fn superseded(&self, id: NodeId) -> impl Iterator<Item = Origin> {
        let streams = self.streams.range(of(id)).rev();
        streams.filter_map(|(origin, stream)| stream.is_superseded.then_some(*origin))
    }

    /// Drops a member's oldest superseded stream if it has too many.
    fn drop_excess(&mut self, env: &Env, effects: &mut Effects, id: NodeId) {
        let excess = self.superseded(id).nth(MAX_SUPERSEDED_STREAMS);
        let closed =
            excess.and_then(|origin| self.close(env, effects, origin, &mut delivery_quota(env)));
        self.closed.extend(closed);
    }

    /// Drops the streams of a member that is being removed.
    pub(super) fn on_removed(&mut self, env: &Env, effects: &mut Effects, id: NodeId) {
        let mut quota = delivery_quota(env);
        while let Some((&origin, _)) = self.streams.range(of(id)).next() {
            let closed = self.close(env, effects, origin, &mut quota);
            self.closed.extend(closed);
        }
    }

    /// Drops a stream. Delivers what it holds as far as `quota` lasts, and reports the rest as
    /// missed.
    fn close(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        origin: Origin,
        quota: &mut usize,
    ) -> Option<Closed> {
        let mut stream = self.streams.remove(&origin)?;
        self.bytes = self.bytes.saturating_sub(stream.bytes());
        stream.close();
        deliver(env, effects, origin.id, &mut stream, quota);
        stream.clear();
        deliver(env, effects, origin.id, &mut stream, &mut 1);
        Some(Closed {
            origin,
            position: stream.position(),
        })
    }

    /// Emits what is ready in one stream, as far as `quota` lasts.
    pub(super) fn deliver(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        origin: Origin,
        quota: &mut usize,
    ) {
        self.change(origin, |stream| {
            deliver(env, effects, origin.id, stream, quota)
        });
    }

    /// Emits what is ready in any stream, as far as `quota` lasts.
    pub(super) fn deliver_all(&mut self, env: &Env, effects: &mut Effects, quota: &mut usize) {
        for (origin, stream) in &mut self.streams {
            deliver(env, effects, origin.id, stream, quota);
        }
    }

    /// Applies the passing of time. Returns whether a stream is behind, and so may have become
    /// ready to deliver.
    pub(super) fn expire(&mut self, env: &Env, members: &Members) -> bool {
        let (now, interval) = (env.now, env.config.interval);
        let mut is_any_behind = false;
        for (origin, stream) in &mut self.streams {
            if stream.is_settled() {
                continue;
            }
            let others = self.bytes.saturating_sub(stream.bytes());
            stream.expire(now);
            match live_sender(members, origin.id, stream) {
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
        if let Some((&own, _)) = self.streams.range(of(own)).next() {
            self.shrink(effects, own, budget.div_euclid(2));
        }
        while self.bytes > budget {
            let others = self.streams.iter().filter(|(origin, _)| origin.id != own);
            let sizes = others.map(|(origin, stream)| (stream.bytes(), *origin));
            let Some((bytes, largest)) = sizes.max().filter(|(bytes, _)| *bytes > 0) else {
                return;
            };
            let keep = bytes.saturating_sub(bytes.div_ceil(EVICTION_DIVISOR));
            self.shrink(effects, largest, keep);
        }
    }

    fn shrink(&mut self, effects: &mut Effects, origin: Origin, max_bytes: usize) {
        self.change(origin, |stream| {
            while stream.bytes() > max_bytes && stream.evict() {
                count(&mut effects.metrics.broadcasts_evicted);
            }
        });
    }
}

fn deliver(env: &Env, effects: &mut Effects, from: NodeId, stream: &mut Stream, quota: &mut usize) {
    let incarnation_start = stream.incarnation_start;
    let uptime = Uptime::of(env);
    while *quota > 0
        && let Some(delivery) = stream.poll(uptime)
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

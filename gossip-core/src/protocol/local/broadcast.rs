//! Broadcasts in member logs, the path that every version understands, and the numbering that the
//! broadcast channel shares with it.
//!
//! A broadcast is an entry in its writer's log, so it is pushed and repaired like any other, and a
//! node that applies a complete delta sees it exactly once. The writer expires it by its own clock
//! ([`member_log::broadcast`](crate::model::member_log::broadcast)), and every replica then drops
//! it. Only if the writer may be gone does a node decide expiry itself, by the earliest clock that
//! it knows (rule B6). The same clock decides which broadcasts predate this process (rule B4).

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::attributes;
use super::departure::Holding;
use crate::api::command::{CommandError, MAX_BROADCASTS};
use crate::api::event::Event;
use crate::base::bounded::Bounded;
use crate::base::identity::{Generation, NodeId};
use crate::base::key_value::{Key, MAX_VALUE, Value};
use crate::base::origin::Origin;
use crate::base::time::{Instant, UnixTime, millis};
use crate::context::{Effects, Env, Members};
use crate::model::member_log::broadcast;
use crate::model::member_log::broadcast::{Body, BroadcastNumber};
use crate::model::member_log::log::Log;
use crate::model::membership::{MemberState, Record};
use crate::protocol::clock_skew::ClockSkew;

/// The maximum number of writers for which the last delivered broadcast is remembered because their
/// current logs do not show it (rule B3).
const MAX_DELIVERY_POSITIONS: usize = 32;

/// This node's unexpired broadcasts, and how far it has delivered those of other writers.
#[derive(Debug, Default)]
pub(crate) struct Broadcasts {
    /// The generation with which this process started, as of its first broadcast. It stays fixed
    /// when a clock correction changes the node's own, so that the numbering continues.
    since: Option<Generation>,
    /// The number of the last broadcast.
    last: u64,
    /// The expiry times and numbers of the unexpired broadcasts in the log, oldest first.
    expire: VecDeque<(Instant, u64)>,
    /// The generation and version of the last broadcast in the log, until a staying member has
    /// shown that it holds them.
    unconfirmed: Option<(Generation, u64)>,
    /// The last broadcast delivered per writer, oldest first, kept when an earlier log replaces the
    /// writer's log, or the writer is removed. This prevents duplicates if the process returns, or
    /// rewrites its broadcasts after clocks were set back.
    delivered_ahead: Bounded<(NodeId, BroadcastNumber), MAX_DELIVERY_POSITIONS>,
    /// Writers whose broadcasts look expired or older than this process, each with the last one
    /// delivered. Those broadcasts are dropped once a peer's clock is known and the writer has left
    /// or was removed.
    undecided: Vec<(NodeId, BroadcastNumber)>,
    /// Whether their last review included a peer's clock.
    knew_peer_clock: bool,
}

/// What decides whether the broadcasts in a log have expired.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExpiryAuthority {
    /// The writer does: whatever is still in its log is unexpired.
    Writer,
    /// The expiry times do, compared with the earliest clock that this node knows.
    Clocks,
    /// The clocks decide up to this broadcast, and the writer for later ones.
    WriterAfter(BroadcastNumber),
}

/// A broadcast that has not expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Broadcast<'a> {
    /// The generation with which the writer's process started, even if it was raised since.
    pub incarnation_start: Generation,
    /// The sequence number among that process's broadcasts: 1, 2, 3, …
    pub number: u64,
    /// The name that the application gave it.
    pub name: &'a str,
    /// The application's payload.
    pub payload: &'a [u8],
}

impl Broadcasts {
    /// Writes a broadcast.
    ///
    /// # Errors
    /// [`CommandError`] if there are too many broadcasts or this one is too large.
    pub(crate) fn write(
        &mut self,
        env: &Env,
        members: &mut Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
        name: &Key,
        payload: &Value,
    ) -> Result<BroadcastNumber, CommandError> {
        if self.expire.len() >= MAX_BROADCASTS {
            return Err(CommandError::TooManyBroadcasts);
        }
        let ttl = env.config.broadcast_ttl;
        let [_, latest] = clocks.range(env);
        let body = Body {
            incarnation_start: self.since(env),
            until: latest.saturating_add(ttl).as_millis(),
            name: name.as_str(),
            payload: payload.as_bytes(),
        };
        let value = encode_within_limit(&body)?;
        let number = self.last.saturating_add(1);
        attributes::set(env, members, effects, &broadcast::key(number), Some(&value))?;
        self.expire.push_back((env.now + ttl, number));
        self.unconfirmed = Some(members.known(env.own_id));
        Ok(self.take_number(env))
    }

    /// Records how much of this node's log a peer holds.
    pub(crate) fn on_peer_position(
        &mut self,
        members: &Members,
        peer: Origin,
        known: (Generation, u64),
    ) {
        self.unconfirmed
            .take_if(|last| *last <= known && members.table.is_staying(peer));
    }

    /// What a hand-over has to wait for, if anything.
    pub(crate) fn unconfirmed(&self) -> Option<Holding<'static>> {
        (self.unconfirmed.is_some() && !self.expire.is_empty()).then_some(Holding {
            is_new: true,
            accepts: |_| true,
            copies: &[],
        })
    }

    /// Assigns the next number.
    pub(crate) fn take_number(&mut self, env: &Env) -> BroadcastNumber {
        self.last = self.last.saturating_add(1);
        BroadcastNumber {
            incarnation_start: self.since(env),
            number: self.last,
        }
    }

    /// Checks that a broadcast would fit a log entry, so that its size limit does not depend on
    /// the path.
    ///
    /// # Errors
    /// [`CommandError::EntryTooLarge`].
    #[cfg(feature = "broadcast-channel")]
    pub(crate) fn check_size(env: &Env, name: &Key, payload: &Value) -> Result<(), CommandError> {
        let value = encode_within_limit(&Body {
            incarnation_start: env.incarnation_start,
            until: env.clock.wall(env.now).as_millis(),
            name: name.as_str(),
            payload: payload.as_bytes(),
        })?;
        let size = broadcast::key(0).len().saturating_add(value.len());
        let limit = env.max_entry_bytes();
        if size > limit {
            return Err(CommandError::EntryTooLarge { size, limit });
        }
        Ok(())
    }

    /// Remembers how far the log of a member was delivered, before this node removes it.
    pub(crate) fn on_removing(&mut self, member: NodeId, log: &Log) {
        let latest = broadcast::latest(log.entries());
        let mut remembered = self.undecided.iter().chain(self.delivered_ahead.iter());
        if latest != BroadcastNumber::default() && remembered.all(|(id, _)| *id != member) {
            self.delivered_ahead.push((member, latest));
        }
    }

    /// The last broadcast that was delivered from a member's log, which was `log` at the time.
    #[cfg(feature = "broadcast-channel")]
    pub(crate) fn position(&self, member: NodeId, log: &Log) -> BroadcastNumber {
        let mut remembered = self.undecided.iter().chain(self.delivered_ahead.iter());
        let remembered = remembered.find(|(id, _)| *id == member);
        remembered.map_or_else(|| broadcast::latest(log.entries()), |(_, last)| *last)
    }

    fn since(&mut self, env: &Env) -> Generation {
        *self.since.get_or_insert(env.incarnation_start)
    }

    /// Rewrites all broadcasts in order if one was written while the clock was behind, since new
    /// members would consider it expired. Nodes that know them do not deliver them again.
    pub(crate) fn correct(
        &self,
        env: &Env,
        members: &mut Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
    ) {
        if self.expire.is_empty() {
            return;
        }
        let now = env
            .clock
            .wall(env.now)
            .max(clocks.cluster_time(env, members));
        let own = || members.table.get(env.own_id).into_iter().flat_map(held);
        if !own().any(|(body, _)| seems_expired(env, &body, now)) {
            return;
        }
        let mut rewritten = Vec::new();
        for ((body, broadcast), (at, _)) in own().zip(&self.expire) {
            let until = now.saturating_add(*at - env.now).as_millis();
            rewritten.push((broadcast.number, Body { until, ..body }.encode()));
        }
        // A later expiry time may take one more byte.
        let max_bytes = env.max_entry_bytes();
        let fits = |(number, value): &(u64, Vec<u8>)| {
            value.len() <= MAX_VALUE.min(max_bytes.saturating_sub(broadcast::key(*number).len()))
        };
        if rewritten.iter().all(fits) {
            for (number, value) in rewritten {
                effects.publish(env, members, &broadcast::key(number), Some(&value));
            }
        }
    }

    /// Returns a member's last broadcast that was delivered before its log changed from `old`, and
    /// remembers it if the new log is behind that.
    fn last_delivered(&mut self, member: &Record, old: &Log) -> BroadcastNumber {
        let nothing = BroadcastNumber::default();
        let delivered_ahead = self
            .delivered_ahead
            .take_first(|(id, _)| *id == member.id());
        let delivered_ahead = delivered_ahead.map(|(_, position)| position);
        let last_delivered = delivered_ahead.unwrap_or_else(|| broadcast::latest(old.entries()));
        let is_behind = |shown: BroadcastNumber| {
            shown == nothing
                || shown.incarnation_start == last_delivered.incarnation_start
                    && shown.number < last_delivered.number
        };
        if last_delivered != nothing && is_behind(broadcast::latest(member.log().entries())) {
            self.delivered_ahead.push((member.id(), last_delivered));
        }
        last_delivered
    }

    /// Expires this node's broadcasts that are due, by publishing one entry with the number of the
    /// last of them (rule B5).
    pub(crate) fn end(&mut self, env: &Env, members: &mut Members, effects: &mut Effects) {
        let over = self.expire.partition_point(|(at, _)| *at <= env.now);
        let mut last = None;
        for _ in 0..over {
            last = self.expire.pop_front();
        }
        let Some((_, number)) = last else {
            return;
        };
        let over = BroadcastNumber {
            incarnation_start: self.since(env),
            number,
        };
        effects.publish(env, members, broadcast::EXPIRY_MARKER, Some(&over.encode()));
    }

    /// The events for the broadcasts in a member's log that follow those in its previous log,
    /// `old`.
    pub(crate) fn on_log_change(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        from: NodeId,
        old: &Log,
    ) -> Vec<Event> {
        let Some(record) = members.table.get(from) else {
            return Vec::new();
        };
        let last_delivered = self.last_delivered(record, old);
        // A live writer expires its own broadcasts, so clocks need not. A newly learned member may
        // have died long ago.
        let writer_decides = record.state() == MemberState::Live && old.frontier() > 0;
        let undecided = self.undecided.iter().position(|(id, _)| *id == from);
        let undecided = undecided.map(|at| self.undecided.swap_remove(at));
        let authority = match (writer_decides, undecided) {
            (true, Some(_)) => ExpiryAuthority::WriterAfter(last_delivered),
            (true, None) => ExpiryAuthority::Writer,
            (false, _) => ExpiryAuthority::Clocks,
        };
        let position = undecided.unwrap_or((from, last_delivered));
        self.deliver(env, members, clocks, position, authority)
    }

    /// Retries the broadcasts that were held back because they looked expired. They are delivered
    /// if they are now unexpired by the earliest known clock.
    pub(crate) fn review_undecided(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
    ) -> Vec<(NodeId, Vec<Event>)> {
        let mut released = Vec::new();
        for position in core::mem::take(&mut self.undecided) {
            // Otherwise any slow clock could release the old broadcasts of a crashed writer.
            let state = members.table.get(position.0).map(Record::state);
            if state == Some(MemberState::Down) && self.knew_peer_clock {
                self.undecided.push(position);
                continue;
            }
            let events = self.deliver(env, members, clocks, position, ExpiryAuthority::Clocks);
            if !events.is_empty() {
                released.push((position.0, events));
            }
        }
        self.knew_peer_clock = !self.undecided.is_empty() && clocks.knows_peer_clock(env);
        released
    }

    /// The events for a writer's unexpired broadcasts that follow `last_delivered`.
    fn deliver(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        (from, last_delivered): (NodeId, BroadcastNumber),
        authority: ExpiryAuthority,
    ) -> Vec<Event> {
        let Some(record) = members.table.get(from) else {
            return Vec::new();
        };
        let mut has_skipped = false;
        // Under clock skew, delivering an old broadcast is preferred to skipping a new one.
        let [earliest, _] = clocks.range(env);
        let before_start = last_before_start(env, record.log(), earliest);
        let events = held(record).filter_map(|(body, broadcast)| {
            let is_up_to = |last: BroadcastNumber| {
                broadcast.incarnation_start == last.incarnation_start
                    && broadcast.number <= last.number
            };
            let known = is_up_to(last_delivered);
            let clocks_decide = match authority {
                ExpiryAuthority::Writer => false,
                ExpiryAuthority::Clocks => true,
                ExpiryAuthority::WriterAfter(last) => is_up_to(last),
            };
            // If a live writer's broadcast seems expired, the clocks are wrong, and date nothing.
            let is_skipped = if seems_expired(env, &body, earliest) {
                clocks_decide
            } else {
                broadcast.number <= before_start
            };
            has_skipped |= is_skipped && !known;
            let name = Key::short(broadcast.name)?;
            let payload = Value::new(broadcast.payload).ok()?;
            (!known && !is_skipped).then_some(Event::Broadcast {
                from,
                incarnation_start: broadcast.incarnation_start,
                number: broadcast.number,
                name,
                payload,
            })
        });
        let events: Vec<Event> = events.collect();
        // A live writer would have expired them, so all clocks known so far may be ahead. One that
        // is down may be running behind a partition.
        let may_run = matches!(record.state(), MemberState::Live | MemberState::Down);
        let is_doubtful = || may_run || !clocks.knows_peer_clock(env);
        // Once a later broadcast is delivered, the skipped ones would be out of order.
        if has_skipped && events.is_empty() && is_doubtful() {
            self.undecided.push((from, last_delivered));
        }
        events
    }
}

fn encode_within_limit(body: &Body<'_>) -> Result<Vec<u8>, CommandError> {
    let value = body.encode();
    if value.len() > MAX_VALUE {
        let content_bytes = body.name.len().saturating_add(body.payload.len());
        let excess = value.len().saturating_sub(MAX_VALUE);
        return Err(CommandError::EntryTooLarge {
            size: content_bytes,
            limit: content_bytes.saturating_sub(excess),
        });
    }
    Ok(value)
}

/// Whether a broadcast expired more than `max_clock_skew` before `now`.
fn seems_expired(env: &Env, body: &Body<'_>, now: UnixTime) -> bool {
    UnixTime::from_millis(body.until).saturating_add(env.config.max_clock_skew) < now
}

/// The number of the last broadcast in a log that was sent before this process started, or 0. `now`
/// is the time by the earliest known clock.
pub(crate) fn last_before_start(env: &Env, log: &Log, now: UnixTime) -> u64 {
    // Both times are rounded down, which must not make a new broadcast look old.
    let uptime = millis(env.uptime()).saturating_add(1);
    let start = now.as_millis().saturating_sub(uptime);
    let began = log.generation().stamp().time().as_millis();
    let ttl = millis(env.config.broadcast_ttl);
    let mut last = 0;
    for entry in log.entries() {
        let Some(number) = broadcast::number(entry.key) else {
            continue;
        };
        let Some(body) = entry.value.and_then(Body::decode) else {
            continue;
        };
        // The entry's time is too early if the writer's clock is behind, and the one derived from
        // the expiry if the writer's TTL is shorter than this node's.
        let written = began.saturating_add(entry.age);
        if written.max(body.until.saturating_sub(ttl)) >= start {
            break;
        }
        last = number;
    }
    last
}

/// The broadcasts in a member's log, in their writer's order.
pub(crate) fn held(record: &Record) -> impl Iterator<Item = (Body<'_>, Broadcast<'_>)> {
    held_in(record.log())
}

/// The broadcasts in a log, in their writer's order.
pub(crate) fn held_in(log: &Log) -> impl Iterator<Item = (Body<'_>, Broadcast<'_>)> {
    log.entries().filter_map(|entry| {
        let number = broadcast::number(entry.key)?;
        let body = Body::decode(entry.value?)?;
        let broadcast = Broadcast {
            incarnation_start: body.incarnation_start,
            number,
            name: body.name,
            payload: body.payload,
        };
        Some((body, broadcast))
    })
}

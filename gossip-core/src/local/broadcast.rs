//! Broadcasts: events of the application, told once by every node, in their writer's order.
//!
//! A broadcast is an entry of its writer's log. So it is pushed, repaired and served like every other entry,
//! and a node that takes over a claim sees each broadcast exactly once. When a broadcast has expired by its
//! writer's clock, the writer ends it ([`state::broadcast`](crate::state::broadcast)), and every replica
//! drops it. Only where the writer may be gone does a node go by clocks: by the earliest that it knows.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::command::{CommandError, Key, MAX_BROADCASTS, MAX_VALUE, Value};
use crate::context::Context;
use crate::event::Event;
use crate::identity::{Generation, NodeId};
use crate::local::attributes;
use crate::membership::{Condition, Record};
use crate::state::broadcast::{self, Body, BroadcastNumber};
use crate::state::log::Log;
use crate::time::{Instant, UnixTime};

/// Of so many members a node remembers what it was told beyond their logs.
const OUTLIVED: usize = 32;

/// The broadcasts of this node that have not expired, and what its application was told of those of others.
#[derive(Debug, Default)]
pub(crate) struct Broadcasts {
    /// The incarnation start that the first one told. A clock that is put right changes the node's, and numbers go on.
    since: Option<Generation>,
    /// The number of the last one.
    last: u64,
    /// When each of those that have not expired will, oldest first. The last has number `last`.
    expire: VecDeque<Instant>,
    /// What was told of logs that a log with fewer broadcasts has replaced, the latest last. After clocks have gone back, that may
    /// be an earlier log of the same process, which then writes its broadcasts anew.
    outlived: Vec<(NodeId, BroadcastNumber)>,
    /// Writers whose broadcasts look expired by the local clock alone, with the delivery position
    /// before them. The decision waits for the clock of a peer.
    undecided: Vec<(NodeId, BroadcastNumber)>,
}

/// What decides whether the broadcasts in a log have expired.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Judge {
    Writer,
    Clocks,
    /// The clocks decide up to this broadcast, and the writer for later ones.
    WriterAfter(BroadcastNumber),
}

/// A broadcast that has not expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Broadcast<'a> {
    /// The generation in which the writer's process began, whatever the process has raised its
    /// generation to since.
    pub incarnation_start: Generation,
    /// Its number among the broadcasts of that process: 1, 2, 3, …
    pub number: u64,
    /// What it is about.
    pub name: &'a str,
    /// What it says.
    pub payload: &'a [u8],
}

impl Broadcasts {
    /// Writes a broadcast.
    ///
    /// # Errors
    /// [`CommandError`] where there are too many, or this one is too large.
    pub(crate) fn write(
        &mut self,
        context: &mut Context,
        name: &Key,
        payload: &Value,
    ) -> Result<(), CommandError> {
        if self.expire.len() >= MAX_BROADCASTS {
            return Err(CommandError::TooManyBroadcasts);
        }
        let ttl = context.config.broadcast_ttl;
        let [_, latest] = context.range_of_clocks();
        let body = Body {
            incarnation_start: self.since(context),
            until: latest.saturating_add(ttl).as_millis(),
            name: name.as_str(),
            payload: payload.as_bytes(),
        };
        let value = body.encode();
        if value.len() > MAX_VALUE {
            let said = body.name.len().saturating_add(body.payload.len());
            let excess = value.len().saturating_sub(MAX_VALUE);
            return Err(CommandError::EntryTooLarge {
                size: said,
                limit: said.saturating_sub(excess),
            });
        }
        let number = self.last.saturating_add(1);
        attributes::set(context, &broadcast::key(number), Some(&value))?;
        self.last = number;
        self.expire.push_back(context.now.saturating_add(ttl));
        Ok(())
    }

    fn since(&mut self, context: &Context) -> Generation {
        *self.since.get_or_insert(context.incarnation_start)
    }

    /// Writes all anew, in their order, if one was written by a clock that has turned out to be behind: newcomers would take it
    /// for old. Who knows them is told nothing twice.
    pub(crate) fn correct(&self, context: &mut Context) {
        if self.expire.is_empty() {
            return;
        }
        let now = context.clock.wall(context.now).max(context.common_time());
        let own = || context.table.get(context.own).into_iter().flat_map(held);
        if !own().any(|(body, _)| seems_old(context, &body, now)) {
            return;
        }
        let mut anew = Vec::new();
        for ((body, broadcast), at) in own().zip(&self.expire) {
            let until = now
                .saturating_add(at.saturating_since(context.now))
                .as_millis();
            anew.push((broadcast.number, Body { until, ..body }.encode()));
        }
        // A later time may take a byte more.
        let most = context.entry_limit();
        let fits = |(number, value): &(u64, Vec<u8>)| {
            value.len() <= MAX_VALUE.min(most.saturating_sub(broadcast::key(*number).len()))
        };
        if anew.iter().all(fits) {
            for (number, value) in anew {
                context.write(&broadcast::key(number), Some(&value));
            }
        }
    }

    /// The latest broadcast of a member that was told before its log changed from `old` to what it is.
    fn told(&mut self, member: &Record, old: &Log) -> BroadcastNumber {
        let nothing = BroadcastNumber::default();
        let at = self.outlived.iter().position(|(id, _)| *id == member.id);
        let outlived = at.map(|at| self.outlived.remove(at).1);
        // What a node removes, it forgets.
        let outlived = outlived.filter(|_| old.frontier() > 0 && old.buried().is_none());
        let told = outlived.unwrap_or_else(|| broadcast::latest(old.entries()));
        let is_behind = |shown: BroadcastNumber| {
            shown == nothing
                || shown.incarnation_start == told.incarnation_start && shown.number < told.number
        };
        if told != nothing && is_behind(broadcast::latest(member.log.entries())) {
            if self.outlived.len() >= OUTLIVED {
                self.outlived.remove(0);
            }
            self.outlived.push((member.id, told));
        }
        told
    }

    /// Ends those that have expired, all with one entry.
    pub(crate) fn end(&mut self, context: &mut Context) {
        let over = self.expire.partition_point(|at| *at <= context.now);
        if over == 0 {
            return;
        }
        self.expire.drain(..over);
        let left = u64::try_from(self.expire.len()).unwrap_or(u64::MAX);
        let over = BroadcastNumber {
            incarnation_start: self.since(context),
            number: self.last.saturating_sub(left),
        };
        context.write(broadcast::OVER, Some(&over.encode()));
    }

    /// Tells the application what a member's log holds that `old`, the log before, did not: all up
    /// to the latest in there has been told.
    pub(crate) fn tell(&mut self, context: &mut Context, from: NodeId, old: &Log) {
        let Some(record) = context.table.get(from) else {
            return;
        };
        let told = self.told(record, old);
        // What a live writer has not ended has not expired, whatever the clocks show. A member that
        // is new here may be dead for long.
        let ends_them = record.condition == Condition::Live && old.frontier() > 0;
        match self.undecided.iter().position(|(id, _)| *id == from) {
            Some(at) => {
                let (_, delivered) = self.undecided.swap_remove(at);
                let judge = match ends_them {
                    true => Judge::WriterAfter(told),
                    false => Judge::Clocks,
                };
                self.deliver(context, from, delivered, judge);
            }
            None if ends_them => self.deliver(context, from, told, Judge::Writer),
            None => self.deliver(context, from, told, Judge::Clocks),
        }
    }

    /// Reconsiders the broadcasts that only the local clock has found expired.
    pub(crate) fn review_undecided(&mut self, context: &mut Context) {
        for (from, told) in core::mem::take(&mut self.undecided) {
            self.deliver(context, from, told, Judge::Clocks);
        }
    }

    /// Emits a writer's unexpired broadcasts that follow `told`.
    fn deliver(
        &mut self,
        context: &mut Context,
        from: NodeId,
        told: BroadcastNumber,
        judge: Judge,
    ) {
        let Some(record) = context.table.get(from) else {
            return;
        };
        let mut has_skipped = false;
        // Where a clock is wrong, what is old is told rather than what is new left out.
        let [earliest, _] = context.range_of_clocks();
        let news = held(record).filter_map(|(body, broadcast)| {
            let is_up_to = |last: BroadcastNumber| {
                broadcast.incarnation_start == last.incarnation_start
                    && broadcast.number <= last.number
            };
            let known = is_up_to(told);
            let clocks_decide = match judge {
                Judge::Writer => false,
                Judge::Clocks => true,
                Judge::WriterAfter(last) => is_up_to(last),
            };
            let expired = clocks_decide && seems_old(context, &body, earliest);
            has_skipped |= expired && !known;
            let name = Key::new(broadcast.name).ok()?;
            let payload = Value::new(broadcast.payload).ok()?;
            (!known && !expired).then_some(Event::Broadcast {
                from,
                incarnation_start: broadcast.incarnation_start,
                number: broadcast.number,
                name,
                payload,
            })
        });
        let news: Vec<Event> = news.collect();
        // Once a later broadcast is delivered, the skipped ones would be out of order.
        if has_skipped && news.is_empty() && !context.knows_peer_clock() {
            self.undecided.push((from, told));
        }
        for event in news {
            context.tell(event);
        }
    }
}

/// Whether a broadcast has expired by a clock that shows `now`, and by all that differ from it as much as the cluster tolerates.
fn seems_old(context: &Context, body: &Body<'_>, now: UnixTime) -> bool {
    UnixTime::from_millis(body.until).saturating_add(context.config.max_clock_skew) < now
}

/// The broadcasts in a member's log, in their writer's order.
pub(crate) fn held(record: &Record) -> impl Iterator<Item = (Body<'_>, Broadcast<'_>)> {
    record.log.entries().filter_map(|entry| {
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

//! The queries of this node.
//!
//! Targets are asked in batches, so that neither the questions nor the answers overflow a socket. A target that has not
//! answered is asked again after a time that follows from how long answers take (RFC 6298), and then after twice that
//! time, again and again.

use alloc::vec::Vec;
use core::mem::take;
use core::time::Duration;

use rand_core::Rng;

use super::{LONGEST, MAX_QUERIES, QueryId, Targets};
use crate::command::{CommandError, Key, Value};
use crate::context::{Context, Outgoing, QueryOutgoing, Timer};
use crate::event::Event;
use crate::identity::NodeId;
use crate::membership::{Condition, Record, Table, Told};
use crate::state::attribute::Declared;
use crate::time::{Instant, part};
use crate::wire::message::{Sender, TICKET, Ticket};

/// So many questions are sent at once, and no more within a [`PAUSE`]: 1000 within 50 ms.
const BATCH: usize = 40;
const PAUSE: Duration = Duration::from_millis(2);

/// How long answers take as long as none has come, and by how much that varies.
const FIRST_TRIP: Duration = Duration::from_millis(100);
const FIRST_DEVIATION: Duration = Duration::from_millis(25);

/// The shortest and the longest time after which a target is asked for the second time.
const SHORTEST_PATIENCE: Duration = Duration::from_millis(50);
const LONGEST_PATIENCE: Duration = Duration::from_secs(1);

/// The queries that are open. See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Asking {
    open: Vec<Query>,
    trip: Trip,
    /// Before this time no question is sent.
    pauses_until: Instant,
}

/// A query that is open.
#[derive(Debug)]
struct Query {
    id: QueryId,
    /// What the tickets of this query have in common.
    secret: [u8; 4],
    name: Key,
    payload: Value,
    until: Instant,
    /// Each at the place that its ticket tells.
    targets: Vec<Target>,
    /// How many of them are awaited.
    awaited: usize,
}

#[derive(Debug)]
struct Target {
    id: NodeId,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// It has been asked so often, the last time then.
    Awaited { times: u8, at: Instant },
    /// It has answered.
    Answered,
    /// It is down, has left, or never was there.
    Gone,
}

impl Asking {
    /// Begins a query, and asks the first targets.
    ///
    /// # Errors
    /// [`CommandError`] where too many are open, one has this id, or the question does not fit a datagram.
    pub(crate) fn begin(
        &mut self,
        context: &mut Context,
        id: QueryId,
        targets: &Targets,
        (name, payload): (Key, Value),
        timeout: Duration,
    ) -> Result<(), CommandError> {
        if self.open.iter().any(|query| query.id == id) {
            return Err(CommandError::QueryOpen(id));
        }
        if self.open.len() >= MAX_QUERIES {
            return Err(CommandError::TooManyQueries);
        }
        let size = name.as_str().len().saturating_add(payload.as_bytes().len());
        let limit = context.entry_limit();
        if size > limit {
            return Err(CommandError::EntryTooLarge { size, limit });
        }
        let secret = self.new_secret(context);
        let targets = choose(context, targets);
        let awaited = targets.iter().filter(|target| target.is_awaited()).count();
        self.open.push(Query {
            id,
            secret,
            name,
            payload,
            until: context.now.saturating_add(timeout.min(LONGEST)),
            targets,
            awaited,
        });
        self.on_due(context);
        Ok(())
    }

    /// A secret that no open query has.
    fn new_secret(&self, context: &mut Context) -> [u8; 4] {
        loop {
            let secret = context.rng.next_u32().to_le_bytes();
            if self.open.iter().all(|query| query.secret != secret) {
                return secret;
            }
        }
    }

    /// Asks the next targets, ends what is over, and sets the timer.
    pub(crate) fn on_due(&mut self, context: &mut Context) {
        self.end_where(context, |query, now| {
            query.awaited == 0 || query.until <= now
        });
        let now = context.now;
        let mut left = if self.pauses_until <= now { BATCH } else { 0 };
        let mut next: Option<Instant> = None;
        for query in &mut self.open {
            let secret = query.secret;
            for (place, target) in query.targets.iter_mut().enumerate() {
                let State::Awaited { times, at } = &mut target.state else {
                    continue;
                };
                let mut due = at.saturating_add(self.trip.patience(*times));
                if due <= now && left > 0 {
                    left = left.saturating_sub(1);
                    (*times, *at) = (times.saturating_add(1), now);
                    due = now.saturating_add(self.trip.patience(*times));
                    let (to, ticket) = (target.id, ticket(place, secret));
                    context.send(Outgoing::Query(QueryOutgoing::Ask { to, ticket }));
                }
                next = Some(next.map_or(due, |next| next.min(due)));
            }
        }
        if left < BATCH && self.pauses_until <= now {
            self.pauses_until = now.saturating_add(PAUSE);
        }
        let next = next.map(|next| next.max(self.pauses_until));
        let ends = self.open.iter().map(|query| query.until);
        let next = ends.chain(next).min();
        context.timers.set(Timer::Query, next);
    }

    /// Who was given a ticket, as long as the query is open.
    pub(crate) fn recognise(&self, table: &Table, ticket: Ticket) -> Option<Sender> {
        let (place, secret) = parts(ticket);
        let query = self.open.iter().find(|query| query.secret == secret)?;
        let record = table.get(query.targets.get(place)?.id)?;
        Some(Sender {
            id: record.id,
            generation: record.log.generation(),
        })
    }

    /// A member answers. Tells the application, if the member was asked that and has not answered yet.
    pub(crate) fn on_answer(
        &mut self,
        context: &mut Context,
        from: NodeId,
        ticket: Ticket,
        payload: &[u8],
    ) {
        let (place, secret) = parts(ticket);
        let mut open = self.open.iter_mut();
        let Some(query) = open.find(|query| query.secret == secret) else {
            return;
        };
        let targets = query.targets.get_mut(place);
        let Some(target) = targets.filter(|target| target.id == from) else {
            return;
        };
        let Ok(payload) = Value::new(payload) else {
            return;
        };
        match core::mem::replace(&mut target.state, State::Answered) {
            State::Answered => return,
            State::Gone => {}
            State::Awaited { times, at } => {
                query.awaited = query.awaited.saturating_sub(1);
                // Of several questions nobody knows which was answered (Karn and Partridge 1987).
                if times == 1 {
                    self.trip.note(context.now.saturating_since(at));
                }
            }
        }
        context.tell(Event::Answer {
            query: query.id,
            from,
            payload,
        });
        if query.awaited == 0 {
            self.end_where(context, |query, _| query.awaited == 0);
        }
    }

    /// Members may have gone: this one, or any. What was asked of them is awaited no longer.
    pub(crate) fn review(&mut self, context: &mut Context, one: Option<NodeId>) {
        for query in &mut self.open {
            for target in &mut query.targets {
                let is_meant = one.is_none_or(|one| one == target.id);
                if is_meant && target.is_awaited() && has_gone(context.table.get(target.id)) {
                    target.state = State::Gone;
                    query.awaited = query.awaited.saturating_sub(1);
                }
            }
        }
        self.end_where(context, |query, _| query.awaited == 0);
    }

    /// Ends all queries, since this node leaves.
    pub(crate) fn end(&mut self, context: &mut Context) {
        self.end_where(context, |_, _| true);
    }

    /// Ends some queries, and tells the application who has not answered them.
    fn end_where(&mut self, context: &mut Context, is_over: impl Fn(&Query, Instant) -> bool) {
        if self.open.is_empty() {
            return;
        }
        let now = context.now;
        for query in self.open.extract_if(.., |query| is_over(query, now)) {
            let has_answered = |target: &&Target| target.state == State::Answered;
            let answered = query.targets.iter().filter(has_answered).count();
            let missing = query.targets.iter().filter(|target| !has_answered(target));
            context.tell(Event::QueryDone {
                query: query.id,
                answered,
                missing: missing.map(|target| target.id).collect(),
            });
        }
        if self.open.is_empty() {
            take(&mut self.open);
            context.timers.set(Timer::Query, None);
        }
    }

    /// What a ticket asks, and how much time is left for the answer. `None` if that is over.
    pub(super) fn question(&self, now: Instant, ticket: Ticket) -> Option<(&Key, &Value, u16)> {
        let (place, secret) = parts(ticket);
        let query = self.open.iter().find(|query| query.secret == secret)?;
        let left = query.until.saturating_since(now).as_millis();
        let left = u16::try_from(left).ok().filter(|left| *left > 0)?;
        let is_awaited = query.targets.get(place)?.is_awaited();
        is_awaited.then_some((&query.name, &query.payload, left))
    }
}

impl Target {
    const fn is_awaited(&self) -> bool {
        matches!(self.state, State::Awaited { .. })
    }
}

/// The ticket of the target at a place.
fn ticket(place: usize, [c, d, e, f]: [u8; 4]) -> Ticket {
    let place = u16::try_from(place);
    debug_assert!(place.is_ok(), "`choose` leaves out the others");
    let [a, b] = place.unwrap_or(u16::MAX).to_le_bytes();
    Ticket([a, b, c, d, e, f])
}

/// The place of the target that has a ticket, and the secret of the query.
fn parts(Ticket([a, b, c, d, e, f]): Ticket) -> (usize, [u8; 4]) {
    const _: () = assert!(TICKET == 6, "two bytes of a place and four of a secret");
    (usize::from(u16::from_le_bytes([a, b])), [c, d, e, f])
}

/// Whom a query asks.
fn choose(context: &Context, targets: &Targets) -> Vec<Target> {
    let (own, table) = (context.own, &context.table);
    // As the views show it, so that nobody is awaited whose log alone says that it lives.
    let is_up = |record: &Record| {
        record.id != own
            && record.condition == Condition::Live
            && record.declared() == Declared::Up
            && record.told == Told::Up
    };
    let others = table.iter().filter(|record| is_up(record));
    let ids: Vec<NodeId> = match targets {
        Targets::All => others.map(|record| record.id).collect(),
        Targets::Showing { key, value } => {
            let key = key.as_str().as_bytes();
            let shows = |record: &&Record| record.log.get(key) == Some(value.as_bytes());
            others.filter(shows).map(|record| record.id).collect()
        }
        Targets::Members(ids) => {
            let mut ids = ids.clone();
            ids.sort_unstable();
            ids.dedup();
            ids
        }
    };
    let target = |(place, id)| {
        // A ticket has no room for further places. A cluster has 10,000 members.
        let can_be_asked = table.get(id).is_some_and(is_up) && u16::try_from(place).is_ok();
        let (times, at) = (0, Instant::ORIGIN);
        let state = if can_be_asked {
            State::Awaited { times, at }
        } else {
            State::Gone
        };
        Target { id, state }
    };
    ids.into_iter().enumerate().map(target).collect()
}

/// Whether a member will not answer any more. One that starts again will.
fn has_gone(record: Option<&Record>) -> bool {
    record.is_none_or(|record| {
        record.condition != Condition::Live
            || matches!(record.declared(), Declared::Leaving | Declared::Left)
    })
}

/// How long answers take, the applications' time included.
#[derive(Debug)]
struct Trip {
    usual: Duration,
    /// By how much it varies.
    deviation: Duration,
}

impl Default for Trip {
    fn default() -> Self {
        Self {
            usual: FIRST_TRIP,
            deviation: FIRST_DEVIATION,
        }
    }
}

impl Trip {
    /// Takes in how long an answer took.
    fn note(&mut self, trip: Duration) {
        let off = trip.abs_diff(self.usual);
        self.deviation = part(self.deviation.saturating_mul(3).saturating_add(off), 4);
        self.usual = part(self.usual.saturating_mul(7).saturating_add(trip), 8);
    }

    /// How long a target that has been asked so often has for its answer. Who has not been asked yet has none.
    fn patience(&self, times: u8) -> Duration {
        let Some(doublings) = times.checked_sub(1) else {
            return Duration::ZERO;
        };
        let once = self.usual.saturating_add(self.deviation.saturating_mul(4));
        let once = once.clamp(SHORTEST_PATIENCE, LONGEST_PATIENCE);
        let doubled = 1_u32.checked_shl(doublings.into()).unwrap_or(u32::MAX);
        once.saturating_mul(doubled)
    }
}

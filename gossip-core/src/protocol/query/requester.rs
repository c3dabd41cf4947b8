//! Outgoing queries.
//!
//! Requests are sent in paced batches, so that neither they nor the answers overflow a socket
//! buffer. An unanswered request is retransmitted after a timeout derived from the measured RTT
//! (RFC 6298), with exponential backoff.

use alloc::vec::Vec;
use core::mem::take;
use core::time::Duration;

use rand_core::Rng;

use super::responder::REQUEST_LINGER_INTERVALS;
use super::retired::EPOCH_FLAG;
use crate::api::command::CommandError;
use crate::api::event::Event;
use crate::base::backoff::Backoff;
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, Value};
use crate::base::origin::Origin;
use crate::base::query_id::{MAX_QUERIES, MAX_QUERY_TIMEOUT, QueryId, Targets, Ticket};
use crate::base::rtt::RttEstimator;
use crate::base::time::{Instant, UnixTime};
use crate::context::{Effects, Env, Members, Outgoing, QueryOutgoing, Timer};
use crate::model::member_log::attribute::{Declared, STATUS, is_draining};
use crate::model::membership::{MemberState, Record, Reported, Table};

/// The maximum number of requests sent per [`QUERY_BATCH_PAUSE`]: 1,000 in 50 ms.
const MAX_REQUESTS_PER_PAUSE: usize = 40;
const QUERY_BATCH_PAUSE: Duration = Duration::from_millis(2);

/// From this number of open queries on, each budget shrinks to [`MIN_QUERY_BUDGET`]. That bounds
/// the memory and the scans when many members fail at once.
const QUERY_PRESSURE_THRESHOLD: usize = 8 * MAX_QUERIES;
const MIN_QUERY_BUDGET: usize = 32;

/// The initial RTT estimate.
const INITIAL_QUERY_RTT: Duration = Duration::from_millis(100);

/// The lower bound on the timeout before the first retransmission.
const MIN_QUERY_RTO: Duration = Duration::from_millis(50);
/// The upper bound on the timeout before the first retransmission.
const MAX_QUERY_RTO: Duration = Duration::from_secs(1);

/// The timeout doubles with each retransmission.
const QUERY_BACKOFF: Backoff = Backoff {
    attempts_per_doubling: 1,
    max_doublings: u32::MAX,
};

/// The open queries. See the [module](self).
#[derive(Debug)]
pub(crate) struct Requester {
    open: Vec<Query>,
    /// Includes the time that applications take to answer.
    rtt: RttEstimator,
    /// No request is sent before this time.
    pauses_until: Instant,
    /// The wall clock minus the monotonic clock at the first query, in seconds.
    epoch_offset: Option<u64>,
}

impl Default for Requester {
    fn default() -> Self {
        Self {
            open: Vec::new(),
            rtt: RttEstimator::new(INITIAL_QUERY_RTT),
            pauses_until: Instant::default(),
            epoch_offset: None,
        }
    }
}

/// The limit that a query counts against (rule Q7). Each member has its own, so one that does not
/// answer blocks no request to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Budget {
    Member(NodeId),
    /// For all queries that do not name exactly one member.
    Shared,
}

impl Budget {
    fn of(targets: &Targets) -> Self {
        if let Targets::Members(ids) = targets
            && let [id] = ids.as_slice()
        {
            return Self::Member(*id);
        }
        Self::Shared
    }
}

/// An open query.
#[derive(Debug)]
struct Query {
    id: QueryId,
    budget: Budget,
    /// The random part of this query's tickets, the per-target tokens that answers must echo.
    secret: [u8; 4],
    /// Takes the place of the high byte of the index in its tickets. Zero if there is none.
    epoch: u8,
    name: Key,
    payload: Value,
    until: Instant,
    /// The deadline by the wall clock, which keeps running while the host sleeps.
    wall_until: UnixTime,
    /// The members that are queried. A ticket begins with an index into this list.
    targets: Vec<Target>,
    /// The number of targets whose answers are outstanding.
    awaited: usize,
}

#[derive(Debug)]
struct Target {
    id: NodeId,
    state: TargetState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TargetState {
    /// The request has been sent `times` times, most recently at `at`.
    Awaited { times: u8, at: Instant },
    /// It has answered.
    Answered,
    /// It is down, has left, is unknown, or has refused the request.
    Gone,
}

/// The parameters of [`Command::Query`](crate::Command::Query).
pub(crate) struct NewQuery<'a> {
    pub(crate) id: QueryId,
    pub(crate) targets: &'a Targets,
    pub(crate) name: Key,
    pub(crate) payload: Value,
    pub(crate) timeout: Duration,
}

impl Requester {
    /// Starts a query and sends the first requests.
    ///
    /// # Errors
    /// [`CommandError`] if too many queries are open, the id is in use, or the request does not fit
    /// a datagram.
    pub(crate) fn begin(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        query: NewQuery<'_>,
    ) -> Result<(), CommandError> {
        let NewQuery {
            id,
            targets,
            name,
            payload,
            timeout,
        } = query;
        if self.open.iter().any(|query| query.id == id) {
            return Err(CommandError::QueryOpen(id));
        }
        let budget = Budget::of(targets);
        if self.is_exhausted(budget) {
            return Err(CommandError::TooManyQueries);
        }
        let size = name.as_str().len().saturating_add(payload.as_bytes().len());
        let limit = env.max_entry_bytes();
        if size > limit {
            return Err(CommandError::EntryTooLarge { size, limit });
        }
        let secret = self.new_secret(effects);
        let targets = choose(env, members, targets);
        let awaited = targets.iter().filter(|target| target.is_awaited()).count();
        let fits_byte = u8::try_from(targets.len()).is_ok();
        let epoch = if fits_byte { self.epoch(env) } else { 0 };
        let timeout = timeout.min(MAX_QUERY_TIMEOUT);
        self.open.push(Query {
            id,
            budget,
            secret,
            epoch,
            name,
            payload,
            until: env.now + timeout,
            wall_until: env.clock.wall(env.now).saturating_add(timeout),
            targets,
            awaited,
        });
        self.on_due(env, effects);
        Ok(())
    }

    /// The current epoch (rule Q4a). It starts from the wall clock, so that a restart does not
    /// repeat recent epochs, and ignores later steps of that clock for the same reason.
    fn epoch(&mut self, env: &Env) -> u8 {
        let elapsed = (env.now - Instant::ORIGIN).as_secs();
        let wall = env.clock.wall(env.now).as_millis() / 1000;
        let offset = self.epoch_offset.get_or_insert(wall.wrapping_sub(elapsed));
        let [epoch, ..] = offset.wrapping_add(elapsed).to_le_bytes();
        EPOCH_FLAG | epoch
    }

    /// Whether any query awaits an answer.
    pub(crate) const fn is_waiting(&self) -> bool {
        !self.open.is_empty()
    }

    fn is_exhausted(&self, budget: Budget) -> bool {
        let limit = match self.open.len() {
            QUERY_PRESSURE_THRESHOLD.. => MIN_QUERY_BUDGET,
            _ => MAX_QUERIES,
        };
        self.open.iter().filter(|it| it.budget == budget).count() >= limit
    }

    /// Draws a secret that no open query uses.
    fn new_secret(&self, effects: &mut Effects) -> [u8; 4] {
        loop {
            let secret = effects.rng.next_u32().to_le_bytes();
            if self.open.iter().all(|query| query.secret != secret) {
                return secret;
            }
        }
    }

    /// Adjusts the wall-clock deadlines after the clock was set, so that a backward step does not
    /// hide a sleep of the host (rule Q4).
    pub(super) fn on_wall_clock(&mut self, env: &Env) {
        let wall = env.clock.wall(env.now);
        for query in &mut self.open {
            query.wall_until = if is_remembered(env, wall, query.wall_until) {
                let remaining = query.until - env.now;
                query.wall_until.min(wall.saturating_add(remaining))
            } else {
                // The targets stay without the ticket, whatever the clock shows later.
                UnixTime::default()
            };
        }
    }

    /// Ends finished queries, sends the requests that are due, and sets the timer.
    pub(crate) fn on_due(&mut self, env: &Env, effects: &mut Effects) {
        self.end_where(env, effects, |query, now| {
            query.awaited == 0 || query.until <= now
        });
        let now = env.now;
        // Leave room in the outbox for heartbeats.
        let share = usize::from(env.config.outbox).div_ceil(2);
        let burst = (env.lateness).scale(MAX_REQUESTS_PER_PAUSE, QUERY_BATCH_PAUSE);
        let burst = burst.min(share.max(MAX_REQUESTS_PER_PAUSE));
        let mut left = if self.pauses_until <= now { burst } else { 0 };
        let mut next: Option<Instant> = None;
        for query in &mut self.open {
            let (epoch, secret) = (query.epoch, query.secret);
            for (index, target) in query.targets.iter_mut().enumerate() {
                let TargetState::Awaited { times, at } = &mut target.state else {
                    continue;
                };
                let mut due = *at + timeout_after(&self.rtt, *times);
                if due <= now && left > 0 {
                    left = left.saturating_sub(1);
                    (*times, *at) = (times.saturating_add(1), now);
                    due = now + timeout_after(&self.rtt, *times);
                    let (to, ticket) = (target.id, ticket(index, epoch, secret));
                    let attempt = *times;
                    effects.send(Outgoing::Query(QueryOutgoing::Ask {
                        to,
                        ticket,
                        attempt,
                    }));
                }
                next = Some(next.map_or(due, |next| next.min(due)));
            }
        }
        if left < burst && self.pauses_until <= now {
            self.pauses_until = now + QUERY_BATCH_PAUSE;
        }
        let next = next.map(|next| next.max(self.pauses_until));
        let ends = self.open.iter().map(|query| query.until);
        let next = ends.chain(next).min();
        effects.timers.set(Timer::Query, next);
    }

    /// The member to which a ticket was sent, while its query is open. This identifies the sender
    /// of an empty answer.
    pub(crate) fn recognise(&self, table: &Table, ticket: Ticket) -> Option<Origin> {
        let Ticket([_, _, secret @ ..]) = ticket;
        let query = self.open.iter().find(|query| query.secret == secret)?;
        let index = query.index_of(ticket);
        let record = table.get(query.targets.get(index)?.id)?;
        Some(Origin {
            id: record.id(),
            generation: record.log().generation(),
        })
    }

    /// Handles an answer. Emits it if the ticket is this member's and it has not answered yet.
    pub(crate) fn on_answer(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        from: NodeId,
        ticket: Ticket,
        payload: &[u8],
    ) {
        let Ticket([_, _, secret @ ..]) = ticket;
        let mut open = self.open.iter_mut();
        let Some(query) = open.find(|query| query.secret == secret) else {
            return;
        };
        let index = query.index_of(ticket);
        let targets = query.targets.get_mut(index);
        let Some(target) = targets.filter(|target| target.id == from) else {
            return;
        };
        let Ok(payload) = Value::new(payload) else {
            return;
        };
        match core::mem::replace(&mut target.state, TargetState::Answered) {
            TargetState::Answered => return,
            TargetState::Gone => {}
            TargetState::Awaited { times, at } => {
                query.awaited = query.awaited.saturating_sub(1);
                // The RTT of a retransmitted request is ambiguous (Karn and Partridge 1987).
                if times == 1 {
                    self.rtt.update(env.now - at);
                }
            }
        }
        effects.emit(Event::Answer {
            query: query.id,
            from,
            payload,
        });
        if query.awaited == 0 {
            self.end_where(env, effects, |query, _| query.awaited == 0);
        }
    }

    /// Handles an overloaded target's refusal, and stops waiting for it (rule Q7).
    pub(crate) fn on_refusal(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        from: NodeId,
        ticket: Ticket,
    ) {
        let Ticket([_, _, secret @ ..]) = ticket;
        let Some(query) = self.open.iter_mut().find(|query| query.secret == secret) else {
            return;
        };
        let index = query.index_of(ticket);
        let target = query.targets.get_mut(index);
        let Some(target) = target.filter(|it| it.id == from && it.is_awaited()) else {
            return;
        };
        target.state = TargetState::Gone;
        query.awaited = query.awaited.saturating_sub(1);
        effects.emit(Event::QueryRefused {
            query: query.id,
            from,
        });
        self.end_where(env, effects, |query, _| query.awaited == 0);
    }

    /// Stops waiting for targets that are gone. Checks only `one` if given, otherwise all.
    pub(crate) fn review(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        one: Option<NodeId>,
    ) {
        for query in &mut self.open {
            for target in &mut query.targets {
                let is_match = one.is_none_or(|one| one == target.id);
                if is_match && target.is_awaited() && has_gone(members.table.get(target.id)) {
                    target.state = TargetState::Gone;
                    query.awaited = query.awaited.saturating_sub(1);
                }
            }
        }
        self.end_where(env, effects, |query, _| query.awaited == 0);
    }

    /// Ends a query without an event, because nothing waits for its answers.
    #[cfg(feature = "std")]
    pub(crate) fn cancel(&mut self, effects: &mut Effects, id: QueryId) {
        self.open.retain(|query| query.id != id);
        if self.open.is_empty() {
            effects.timers.set(Timer::Query, None);
        }
    }

    /// Ends all queries, because this node is leaving.
    pub(crate) fn end(&mut self, env: &Env, effects: &mut Effects) {
        self.end_where(env, effects, |_, _| true);
    }

    /// Ends the matching queries and emits `QueryDone` for each.
    fn end_where(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        is_over: impl Fn(&Query, Instant) -> bool,
    ) {
        if self.open.is_empty() {
            return;
        }
        let now = env.now;
        for query in self.open.extract_if(.., |query| is_over(query, now)) {
            let has_answered = |target: &&Target| target.state == TargetState::Answered;
            let answered = query.targets.iter().filter(has_answered).count();
            let missing = query.targets.iter().filter(|target| !has_answered(target));
            effects.emit(Event::QueryDone {
                query: query.id,
                answered,
                missing: missing.map(|target| target.id).collect(),
            });
        }
        if self.open.is_empty() {
            take(&mut self.open);
            effects.timers.set(Timer::Query, None);
        }
    }

    /// The topic, payload and remaining milliseconds of a ticket's request. `None` if it is no
    /// longer awaited, or may not be repeated.
    pub(super) fn request(
        &self,
        now: Instant,
        env: &Env,
        ticket: Ticket,
    ) -> Option<(&Key, &Value, u16)> {
        let Ticket([_, _, secret @ ..]) = ticket;
        let query = self.open.iter().find(|query| query.secret == secret)?;
        let index = query.index_of(ticket);
        let left = (query.until - now).as_millis();
        let left = u16::try_from(left).ok().filter(|left| *left > 0)?;
        let TargetState::Awaited { times, .. } = query.targets.get(index)?.state else {
            return None;
        };
        let is_remembered = is_remembered(env, env.clock.wall(now), query.wall_until);
        (times <= 1 || is_remembered).then_some((&query.name, &query.payload, left))
    }
}

/// Whether the targets of a query still hold its ticket, even if this host has slept (rule Q4). Half
/// of their margin allows for small clock steps, and the other half for the request's delay.
fn is_remembered(env: &Env, wall: UnixTime, deadline: UnixTime) -> bool {
    wall < deadline.saturating_add(env.intervals(REQUEST_LINGER_INTERVALS / 2))
}

impl Target {
    const fn is_awaited(&self) -> bool {
        matches!(self.state, TargetState::Awaited { .. })
    }
}

/// The token that the target at this index must echo in its answer: the index, then the query's
/// secret.
fn ticket(index: usize, epoch: u8, [c, d, e, f]: [u8; 4]) -> Ticket {
    let index = u16::try_from(index);
    debug_assert!(index.is_ok(), "`choose` leaves out the others");
    let [a, b] = index.unwrap_or(u16::MAX).to_le_bytes();
    Ticket([a, b ^ epoch, c, d, e, f])
}

impl Query {
    /// The index of the target to which a ticket of this query was sent.
    fn index_of(&self, Ticket([a, b, ..]): Ticket) -> usize {
        u16::from_le_bytes([a, b ^ self.epoch]).into()
    }
}

/// Resolves the targets of a query.
fn choose(env: &Env, members: &Members, targets: &Targets) -> Vec<Target> {
    let (own, table) = (env.own_id, &members.table);
    // Match the views, so that no member is awaited that was never reported as up.
    let is_up = |record: &Record| {
        record.id() != own
            && record.state() == MemberState::Live
            && record.declared() == Declared::Up
            && record.reported() == Reported::Up
    };
    let others = table.iter().filter(|record| is_up(record));
    let ids: Vec<NodeId> = match targets {
        Targets::All => others.map(|record| record.id()).collect(),
        Targets::Showing { key, value } => {
            let key = key.as_str().as_bytes();
            let shows = |record: &&Record| record.log().get(key) == Some(value.as_bytes());
            others.filter(shows).map(|record| record.id()).collect()
        }
        Targets::Members(ids) => {
            let mut ids = ids.clone();
            ids.sort_unstable();
            ids.dedup();
            ids
        }
    };
    let target = |(index, id)| {
        // A ticket holds a 16-bit index, which is enough for the 10,000 members of a cluster.
        let is_eligible = table.get(id).is_some_and(is_up) && u16::try_from(index).is_ok();
        let (times, at) = (0, Instant::ORIGIN);
        let state = if is_eligible {
            TargetState::Awaited { times, at }
        } else {
            TargetState::Gone
        };
        Target { id, state }
    };
    ids.into_iter().enumerate().map(target).collect()
}

/// Whether a member can no longer answer. One that has restarted or is draining still can.
fn has_gone(record: Option<&Record>) -> bool {
    record.is_none_or(|record| {
        record.state() != MemberState::Live
            || !(record.is_staying() || record.log().get(STATUS).is_some_and(is_draining))
    })
}

/// The timeout after a request has been sent `times` times. Zero if it has not been sent.
fn timeout_after(rtt: &RttEstimator, times: u8) -> Duration {
    let Some(retransmissions) = times.checked_sub(1) else {
        return Duration::ZERO;
    };
    let initial = rtt.timeout().clamp(MIN_QUERY_RTO, MAX_QUERY_RTO);
    QUERY_BACKOFF.delay(initial, retransmissions.into())
}

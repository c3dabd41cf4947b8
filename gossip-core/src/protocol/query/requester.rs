//! Outgoing queries.
//!
//! # Invariants
//!
//! - A request travels only between the two generations that were current when it first left. A
//!   restarted target would serve it a second time (rule Q4).
//! - A target counts as having refused only if it cannot have served the request (rule Q7).
//! - A request of a host holds its slot only until the target's application has taken it, so that
//!   the handler's own requests never wait for it (rule Q12).
//! - Starting, answering and ending a request take O(log n) for n open ones.

#[cfg(feature = "unstable-hosting")]
mod doubt;
#[cfg(feature = "unstable-hosting")]
mod probing;
mod queues;
mod responses;
mod transmission;

use alloc::boxed::Box;
#[cfg(feature = "unstable-hosting")]
use alloc::collections::VecDeque;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use siphasher::sip::SipHasher13;
use smallvec::SmallVec;

use super::assembly::Assembly;
use super::budgets::{Budget, Budgets, Slots};
use super::schedule::{Attempt, Lane, Schedule};
use super::sizes::{Path, fits_datagram};
use super::targets::{choose, has_stopped_serving, is_up};
use super::tickets::{TicketTime, Tickets};
use crate::api::command::CommandError;
use crate::api::event::Event;
use crate::base::identity::{Generation, NodeId};
use crate::base::key_value::{Key, Value};
use crate::base::origin::Origin;
use crate::base::query_id::{PayloadId, QueryId, Targets, Ticket};
use crate::base::time::Instant;
use crate::context::{Effects, Env, Members, Outgoing, QueryOutgoing, Receiver, Timer};
use crate::model::membership::{MemberState, Record, Table};

/// A smaller step of the wall clock is the rounding of its readings, not a sleep of the host.
const MIN_SLEEP: Duration = Duration::from_millis(10);

/// The open queries. See the [module](self).
#[derive(Debug)]
pub(crate) struct Requester {
    open: Open,
    tickets: Tickets,
    schedule: Schedule,
    /// The sum of the wall clock's forward steps. The monotonic clock misses a sleep of the host.
    slept: Duration,
    #[cfg(feature = "unstable-hosting")]
    doubt: doubt::Doubt,
}

/// The state that exists only while queries are open.
#[derive(Debug, Default)]
struct Open {
    /// By the number of each query's first request. Boxed, because the map moves its values.
    queries: BTreeMap<u64, Box<Query>>,
    numbers: BTreeMap<QueryId, u64>,
    deadlines: BTreeSet<(Instant, u64)>,
    budgets: Budgets,
    /// The size of the large answers that are arriving.
    answer_bytes: usize,
    queues: queues::Queues,
    /// The results that [`Requester::poll_result`] has yet to return.
    #[cfg(feature = "unstable-hosting")]
    results: VecDeque<(QueryId, Result<Value, NoAnswer>)>,
    /// When each probed member last responded to any request. A recent response makes a probe
    /// unnecessary, which keeps concurrent slow requests to one member cheap.
    #[cfg(feature = "unstable-hosting")]
    last_responses: BTreeMap<NodeId, Option<Instant>>,
}

/// How a query reports what happens to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Report {
    Events,
    /// Through [`Requester::poll_result`]. Such a query has one target.
    #[cfg(feature = "unstable-hosting")]
    Result,
}

/// The reason why a target has not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(
    not(feature = "unstable-hosting"),
    allow(unreachable_pub, reason = "exported by `hosting`")
)]
pub enum NoAnswer {
    /// It was not asked, because it was not up.
    NotUp,
    /// It has refused the request, and will never serve it.
    Refused,
    /// The request, or a part of it, was never sent, so it cannot be served.
    #[cfg(feature = "unstable-hosting")]
    Unsent,
    /// Its answer has not arrived in time.
    TimedOut,
    /// It went down, left or restarted after it was asked.
    MemberLost,
    /// Its answer exceeds the size limit.
    AnswerTooLarge,
    /// The request or its answer was lost, and the target could not tell a repetition from a new one,
    /// or has discarded the answer.
    AnswerLost,
    /// This node has finished draining.
    Left,
}

/// An open query.
#[derive(Debug)]
struct Query {
    id: QueryId,
    report: Report,
    /// `None` once the target has taken the request.
    slots: Option<Slots>,
    form: Form,
    /// Whether a whole request has left this node, so that it may be served.
    is_sent: bool,
    /// Whether its caller will ask if the target has taken it (rule Q13).
    is_probed: bool,
    /// A large answer that is arriving.
    answer: Option<Box<Assembly>>,
    time: TicketTime,
    /// This node's generation when the query began.
    generation: Generation,
    name: Key,
    payload: Value,
    began: Instant,
    until: Instant,
    /// [`Requester::slept`] when the query began.
    slept: Duration,
    /// The members that are queried, whose requests have consecutive numbers.
    targets: SmallVec<Target, 1>,
    /// The number of targets whose answers are outstanding.
    awaited: usize,
}

/// How a query's requests and answers travel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    /// It may have several targets, and each request and answer is one datagram.
    Group,
    /// It names one member, whose answer may have any size.
    Single,
    /// The same, and the request travels in parts.
    Large,
}

#[derive(Debug)]
struct Target {
    id: NodeId,
    /// The generation that was asked. `None` until the request is first sent.
    generation: Option<Generation>,
    state: TargetState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TargetState {
    Awaited(Attempt),
    Answered,
    Missing(NoAnswer),
}

/// The position of a request: the key of its query, and the index of its target.
#[derive(Clone, Copy, Debug)]
struct Position {
    query: u64,
    index: usize,
}

/// The parameters of [`Command::Query`](crate::Command::Query).
pub(crate) struct NewQuery<'a> {
    pub(crate) id: QueryId,
    pub(crate) report: Report,
    pub(crate) targets: &'a Targets,
    pub(crate) name: Key,
    pub(crate) payload: Value,
    pub(crate) timeout: Duration,
    /// The path to its only target.
    pub(crate) path: Path,
}

impl NewQuery<'_> {
    fn form(&self, env: &Env) -> Form {
        if self.targets.only_member().is_none() {
            Form::Group
        } else if self.path == Path::Wide && fits_datagram(env, Some(&self.name), &self.payload) {
            Form::Single
        } else {
            Form::Large
        }
    }

    fn budget(&self, env: &Env) -> Budget {
        match self.targets.only_member() {
            None => Budget::Shared,
            Some(to) if self.report == Report::Events => Budget::Member(to),
            Some(to) => Budget::of_request(env, to, &self.name, &self.payload),
        }
    }
}

impl Requester {
    /// `key` encrypts the numbers in tickets, and must be unknown to peers.
    pub(crate) fn new(key: SipHasher13) -> Self {
        Self {
            open: Open::default(),
            tickets: Tickets::new(key),
            schedule: Schedule::default(),
            slept: Duration::ZERO,
            #[cfg(feature = "unstable-hosting")]
            doubt: doubt::Doubt::default(),
        }
    }

    /// Starts a query and sends the first requests.
    ///
    /// # Errors
    /// [`CommandError`] if too many queries are open, or the id is in use.
    pub(crate) fn begin(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        query: NewQuery<'_>,
    ) -> Result<(), CommandError> {
        if self.open.numbers.contains_key(&query.id) {
            return Err(CommandError::QueryOpen(query.id));
        }
        let budget = query.budget(env);
        if !self.has_slot(&budget) {
            return Err(CommandError::TooManyQueries);
        }
        let ids = choose(env, &members.table, query.targets);
        let first = self.tickets.reserve(ids.len());
        let lane = match ids.len() {
            0 | 1 => Lane::Immediate,
            _ => Lane::Paced,
        };
        let mut targets = SmallVec::with_capacity(ids.len());
        let mut awaited = 0_usize;
        let mut form = query.form(env);
        let mut is_sent = false;
        for (id, number) in ids.into_iter().zip(first..) {
            let mut state = TargetState::Missing(NoAnswer::NotUp);
            // Only a host may ask its own node, and delivers that request itself.
            let is_own = id == env.own_id && query.report != Report::Events;
            if is_own || members.table.get(id).is_some_and(|it| is_up(env, it)) {
                let attempt = Attempt {
                    lane,
                    times: 0,
                    at: env.now,
                    sent: env.now,
                    number,
                };
                if is_own {
                    form = Form::Single;
                    is_sent = true;
                } else {
                    self.schedule.insert(attempt);
                }
                state = TargetState::Awaited(attempt);
                awaited = awaited.saturating_add(1);
            }
            targets.push(Target {
                id,
                generation: None,
                state,
            });
        }
        let until = env.now + query.timeout;
        self.open.numbers.insert(query.id, first);
        self.open.deadlines.insert((until, first));
        let slots = self.open.budgets.take(budget, query.payload.len());
        let query = Query {
            id: query.id,
            report: query.report,
            slots: Some(slots),
            form,
            is_sent,
            is_probed: false,
            answer: None,
            time: self.tickets.time(env),
            generation: env.generation,
            name: query.name,
            payload: query.payload,
            began: env.now,
            until,
            slept: self.slept,
            targets,
            awaited,
        };
        self.open.queries.insert(first, Box::new(query));
        if awaited == 0 {
            self.end_query(effects, first, NoAnswer::NotUp);
        }
        self.on_due(env, members, effects);
        Ok(())
    }

    /// Whether any query awaits an answer.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.open.queries.is_empty()
    }

    /// Whether another query of this budget may begin.
    pub(crate) fn has_slot(&self, budget: &Budget) -> bool {
        self.open.budgets.has_slot(budget)
    }

    /// The ticket of an open request of this node to itself.
    #[cfg(feature = "unstable-hosting")]
    pub(super) fn own_ticket(&self, env: &Env, id: QueryId) -> Option<Ticket> {
        let number = *self.open.numbers.get(&id)?;
        let query = self.open.queries.get(&number)?;
        let is_own = query.report == Report::Result && query.targets.first()?.id == env.own_id;
        is_own.then(|| self.tickets.ticket(query.time, number))
    }

    /// Records a forward step of the wall clock, which may be a sleep of the host (rule Q4).
    pub(crate) fn on_clock_step(&mut self, step: Duration) {
        if step >= MIN_SLEEP {
            self.slept = self.slept.saturating_add(step);
        }
    }

    /// Ends the queries that have timed out, sends the requests that are due, and sets the timer.
    pub(crate) fn on_due(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        while let Some((until, query)) = self.open.deadlines.first().copied()
            && until <= env.now
        {
            self.end_query(effects, query, NoAnswer::TimedOut);
        }
        while let Some(attempt) = self.schedule.take_due(env) {
            self.send(env, members, effects, attempt);
        }
        let deadline = self.open.deadlines.first().map(|(until, _)| *until);
        let next = deadline.into_iter().chain(self.schedule.next_due()).min();
        effects.timers.set(Timer::Query, next);
    }

    /// Sends a request that is due, unless its target can no longer answer.
    fn send(&mut self, env: &Env, members: &Members, effects: &mut Effects, attempt: Attempt) {
        let Some(position) = self.position_of(attempt.number) else {
            return debug_assert!(false, "only open queries have requests");
        };
        let Some(query) = self.open.queries.get_mut(&position.query) else {
            return;
        };
        let is_sent_call = query.is_sent_call();
        let Some(target) = query.targets.get_mut(position.index) else {
            return;
        };
        // A leaving member is given up only now, because its announcement can overtake its answer
        // or its refusal.
        let record = target.live_record(&members.table);
        let may_respond = is_sent_call || query.answer.is_some();
        let Some(record) = record.filter(|it| may_respond || !has_stopped_serving(it)) else {
            let reason = target.reason_if_gone();
            return self.give_up(effects, position, reason);
        };
        if query.generation != env.generation {
            return self.give_up(effects, position, NoAnswer::AnswerLost);
        }
        let mut attempt = self.schedule.spread(Attempt {
            times: attempt.times.saturating_add(1),
            at: env.now,
            sent: env.now,
            ..attempt
        });
        let min_timeout = self.open.queues.timeout(target.id);
        attempt = self.schedule.delayed(attempt, min_timeout);
        if is_sent_call && !record.is_staying() {
            attempt = self.schedule.hastened(env, attempt);
        }
        target.generation = Some(record.log().generation());
        target.state = TargetState::Awaited(attempt);
        self.schedule.insert(attempt);
        #[cfg(feature = "unstable-hosting")]
        if query.report != Report::Events && !query.is_sent {
            self.doubt.check(env, effects, target.id);
        }
        let ticket = self.tickets.ticket(query.time, attempt.number);
        // Later attempts of a large request only ask for its state.
        let message = if attempt.times == 1 && query.form == Form::Large {
            QueryOutgoing::Parts {
                to: Receiver::Member(target.id),
                id: PayloadId::Request(ticket),
            }
        } else {
            QueryOutgoing::Ask {
                to: target.id,
                ticket,
                attempt: attempt.times,
            }
        };
        effects.send(Outgoing::Query(message));
    }

    fn position_of(&self, number: u64) -> Option<Position> {
        let (first, _) = self.open.queries.range(..=number).next_back()?;
        Some(Position {
            query: *first,
            index: usize::try_from(number.saturating_sub(*first)).ok()?,
        })
    }

    /// The request that has this ticket, while its query is open.
    fn find(&self, ticket: Ticket) -> Option<(Position, &Query, &Target)> {
        let (time, number) = self.tickets.open(ticket);
        let position = self.position_of(number)?;
        let query = self.open.queries.get(&position.query)?.as_ref();
        let target = query.targets.get(position.index)?;
        (query.time == time).then_some((position, query, target))
    }

    /// The member to which a ticket was sent, while its query is open. This identifies the sender
    /// of an empty answer.
    pub(crate) fn recognise(&self, ticket: Ticket) -> Option<Origin> {
        let Some((_, _, target)) = self.find(ticket) else {
            return self.open.queues.target_of(ticket);
        };
        Some(Origin {
            id: target.id,
            generation: target.generation?,
        })
    }

    /// Stops waiting for targets that are gone, and repeats the calls to leaving ones sooner. Checks
    /// only `one` if given, otherwise all.
    pub(crate) fn review(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        one: Option<NodeId>,
    ) {
        let mut gone = Vec::new();
        for (first, query) in &mut self.open.queries {
            let is_sent_call = query.is_sent_call();
            for (index, target) in query.targets.iter_mut().enumerate() {
                let TargetState::Awaited(attempt) = target.state else {
                    continue;
                };
                if one.is_some_and(|one| one != target.id) {
                    continue;
                }
                let Some(record) = target.live_record(&members.table) else {
                    let query = *first;
                    gone.push((Position { query, index }, target.reason_if_gone()));
                    continue;
                };
                if is_sent_call && !record.is_staying() {
                    self.schedule.remove(&attempt);
                    let attempt = self.schedule.hastened(env, attempt);
                    self.schedule.insert(attempt);
                    target.state = TargetState::Awaited(attempt);
                    effects
                        .timers
                        .advance(Timer::Query, self.schedule.due(&attempt));
                }
            }
        }
        for (position, reason) in gone {
            self.give_up(effects, position, reason);
        }
    }

    fn give_up(&mut self, effects: &mut Effects, position: Position, reason: NoAnswer) {
        self.settle_target(effects, position, TargetState::Missing(reason));
    }

    /// Records the final state of a target, and ends its query if no other is outstanding.
    fn settle_target(&mut self, effects: &mut Effects, position: Position, state: TargetState) {
        let Some(query) = self.open.queries.get_mut(&position.query) else {
            return;
        };
        let Some(target) = query.targets.get_mut(position.index) else {
            return;
        };
        if let TargetState::Awaited(attempt) = target.state {
            self.schedule.remove(&attempt);
            query.awaited = query.awaited.saturating_sub(1);
        }
        target.state = state;
        if query.awaited == 0 {
            self.end_query(effects, position.query, NoAnswer::TimedOut);
        }
    }

    /// Ends a query without a report, because nothing waits for its answers.
    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn cancel(&mut self, effects: &mut Effects, id: QueryId) {
        let Some(first) = self.open.numbers.get(&id).copied() else {
            return;
        };
        // The target may hold a large request or answer for it.
        if let Some(query) = self.remove(effects, first)
            && query.form != Form::Group
            && let Some(target) = query.targets.first().filter(|it| it.generation.is_some())
        {
            effects.send(Outgoing::Query(QueryOutgoing::Cancel {
                to: target.id,
                ticket: self.tickets.ticket(query.time, first),
            }));
        }
    }

    /// Ends all queries, because this node is leaving.
    pub(crate) fn end(&mut self, effects: &mut Effects) {
        while let Some(first) = self.open.queries.keys().next().copied() {
            self.end_query(effects, first, NoAnswer::Left);
        }
    }

    /// Ends a query and reports that. `reason` applies to the targets that are still awaited.
    fn end_query(&mut self, effects: &mut Effects, first: u64, reason: NoAnswer) {
        let Some(query) = self.remove(effects, first) else {
            return;
        };
        let mut missing = query.targets.iter().filter_map(|it| match it.state {
            TargetState::Answered => None,
            TargetState::Awaited(_) => Some((it.id, reason)),
            TargetState::Missing(reason) => Some((it.id, reason)),
        });
        match query.report {
            Report::Events => {
                let missing: Vec<NodeId> = missing.by_ref().map(|(id, _)| id).collect();
                effects.emit(Event::QueryDone {
                    query: query.id,
                    answered: query.targets.len().saturating_sub(missing.len()),
                    missing,
                });
            }
            #[cfg(feature = "unstable-hosting")]
            Report::Result => {
                if let Some((_, reason)) = missing.next() {
                    let is_unsent = !query.is_sent;
                    let reason = match reason {
                        NoAnswer::TimedOut | NoAnswer::AnswerLost if is_unsent => NoAnswer::Unsent,
                        NoAnswer::MemberLost if is_unsent => NoAnswer::NotUp,
                        reason => reason,
                    };
                    self.open.results.push_back((query.id, Err(reason)));
                }
            }
        }
    }

    fn remove(&mut self, effects: &mut Effects, first: u64) -> Option<Box<Query>> {
        let query = self.open.queries.remove(&first)?;
        self.open.numbers.remove(&query.id);
        self.open.deadlines.remove(&(query.until, first));
        if let Some(answer) = &query.answer {
            self.open.answer_bytes = self.open.answer_bytes.saturating_sub(answer.size());
        }
        if let Some(slots) = &query.slots {
            self.open.budgets.free(slots);
        }
        for target in &query.targets {
            if let TargetState::Awaited(attempt) = &target.state {
                self.schedule.remove(attempt);
            }
        }
        if self.open.queries.is_empty() {
            effects.timers.set(Timer::Query, None);
        }
        Some(query)
    }

    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn has_result(&self) -> bool {
        !self.open.results.is_empty()
    }

    /// The next result of a query with [`Report::Result`].
    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn poll_result(&mut self) -> Option<(QueryId, Result<Value, NoAnswer>)> {
        self.open.results.pop_front()
    }

    pub(super) fn forget_old_queues(&mut self, now: Instant) {
        self.open.queues.forget_old(now);
    }

    /// Frees the memory of finished queries if none is open.
    pub(super) fn release_if_idle(&mut self) {
        #[cfg(feature = "unstable-hosting")]
        if self.has_result() {
            return;
        }
        if !self.is_waiting() {
            self.open = Open::default();
            self.schedule.release();
        }
    }
}

impl Query {
    /// Whether it is a host's request that may be served. It waits for a leaving target until that has
    /// left, because only a response shows whether it may move to another member.
    fn is_sent_call(&self) -> bool {
        self.is_sent && self.report != Report::Events
    }
}

impl Target {
    /// The member's record, unless it is down, has left, or has restarted since it was asked.
    fn live_record<'a>(&self, table: &'a Table) -> Option<&'a Record> {
        let record = table.get(self.id)?;
        let is_same_process = self
            .generation
            .is_none_or(|asked| asked == record.log().generation());
        (record.state() == MemberState::Live && is_same_process).then_some(record)
    }

    const fn reason_if_gone(&self) -> NoAnswer {
        match self.generation {
            Some(_) => NoAnswer::MemberLost,
            None => NoAnswer::NotUp,
        }
    }
}

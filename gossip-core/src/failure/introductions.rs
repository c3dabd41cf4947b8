//! Introductions: when the application is told that a member is up.
//!
//! The log of a member says for ever that the member is up. So a node that learns of a member, or sees it come back,
//! first makes sure that the log is not all that is left of it. The member is introduced at once if
//!
//! - this node hears it,
//! - or its latest entry is new and nothing speaks against it.
//!
//! Otherwise it is introduced once this node has learned what others say of it, if nothing speaks against it. A node that
//! hears nobody learns nothing and waits. If something speaks against the member, or if this node learns nothing although it
//! hears others, it asks the member itself, and the bridges of its datacenter. Of a member that is found down meanwhile
//! nothing is told.

use alloc::vec::Vec;
use core::time::Duration;

use super::own_votes::LATE_INTERVALS;
use super::verdict::Evidence;
use super::verdicts::DRAWS_PER_INTERVAL;
use super::{Failure, SETTLING_INTERVALS};
use crate::context::Context;
use crate::event::{Event, UpCause};
use crate::identity::{Generation, NodeId};
use crate::membership::{Record, Told};
use crate::state::entry::Entry;
use crate::time::{Instant, UnixTime, millis, part};

/// Intervals after which a member is asked itself, if no exchange has ended with nothing to ask for.
const LEARNING_INTERVALS: u32 = 3;

/// Intervals after which a member is introduced though something speaks against it and it never answered, if it is
/// not down by then. A verdict takes twelve, and several times as many where links are missing for good.
const DOUBT_INTERVALS: u32 = 12 * 4;

/// Of so many events that the queue holds, one member is introduced at a time.
const EVENTS_EACH: u16 = 16;

/// What is known of the members that are still to be introduced.
#[derive(Debug, Default)]
pub(super) struct Introductions {
    /// Whether there may be any.
    are_due: bool,
    /// Whether some could be introduced already, and wait so that the application can take the events.
    are_cut: bool,
    /// Nobody is looked at before this moment.
    next: Instant,
    /// When this node knew last what a member knew.
    learned_at: Option<Instant>,
    /// When this node heard anybody last, and since when it has done so without a long pause.
    heard_at: Option<Instant>,
    hears_since: Instant,
    /// A member that this node has heard, one of its own datacenter if there is any.
    heard: Option<NodeId>,
    /// The members that were told up and have restarted since, with the generation that was told.
    returning: Vec<(NodeId, Generation)>,
    /// What arrives before this moment may have waited while this process stood still, and says nothing of who
    /// lives now.
    trusted_from: Instant,
}

impl Introductions {
    /// Whether a member may have to be introduced.
    pub(super) const fn are_due(&self) -> bool {
        self.are_due
    }
}

/// What becomes of a member that is to be introduced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Introduce,
    Wait,
    Ask,
}

/// Whether a member was known to the application before it was introduced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Acquaintance {
    /// It was not: its attributes follow.
    New,
    /// It was.
    Old,
}

impl Failure {
    /// This node knows what a member knows.
    pub(crate) fn on_learned(&mut self, now: Instant) {
        if now >= self.introductions.trusted_from {
            self.introductions.learned_at = Some(now);
        }
    }

    /// Somebody has sent something.
    pub(super) fn note_heard(&mut self, context: &Context) {
        let introductions = &mut self.introductions;
        if introductions.heard_at < Some(context.intervals_ago(LEARNING_INTERVALS)) {
            introductions.hears_since = context.now;
        }
        introductions.heard_at = Some(context.now);
    }

    /// A member has sent something while somebody is to be introduced.
    pub(super) fn note_heard_near(&mut self, context: &Context, id: NodeId) {
        if self.is_alone(context) {
            self.introductions.heard = Some(id);
        }
    }

    /// Whether this node has heard nobody of its own datacenter in this life.
    fn is_alone(&self, context: &Context) -> bool {
        let datacenter = |id| context.table.datacenter_of(id);
        self.introductions.heard.map(datacenter) != Some(datacenter(context.own))
    }

    /// This process has stood still for `gap`. What waited in the socket says nothing of who lives now, and no member that is
    /// asked could answer meanwhile.
    pub(super) fn distrust_what_waited(&mut self, context: &mut Context, gap: Duration) {
        self.introductions.trusted_from = context.in_intervals(1);
        for record in context.table.iter_mut().filter(|record| record.is_untold()) {
            record.since = record.since.saturating_add(gap).min(context.now);
        }
    }

    /// A member has restarted, which had this generation before.
    pub(crate) fn note_return(&mut self, context: &Context, id: NodeId, before: Generation) {
        let is_told_up = |id| {
            let record = context.table.get(id);
            record.filter(|record: &&Record| record.told == Told::Up)
        };
        let returning = &mut self.introductions.returning;
        returning.retain(|(id, _)| is_told_up(*id).is_some_and(|record| record.returns));
        if is_told_up(id).is_some_and(|record| !record.returns) {
            returning.push((id, before));
        }
    }

    /// The generation under which a member was told up last.
    pub(crate) fn told_generation(&self, record: &Record) -> Generation {
        let mut returning = self.introductions.returning.iter();
        let told = returning.find(|(id, _)| *id == record.id);
        told.map_or(record.log.generation(), |(_, generation)| *generation)
    }

    /// When the next of many members are to be introduced, if some wait for that.
    pub(crate) fn next_introductions(&self) -> Option<Instant> {
        let introductions = &self.introductions;
        introductions.are_cut.then_some(introductions.next)
    }

    /// A member may have to be introduced.
    pub(crate) fn note_untold(&mut self, context: &Context, id: NodeId) {
        self.introductions.are_due |= context.table.get(id).is_some_and(Record::is_untold);
    }

    /// The members to introduce now: all, or this one if it can be.
    pub(crate) fn introducible(
        &mut self,
        context: &mut Context,
        one: Option<NodeId>,
    ) -> Vec<NodeId> {
        let mut ready = Vec::new();
        let mut asked: Vec<NodeId> = Vec::new();
        let now = context.now;
        if !self.introductions.are_due || one.is_none() && now < self.introductions.next {
            return ready;
        }
        let evidence = self.evidence(context);
        let settled = settled_start(context);
        let may_speak = self.has_silence_reports() || context.table.down_len() > 0;
        let (mut waits, mut is_cut) = (false, false);
        // A member may have many attributes, and all that is told at once has to fit the queue of events.
        let most = usize::from(context.config.event_queue / EVENTS_EACH).max(1);
        let mut look = |record: &Record| {
            if !record.is_untold() || record.id == context.own {
                return;
            }
            if ready.len() >= most {
                is_cut = true;
                return;
            }
            let is_unvouched = || may_lack_votes(context, &evidence, record);
            let doubts =
                || may_speak && (evidence.speaks_against(record, settled) || is_unvouched());
            match self.next_step(context, &evidence, record, doubts) {
                Step::Introduce => ready.push(record.id),
                Step::Wait => waits = true,
                Step::Ask => asked.extend(evidence.asked_about(record)),
            }
        };
        match one {
            Some(id) => context.table.get(id).into_iter().for_each(look),
            None => {
                context.table.iter().for_each(&mut look);
                self.introductions.are_cut = is_cut;
                self.introductions.are_due = is_cut || waits || !asked.is_empty();
                let pause = part(context.config.interval, DRAWS_PER_INTERVAL);
                self.introductions.next = now.saturating_add(pause);
            }
        }
        for id in asked {
            // Who cannot ask a member takes the word of others.
            let can_answer = context.table.reaches(context.own, id);
            if let Some(record) = context.table.get_mut(id)
                && can_answer
                && record.is_untold()
            {
                context.stale.neighbours |= !record.is_doubted;
                record.is_doubted = true;
            }
            self.ask_in_doubt(context, id);
        }
        ready
    }

    fn next_step(
        &self,
        context: &Context,
        evidence: &Evidence<'_>,
        record: &Record,
        speaks_against: impl FnOnce() -> bool,
    ) -> Step {
        let is_heard =
            evidence.has_heard(record) && record.heard() >= Some(self.introductions.trusted_from);
        if is_heard {
            return Step::Introduce;
        }
        let waited = context.now.saturating_since(record.since);
        if record.is_doubted || speaks_against() {
            return match waited < context.intervals(DOUBT_INTERVALS) {
                true => Step::Ask,
                false => Step::Introduce,
            };
        }
        let has_learned = self.introductions.learned_at >= Some(record.since);
        // What others say of the member takes a while to arrive, and this node must hear them meanwhile.
        let known_since = record.since.max(self.introductions.trusted_from);
        let listens_since = known_since.max(self.introductions.hears_since);
        let learns_until = listens_since.saturating_add(context.intervals(LEARNING_INTERVALS));
        let is_late = self.introductions.heard_at >= Some(learns_until);
        // Members of other datacenters do not vote against those of this one. If all here have died, nobody says so.
        let is_alone = self.is_alone(context)
            && record.datacenter_id == context.table.datacenter_of(context.own);
        if is_fresh(context, record) || !is_alone && has_learned {
            Step::Introduce
        } else if is_late {
            Step::Ask
        } else {
            Step::Wait
        }
    }

    /// Tells the application that a member is up.
    pub(crate) fn introduce(&mut self, context: &mut Context, id: NodeId) -> Acquaintance {
        self.introductions
            .returning
            .retain(|(other, _)| *other != id);
        let Some(record) = context.table.get_mut(id) else {
            debug_assert!(false, "a member that is unknown is up");
            return Acquaintance::Old;
        };
        let (acquaintance, cause) = match record.told {
            Told::Never => (Acquaintance::New, UpCause::Joined),
            Told::Up | Told::Ended if record.returns => (Acquaintance::Old, UpCause::Restarted),
            Told::Up | Told::Ended => (Acquaintance::Old, UpCause::Recovered),
        };
        (record.told, record.returns) = (Told::Up, false);
        context.stale.neighbours |= core::mem::take(&mut record.is_doubted);
        let Some((record, address)) = context
            .table
            .get(id)
            .and_then(|record| Some((record, record.address()?)))
        else {
            debug_assert!(false, "a member without an address is not introduced");
            return Acquaintance::Old;
        };
        let event = Event::MemberUp {
            id,
            name: record.display_name(),
            address,
            generation: record.log.generation(),
            cause,
            phi: self.phi(context.now, id),
            votes: self.count_votes(context, id),
        };
        context.tell(event);
        acquaintance
    }
}

/// Whether a member that is new to this node may be dead without a vote against it: more have died in the datacenter of
/// both than a survivor votes against. Its observers would seem to vouch for it, and be dead as well.
fn may_lack_votes(context: &Context, evidence: &Evidence<'_>, record: &Record) -> bool {
    record.told == Told::Never
        && evidence.lacks_votes_around(context.own)
        && record.datacenter_id == context.table.datacenter_of(context.own)
        && !is_fresh(context, record)
}

/// By most wall clocks, who began before this moment has had the time to find others silent.
fn settled_start(context: &Context) -> UnixTime {
    let settling = context.intervals(SETTLING_INTERVALS).as_secs();
    let now = context.common_time().as_millis();
    UnixTime::from_millis(now.saturating_sub(settling.saturating_mul(1000)))
}

/// Whether the latest entry of a member is so new that its death would not be known yet. Where the own clock is behind,
/// nobody can tell how old an entry is.
fn is_fresh(context: &Context, record: &Record) -> bool {
    let began = record.log.generation();
    let lately = context.intervals(LATE_INTERVALS);
    let is_ahead = began.stamp().time() > context.clock.wall(context.now).saturating_add(lately);
    let lately = millis(lately);
    let latest = record.log.entries().last();
    let is_new = |entry: Entry<'_>| context.age_of(began).saturating_sub(entry.age) <= lately;
    !is_ahead && latest.is_some_and(is_new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::testing::context;
    use crate::state::attribute::PublishedVote;

    #[test]
    fn where_votes_are_too_few_a_member_is_asked_even_once_its_observers_vouch() {
        let mut context = context(|_| ());
        let mut failure = Failure::new(&context.config);
        context.now = context.in_intervals(100);
        let [survivor, dead, member, _] = [2, 3, 4, 5].map(|member| context.learn(member));
        context.table.get_mut(member).unwrap().told = Told::Never;
        let ((generation, frontier), now) = (context.known(dead), context.now);
        let vote = PublishedVote {
            subject: dead,
            generation,
            frontier,
            age: 0,
        };
        let (none, full) = (core::iter::empty(), core::iter::once(vote));
        failure.votes.replace(now, survivor, 1, none, full, |_| now);
        let doubts = |context: &Context| {
            let (evidence, record) = (
                failure.evidence(context),
                context.table.get(member).unwrap(),
            );
            let is_unvouched = evidence.speaks_against(record, settled_start(context));
            (is_unvouched, may_lack_votes(context, &evidence, record))
        };
        assert!(doubts(&context).0, "its observers are new");
        context.now = context.in_intervals(SETTLING_INTERVALS);
        assert_eq!(doubts(&context), (false, true));
    }
}

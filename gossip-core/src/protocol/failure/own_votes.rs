//! Publishes this node's votes and ingests those of other members.
//!
//! A node votes against each member that it observes and finds silent.
//!
//! # Invariants
//!
//! - The list has at most one vote per subject.
//! - A new vote never evicts an existing one, which peers would interpret as a withdrawal (rule
//!   F21).
//! - A withdrawn vote may revive its subject. A vote that ends for another reason never does.

use core::time::Duration;

use super::machine::Failure;
use super::observation::silent;
use super::timing::{RENEWAL_INTERVALS, STEADY_INTERVALS, UNREFUTED_INTERVALS};
use super::votes::LATE_VOTE_INTERVALS;
use crate::base::compact::ShortList;
use crate::base::identity::NodeId;
use crate::base::time::{Instant, UnixTime, millis, part};
use crate::context::{Effects, Env, Members, Timer};
use crate::model::member_log::attribute::{
    MAX_VOTES, PublishedVote, VOTES, decode_votes, encode_votes,
};
use crate::model::membership::{MemberState, Record, Reported};

/// How often per heartbeat interval, at most, this node publishes a vote list whose only change is
/// withdrawn votes (rule F18a).
const WITHDRAWALS_PER_INTERVAL: u32 = 5;

/// The number of intervals after which a vote lapses that cannot be withdrawn at once (rule F47).
const LAPSE_INTERVALS: u32 = 12;

/// The number of intervals for which a down member is kept if its slot is needed (rules F41, N9c).
pub(super) const EARLY_REMOVAL_INTERVALS: u32 = 300;

/// The maximum encoded size of a vote in its author's first year, against a member that was
/// mistakenly removed at most seven times: id 8, generation 8, log version 5, age 5, plus one byte.
/// If longer votes do not fit, the list is truncated.
pub(super) const MAX_VOTE_BYTES: usize = 27;

/// How a voter's log has changed, which decides what it means if a vote is no longer in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogChange {
    /// The voter's log was extended or is new, so votes that are no longer in it were withdrawn.
    Continued,
    /// The voter has restarted or was removed, so votes that are no longer in its log were lost,
    /// not withdrawn.
    Replaced,
}

/// This node's votes against silent members, as they are to be published.
type List = ShortList<PublishedVote, 8>;

/// An author's encoded vote list before and after a change to its log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VoteLists<'a> {
    pub(crate) old: &'a [u8],
    pub(crate) new: &'a [u8],
}

impl Failure {
    /// Publishes this node's votes against the monitored members that it finds silent, if the votes
    /// have changed.
    pub(crate) fn publish_votes(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
    ) {
        let lapsing = self.votes.own.iter().filter(|vote| {
            !self.observes_silence(vote.subject) && self.is_retained(env, members, vote)
        });
        let mut list: List = lapsing.copied().collect();
        self.add_votes_against_silent(env, members, &mut list);
        debug_assert!(has_distinct_subjects(&list), "two votes against one member");
        self.publish(env, members, effects, list);
    }

    /// Adds votes against silent members, up to the capacity of the list.
    ///
    /// In a small minority, more members fall silent than a list can hold. Existing votes take
    /// priority, because peers would interpret an eviction as a withdrawal.
    fn add_votes_against_silent(&self, env: &Env, members: &Members, list: &mut List) {
        let existing = |record: &Record| {
            self.votes.own.iter().find(|vote| {
                vote.subject == record.id() && vote.generation == record.log().generation()
            })
        };
        let silent = silent(&self.observations).filter_map(|id| members.table.get(id));
        let stand = silent.clone().filter(|record| existing(record).is_some());
        let used = list.len().saturating_add(stand.count());
        let mut free_slots = max_votes(env).saturating_sub(used);
        for record in silent {
            if let Some(vote) = existing(record) {
                list.push(self.renewed(vote));
            } else if let Some(less) = free_slots.checked_sub(1)
                && !self.is_vote_withheld(env, members, record.id())
            {
                free_slots = less;
                list.push(vote_against(env, record));
            }
        }
    }

    /// Whether a vote stays published although this node no longer finds its subject silent,
    /// because peers would misinterpret an immediate withdrawal (rule F47). There are three cases:
    ///
    /// - The subject recently changed its generation. The vote is void on every node that knows the
    ///   new one.
    /// - This node recently removed the subject, and others may not know that yet.
    /// - The subject is down or has restarted, and this node no longer observes it because other
    ///   members have come up between them. The new observers need time to find it silent.
    fn is_retained(&self, env: &Env, members: &Members, vote: &PublishedVote) -> bool {
        let lately = |since| env.now - since < env.intervals(LAPSE_INTERVALS);
        match self.observation(vote.subject) {
            Some(observation) => {
                observation.generation > vote.generation && lately(observation.observed_from())
            }
            None => members.table.get(vote.subject).is_some_and(|record| {
                let generation = record.log().generation();
                let is_down = record.state() == MemberState::Down && generation == vote.generation;
                let is_removed = record.state() == MemberState::Removed && lately(record.since());
                is_removed
                    || (is_down || generation > vote.generation) && lately(self.neighbours_since)
            }),
        }
    }

    /// Returns how long a down member is kept before removal.
    ///
    /// The time is shortened if the vote against it takes a slot in a crowded vote list (rule F41),
    /// or if there are more down members than free slots in the table (rule N9c).
    ///
    /// A refuted vote does not shorten it, and nothing does while the member writes: it is alive,
    /// and only unreachable from this node.
    pub(crate) fn removal_delay(&self, env: &Env, members: &Members, down: &Record) -> Duration {
        let own = &self.votes.own;
        let capacity = max_votes(env).saturating_mul(3);
        let is_crowded = own.len().saturating_mul(4) >= capacity;
        let occupies_slot = is_crowded
            && own
                .iter()
                .any(|vote| vote.subject == down.id() && vote.frontier >= down.log().frontier());
        let retention = env.config.remove_after;
        let has_written_lately = || {
            let start = down.log().generation().stamp().time().as_millis();
            let now = env.clock.wall(env.now).as_millis();
            // An entry far in the future must not keep a dead member in its slot.
            let distance = (down.log().entries().last())
                .map(|entry| start.saturating_add(entry.age).abs_diff(now));
            distance.is_some_and(|it| {
                Duration::from_millis(it) < env.intervals(EARLY_REMOVAL_INTERVALS)
            })
        };
        let is_slot_needed = occupies_slot || members.table.is_crowded(&env.config);
        if is_slot_needed && !has_written_lately() {
            retention.min(env.intervals(EARLY_REMOVAL_INTERVALS))
        } else {
            retention
        }
    }

    /// Publishes a vote list, unless it is unchanged or is delayed for batching.
    fn publish(&mut self, env: &Env, members: &mut Members, effects: &mut Effects, list: List) {
        if list != self.votes.own && self.waits_for_more(env, members, effects, &list) {
            return;
        }
        self.waits_until = None;
        effects.timers.set(Timer::OwnVotes, None);
        if list != self.votes.own {
            let value = encode_votes(list.iter(), vote_list_budget(env));
            self.votes.own = list;
            effects.publish(env, members, VOTES, Some(&value));
        }
    }

    /// Whether to delay a list so that further changes can be batched, since every list goes to
    /// every member (rule F18a). A vote that could take a member down is never delayed, nor is an
    /// empty list. Two kinds of change come in series:
    ///
    /// - Withdrawals, when a partition heals and an observer hears many members again.
    /// - Votes against members that are already down, when the survivors of a mass failure become
    ///   their observers one by one.
    fn waits_for_more(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        list: &List,
    ) -> bool {
        let stands = |vote: &PublishedVote| self.votes.own.contains(vote);
        let waits = |vote| stands(vote) || is_long_down(env, members, vote);
        if list.is_empty() || !list.iter().all(waits) {
            return false;
        }
        let pause = match list.iter().all(stands) {
            true => part(env.config.interval, WITHDRAWALS_PER_INTERVAL),
            false => env.config.interval,
        };
        let pause = self.congestion.rtt().unwrap_or(pause);
        let at = env.now + pause;
        let at = self.waits_until.map_or(at, |until| until.min(at));
        self.waits_until = Some(at);
        effects.timers.set(Timer::OwnVotes, Some(at));
        at > env.now
    }

    /// Updates the stored votes of the member `author` after its log has changed. Returns its votes
    /// against this node.
    ///
    /// A down member may come back up if the author withdrew its vote against it, but not if the
    /// vote was lost in a restart.
    pub(crate) fn on_votes(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        author: NodeId,
        log_change: LogChange,
        VoteLists { old, new }: VoteLists<'_>,
    ) -> List {
        let mut against_own = ShortList::new();
        if old == new {
            return against_own;
        }
        let (now, max) = (env.now, max_votes(env));
        let counts_from = counts_from(env, members, author, old);
        let (before, votes) = (decode_votes(old), decode_votes(new));
        let withdrawn = self
            .votes
            .replace(now, author, max, before, votes, counts_from);
        // Another member's vote releases a withheld one.
        effects.stale.own_votes |= self.stalls.is_recent();
        // Votes against members that are already down wait for the next round (rule F26).
        effects.stale.verdicts |= log_change == LogChange::Replaced || !withdrawn.is_empty();
        if log_change == LogChange::Continued {
            for id in withdrawn {
                // A vote without a route ends because it was no evidence, not because of an answer.
                if members.table.reaches(author, id) {
                    self.on_withdrawn(env, members, effects, id);
                }
            }
        } else {
            self.on_votes_lost(env, members, &withdrawn);
        }
        for vote in decode_votes(new) {
            if vote.subject == env.own_id {
                against_own.push(vote);
            }
            effects.stale.verdicts |= members.table.is_live(vote.subject);
            if self.tests_route(env, members, author, vote.subject)
                && !decode_votes(old).any(|it| it == vote)
            {
                effects.ping(vote.subject);
            }
        }
        against_own
    }

    /// Drops all votes of a member that no longer counts as a voter. Unlike a withdrawal by the
    /// voter, this brings no down member back up.
    pub(crate) fn withdraw_all_votes_of(&mut self, env: &Env, members: &Members, author: NodeId) {
        let record = members.table.get(author);
        let published = record.and_then(|record| record.log().get(VOTES));
        let published = decode_votes(published.unwrap_or_default());
        let (now, max) = (env.now, max_votes(env));
        let none = core::iter::empty();
        let lost = self
            .votes
            .replace(now, author, max, published, none, |_| now);
        self.on_votes_lost(env, members, &lost);
    }

    /// Lets a member come back up because a vote against it was withdrawn.
    fn on_withdrawn(&mut self, env: &Env, members: &Members, effects: &mut Effects, id: NodeId) {
        if is_overdue(env, members, id) {
            return;
        }
        self.end_inferred_silences(env, members, effects, id);
        self.reconsider(effects, id);
    }
}

/// Creates a vote against a member, tied to the generation and latest version of its log as known
/// now.
fn vote_against(env: &Env, subject: &Record) -> PublishedVote {
    PublishedVote {
        subject: subject.id(),
        generation: subject.log().generation(),
        frontier: subject.log().frontier(),
        age: env.age(),
    }
}

/// Whether the member that a vote accuses has been down so long that the vote matters only to nodes
/// that learn of that member later.
fn is_long_down(env: &Env, members: &Members, vote: &PublishedVote) -> bool {
    members.table.get(vote.subject).is_some_and(|record| {
        record.state() == MemberState::Down && env.now - record.since() >= env.config.interval
    })
}

/// Returns a function that gives the time at which an arriving vote takes effect (rule F20). A late
/// vote is delayed by an interval, so that its refutation can arrive first. The renewal of one of the
/// `old` votes waits for longer, because that refutation may have to travel through another
/// datacenter. A vote against a member that was never reported to the application takes effect
/// immediately, since there is no event to retract.
fn counts_from<'a>(
    env: &'a Env,
    members: &'a Members,
    author: NodeId,
    old: &'a [u8],
) -> impl Fn(&PublishedVote) -> Instant + use<'a> {
    let record = members.table.get(author);
    debug_assert!(record.is_some(), "votes of a member that is unknown");
    let generation_start = record.map_or(UnixTime::default(), |record| {
        record.log().generation().stamp().time()
    });
    let (now, delayed) = (env.now, env.in_intervals(1));
    let wall = env.clock.wall(now).as_millis();
    let late = millis(env.intervals(LATE_VOTE_INTERVALS));
    move |vote| {
        let voted_at = generation_start.as_millis().saturating_add(vote.age);
        let subject = members.table.get(vote.subject);
        let is_known = subject.is_some_and(|subject| subject.reported() != Reported::Never);
        let is_original = |it: PublishedVote| it.subject == vote.subject && it.age == vote.age;
        if is_known && decode_votes(old).any(is_original) {
            let earliest = env.in_intervals(UNREFUTED_INTERVALS - RENEWAL_INTERVALS);
            // A refutation is pushed, and a lost push is soon repaired by one of several peers.
            let is_prompt = env.is_eager() && env.config.fanout > 1;
            if is_prompt && !members.table.reaches(env.own_id, vote.subject) {
                return earliest;
            }
            // A lasting fault may delay every refutation, and views must still settle (rule F50).
            // A node with a route loses nothing by waiting, because it can probe.
            let age = Duration::from_millis(wall.saturating_sub(voted_at));
            earliest.max(now + part(age.min(env.intervals(STEADY_INTERVALS)), 6))
        } else if is_known && wall.saturating_sub(voted_at) > late {
            delayed
        } else {
            now
        }
    }
}

/// Whether a member has been in its current state so long that the voters have removed it (rule
/// F40).
fn is_overdue(env: &Env, members: &Members, id: NodeId) -> bool {
    let record = members.table.get(id);
    record.is_none_or(|record| env.now - record.since() >= env.config.remove_after)
}

/// The byte budget of this node's vote list, which is one entry and must fit in a datagram.
fn vote_list_budget(env: &Env) -> usize {
    env.max_batch_bytes().saturating_sub(VOTES.len())
}

/// The maximum number of votes that this node can publish at once.
fn max_votes(env: &Env) -> usize {
    vote_list_budget(env)
        .div_euclid(MAX_VOTE_BYTES)
        .min(MAX_VOTES)
}

fn has_distinct_subjects(list: &[PublishedVote]) -> bool {
    let mut rest = list;
    while let Some((first, others)) = rest.split_first() {
        if others.iter().any(|other| other.subject == first.subject) {
            return false;
        }
        rest = others;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::{Context, at, context};

    #[test]
    fn votes_against_long_down_members_are_batched() {
        let mut context = context(|_| ());
        let mut failure = Failure::new(&context.env.config);
        let ids = [1, 2, 3, 4].map(|member| context.learn(member));
        let votes =
            ids.map(|id| vote_against(&context.env, context.members.table.get(id).unwrap()));
        let lists = |context: &Context| context.members.known(context.env.own_id).1;
        let before = lists(&context);
        let down = context.env.now;
        for id in &ids[..3] {
            context
                .members
                .table
                .set_state(*id, down, MemberState::Down);
        }
        failure.publish(
            &context.env,
            &mut context.members,
            &mut context.effects,
            List::from(&votes[..1]),
        );
        assert_eq!(lists(&context), before + 1, "others may need it still");
        context.env.now = context.env.in_intervals(1);
        let first = context.env.now;
        failure.publish(
            &context.env,
            &mut context.members,
            &mut context.effects,
            List::from(&votes[..2]),
        );
        context.env.now = first + context.env.config.interval / 2;
        failure.publish(
            &context.env,
            &mut context.members,
            &mut context.effects,
            List::from(&votes[..3]),
        );
        assert_eq!(lists(&context), before + 1, "others may follow");
        context.env.now = first + context.env.config.interval;
        assert!(
            context
                .effects
                .timers
                .take_due(Timer::OwnVotes, context.env.now)
        );
        failure.publish(
            &context.env,
            &mut context.members,
            &mut context.effects,
            List::from(&votes[..3]),
        );
        assert_eq!(lists(&context), before + 2);
        failure.publish(
            &context.env,
            &mut context.members,
            &mut context.effects,
            List::from(votes.as_slice()),
        );
        assert_eq!(
            lists(&context),
            before + 3,
            "a vote against a live member does not wait"
        );
    }

    #[test]
    fn a_down_member_is_removed_early_if_it_crowds_the_vote_list() {
        let mut context = context(|_| ());
        let mut failure = Failure::new(&context.env.config);
        let slots = u16::try_from(max_votes(&context.env)).unwrap();
        let votes: List = (1..=slots)
            .map(|member| {
                let id = context.learn(member);
                vote_against(&context.env, context.members.table.get(id).unwrap())
            })
            .collect();
        context.env.now = context.env.in_intervals(EARLY_REMOVAL_INTERVALS);
        let Context { env, members, .. } = &context;
        let down = members.table.get(votes[0].subject).unwrap();
        failure.votes.own = List::from(&votes[..1]);
        assert_eq!(
            failure.removal_delay(env, members, down),
            env.config.remove_after
        );
        failure.votes.own = votes;
        let delay = failure.removal_delay(env, members, down);
        assert_eq!(delay, env.intervals(EARLY_REMOVAL_INTERVALS));
        assert!(delay < env.config.remove_after);
    }

    #[test]
    fn successive_withdrawals_are_batched() {
        let mut context = context(|_| ());
        let mut failure = Failure::new(&context.env.config);
        let mut vote = |member| {
            let id = context.learn(member);
            vote_against(&context.env, context.members.table.get(id).unwrap())
        };
        let votes = [1, 2, 3].map(&mut vote);
        let lists = |context: &Context| context.members.known(context.env.own_id).1;
        failure.publish(
            &context.env,
            &mut context.members,
            &mut context.effects,
            List::from(votes.as_slice()),
        );
        let first = lists(&context);
        context.env.now = at(100);
        failure.publish(
            &context.env,
            &mut context.members,
            &mut context.effects,
            List::from(&votes[..2]),
        );
        context.env.now = at(299);
        failure.publish(
            &context.env,
            &mut context.members,
            &mut context.effects,
            List::from(&votes[..1]),
        );
        assert_eq!(lists(&context), first, "others may follow");
        assert!(!context.effects.timers.take_due(Timer::OwnVotes, at(299)));
        assert!(context.effects.timers.take_due(Timer::OwnVotes, at(300)));
        context.env.now = at(300);
        failure.publish(
            &context.env,
            &mut context.members,
            &mut context.effects,
            List::from(&votes[..1]),
        );
        assert_eq!(lists(&context), first + 1);
        failure.publish(
            &context.env,
            &mut context.members,
            &mut context.effects,
            List::from(&votes[..2]),
        );
        assert_eq!(lists(&context), first + 2, "a new vote does not wait");
        failure.publish(
            &context.env,
            &mut context.members,
            &mut context.effects,
            List::from(&votes[1..2]),
        );
        failure.publish(
            &context.env,
            &mut context.members,
            &mut context.effects,
            List::new(),
        );
        assert_eq!(
            lists(&context),
            first + 3,
            "the last withdrawal does not wait"
        );
        assert!(!context.effects.timers.take_due(Timer::OwnVotes, at(900)));
    }

    #[test]
    fn the_renewal_of_an_old_vote_waits_longest_on_a_node_that_can_probe() {
        let mut context = context(|_| ());
        let [subject, author] = [1, 2].map(|member| context.learn(member));
        let vote = vote_against(&context.env, context.members.table.get(subject).unwrap());
        let old = encode_votes([vote].iter(), vote_list_budget(&context.env));
        context.env.now = context.env.in_intervals(STEADY_INTERVALS);
        let Context { env, members, .. } = &context;
        let counts_from = counts_from(env, members, author, &old);
        assert_eq!(counts_from(&vote), env.in_intervals(50));
    }

    #[test]
    fn own_vote_counts_before_others_vote() {
        let mut context = context(|_| ());
        let mut failure = Failure::new(&context.env.config);
        let [dead, other] = [1, 2].map(|member| context.learn(member));
        let vote = vote_against(&context.env, context.members.table.get(dead).unwrap());
        failure.publish(
            &context.env,
            &mut context.members,
            &mut context.effects,
            List::from([vote].as_slice()),
        );
        assert!(
            failure
                .votes()
                .has_any_against(&context.members.table, dead),
            "it is not used as a relay"
        );
        assert!(
            !failure
                .votes()
                .has_any_against(&context.members.table, other)
        );
    }
}

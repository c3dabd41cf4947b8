//! The members that stay in a pool or in discovery although they are down.
//!
//! An agent cannot distinguish members that have crashed from members that it cannot reach. A list
//! that would otherwise be empty therefore *fails open*: that saves the service if they run, and
//! is harmless otherwise, unless another host has taken an address.
//!
//! Invariants:
//!
//! - Only a verdict is ever ignored. Leaves, attribute changes and `forget` always apply.
//! - A list fails open only while the agent is in a minority, and only if a loss emptied it. It
//!   then has every matching member that the minority has lost, also after `remove_after`. Those
//!   that were removed before the latest loss count only if it has no other.
//! - A member is dropped for good once a live member advertises its address.
//! - A list that has gained another member does not fail open again until a loss takes one.
//! - A list does not shrink while no member answers, or while the lost members return. If another
//!   member answers, each verdict applies at once, so the list shrinks before it fails open.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::{Member, MemberSnapshot, Name, Node, NodeId, Status};
use serde::{Deserialize, Serialize};

/// The longest gap between two verdicts of one loss, in gossip intervals. It covers the later
/// verdict on a member that has flapped.
const LOSS_GAP_INTERVALS: u32 = 15;

/// How long the other members of a loss may take to return after the first, in gossip intervals.
pub(super) const RETURN_INTERVALS: u32 = 3;

/// The number of later members that a minority records, as survivors and as lost.
const MAX_NEWCOMERS: usize = 256;

/// Selects the members of a list, whatever their status.
pub(crate) type Filter = dyn Fn(&MemberSnapshot) -> bool + Send + Sync;

/// What a minority has lost. It begins when half of the members go down together, as in a partition.
/// The number of down members cannot show that, because hosts that fail one by one stay down for a
/// day.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct LostSet {
    lost: BTreeMap<NodeId, Lost>,
    /// The members of each loss, followed by those that outlasted it or came up later, as they were
    /// then. If a list's last member here is not down, no loss is the reason that it is empty.
    survivors: Vec<MemberSnapshot>,
    /// The number of members that were up before the minority began.
    cluster_size: usize,
    is_minority: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Lost {
    member: MemberSnapshot,
    /// Whether the member table had removed it when the latest loss began.
    #[serde(default)]
    was_removed: bool,
    #[serde(skip)]
    state: State,
    /// Whether it belongs to the latest loss.
    #[serde(skip)]
    is_recent: bool,
    /// Whether its loss has yet to leave the agent in a minority.
    #[serde(skip)]
    is_pending: bool,
    /// Whether it went down while no member answered, and the others are still to be judged.
    #[serde(skip)]
    is_undecided: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    /// An earlier run lost it, and no peer has mentioned it yet.
    #[default]
    Restored,
    Down(Instant),
    Returned(Instant),
}

impl Lost {
    /// Applies what the member table says now. Returns whether the member is still a candidate.
    fn refresh(&mut self, now: Instant, member: &Member<'_>) -> bool {
        self.state = match (self.state, is_up(member)) {
            (State::Returned(_), true) | (State::Down(_), false) => self.state,
            (_, true) => State::Returned(now),
            (_, false) => State::Down(now),
        };
        // The attributes of a member that is restarting may still be incomplete.
        if member.status() == Status::Joining {
            return true;
        }
        let known = &self.member;
        let version = (member.generation(), member.frontier(), member.status());
        if version != (known.generation, known.frontier, known.status) {
            self.member = member.snapshot();
        }
        is_up(member) || has_failed(member)
    }
}

pub(super) fn is_up(member: &Member<'_>) -> bool {
    matches!(member.status(), Status::Up | Status::Suspect)
}

/// Whether a member is down, and had not begun to leave.
pub(super) fn has_failed(member: &Member<'_>) -> bool {
    member.status() == Status::Down && member.up_since().is_some()
}

fn was_lost(member: &MemberSnapshot) -> bool {
    member.status == Status::Down
}

#[derive(Debug)]
pub(super) struct Losses {
    max_gap: Duration,
    return_time: Duration,
    /// The members that were up at the last sample, in id order.
    up: Vec<NodeId>,
    /// The most members that were up at once since just before the latest loss.
    peak: usize,
    last_verdict: Option<Instant>,
    set: LostSet,
    /// The number of members that it kept at the last sample.
    last_kept: usize,
}

impl Losses {
    pub(super) fn new(interval: Duration) -> Self {
        // Pause tolerance and sampling do not shrink with the interval.
        let interval = interval.max(Duration::from_secs(1));
        Self {
            max_gap: interval * LOSS_GAP_INTERVALS,
            return_time: interval * RETURN_INTERVALS,
            up: Vec::new(),
            peak: 0,
            last_verdict: None,
            set: LostSet::default(),
            last_kept: 0,
        }
    }

    /// Samples the member table. O(members).
    pub(super) fn observe(&mut self, now: Instant, node: &Node) {
        let up = node.members().filter(is_up).map(|it| it.id()).collect();
        let before = mem::replace(&mut self.up, up);
        let is_in_progress = self.last_verdict.is_some_and(|at| now <= at + self.max_gap);
        if !is_in_progress {
            self.set.lost.retain(|_, it| !it.is_pending);
        }
        self.refresh(now, node);
        let set = &mut self.set;
        if !set.lost.is_empty() {
            let is_new =
                |id: &&NodeId| before.binary_search(id).is_err() && !set.lost.contains_key(id);
            let arrived = self
                .up
                .iter()
                .filter(is_new)
                .filter_map(|id| node.member(*id));
            let limit = self.up.len() + set.lost.len() + MAX_NEWCOMERS;
            let capacity = limit.saturating_sub(set.survivors.len());
            set.survivors
                .extend(arrived.take(capacity).map(|it| it.snapshot()));
        }
        let failed = before.iter().filter_map(|id| node.member(*id));
        let failed: Vec<_> = failed.filter(has_failed).collect();
        if !failed.is_empty() {
            if !is_in_progress || set.lost.is_empty() {
                for (id, it) in &mut set.lost {
                    it.is_recent = false;
                    it.was_removed |= it.state != State::Restored && node.member(*id).is_none();
                }
                self.peak = before.len();
            }
            self.record(now, &failed);
            self.weigh_loss(node);
        }
        self.peak = self.peak.max(self.up.len());
        self.review_minority(node);
        if self.up.len() <= 1 || node.unwitnessed_losses() == 0 {
            for lost in self.set.lost.values_mut() {
                lost.is_undecided = false;
            }
        }
    }

    fn refresh(&mut self, now: Instant, node: &Node) {
        let (set, admit) = (&mut self.set, node.admission());
        if set.lost.is_empty() {
            *set = LostSet::default();
            return;
        }
        let taken = BTreeSet::from_iter(node.members().filter(is_up).map(|it| it.address()));
        set.lost.retain(|_, Lost { member, .. }| {
            admit.admits_name(&member.name) && admit.admits_address(member.address)
        });
        // The table also drops a member after `remove_after`, which says nothing new about it.
        (set.lost).retain(|id, it| node.member(*id).is_none_or(|seen| it.refresh(now, &seen)));
        set.lost.retain(|_, it| match it.state {
            State::Returned(at) if now >= at + self.return_time => {
                (set.survivors).retain(|known| known.id != it.member.id || was_lost(known));
                set.survivors.push(it.member.clone());
                false
            }
            State::Returned(_) => true,
            State::Restored | State::Down(_) => !taken.contains(&it.member.address),
        });
    }

    fn record(&mut self, now: Instant, failed: &[Member<'_>]) {
        self.last_verdict = Some(now);
        let lost = &mut self.set.lost;
        for member in failed {
            let entry = lost.entry(member.id()).or_insert_with(|| Lost {
                member: member.snapshot(),
                was_removed: false,
                state: State::Down(now),
                is_recent: true,
                is_pending: true,
                is_undecided: true,
            });
            entry.was_removed = false;
            entry.is_recent = true;
            entry.is_undecided = true;
        }
        let mut by_age = Vec::from_iter(lost.iter().map(|(id, it)| (it.is_recent, it.state, *id)));
        by_age.sort_unstable();
        let (earlier, recent) = by_age.split_at(by_age.partition_point(|it| !it.0));
        // Under constant churn a loss never ends, so it keeps only its most recent members.
        let surplus = recent.iter().rev().skip(self.peak);
        for (.., id) in surplus.chain(
            earlier
                .iter()
                .skip(self.set.cluster_size.saturating_add(MAX_NEWCOMERS)),
        ) {
            lost.remove(id);
        }
    }

    /// Keeps the members of the latest loss if it leaves the agent in a minority.
    fn weigh_loss(&mut self, node: &Node) {
        let (set, up) = (&mut self.set, self.up.len());
        let recent = set.lost.values().filter(|it| it.is_recent).count();
        let had_majority = !outnumber(set.lost.len() - recent, self.peak, set.cluster_size);
        if had_majority && outnumber(recent, up, self.peak) {
            set.lost.retain(|_, it| it.is_recent);
            set.cluster_size = self.peak;
        }
        // Members that the table has removed no longer make a later loss a minority.
        let is_down = |id| node.member(id).is_some_and(|it| !is_up(&it));
        let absent = set
            .lost
            .values()
            .filter(|it| it.is_recent || is_down(it.member.id));
        if outnumber(absent.count(), up, set.cluster_size) {
            set.lost.values_mut().for_each(|it| it.is_pending = false);
            let taken = set.kept().filter(|it| it.is_recent && was_lost(&it.member));
            let mut latest = Vec::from_iter(taken.map(|it| it.member.clone()));
            latest.extend(node.members().filter(is_up).map(|it| it.snapshot()));
            let attributes = BTreeMap::from_iter(latest.iter().map(|it| (it.id, &it.attributes)));
            (set.survivors).retain(|it| attributes.get(&it.id) != Some(&&it.attributes));
            let surplus = set.survivors.len().saturating_sub(MAX_NEWCOMERS / 2);
            set.survivors.drain(..surplus);
            set.survivors.append(&mut latest);
        }
    }

    /// Newcomers say nothing about the other side of a partition, so they alone end a minority only
    /// after `remove_after`, or once the cluster is larger than before. It can also resume.
    fn review_minority(&mut self, node: &Node) {
        let set = &mut self.set;
        let is_known =
            |it: &Lost| it.state == State::Restored || node.member(it.member.id).is_some();
        let returning = set
            .kept()
            .filter(|it| matches!(it.state, State::Returned(_)));
        let present = self.up.len().saturating_sub(returning.count());
        let kept = set.kept().count();
        let has_shrunk = kept < mem::replace(&mut self.last_kept, kept);
        let lasts = set.is_minority && !has_shrunk && present <= set.cluster_size;
        set.is_minority =
            outnumber(kept, present, set.cluster_size) || (lasts && set.kept().any(is_known));
        if !set.is_minority {
            set.lost.retain(|_, it| it.is_pending || is_known(it));
        }
    }

    /// Whether a loss has emptied a list, and it has gained no other member since. `live` are the
    /// members of the list that are up.
    pub(super) fn fails_open(&self, filter: &Filter, live: &[NodeId]) -> bool {
        let set = &self.set;
        set.is_minority
            && set.kept().any(|it| filter(&it.member))
            && (set.survivors.iter().rfind(|it| filter(it))).is_none_or(was_lost)
            && live.iter().all(|id| set.lost.contains_key(id))
    }

    /// The members of a list that fails open.
    pub(super) fn kept(&self, filter: &Filter) -> impl Iterator<Item = &MemberSnapshot> {
        let matching = move || self.set.kept().filter(move |it| filter(&it.member));
        let has_only_removed = matching().all(|it| it.was_removed);
        let listed = matching().filter(move |it| has_only_removed || !it.was_removed);
        listed.map(|it| &it.member)
    }

    /// The members whose verdicts wait, because the remaining ones either answer or go down next.
    pub(super) fn undecided(&self) -> impl Iterator<Item = &MemberSnapshot> {
        let waiting = (self.set.lost.values()).filter(|it| it.is_undecided && it.is_recent);
        waiting.map(|it| &it.member)
    }

    /// The names of all lost members, including those that the member table has removed.
    pub(super) fn down(&self) -> impl Iterator<Item = &Name> {
        let down = (self.set.lost.values()).filter(|it| !matches!(it.state, State::Returned(_)));
        down.map(|it| &it.member.name)
    }

    /// Drops a member for good. Returns whether it was lost.
    pub(super) fn forget(&mut self, id: NodeId) -> bool {
        self.set.lost.remove(&id).is_some()
    }

    /// Accepts all verdicts so far.
    pub(super) fn clear(&mut self) {
        self.set = LostSet::default();
    }

    /// What a later run needs, because it does not see these members go down.
    pub(super) fn to_save(&self) -> Option<LostSet> {
        let mut set = self.set.is_minority.then(|| self.set.clone())?;
        set.lost.retain(|_, it| !it.is_pending);
        // Releases up to 0.9.0 take every entry for a survivor of the latest loss.
        let last_lost = set.survivors.iter().rposition(was_lost);
        set.survivors.drain(..last_lost.map_or(0, |it| it + 1));
        Some(set)
    }

    /// Release 0.8.0 saves one set for each loss, without the size of the cluster.
    pub(super) fn restore(&mut self, saved: Vec<LostSet>) {
        for mut set in saved {
            set.lost.append(&mut self.set.lost);
            if set.cluster_size == 0 {
                set.cluster_size = set.lost.len() + set.survivors.len();
            }
            self.set = set;
        }
    }

    /// Drops the restored members that the cluster does not know. An operator may have forgotten
    /// them while this agent was stopped.
    pub(super) fn on_table_learned(&mut self) {
        self.set.lost.retain(|_, it| it.state != State::Restored);
    }
}

impl LostSet {
    fn kept(&self) -> impl Iterator<Item = &Lost> {
        self.lost.values().filter(|it| !it.is_pending)
    }
}

/// Whether the absent members are at least half. Those that newcomers have replaced do not count.
fn outnumber(absent: usize, present: usize, cluster_size: usize) -> bool {
    absent.min(cluster_size.saturating_sub(present)) >= present.max(1)
}

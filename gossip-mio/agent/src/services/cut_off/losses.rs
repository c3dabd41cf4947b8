//! The members that stay in a pool or in discovery although they are down.
//!
//! An agent cannot distinguish members that have crashed from members that it cannot reach. A list
//! that would otherwise be empty therefore *fails open*: that saves the service if they run, and
//! is harmless otherwise, unless another host has taken an address.
//!
//! Invariants:
//!
//! - Only a verdict is ever ignored. Leaves, attribute changes and `forget` always apply.
//! - A list keeps only members that were up just before a loss that looks like a partition. Such a
//!   loss leaves the agent in a minority, or leaves a datacenter without a member that is up.
//! - A minority opens only a list that a loss emptied. The list then has every matching member that
//!   the minority has lost, also after `remove_after`. Those that were removed before the latest
//!   loss count only if it has no other.
//! - The loss of a datacenter does not include the members whose deaths it had confirmed. An agent
//!   that starts during an outage has not seen the loss. It takes every failed member there to be
//!   part of it, except those that its previous run knew better.
//! - A member is dropped for good once a live member advertises its address.
//! - A list that has gained another member does not fail open again until a loss takes one.
//! - A list does not shrink while no member answers, or while the lost members return. If another
//!   member answers, each verdict applies at once, so the list shrinks before it fails open.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::{Member, MemberSnapshot, Name, Node, NodeId, Status, UnixTime};
use serde::{Deserialize, Serialize};

use super::datacenters::{Datacenters, Reach, has_failed, is_up, site_of};

/// The longest gap between two verdicts of one loss, in gossip intervals. It covers the later
/// verdict on a member that has flapped.
const LOSS_GAP_INTERVALS: u32 = 15;

/// How long the other members of a loss may take to return after the first, in gossip intervals.
const RETURN_INTERVALS: u32 = 3;

/// How long an empty list waits for its members after the first member of their datacenter has
/// returned, in gossip intervals. A member without a route may need twelve (rule D11).
const RECOVERY_INTERVALS: u32 = 15;

/// How long an empty list waits for the first verdicts on a datacenter, in gossip intervals. Nodes
/// behind gateways may need 40 (rule D7).
const FIRST_VERDICT_INTERVALS: u32 = 45;

/// The number of later members that a minority records, as survivors and as lost.
const MAX_NEWCOMERS: usize = 256;

/// Selects the members of a list, whatever their status.
pub(crate) type Filter = dyn Fn(&MemberSnapshot) -> bool + Send + Sync;

/// What the agent has lost. A minority begins when half of the members go down together, as in a
/// partition. The number of down members cannot show that, because hosts that fail one by one stay
/// down for a day.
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
    /// The latest start of a member in each lost datacenter. A later run must not take the members
    /// that had started by then for part of the loss, unless they are in `lost`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    latest_starts: BTreeMap<String, UnixTime>,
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
    #[serde(default)]
    is_pending: bool,
    /// Whether it was lost with its whole datacenter, which has not recovered yet.
    #[serde(default)]
    is_in_outage: bool,
    /// Whether its own datacenter has confirmed its death.
    #[serde(skip)]
    is_dead: bool,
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
    fn new(now: Instant, member: &Member<'_>) -> Self {
        Self {
            member: member.snapshot(),
            was_removed: false,
            state: State::Down(now),
            is_recent: false,
            is_pending: true,
            is_in_outage: false,
            is_dead: false,
            is_undecided: false,
        }
    }

    fn site(&self) -> &str {
        self.member.datacenter.as_deref().unwrap_or_default()
    }

    /// Whether it belongs to a loss that looks like a partition.
    const fn is_kept(&self) -> bool {
        !self.is_pending || self.is_in_outage
    }

    /// Applies what the member table says now. Returns whether the member is still a candidate.
    fn refresh(&mut self, now: Instant, member: &Member<'_>) -> bool {
        self.state = match (self.state, is_up(member)) {
            (State::Returned(_), true) | (State::Down(_), false) => self.state,
            (_, true) => State::Returned(now),
            (_, false) => State::Down(now),
        };
        self.is_dead &= !is_up(member);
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

fn was_lost(member: &MemberSnapshot) -> bool {
    member.status == Status::Down
}

#[derive(Debug)]
pub(super) struct Losses {
    max_gap: Duration,
    return_time: Duration,
    recovery_time: Duration,
    first_verdict_time: Duration,
    datacenters: Datacenters,
    /// The members that may yet come up or be lost, in datacenters where none has been up.
    awaited: Vec<MemberSnapshot>,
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
            recovery_time: interval * RECOVERY_INTERVALS,
            first_verdict_time: interval * FIRST_VERDICT_INTERVALS,
            datacenters: Datacenters::default(),
            awaited: Vec::new(),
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
            self.set.lost.retain(|_, it| it.is_kept());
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
        }
        for site in self.datacenters.observe(now, node) {
            self.assume_outage(now, node, &site);
        }
        self.review_outages(now, node, is_in_progress || !failed.is_empty());
        self.await_verdicts(now, node);
        if !failed.is_empty() {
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
            let entry = (lost.entry(member.id())).or_insert_with(|| Lost::new(now, member));
            entry.was_removed = false;
            entry.is_recent = true;
            entry.is_undecided = true;
        }
        // The member table bounds the members of an outage.
        let others = lost.iter().filter(|(_, it)| !it.is_in_outage);
        let mut by_age = Vec::from_iter(others.map(|(id, it)| (it.is_recent, it.state, *id)));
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

    /// Adds the members of a datacenter that was lost before this run could see it.
    fn assume_outage(&mut self, now: Instant, node: &Node, site: &str) {
        let known_until = self.set.latest_starts.get(site).copied();
        for member in node.members() {
            let is_new = member
                .up_since()
                .is_some_and(|start| known_until.is_none_or(|it| start > it));
            if is_new && has_failed(&member) && site_of(&member) == site {
                let entry = self.set.lost.entry(member.id());
                entry
                    .or_insert_with(|| Lost::new(now, &member))
                    .is_in_outage = true;
            }
        }
    }

    /// Keeps the members of the latest loss if it took their datacenter, until that has recovered.
    fn review_outages(&mut self, now: Instant, node: &Node, is_loss_in_progress: bool) {
        let set = &mut self.set;
        set.lost.retain(|id, lost| {
            let Some(member) = node.member(*id) else {
                // The table removes no member of an unreachable datacenter by itself (rule D9).
                lost.is_in_outage &= lost.state == State::Restored;
                return true;
            };
            let was_just_up = is_loss_in_progress && lost.is_recent;
            match self.datacenters.reach(lost.site()) {
                Some(Reach::Reachable { since, .. }) => {
                    lost.is_dead |=
                        has_failed(&member) && self.datacenters.confirms_death(node, &member);
                    lost.is_in_outage &= now < since + self.recovery_time;
                }
                Some(Reach::Lost) if lost.is_dead => {
                    lost.is_in_outage = false;
                    // An earlier minority may have lost it in a partition within its datacenter.
                    return !lost.is_pending && !was_just_up;
                }
                Some(Reach::Lost) => lost.is_in_outage |= was_just_up,
                Some(Reach::Unknown { .. }) | None => {}
            }
            lost.is_kept() || was_just_up
        });

        let in_outage = set.lost.values().filter(|it| it.is_in_outage);
        let sites = BTreeSet::from_iter(in_outage.map(Lost::site));
        set.latest_starts
            .retain(|site, _| sites.contains(site.as_str()));
        for site in sites {
            if self.datacenters.reach(site) == Some(Reach::Lost) {
                let members = node.members().filter(|it| site_of(it) == site);
                let latest = members.filter_map(|it| it.up_since()).max();
                set.latest_starts
                    .extend(latest.map(|it| (site.to_owned(), it)));
            }
        }
    }

    fn await_verdicts(&mut self, now: Instant, node: &Node) {
        self.awaited.clear();
        for member in node.members() {
            let Some(Reach::Unknown { since }) = self.datacenters.reach(site_of(&member)) else {
                continue;
            };
            if now < since + self.first_verdict_time && member.up_since().is_some() {
                self.awaited.push(member.snapshot());
            }
        }
    }

    /// Keeps the members of the latest loss if it leaves the agent in a minority.
    fn weigh_loss(&mut self, node: &Node) {
        let (set, up) = (&mut self.set, self.up.len());
        let recent = set.lost.values().filter(|it| it.is_recent).count();
        let earlier = set.of_minority().filter(|it| !it.is_recent).count();
        let had_majority = !outnumber(earlier, self.peak, set.cluster_size);
        if had_majority && outnumber(recent, up, self.peak) {
            set.lost.retain(|_, it| it.is_recent || it.is_in_outage);
            for lost in set.lost.values_mut() {
                lost.is_pending |= !lost.is_recent;
            }
            set.cluster_size = self.peak;
        }
        // Members that the table has removed no longer make a later loss a minority.
        let is_down = |id| node.member(id).is_some_and(|it| !is_up(&it));
        let absent = set
            .lost
            .values()
            .filter(|it| it.is_recent || (!it.is_pending && is_down(it.member.id)));
        if outnumber(absent.count(), up, set.cluster_size) {
            for lost in set.lost.values_mut() {
                lost.is_pending &= !lost.is_recent;
            }
            let taken = set
                .of_minority()
                .filter(|it| it.is_recent && was_lost(&it.member));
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
            .of_minority()
            .filter(|it| matches!(it.state, State::Returned(_)));
        let present = self.up.len().saturating_sub(returning.count());
        let kept = set.of_minority().count();
        let has_shrunk = kept < mem::replace(&mut self.last_kept, kept);
        let lasts = set.is_minority && !has_shrunk && present <= set.cluster_size;
        set.is_minority = outnumber(kept, present, set.cluster_size)
            || (lasts && set.of_minority().any(is_known));
        if !set.is_minority {
            // A minority that resumes does not list the confirmed deaths of the previous one.
            set.lost
                .retain(|_, it| it.is_pending || it.is_in_outage || (is_known(it) && !it.is_dead));
        }
    }

    /// The lost members that a list keeps. `live` are its members that are up.
    pub(super) fn kept(&self, filter: &Filter, live: &[NodeId]) -> Vec<&MemberSnapshot> {
        let set = &self.set;
        // The first backend that returns should not get the load of all.
        if !live.iter().all(|id| set.lost.contains_key(id)) {
            return Vec::new();
        }
        let last_member = set.survivors.iter().rfind(|it| filter(it));
        let is_open = set.is_minority && last_member.is_none_or(was_lost);
        let lost = set.lost.values();
        let lost = lost.filter(|it| it.is_in_outage || (is_open && !it.is_pending));
        let mut matching = Vec::from_iter(lost.filter(|it| filter(&it.member)));
        if !matching.iter().all(|it| it.was_removed) {
            matching.retain(|it| !it.was_removed);
        }
        matching.into_iter().map(|it| &it.member).collect()
    }

    /// Whether a list has members in a datacenter that is neither reachable nor lost yet.
    pub(super) fn awaits(&self, filter: &Filter) -> bool {
        self.awaited.iter().any(filter)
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
        self.datacenters.accept();
        self.awaited.clear();
    }

    /// What a later run needs, because it does not see these members go down.
    pub(super) fn to_save(&self) -> Option<LostSet> {
        let mut set = self.set.clone();
        if !set.is_minority {
            set.survivors.clear();
            set.cluster_size = 0;
            for lost in set.lost.values_mut() {
                lost.is_pending = true;
            }
        }
        set.lost.retain(|_, it| it.is_kept());
        (!set.lost.is_empty()).then_some(set)
    }

    /// Release 0.8.0 saves one set for each loss, without the size of the cluster.
    pub(super) fn restore(&mut self, saved: Vec<LostSet>) {
        for mut set in saved {
            set.lost.append(&mut self.set.lost);
            if set.cluster_size == 0 {
                set.cluster_size = set.of_minority().count() + set.survivors.len();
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
    fn of_minority(&self) -> impl Iterator<Item = &Lost> {
        self.lost.values().filter(|it| !it.is_pending)
    }
}

/// Whether the absent members are at least half. Those that newcomers have replaced do not count.
fn outnumber(absent: usize, present: usize, cluster_size: usize) -> bool {
    absent.min(cluster_size.saturating_sub(present)) >= present.max(1)
}

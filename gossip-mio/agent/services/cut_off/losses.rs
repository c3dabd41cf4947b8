//! The members that stay in a pool or in discovery although they are down.
//!
//! An agent cannot distinguish members that have crashed from members that it cannot reach. A list
//! that would otherwise be empty therefore *fails open*: that loses nothing if they have crashed,
//! and otherwise saves the service.
//!
//! Invariants:
//!
//! - Only a verdict is ever ignored. Leaves, attribute changes and `forget` always apply.
//! - A list fails open only while the agent is in a minority, and only if a loss emptied it. It
//!   then has the matching members of that loss, also after `remove_after`.
//! - A list that has gained another member does not fail open again for the same loss.
//! - A list does not shrink while no member answers, or while the lost members return. If another
//!   member answers, each verdict applies at once, so the list shrinks before it fails open.

use std::collections::BTreeMap;
use std::mem;
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::{Member, MemberSnapshot, Name, Node, NodeId, Status};
use serde::{Deserialize, Serialize};

/// The longest gap between two verdicts of one loss, in gossip intervals. It covers the later
/// verdict on a member that has flapped.
const LOSS_GAP_INTERVALS: u32 = 15;

/// How long the other members of a loss may take to return after the first, in gossip intervals.
const RETURN_INTERVALS: u32 = 3;

/// The number of losses that an agent in a minority remembers: the first and the latest ones.
const MAX_LOSSES: usize = 16;

/// The number of members that a loss records as survivors after it has ended.
const MAX_NEWCOMERS: usize = 256;

/// Selects the members of a list, whatever their status.
pub(crate) type Filter = dyn Fn(&MemberSnapshot) -> bool + Send + Sync;

/// Members that went down together, as they do in a partition. The number of down members cannot
/// show that, because hosts that fail one by one stay down for a day.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Loss {
    lost: BTreeMap<NodeId, Lost>,
    /// The members that outlasted it or came up later, as they were then. It is not the reason
    /// that a list with one of them is empty, even if that member has left or changed since.
    survivors: Vec<MemberSnapshot>,
    /// Whether it has left the agent in a minority.
    is_minority: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Lost {
    member: MemberSnapshot,
    #[serde(skip)]
    state: State,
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

fn is_up(member: &Member<'_>) -> bool {
    matches!(member.status(), Status::Up | Status::Suspect)
}

/// Whether a member is down, and had not begun to leave.
fn has_failed(member: &Member<'_>) -> bool {
    member.status() == Status::Down && member.up_since().is_some()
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
    /// Those that have left the agent in a minority, oldest first, and the one in progress.
    losses: Vec<Loss>,
    /// Whether members went down while none answered, and the others are still to be judged.
    is_undecided: bool,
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
            losses: Vec::new(),
            is_undecided: false,
        }
    }

    /// Samples the member table. O(members).
    pub(super) fn observe(&mut self, now: Instant, node: &Node) {
        let up = node.members().filter(is_up).map(|it| it.id()).collect();
        let before = mem::replace(&mut self.up, up);
        let is_in_progress = self.last_verdict.is_some_and(|at| now <= at + self.max_gap);
        if !is_in_progress {
            self.losses.retain(|loss| loss.is_minority);
        }
        self.refresh(now, node);
        let arrived = self
            .up
            .iter()
            .filter(|id| before.binary_search(id).is_err());
        for member in arrived.filter_map(|id| node.member(*id)) {
            for loss in &mut self.losses {
                loss.on_arrival(&member, self.up.len());
            }
        }
        let failed = before.iter().filter_map(|id| node.member(*id));
        let failed: Vec<_> = failed.filter(has_failed).collect();
        if !failed.is_empty() {
            if !is_in_progress || self.losses.is_empty() {
                self.begin_loss(before.len());
            }
            self.on_verdicts(now, node, &failed);
        }
        self.peak = self.peak.max(self.up.len());
        self.review_minority();
        self.is_undecided = self.up.len() > 1 && node.unwitnessed_losses() > 0;
    }

    fn refresh(&mut self, now: Instant, node: &Node) {
        for Loss {
            lost, survivors, ..
        } in &mut self.losses
        {
            let admit = node.admission();
            lost.retain(|_, Lost { member, .. }| {
                admit.admits_name(&member.name) && admit.admits_address(member.address)
            });
            // The table also drops a member after `remove_after`, which says nothing new about it.
            lost.retain(|id, it| node.member(*id).is_none_or(|seen| it.refresh(now, &seen)));
            lost.retain(|_, it| match it.state {
                State::Returned(at) if now >= at + self.return_time => {
                    survivors.push(it.member.clone());
                    false
                }
                _ => true,
            });
        }
        self.losses.retain(|loss| !loss.lost.is_empty());
    }

    fn begin_loss(&mut self, up_before: usize) {
        if self.losses.len() == MAX_LOSSES {
            self.losses.remove(1);
        }
        self.losses.push(Loss::default());
        self.peak = up_before;
    }

    fn on_verdicts(&mut self, now: Instant, node: &Node, failed: &[Member<'_>]) {
        self.last_verdict = Some(now);
        let Some((latest, earlier)) = self.losses.split_last_mut() else {
            return;
        };
        for member in failed {
            // A member that had only just returned stays with the others of its loss.
            if !earlier.iter().any(|it| it.lost.contains_key(&member.id())) {
                let (member, state) = (member.snapshot(), State::Down(now));
                latest.lost.insert(member.id, Lost { member, state });
            }
        }
        // Under constant churn a loss never ends, so it keeps only its most recent members.
        while latest.lost.len() > self.peak {
            let oldest = latest.lost.iter().min_by_key(|(_, it)| it.state);
            let Some((&id, _)) = oldest else { break };
            latest.lost.remove(&id);
        }
        // Members that newcomers have replaced are not on the other side of a partition.
        let unreplaced = self.peak.saturating_sub(self.up.len());
        // Members that the table has removed no longer make a later loss a minority.
        let earlier = earlier.iter().flat_map(|loss| loss.lost.keys());
        let still_down = earlier.filter(|id| node.member(**id).is_some_and(|it| !is_up(&it)));
        let absent = latest.lost.len().min(unreplaced) + still_down.count();
        latest.is_minority |= absent >= self.up.len();
        if latest.is_minority {
            let survivors = node.members().filter(is_up);
            latest.survivors = survivors.map(|it| it.snapshot()).collect();
        }
    }

    /// Ends the minority once enough members have returned, joined or been forgotten.
    fn review_minority(&mut self) {
        let returning = (self.lost()).filter(|it| matches!(it.state, State::Returned(_)));
        let present = self.up.len().saturating_sub(returning.count());
        if self.lost().count() < present.max(1) {
            self.losses.drain(..self.losses.len().saturating_sub(1));
            if let Some(latest) = self.losses.last_mut() {
                latest.is_minority = false;
            }
        }
    }

    fn lost(&self) -> impl Iterator<Item = &Lost> {
        self.losses.iter().flat_map(|loss| loss.lost.values())
    }

    /// The members of the loss that emptied a list, unless it has gained another member since.
    /// `live` are the members of the list that are up.
    pub(super) fn fail_open(&self, filter: &Filter, live: &[NodeId]) -> Option<&Loss> {
        let has_match = |loss: &&Loss| loss.members().any(filter);
        let loss = self.losses.iter().rfind(has_match)?;
        let is_emptied = !loss.survivors.iter().any(filter);
        let is_refilled = live.iter().any(|id| !loss.lost.contains_key(id));
        (loss.is_minority && is_emptied && !is_refilled).then_some(loss)
    }

    /// The loss whose verdicts wait, because the remaining members either answer or go down next.
    pub(super) fn undecided(&self) -> Option<&Loss> {
        self.losses.last().filter(|_| self.is_undecided)
    }

    /// The names of all lost members, including those that the member table has removed.
    pub(super) fn down(&self) -> impl Iterator<Item = &Name> {
        let down = (self.lost()).filter(|it| !matches!(it.state, State::Returned(_)));
        down.map(|it| &it.member.name)
    }

    /// Drops a member for good. Returns whether it was lost.
    pub(super) fn forget(&mut self, id: NodeId) -> bool {
        let mut losses = self.losses.iter_mut();
        losses.any(|loss| loss.lost.remove(&id).is_some())
    }

    /// Accepts all verdicts so far.
    pub(super) fn clear(&mut self) {
        self.losses.clear();
    }

    /// What a later run needs, because it does not see these members go down.
    pub(super) fn to_save(&self) -> Vec<Loss> {
        let losses = self.losses.iter().filter(|loss| loss.is_minority);
        losses.cloned().collect()
    }

    pub(super) fn restore(&mut self, mut losses: Vec<Loss>) {
        losses.truncate(MAX_LOSSES);
        self.losses = losses;
    }

    /// Drops the restored members that the cluster does not know. An operator may have forgotten
    /// them while this agent was stopped.
    pub(super) fn on_table_learned(&mut self) {
        for loss in &mut self.losses {
            loss.lost.retain(|_, it| it.state != State::Restored);
        }
    }
}

impl Loss {
    fn on_arrival(&mut self, member: &Member<'_>, up: usize) {
        let has_capacity = self.survivors.len() < up + MAX_NEWCOMERS;
        if self.is_minority && has_capacity && !self.lost.contains_key(&member.id()) {
            self.survivors.push(member.snapshot());
        }
    }

    pub(super) fn members(&self) -> impl Iterator<Item = &MemberSnapshot> {
        self.lost.values().map(|it| &it.member)
    }
}

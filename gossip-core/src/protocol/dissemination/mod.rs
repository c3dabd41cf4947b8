//! Eager dissemination: updates are pushed immediately along trees over the id space.
//!
//! The writer divides the members into `push_fanout` segments and sends the update to one member of
//! each, the delegate, which does the same with its segment. All nodes choose the same delegates,
//! so updates from many writers meet there and share datagrams. The delegates change every
//! interval.
//!
//! There are `push_trees` independent trees, so that one lost datagram does little harm; each costs
//! one payload per member. If a tree breaks or views differ, nodes request what they missed, and
//! anti-entropy repairs the rest. Map writes use one tree as long as none are lost.
//!
//! The trees span the writer's datacenter. The writer also sends one copy per tree to a bridge of
//! each other datacenter, which forwards it down the tree there.

pub(crate) mod asking;
pub(crate) mod relay;
mod repair;
pub(crate) mod retries;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;

use smallvec::SmallVec;

use crate::base::identity::{Generation, NodeId};
use crate::context::{Effects, Env, Members, News, Outgoing, Timer};
use crate::model::membership::peers::handovers;
#[cfg(feature = "map")]
use crate::model::membership::segment;
use crate::model::membership::segment::{Delegation, Division, Segment, Tree, divide};
use crate::protocol::failure::votes::Votes;
use crate::wire::message::{Delta, PushHead};
use relay::Relay;
use repair::PushRepair;

/// The number of queued updates for one segment that triggers forwarding: a few datagrams' worth.
const MAX_COALESCED_UPDATES: usize = 64;

/// The maximum number of peers that send a new node's first push, usually one per tree (P8f).
const MAX_ANNOUNCERS: usize = 2;

/// The maximum number of pushed deltas that wait for a gap to be repaired.
const MAX_EARLY_DELTAS: usize = 64;

/// The eager push component. See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Push {
    relay: Relay<(NodeId, u64)>,
    /// Pushed deltas that could not be applied on arrival, oldest first.
    early: Vec<Early>,
    /// The repair of missed pushes.
    pub(crate) repair: PushRepair,
    /// The version up to which this node's log has been pushed.
    pushed: u64,
    /// The last peers that answered this node while it was joining. They know it, and other nodes
    /// know them.
    acquaintances: SmallVec<[NodeId; 2]>,
}

/// A pushed delta to forward once the gap before it is repaired (P8).
#[derive(Debug)]
struct Early {
    tree: u8,
    segment: Segment,
    origin: NodeId,
    after: u64,
    /// The sender's generation and frontier of the log.
    known: (Generation, u64),
}

/// The updates to forward from one incoming push.
#[derive(Debug, Default)]
pub(crate) struct Arrived {
    news: News,
    early: SmallVec<[Early; 2]>,
}

impl Arrived {
    /// Forwards a delta once the gap before it is repaired.
    pub(crate) fn serve_later(&mut self, head: PushHead, delta: &Delta<'_>) {
        self.early.push(Early {
            tree: head.tree,
            segment: head.segment,
            origin: delta.origin,
            after: delta.after,
            known: (delta.generation, delta.frontier),
        });
    }

    /// Forwards a delta.
    pub(crate) fn serve(&mut self, delta: &Delta<'_>) {
        self.news.push((delta.origin, delta.after));
    }
}

impl Push {
    /// Resets the push position for a new generation, whose whole log is new.
    pub(crate) const fn begin_anew(&mut self) {
        self.pushed = 0;
    }

    /// Pushes this node's writes since the last flush, and all queued updates.
    ///
    /// A joining node defers its writes until it is up (P8e). If `uses_single_tree`, they use one tree,
    /// and anti-entropy repairs any misses (P8g).
    pub(crate) fn flush(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        uses_single_tree: bool,
    ) {
        let (_, frontier) = members.known(env.own_id);
        if !members.is_joining(env) {
            let after = core::mem::replace(&mut self.pushed, frontier);
            if env.is_eager() && after < frontier {
                let trees = if uses_single_tree {
                    1
                } else {
                    env.config.push_trees
                };
                self.push_after(env, members, effects, after, trees);
            }
        }
        self.pass_on(env, members, effects, votes);
    }

    /// Pushes the latest entry of this node's log, even if it was pushed before.
    pub(crate) fn push_latest(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
    ) {
        let (_, frontier) = members.known(env.own_id);
        self.pushed = frontier;
        let trees = env.config.push_trees;
        self.push_after(env, members, effects, frontier.saturating_sub(1), trees);
        self.pass_on(env, members, effects, votes);
    }

    /// Records a peer that answered this node while it is joining, and can announce it to others.
    pub(crate) fn note_acquaintance(&mut self, env: &Env, members: &Members, id: NodeId) {
        if !members.is_joining(env) || self.acquaintances.contains(&id) {
            return;
        }
        if self.acquaintances.len() >= MAX_ANNOUNCERS {
            self.acquaintances.remove(0);
        }
        self.acquaintances.push(id);
    }

    /// Forgets a peer that answered with `Full`, since it will not announce this node.
    pub(crate) fn on_refused(&mut self, by: NodeId) {
        self.acquaintances.retain(|id| *id != by);
    }

    /// Pushes this node's entries above `after` down `trees` trees. A new node delegates each tree
    /// to a peer that knows it, because others would reject a push from an unknown sender (P8f).
    fn push_after(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        after: u64,
        trees: u8,
    ) {
        let own = env.own_id;
        let mut acquaintances = core::mem::take(&mut self.acquaintances);
        let here = members.table.home(own).live();
        acquaintances.retain(|id| here.binary_search(id).is_ok());
        let mut acquaintances = acquaintances.iter().cycle();
        let news = [(own, after)];
        for tree in 0..trees {
            let Some(to) = acquaintances.next() else {
                self.relay.add(env.now, tree, Segment::ALL, news);
                continue;
            };
            send(effects, tree, all_of_it(*to), &news);
        }
        for (tree, delegation) in hand_over(env, members, effects) {
            send(effects, tree, delegation, &news);
        }
    }

    /// Forwards all queued updates.
    fn pass_on(&mut self, env: &Env, members: &Members, effects: &mut Effects, votes: &Votes) {
        let now = env.now;
        while let Some(batch) = self.relay.take(now) {
            let tree = batch.tree;
            let news = merged(&batch.news);
            let Division { delegations, own } = split(env, members, votes, tree, batch.segment);
            for delegation in delegations {
                send(effects, tree, delegation, &news);
            }
            if let Some(segment) = own {
                self.relay.add(now, tree, segment, news);
            }
        }
    }

    /// Forwards an applied push to the segment that was delegated to this node.
    pub(crate) fn on_push(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        head: PushHead,
        arrived: Arrived,
    ) {
        let Arrived { news, early } = arrived;
        for (origin, after) in &news {
            for delegation in hand_on(env, members, effects, *origin, head.tree) {
                send(effects, head.tree, delegation, &[(*origin, *after)]);
            }
        }
        let live = members.table.home(env.own_id).live();
        let served = head.segment.is_empty_but_for(env.own_id, live);
        if served || !env.is_eager() {
            return;
        }
        self.early.extend(early);
        let excess = self.early.len().saturating_sub(MAX_EARLY_DELTAS);
        self.early.drain(..excess);
        if !news.is_empty() {
            self.serve(env, members, effects, votes, head.tree, head.segment, &news);
        }
    }

    /// Forwards the waiting deltas whose gaps have been repaired.
    pub(crate) fn serve_early(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
    ) {
        let is_known = |early: &mut Early| members.known(early.origin) >= early.known;
        let known: SmallVec<[Early; 4]> = self.early.extract_if(.., is_known).collect();
        for early in known {
            let news = [(early.origin, early.after)];
            self.serve(
                env,
                members,
                effects,
                votes,
                early.tree,
                early.segment,
                &news,
            );
        }
    }

    /// Queues updates for a segment, and forwards them now or after a short coalescing delay.
    fn serve(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        tree: u8,
        segment: Segment,
        news: &[(NodeId, u64)],
    ) {
        let news = news.iter().copied();
        let is_enough = self.relay.add(env.now, tree, segment, news) >= MAX_COALESCED_UPDATES;
        match self.relay.due().filter(|due| *due > env.now) {
            Some(due) if !is_enough => effects.timers.advance(Timer::Flush, due),
            _ => self.pass_on(env, members, effects, votes),
        }
    }
}

/// Queues a push to the delegate of a segment.
fn send(effects: &mut Effects, tree: u8, delegation: Delegation, news: &[(NodeId, u64)]) {
    effects.send(Outgoing::Push {
        tree,
        delegation,
        news: News::from_slice(news),
    });
}

/// Merges the updates of each origin into one that starts at the lowest version.
fn merged(news: &[(NodeId, u64)]) -> News {
    let mut merged = News::new();
    for (origin, after) in news {
        match merged.iter_mut().find(|(known, _)| known == origin) {
            Some((_, known)) => *known = (*known).min(*after),
            None => merged.push((*origin, *after)),
        }
    }
    merged
}

/// Returns whether to forward a delta in this tree, and records that it was (P7). It is forwarded
/// if it changed the log, or if it is the origin's latest update and was not yet forwarded in this
/// tree. An update is thus forwarded once per tree.
pub(crate) fn note_served(
    env: &Env,
    members: &mut Members,
    tree: u8,
    delta: &Delta<'_>,
    is_new: bool,
) -> bool {
    let bit = 1_u8.checked_shl(u32::from(tree)).unwrap_or(0);
    let own = env.own_id;
    let Some(record) = members.table.get_mut(delta.origin) else {
        return false;
    };
    let known = record.log.known();
    let is_latest = known == (delta.generation, delta.frontier);
    let first = is_new || is_latest && record.served & bit == 0;
    if first {
        record.served |= bit;
    }
    first && bit != 0 && delta.origin != own
}

/// Selects the bridges of other datacenters that forward this node's writes down their own trees.
pub(crate) fn hand_over(
    env: &Env,
    members: &Members,
    effects: &mut Effects,
) -> impl Iterator<Item = (u8, Delegation)> + use<> {
    let trees = env.config.push_trees;
    let handovers = handovers(&members.table, env.own_id, trees, &mut effects.rng);
    handovers
        .into_iter()
        .map(move |(tree, to)| (tree, all_of_it(to)))
}

/// A delegation of the whole id space.
const fn all_of_it(to: NodeId) -> Delegation {
    Delegation {
        to,
        segment: Segment::ALL,
    }
}

/// Selects the remote bridges to which this node forwards the write of a local member that does not
/// cross datacenters. The configured bridges divide the trees among themselves (D1a).
pub(crate) fn hand_on(
    env: &Env,
    members: &Members,
    effects: &mut Effects,
    origin: NodeId,
    tree: u8,
) -> SmallVec<[Delegation; 4]> {
    let (table, own) = (&members.table, env.own_id);
    let (datacenter, datacenters) = (table.datacenter_of(own), table.datacenters());
    if table.datacenter_of(origin) != datacenter || datacenters.may_cross(datacenter, origin) {
        return SmallVec::new();
    }
    let bridges = datacenters.bridges_of(datacenter);
    let turn = usize::from(tree).checked_rem(bridges.len());
    if turn.and_then(|turn| bridges.get(turn)) != Some(&own) {
        return SmallVec::new();
    }
    let all = hand_over(env, members, effects).filter(|(of, _)| *of == tree);
    all.map(|(_, delegation)| delegation).collect()
}

/// Divides a segment of a tree among its members. A member with votes against it is not a delegate
/// if there is an alternative (P9).
pub(crate) fn split(
    env: &Env,
    members: &Members,
    votes: &Votes,
    tree: u8,
    segment: Segment,
) -> Division {
    let fanout = usize::from(env.config.push_fanout);
    let live = members.table.home(env.own_id).live();
    divide(
        live,
        env.own_id,
        segment,
        fanout,
        tree_of(env, tree),
        |id| votes.has_any_against(&members.table, id),
    )
}

/// Returns the push tree `number` for the current wall-clock interval. Delegates change every
/// interval to spread the load. Clock skew only makes nodes choose different delegates, so that
/// fewer updates share datagrams.
fn tree_of(env: &Env, number: u8) -> Tree {
    let interval = env.config.interval.as_millis().max(1);
    let wall = u128::from(env.clock.wall(env.now).as_millis());
    let interval = wall.checked_div(interval).unwrap_or(0);
    Tree {
        number,
        interval: u64::try_from(interval).unwrap_or(u64::MAX),
    }
}

/// The segment that this node serves in a tree, whichever node starts the push.
#[cfg(feature = "map")]
pub(crate) fn served(env: &Env, members: &Members, tree: u8) -> Option<Segment> {
    let live = members.table.home(env.own_id).live();
    let fanout = usize::from(env.config.push_fanout);
    segment::served(live, env.own_id, fanout, tree_of(env, tree))
}

/// The member to which this node advertises its latest updates. It changes every interval, and each
/// member hears from exactly one other as far as tables and clocks agree.
#[cfg(feature = "map")]
pub(crate) fn listener(env: &Env, members: &Members) -> Option<NodeId> {
    let live = members.table.home(env.own_id).live();
    let others = live.len().checked_sub(1).filter(|others| *others > 0)?;
    let own = live.partition_point(|id| *id < env.own_id);
    let at = own.saturating_add(tree_of(env, 0).distance(others));
    let wrapped = at.checked_sub(live.len()).unwrap_or(at);
    live.get(wrapped).copied()
}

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

pub(crate) mod datagrams;
pub(crate) mod relay;
mod repair;
pub(crate) mod retries;
#[cfg(test)]
mod tests;
pub(crate) mod timing;
pub(crate) mod trees;

use alloc::vec::Vec;

use crate::base::bounded::Bounded;
use crate::base::compact::{self, ShortList};
use crate::base::identity::{Generation, NodeId};
use crate::context::{Effects, Env, Members, Outgoing, Updates};
use crate::model::membership::Audience;
use crate::model::membership::ownership::{Group, PushFields};
use crate::model::membership::segment::{Delegation, Segment};
use crate::protocol::failure::votes::Votes;
use crate::wire::message::{Delta, PushHead};
use relay::{Payload, Relay};
use repair::PushRepair;
use trees::{bridge_delegations, full_delegation, remote_delegations};

/// The permission to write the push trees in which a member's update was relayed.
pub(crate) struct PushKey(());

impl Group for PushFields {
    type Key = PushKey;
}

/// The maximum number of peers that send a new node's first push, usually one per tree (rule P8f).
const MAX_ANNOUNCERS: usize = 2;

/// The maximum number of pushed deltas that wait for missing earlier versions before they are
/// forwarded.
const MAX_EARLY_DELTAS: usize = 64;

/// The eager push component. See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Push {
    relay: Relay<LogUpdate>,
    /// Pushed deltas that could not be applied on arrival, oldest first.
    early: Bounded<Early, MAX_EARLY_DELTAS>,
    /// The repair of missed pushes.
    pub(crate) repair: PushRepair,
    /// The version up to which this node's log has been pushed.
    pushed: u64,
    /// The last peers that answered this node while it was joining. They know it, and other nodes
    /// know them.
    announcers: Vec<NodeId>,
    is_bridge: bool,
}

/// A pushed delta to forward once the missing versions before it have arrived (rule P8).
#[derive(Debug)]
struct Early {
    head: PushHead,
    origin: NodeId,
    after: u64,
    /// The sender's generation and latest version of the log.
    known: (Generation, u64),
}

/// The updates to forward from one incoming push.
#[derive(Debug, Default)]
pub(crate) struct Arrived {
    updates: Updates,
    early: ShortList<Early, 4>,
}

impl Arrived {
    /// Marks a delta for forwarding once the missing versions before it have arrived.
    pub(crate) fn forward_later(&mut self, head: PushHead, delta: &Delta<'_>) {
        self.early.push(Early {
            head,
            origin: delta.origin,
            after: delta.after,
            known: (delta.generation, delta.frontier),
        });
    }

    /// Marks a delta for forwarding.
    pub(crate) fn forward(&mut self, delta: &Delta<'_>) {
        self.updates.push((delta.origin, delta.after));
    }
}

impl Push {
    /// Marks this node's whole log as not yet pushed, after its generation has changed.
    pub(crate) const fn reset(&mut self) {
        self.pushed = 0;
    }

    /// Pushes this node's writes since the last flush, and all queued updates.
    ///
    /// A joining node defers its writes until it is up (rule P8e). If `uses_single_tree`, they use
    /// one tree, and anti-entropy repairs any misses (rule P8g).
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
        self.relay.forward(env, members, effects, votes);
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
        self.relay.forward(env, members, effects, votes);
    }

    /// Pushes this node's log from its start, in every dissemination mode.
    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn push_whole_log(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        self.push_after(env, members, effects, 0, env.config.push_trees);
    }

    /// Pushes the local votes against configured bridges to other datacenters, if this node has just
    /// become a bridge. There may have been none to forward them (rule D4).
    pub(crate) fn on_members_changed(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
    ) {
        let (table, own) = (&members.table, env.own_id);
        let was_bridge = core::mem::replace(&mut self.is_bridge, table.is_bridge(own));
        if was_bridge || !self.is_bridge || !env.is_eager() || members.is_joining(env) {
            return;
        }
        let failed = (table.datacenters()).down_configured_bridges(table.datacenter_of(own));
        let against = failed.iter().flat_map(|id| votes.against(*id));
        let mut updates: Vec<LogUpdate> = (against.map(|vote| vote.observer))
            .filter(|voter| table.share_datacenter(own, *voter))
            .chain(failed.first().map(|_| own))
            // If the votes are not the latest entry, the receiver requests the gap (rule P8).
            .map(|voter| (voter, members.known(voter).1.saturating_sub(1)))
            .collect();
        compact::sort(&mut updates);
        updates.dedup();
        if !updates.is_empty() {
            for (tree, delegation) in remote_delegations(env, members, effects, Audience::All) {
                LogUpdate::send(effects, tree, [delegation], &updates);
            }
        }
    }

    /// Records a peer that answered this node while it is joining, and can announce it to others.
    pub(crate) fn record_announcer(&mut self, env: &Env, members: &Members, id: NodeId) {
        if !members.is_joining(env) || self.announcers.contains(&id) {
            return;
        }
        if self.announcers.len() >= MAX_ANNOUNCERS {
            self.announcers.remove(0);
        }
        self.announcers.push(id);
    }

    /// Forgets a peer whose member table is full, since it will not announce this node to others.
    pub(crate) fn on_refused(&mut self, by: NodeId) {
        self.announcers.retain(|id| *id != by);
    }

    /// Pushes this node's entries above `after` down `trees` trees. A new node delegates each tree
    /// to a peer that knows it, because others would reject a push from an unknown sender (rule
    /// P8f).
    fn push_after(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        after: u64,
        trees: u8,
    ) {
        let own = env.own_id;
        let mut announcers = core::mem::take(&mut self.announcers);
        let here = members.table.local_ring(own).live();
        announcers.retain(|id| here.binary_search(id).is_ok());
        let mut announcers = announcers.iter().cycle();
        let updates = [(own, after)];
        for tree in 0..trees {
            let Some(to) = announcers.next() else {
                self.relay.add(env.now, tree, Segment::ALL, updates);
                continue;
            };
            LogUpdate::send(effects, tree, [full_delegation(*to)], &updates);
        }
        for (tree, delegation) in remote_delegations(env, members, effects, Audience::All) {
            LogUpdate::send(effects, tree, [delegation], &updates);
        }
    }

    /// Forwards the updates of an applied push to the id range that this node is responsible for.
    pub(crate) fn on_push(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        head: PushHead,
        arrived: Arrived,
    ) {
        let Arrived { updates, early } = arrived;
        for (origin, after) in &updates {
            let bridges = bridge_delegations(
                env,
                members,
                effects,
                Audience::All,
                votes,
                *origin,
                head.tree,
            );
            LogUpdate::send(effects, head.tree, bridges, &[(*origin, *after)]);
        }
        let live = members.table.local_ring(env.own_id).live();
        let served = head.segment.is_empty_but_for(env.own_id, live);
        if served || !env.is_eager() {
            return;
        }
        self.early.extend(early);

        if !updates.is_empty() {
            self.forward(env, members, effects, votes, head, &updates);
        }
    }

    /// Forwards the waiting deltas whose missing versions have arrived.
    pub(crate) fn forward_early(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
    ) {
        let is_known = |early: &mut Early| members.known(early.origin) >= early.known;
        let known: ShortList<Early, 4> = self.early.take_all(is_known).collect();
        for early in known {
            let updates = [(early.origin, early.after)];
            self.forward(env, members, effects, votes, early.head, &updates);
        }
    }

    /// Queues updates for the id range of a push, and forwards them now or after a short coalescing
    /// delay.
    fn forward(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        head: PushHead,
        updates: &[LogUpdate],
    ) {
        let updates = updates.iter().copied();
        self.relay.hold(env, members, effects, votes, head, updates);
        self.relay.forward_when_due(env, members, effects, votes);
    }
}

/// An update of a member log: the member, and the version after which it starts.
type LogUpdate = (NodeId, u64);

impl Payload for LogUpdate {
    const AUDIENCE: Audience = Audience::All;

    type Merged = Updates;

    fn merge(queued: Vec<Self>) -> Updates {
        merged(&queued)
    }

    fn send(
        effects: &mut Effects,
        tree: u8,
        delegations: impl IntoIterator<Item = Delegation>,
        updates: &[Self],
    ) {
        for delegation in delegations {
            effects.send(Outgoing::Push {
                tree,
                delegation,
                updates: Updates::from(updates),
            });
        }
    }
}

/// Merges the updates of each member's log into one that starts at the lowest version.
fn merged(updates: &[LogUpdate]) -> Updates {
    let mut merged = Updates::new();
    for (origin, after) in updates {
        match merged.iter_mut().find(|(known, _)| known == origin) {
            Some((_, known)) => *known = (*known).min(*after),
            None => merged.push((*origin, *after)),
        }
    }
    merged
}

/// Returns whether to forward a delta in this push tree, and records that it was (rule P7). It is
/// forwarded if it changed the log, or if it is the writer's latest update and was not yet
/// forwarded in this tree. An update is thus forwarded once per tree.
pub(crate) fn mark_forwarded(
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
    let known = record.log().known();
    let is_latest = known == (delta.generation, delta.frontier);
    let first = is_new || is_latest && record.served() & bit == 0;
    if first {
        record.mark_served(PushKey(()), bit);
    }
    first && bit != 0 && delta.origin != own
}

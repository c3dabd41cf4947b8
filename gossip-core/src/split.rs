//! Split-brain resolution, and what gossip must not be used for.
//!
//! # What gossip must not be used for
//!
//! Each node has its own view of the cluster. Views converge eventually, but no node knows when
//! they have, and during a partition each side continues independently. Do not build any of these
//! on gossip alone:
//!
//! - **A lock, a lease or a unique leader.** During a partition, each side has an [`oldest`]
//!   member, and both act.
//! - **A counter that must not skip or repeat**, such as order numbers or stock that must not be
//!   oversold.
//! - **An irreversible decision** that two sides must not make differently.
//!
//! These need a quorum for every step: a consensus protocol (Raft, Paxos), or a store that runs one
//! (etcd, Consul, ZooKeeper, a database). Gossip can still choose the *candidate*, cheaply and
//! without a coordinator. The candidate takes a lease in that store and sends the lease's
//! increasing number with every write, and the receiver rejects numbers below the highest that it
//! has seen (a *fencing token*). A second candidate is then harmless.
//!
//! Gossip alone is enough if duplicate work is wasteful but not incorrect: filling caches,
//! refreshing summaries, compaction, or sending a report twice.
//!
//! # Split-brain resolution
//!
//! One side of a partition can shut itself down rather than continue with part of the cluster.
//! [`Split`] decides which, using one of the usual [strategies](Strategy). The result is only
//! advice: the node keeps running whatever the application does with it. All strategies assume that
//! the two sides have complementary views, which holds once the partition has been stable for a few
//! intervals, so the advice waits for that.

use core::time::Duration;

use crate::base::identity::NodeId;
use crate::base::time::{Instant, UnixTime};
use crate::node::{Member, Node, Status};

/// The member that has been up longest among `members`, for example those with one role or in one
/// datacenter. `None` if none of them is up. O(n).
///
/// All nodes with the same member list get the same result, regardless of their clocks.
///
/// ```
/// use gossip_core::{Key, Node, NodeId, split::oldest};
///
/// fn scheduler(node: &Node, role: &Key) -> Option<NodeId> {
///     let schedulers =
///         node.members().filter(|member| member.attribute(role) == Some(b"scheduler"));
///     oldest(schedulers).map(|member| member.id())
/// }
/// ```
#[must_use]
pub fn oldest<'a>(members: impl IntoIterator<Item = Member<'a>>) -> Option<Member<'a>> {
    let up = members.into_iter().filter(is_up_or_suspect);
    up.min_by_key(age)
}

/// The sort key that puts the oldest member first.
fn age(member: &Member<'_>) -> (UnixTime, NodeId) {
    // A member that has not advertised when it came up counts as the youngest.
    let since = member.up_since();
    (
        since.unwrap_or(UnixTime::from_millis(u64::MAX)),
        member.id(),
    )
}

/// Which side of a partition survives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Strategy {
    /// The side with more than half of the members, or with the lowest id in a tie. Suits clusters
    /// whose size changes.
    KeepMajority,
    /// Any side with at least this many members. Suits clusters of a fixed size. Choose more than
    /// half of that size, or both sides may survive.
    StaticQuorum(usize),
    /// The side with the oldest member, unless that member is alone, in which case the others
    /// survive. Suits clusters whose oldest member has a role that cannot move.
    KeepOldest,
    /// Neither side. Suits clusters in which any partition justifies a full restart.
    DownAll,
}

/// What this node should do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Advice {
    /// Continue: no member is down, or this side survives.
    GoOn,
    /// Wait: the membership changed recently.
    Wait,
    /// Shut down: this side does not survive.
    Stop,
}

/// A split-brain resolver, which watches one node's view for partitions.
///
/// A crashed member looks like a partition of one. It is counted until the node removes it or the
/// application [forgets](crate::Command::Forget) it, so forget members that are permanently gone.
#[derive(Clone, Debug)]
pub struct Split {
    strategy: Strategy,
    stable_after: Duration,
    /// A fingerprint of the reachable and down members, and the time since which it is unchanged.
    last: Option<(u64, Instant)>,
}

impl Split {
    /// Creates a resolver that applies `strategy` once the same members have been up and down for
    /// `stable_after`. Ten intervals is a good choice: all nodes detect a partition within six.
    #[must_use]
    pub const fn new(strategy: Strategy, stable_after: Duration) -> Self {
        Self {
            strategy,
            stable_after,
            last: None,
        }
    }

    /// Returns the current advice. Call this about once per interval. O(members).
    pub fn review(&mut self, now: Instant, node: &Node) -> Advice {
        let (mut reachable, mut down) = (PartitionSide::default(), PartitionSide::default());
        for member in node.members() {
            match member.status() {
                Status::Down => down.add(&member),
                _ if !is_up_or_suspect(&member) => {}
                // The other side of the partition does not wait for a stall to end.
                _ if node.is_cut_off_from(member.id()) => down.add(&member),
                _ => reachable.add(&member),
            }
        }
        if down.count == 0 {
            self.last = None;
            return Advice::GoOn;
        }
        let view = reachable.sum.rotate_left(1).wrapping_add(down.sum);
        let since = match self.last {
            Some((last, since)) if last == view => since,
            _ => now,
        };
        self.last = Some((view, since));
        if now - since < self.stable_after {
            Advice::Wait
        } else if self.strategy.keeps(&reachable, &down) {
            Advice::GoOn
        } else {
            Advice::Stop
        }
    }
}

/// Whether a member is up in this node's view, even if suspected.
fn is_up_or_suspect(member: &Member<'_>) -> bool {
    matches!(member.status(), Status::Up | Status::Suspect)
}

/// The members on one side of a partition.
#[derive(Clone, Copy, Debug, Default)]
struct PartitionSide {
    count: usize,
    sum: u64,
    lowest: Option<NodeId>,
    /// The time at which its oldest member came up, and that member's id.
    oldest: Option<(UnixTime, NodeId)>,
}

impl PartitionSide {
    fn add(&mut self, member: &Member<'_>) {
        let id = member.id();
        let min_id = |held: Option<NodeId>| Some(held.map_or(id, |held| held.min(id)));
        let age = age(member);
        self.count = self.count.saturating_add(1);
        self.sum = self.sum.wrapping_add(id.as_u64());
        self.lowest = min_id(self.lowest);
        self.oldest = Some(self.oldest.map_or(age, |held| held.min(age)));
    }
}

impl Strategy {
    /// Whether the reachable side survives.
    fn keeps(self, reachable: &PartitionSide, down: &PartitionSide) -> bool {
        match self {
            Self::KeepMajority if reachable.count == down.count => reachable.lowest < down.lowest,
            Self::KeepMajority => reachable.count > down.count,
            Self::StaticQuorum(quorum) => reachable.count >= quorum,
            Self::KeepOldest if reachable.oldest < down.oldest => {
                reachable.count > 1 || down.count == 1
            }
            Self::KeepOldest => down.count == 1 && reachable.count > 1,
            Self::DownAll => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a side. Each number is both a member's id and the second at which it came up.
    fn side(members: &[u64]) -> PartitionSide {
        let mut side = PartitionSide::default();
        for second in members {
            let id = NodeId::from_u64(*second);
            let age = (UnixTime::from_millis(second * 1000), id);
            side.count += 1;
            side.lowest = Some(side.lowest.map_or(id, |held| held.min(id)));
            side.oldest = Some(side.oldest.map_or(age, |held| held.min(age)));
        }
        side
    }

    #[test]
    fn exactly_one_side_of_a_partition_survives() {
        let splits: [(&[u64], &[u64]); 5] = [
            (&[1, 2, 3], &[4, 5]),
            (&[1], &[2, 3]),
            (&[1, 4], &[2, 3]),
            (&[1], &[2]),
            (&[5], &[1, 2, 3, 4]),
        ];
        for (one, other) in splits {
            let (one, other) = (side(one), side(other));
            for strategy in [Strategy::KeepMajority, Strategy::KeepOldest] {
                let (here, there) = (strategy.keeps(&one, &other), strategy.keeps(&other, &one));
                assert!(here != there, "{strategy:?}: {one:?} and {other:?}");
            }
            let quorum = Strategy::StaticQuorum((one.count + other.count) / 2 + 1);
            assert!(!(quorum.keeps(&one, &other) && quorum.keeps(&other, &one)));
            assert!(!Strategy::DownAll.keeps(&one, &other));
        }
    }

    #[test]
    fn each_strategy_keeps_the_side_that_it_names() {
        let (few, many) = (side(&[1, 2]), side(&[3, 4, 5]));
        assert!(Strategy::KeepMajority.keeps(&many, &few));
        assert!(Strategy::KeepOldest.keeps(&few, &many));
        assert!(Strategy::StaticQuorum(3).keeps(&many, &few));
        assert!(!Strategy::StaticQuorum(3).keeps(&few, &many));
        // If the oldest member is alone, the others survive.
        assert!(Strategy::KeepOldest.keeps(&many, &side(&[1])));
        assert!(!Strategy::KeepOldest.keeps(&side(&[1]), &many));
    }
}

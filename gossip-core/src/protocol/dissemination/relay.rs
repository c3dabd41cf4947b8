//! Forwards pushed updates down the trees, for both member logs and the map.
//!
//! Updates that arrive within a few milliseconds for the same segment and tree are coalesced (rule
//! P5).
//!
//! An isolated update is forwarded immediately. Updates are delayed only when they are frequent,
//! which is when coalescing pays off.

use alloc::vec::Vec;
use core::ops::Deref;
use core::time::Duration;

use super::trees::split;
use crate::base::time::Instant;
use crate::context::{Effects, Env, Members, Timer};
use crate::model::membership::Audience;
use crate::model::membership::segment::{Delegation, Division, Segment};
use crate::protocol::failure::votes::Votes;
use crate::wire::message::PushHead;

/// The coalescing delay: shorter than a hop, but longer than the gap between datagrams in a burst.
const COALESCE_DELAY: Duration = Duration::from_millis(5);

/// The idle time after which the next update is forwarded immediately.
const COALESCE_IDLE_TIME: Duration = Duration::from_millis(50);

/// The number of updates queued for one id range at which they are forwarded without further delay:
/// a few datagrams' worth.
const MAX_COALESCED_UPDATES: usize = 64;

/// An update that a [`Relay`] can forward.
pub(crate) trait Payload: Sized {
    /// The members that receive and forward it.
    const AUDIENCE: Audience;

    /// The result of [`merge`](Self::merge).
    type Merged: Deref<Target = [Self]> + IntoIterator<Item = Self>;

    /// Combines the updates that were queued for one id range.
    fn merge(queued: Vec<Self>) -> Self::Merged;

    /// Queues a push of `updates` to each member in `delegations`.
    fn send(
        effects: &mut Effects,
        tree: u8,
        delegations: impl IntoIterator<Item = Delegation>,
        updates: &[Self],
    );
}

/// The queue of updates to forward. See the [module](self).
#[derive(Debug)]
pub(crate) struct Relay<N> {
    waiting: Vec<RelayBatch<N>>,
    /// When the queued updates are due.
    due: Option<Instant>,
    /// When updates were last forwarded.
    last: Option<Instant>,
}

/// The updates to forward to one id range along one push tree.
#[derive(Debug)]
struct RelayBatch<N> {
    tree: u8,
    segment: Segment,
    updates: Vec<N>,
}

impl<N> Default for Relay<N> {
    fn default() -> Self {
        Self {
            waiting: Vec::new(),
            due: None,
            last: None,
        }
    }
}

impl<N> Relay<N> {
    /// Queues updates to forward to an id range. Returns how many are now queued for it.
    pub(crate) fn add(
        &mut self,
        now: Instant,
        tree: u8,
        segment: Segment,
        updates: impl IntoIterator<Item = N>,
    ) -> usize {
        let is_frequent = (self.last).is_some_and(|last| now - last < COALESCE_IDLE_TIME);
        let hold = if is_frequent {
            COALESCE_DELAY
        } else {
            Duration::ZERO
        };
        self.due.get_or_insert(now + hold);
        let is_same = |batch: &&mut RelayBatch<N>| (batch.tree, batch.segment) == (tree, segment);
        if let Some(batch) = self.waiting.iter_mut().find(is_same) {
            batch.updates.extend(updates);
            return batch.updates.len();
        }
        let updates = Vec::from_iter(updates);
        let number = updates.len();
        self.waiting.push(RelayBatch {
            tree,
            segment,
            updates,
        });
        number
    }

    /// Takes the batch for the widest id range, since dividing it may add to the batches for
    /// narrower ones. `None` once the queue is empty.
    fn take(&mut self, now: Instant) -> Option<RelayBatch<N>> {
        let widths = self.waiting.iter().map(|batch| batch.segment.width());
        let Some((widest, _)) = widths.enumerate().max_by_key(|(_, width)| *width) else {
            if self.due.take().is_some() {
                self.last = Some(now);
            }
            return None;
        };
        Some(self.waiting.swap_remove(widest))
    }
}

impl<N: Payload> Relay<N> {
    /// Queues updates for the id range that a push covers, and forwards everything if that range
    /// has [`MAX_COALESCED_UPDATES`]. The caller follows up with [`Self::forward_when_due`].
    pub(crate) fn hold(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        head: PushHead,
        updates: impl IntoIterator<Item = N>,
    ) {
        if self.add(env.now, head.tree, head.segment, updates) >= MAX_COALESCED_UPDATES {
            self.forward(env, members, effects, votes);
        }
    }

    /// Forwards the queued updates if they are due, and otherwise sets the timer.
    pub(crate) fn forward_when_due(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
    ) {
        match self.due {
            Some(due) if due > env.now => effects.timers.advance(Timer::Flush, due),
            Some(_) => self.forward(env, members, effects, votes),
            None => {}
        }
    }

    /// Forwards all queued updates: divides each id range and sends to one member of each part. The
    /// part that contains this node is queued and divided again.
    pub(crate) fn forward(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
    ) {
        let now = env.now;
        while let Some(batch) = self.take(now) {
            let (tree, updates) = (batch.tree, N::merge(batch.updates));
            let Division { delegations, own } =
                split(env, members, N::AUDIENCE, votes, tree, batch.segment);
            N::send(effects, tree, delegations, &updates);
            if let Some(segment) = own {
                self.add(now, tree, segment, updates);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::identity::NodeId;
    use crate::protocol::testing::at;
    use std::vec::Vec;

    fn drain(relay: &mut Relay<u8>, now: Instant) -> Vec<Vec<u8>> {
        core::iter::from_fn(|| relay.take(now))
            .map(|batch| batch.updates)
            .collect()
    }

    #[test]
    fn rare_updates_go_at_once_and_frequent_ones_coalesce() {
        let mut relay = Relay::default();
        assert_eq!(relay.due, None);
        relay.add(at(0), 0, Segment::ALL, [1]);
        assert_eq!(relay.due, Some(at(0)), "rare");
        assert_eq!(drain(&mut relay, at(0)), [[1]]);
        assert_eq!(relay.due, None);
        relay.add(at(10), 0, Segment::ALL, [2]);
        assert_eq!(relay.add(at(12), 0, Segment::ALL, [3]), 2);
        assert_eq!(relay.due, Some(at(15)), "the first waits for 5 ms");
        assert_eq!(drain(&mut relay, at(15)), [[2, 3]]);
        relay.add(at(65), 0, Segment::ALL, [4]);
        assert_eq!(relay.due, Some(at(65)), "rare again");
    }

    #[test]
    fn a_pending_push_to_part_of_the_ring_is_merged_with_one_to_the_whole_ring() {
        let mut relay = Relay::default();
        let narrow = Segment::only(NodeId::from_u64(7));
        relay.add(at(0), 0, narrow, [1]);
        relay.add(at(0), 1, narrow, [2]);
        relay.add(at(0), 0, Segment::ALL, [3]);
        let widest = relay.take(at(0)).unwrap();
        assert_eq!(
            (widest.segment, widest.updates),
            (Segment::ALL, Vec::from([3]))
        );
        relay.add(at(0), 0, narrow, [3]);
        let mut rest = drain(&mut relay, at(0));
        rest.sort();
        assert_eq!(rest, [&[1, 3][..], &[2]]);
    }
}

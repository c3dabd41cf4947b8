//! Eager push of new map writes, in batches down one push tree.
//!
//! A single tree delivers each batch to each node once, but packet loss and undetected failures of
//! delegates cut off whole branches. These repairs cost little while nothing is lost:
//!
//! - A node that receives batches by other routes than the first tree pushes its own down all
//!   trees.
//! - Each push advertises the batches that preceded it, so the next push reveals a loss.
//! - A node that receives no new batch for a moment advertises its latest ones to another node.
//! - A batch that is obtained through repair is forwarded to the segment that its receiver serves,
//!   so those members need not request it too.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use crate::context::{Effects, Env, MapOutgoing, Members, Outgoing, SharedBatch, Timer};
use crate::model::membership::segment::{Delegation, Segment};
use crate::model::replica::{RecentBatches, VectorItem};
use crate::protocol::dissemination::relay::{Payload, Relay};
use crate::protocol::dissemination::trees::{bridge_delegations, listener, remote_delegations};
use crate::protocol::failure::votes::Votes;
use crate::wire::message::PushHead;

/// The tree that batches use while none are lost.
pub(super) const PRIMARY_TREE: u8 = 0;

/// The idle time after which the latest batches are advertised to another node. Under sustained
/// writes, the pushes themselves advertise them.
const IDLE_ADVERTISE_DELAY: Duration = Duration::from_millis(50);
/// The maximum number of batches that one idle advertisement covers.
const MAX_IDLE_ADVERTISED_BATCHES: usize = 64;

/// The batches that this node has to forward.
#[derive(Debug, Default)]
pub(super) struct Pushing {
    relay: Relay<SharedBatch>,
    /// The number of batches since the last idle advertisement.
    unadvertised: usize,
}

impl Pushing {
    /// Pushes locally written batches down the first `trees` trees.
    pub(super) fn begin(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        batches: &[SharedBatch],
        trees: u8,
    ) {
        self.schedule_advertisement(env, effects, batches.len());
        // The trees of other datacenters start at their bridges. Several bridges receive the
        // batches in case a datagram is lost, and each batch is forwarded once.
        let bridges = remote_delegations(env, members, effects).map(|(_, delegation)| delegation);
        SharedBatch::send(effects, PRIMARY_TREE, bridges, batches);
        for tree in 0..trees {
            let batches = batches.iter().cloned();
            self.relay.add(env.now, tree, Segment::ALL, batches);
        }
    }

    /// Queues a batch for the members in the range of the ring that `head` names, coalescing it
    /// with others that arrive shortly.
    pub(super) fn serve(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        head: PushHead,
        batch: SharedBatch,
    ) {
        self.schedule_advertisement(env, effects, 1);
        let beyond = bridge_delegations(env, members, effects, batch.batch().origin.id, head.tree);
        SharedBatch::send(effects, head.tree, beyond, core::slice::from_ref(&batch));
        let live = members.table.local_ring(env.own_id).live();
        if head.segment.is_empty_but_for(env.own_id, live) {
            return;
        }
        self.relay.hold(env, members, effects, votes, head, [batch]);
    }

    /// Forwards the queued batches if they are due, and otherwise sets the timer.
    pub(super) fn forward_when_due(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
    ) {
        self.relay.forward_when_due(env, members, effects, votes);
    }

    /// Forwards all queued batches.
    pub(super) fn forward(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
    ) {
        self.relay.forward(env, members, effects, votes);
    }

    /// Counts new batches and restarts the idle advertisement timer.
    fn schedule_advertisement(&mut self, env: &Env, effects: &mut Effects, batches: usize) {
        self.unadvertised = self.unadvertised.saturating_add(batches);
        let at = env.now.saturating_add(IDLE_ADVERTISE_DELAY);
        effects.timers.set(Timer::AdvertiseBatches, Some(at));
    }

    /// Tells one other node the writer and last version of the latest batches, so that it can
    /// detect a lost push (rule M10e).
    pub(super) fn advertise(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        batches: &RecentBatches,
    ) {
        let unadvertised = core::mem::take(&mut self.unadvertised).min(MAX_IDLE_ADVERTISED_BATCHES);
        let mut advertised: Vec<VectorItem> = Vec::new();
        for (origin, upto) in batches.latest().take(unadvertised) {
            if !advertised
                .iter()
                .any(|advertised| advertised.is_about(origin))
            {
                advertised.push(VectorItem::Frontier(origin, upto));
            }
        }
        if let Some(to) = listener(env, members).filter(|_| !advertised.is_empty()) {
            let segment = Segment::only(to);
            effects.send(Outgoing::Map(MapOutgoing::Advertise {
                tree: PRIMARY_TREE,
                delegation: Delegation { to, segment },
                advertised,
            }));
        }
    }
}

impl Payload for SharedBatch {
    type Merged = Vec<Self>;

    fn merge(queued: Vec<Self>) -> Vec<Self> {
        queued
    }

    fn send(
        effects: &mut Effects,
        tree: u8,
        delegations: impl IntoIterator<Item = Delegation>,
        batches: &[Self],
    ) {
        let mut delegations = delegations.into_iter().peekable();
        if delegations.peek().is_none() {
            return;
        }
        // Several messages share them.
        let batches: Arc<[Self]> = batches.into();
        for delegation in delegations {
            effects.send(Outgoing::Map(MapOutgoing::Push {
                tree,
                delegation,
                batches: Arc::clone(&batches),
                sent: 0,
            }));
        }
    }
}

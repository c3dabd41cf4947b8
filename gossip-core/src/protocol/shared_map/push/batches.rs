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

use super::collecting::{Collecting, Load, is_small, max_delay};
#[cfg(feature = "compression")]
use super::compressing::Compressor;
use super::offers::is_local;
use crate::base::origin::Origin;
use crate::base::time::{Instant, part};
use crate::context::{Effects, Env, MapOutgoing, Members, Outgoing, SharedBatch, Timer};
use crate::model::membership::Audience;
use crate::model::membership::segment::{Delegation, Segment};
use crate::model::replica::{RecentBatches, Run, VectorItem};
use crate::protocol::dissemination::relay::{Payload, Relay};
use crate::protocol::dissemination::trees::{
    bridge_delegations, by_rank, collector, has_delegates, listener, remote_delegations,
};
use crate::protocol::failure::votes::Votes;
use crate::wire::message::PushHead;

/// The tree that batches use while none are lost.
pub(crate) const PRIMARY_TREE: u8 = 0;

/// The idle time after which the latest batches are advertised to another node. Under sustained
/// writes, the pushes themselves advertise them.
const IDLE_ADVERTISE_DELAY: Duration = Duration::from_millis(50);
/// The maximum number of batches that one idle advertisement covers.
const MAX_IDLE_ADVERTISED_BATCHES: usize = 64;

/// The rate of writes up to which several bridges get each push: one datagram.
const LIGHT_BYTES_PER_INTERVAL: u32 = 1400;

/// How local batches travel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// At once, down this many trees.
    Direct(u8),
    /// Through a collector if that saves datagrams, with this timeout for the way there and back.
    Batched(Duration),
}

/// The batches that this node has to forward.
#[derive(Debug, Default)]
pub(crate) struct Pushing {
    relay: Relay<SharedBatch>,
    load: Load,
    collecting: Collecting,
    #[cfg(feature = "compression")]
    pub(crate) compressor: Compressor,
    /// The latest batch of another writer under load, as a sample of what a collector holds.
    #[cfg(feature = "compression")]
    sample: Option<SharedBatch>,
    /// The number of batches since the last idle advertisement.
    unadvertised: usize,
    /// When the batches so far are paid for, at [`LIGHT_BYTES_PER_INTERVAL`].
    light_from: Instant,
}

impl Pushing {
    /// Pushes locally written batches.
    pub(crate) fn begin(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        batches: &[SharedBatch],
        route: Route,
    ) {
        batches
            .iter()
            .for_each(|batch| self.count_traffic(env, batch));
        let is_light = self.light_from <= env.in_intervals(1);
        self.schedule_advertisement(env, effects, batches.len());
        // The trees of other datacenters start at their bridges. Only light writes go to several:
        // their copies cost little, and the next push would reveal a loss late.
        let bridges = remote_delegations(env, members, effects, Audience::Map)
            .filter(|(tree, _)| *tree == PRIMARY_TREE || is_light)
            .map(|(tree, any)| by_rank(members, votes, tree, any));
        SharedBatch::send(effects, PRIMARY_TREE, bridges, batches);
        if let (Route::Batched(timeout), [batch]) = (route, batches)
            && self.load.is_high(env)
            && self.collecting.is_available(env)
            && self.leaves_space(env, members, batch)
            && let Some(collector) = collector(env, members, votes)
        {
            let earlier = self.collecting.select(collector.to);
            self.release(env, effects, earlier);
            if collector.to == env.own_id {
                let full = self.collect(env, members, batch.clone());
                return self.release(env, effects, full);
            }
            self.collecting.submit(env, batch.clone(), timeout);
            SharedBatch::send(effects, PRIMARY_TREE, [collector], batches);
            return self.set_timer(effects);
        }
        let earlier = self.collecting.recall(env);
        self.release(env, effects, earlier);
        let trees = match route {
            Route::Direct(trees) => trees,
            Route::Batched(_) => 1,
        };
        for tree in 0..trees {
            let batches = batches.iter().cloned();
            self.relay.add(env.now, tree, Segment::ALL, batches);
        }
    }

    /// Whether a local batch can share a datagram with another. Otherwise a collector would only
    /// delay it.
    #[cfg_attr(
        not(feature = "compression"),
        allow(
            unused_variables,
            clippy::unused_self,
            reason = "only compression needs them"
        )
    )]
    fn leaves_space(&mut self, env: &Env, members: &Members, batch: &SharedBatch) -> bool {
        #[cfg(feature = "compression")]
        if !is_small(env, batch)
            && let Some(sample) = self.sample.clone()
        {
            return (self
                .compressor
                .capacity(env, members, &[sample, batch.clone()]))
            .is_some();
        }
        is_small(env, batch)
    }

    /// Holds a batch as the collector. Returns the batches of a datagram that is full.
    #[cfg_attr(
        not(feature = "compression"),
        expect(unused_variables, reason = "only compression depends on the members")
    )]
    fn collect(&mut self, env: &Env, members: &Members, batch: SharedBatch) -> Vec<SharedBatch> {
        #[cfg(feature = "compression")]
        let capacity = |held: &[SharedBatch]| self.compressor.capacity(env, members, held);
        #[cfg(not(feature = "compression"))]
        let capacity = |_: &[SharedBatch]| None;
        self.collecting.hold(env, batch, capacity)
    }

    /// Queues the batches that may no longer wait at a collector.
    pub(crate) fn release_due(&mut self, env: &Env, effects: &mut Effects, route: Route) {
        let due = match route {
            Route::Direct(_) => self.collecting.recall(env),
            Route::Batched(_) => self.collecting.take_due(env),
        };
        self.release(env, effects, due);
    }

    fn release(&mut self, env: &Env, effects: &mut Effects, batches: Vec<SharedBatch>) {
        if !batches.is_empty() {
            self.relay.add(env.now, PRIMARY_TREE, Segment::ALL, batches);
        }
        self.set_timer(effects);
    }

    fn set_timer(&self, effects: &mut Effects) {
        effects
            .timers
            .set(Timer::Collect, self.collecting.deadline());
    }

    /// Handles any pushed batch. Returns whether this node had sent it to a collector, in which case
    /// it may have to forward it like any other.
    pub(crate) fn on_arrival(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        head: PushHead,
        batch: &Run<'_>,
    ) -> bool {
        if head.segment == Segment::ALL || !self.delays(batch.origin) {
            return false;
        }
        let has_returned = self.collecting.on_return(batch);
        let recalled = self.collecting.on_recalled(batch.origin);
        self.release(env, effects, recalled);
        has_returned
    }

    /// Drops the waiting batches, because this node's log has forked. Other writers push theirs again.
    pub(crate) fn on_fork(&mut self) {
        self.collecting = Collecting::default();
    }

    /// Whether enough members write for their batches to be collected.
    pub(crate) fn is_under_load(&self, env: &Env) -> bool {
        self.load.is_high(env)
    }

    /// Whether a batch of this writer is waiting at a collector.
    pub(crate) fn delays(&self, writer: Origin) -> bool {
        self.collecting.delays(writer)
    }

    /// Queues a batch for the members in the range of the ring that `head` names, coalescing it
    /// with others that arrive shortly.
    pub(crate) fn serve(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        head: PushHead,
        batch: SharedBatch,
    ) {
        let writer = batch.batch().origin.id;
        // Batches from other datacenters are not collected, because their writers cannot recall them.
        let is_collectable = head.tree == PRIMARY_TREE
            && has_delegates(env, members)
            && is_local(env, members, writer);
        if is_collectable {
            self.load.on_batch(env, writer);
            #[cfg(feature = "compression")]
            if writer != env.own_id {
                self.sample = self.load.is_high(env).then(|| batch.clone());
            }
        }
        self.schedule_advertisement(env, effects, 1);
        self.count_traffic(env, &batch);
        let beyond = bridge_delegations(
            env,
            members,
            effects,
            Audience::Map,
            votes,
            writer,
            head.tree,
        );
        let beyond = beyond
            .into_iter()
            .map(|any| by_rank(members, votes, head.tree, any));
        SharedBatch::send(effects, head.tree, beyond, core::slice::from_ref(&batch));
        let live = members.table.overlay(Audience::Map).local(env.own_id);
        if head.segment.is_empty_but_for(env.own_id, live) {
            return;
        }
        if is_collectable && head.segment == Segment::ALL {
            let full = self.collect(env, members, batch);
            return self.release(env, effects, full);
        }
        self.relay.hold(env, members, effects, votes, head, [batch]);
    }

    /// Forwards the queued batches if they are due, and otherwise sets the timer.
    pub(crate) fn forward_when_due(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
    ) {
        self.relay.forward_when_due(env, members, effects, votes);
    }

    /// Forwards all queued batches.
    pub(crate) fn forward(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
    ) {
        self.relay.forward(env, members, effects, votes);
    }

    /// Counts a batch of any writer, because they all share the links between datacenters.
    fn count_traffic(&mut self, env: &Env, batch: &SharedBatch) {
        let bytes = u32::try_from(batch.batch().writes.len()).unwrap_or(u32::MAX);
        let cost = part(env.config.interval, LIGHT_BYTES_PER_INTERVAL).saturating_mul(bytes);
        self.light_from = (self.light_from.max(env.now) + cost).min(env.in_intervals(2));
    }

    /// Counts new batches and restarts the idle advertisement timer.
    fn schedule_advertisement(&mut self, env: &Env, effects: &mut Effects, batches: usize) {
        self.unadvertised = self.unadvertised.saturating_add(batches);

        let mut at = env.now + IDLE_ADVERTISE_DELAY;
        if self.load.is_high(env) {
            // The next push waits for a write, and then at the collector.
            at += max_delay(env).saturating_mul(2);
        }
        effects.timers.set(Timer::AdvertiseBatches, Some(at));
    }

    /// Sends one other node the writer and last version of the latest batches, so that it can
    /// detect a lost push (rule M10e).
    pub(crate) fn advertise(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        batches: &RecentBatches,
    ) {
        let unadvertised = core::mem::take(&mut self.unadvertised).min(MAX_IDLE_ADVERTISED_BATCHES);
        let mut advertised: Vec<VectorItem> = Vec::new();
        for (origin, upto) in batches.latest().take(unadvertised) {
            if !self.delays(origin)
                && !advertised
                    .iter()
                    .any(|advertised| advertised.is_about(origin))
            {
                advertised.push(VectorItem::Frontier(origin, upto));
            }
        }
        if let Some(to) = listener(env, members, Audience::Map).filter(|_| !advertised.is_empty()) {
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
    const AUDIENCE: Audience = Audience::Map;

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
                waits_since: None,
            }));
        }
    }
}

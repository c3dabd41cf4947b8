//! The map component, which routes each input to the part that handles it.

use alloc::vec::Vec;
use core::time::Duration;

use smallvec::SmallVec;

use super::dispatch::Incoming;
use super::first_sync::FirstSync;
use super::limits::{max_bytes_with_pushes, refuse_stamp};
use super::pushing::{PRIMARY_TREE, Pushing};
use super::receiving::{MAX_PULL_FRONTIERS, Receiving};
use super::reclaim::Reclaim;
use super::repair::Repair;
use super::sending::{Peer, Sending, summary_of};
use super::stepping::{Stepping, settle_allocator};
use super::upkeep::{Upkeep, keep_own_log_open};
use crate::api::config::{Config, Mode};
use crate::api::event::Event;
#[cfg(feature = "store")]
use crate::api::store::{RestoreError, StoreBatch};
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, NodeId};
use crate::base::key_value::Key;
use crate::base::origin::Origin;
use crate::base::time::{Instant, UnixTime};
use crate::context::{
    Effects, Env, MapOutgoing, Members, Outgoing, Receiver, SharedRun, Timer, count,
};
#[cfg(feature = "store")]
use crate::model::replica::StoredReplica;
use crate::model::replica::{
    Ask, Map, OwnLog, Pull, Pushed, Run, Taken, VectorItem, Write, read_pull, read_wanted,
};
use crate::protocol::clock_skew::ClockSkew;
use crate::protocol::dissemination::trees::served;
use crate::protocol::failure::votes::Votes;
use crate::protocol::local::readiness::MapSync;
use crate::wire::datagram::{Encoder, Items};
use crate::wire::message::{Item, MapSummary, ModeTag, PushHead};

/// The maximum number of batches pushed at once, and the delay before the next ones: 2 MB/s.
const MAX_BATCHES_PER_FLUSH: usize = 8;
const FLUSH_PACE: Duration = Duration::from_millis(5);

/// A peer's request for a delta, with the part of its version vector that it sent.
#[derive(Clone, Copy)]
struct DeltaRequest<'a> {
    pull: &'a Pull,
    frontiers: &'a [VectorItem],
}

/// A node's shared map component. See the [module](super).
#[derive(Debug)]
pub(crate) struct SharedMap {
    pub(super) map: Map,
    pub(super) sending: Sending,
    pub(super) receiving: Receiving,
    pub(super) repair: Repair,
    pushing: Pushing,
    upkeep: Upkeep,
    pub(super) reclaim: Reclaim,
    first_sync: FirstSync,
    stepping: Stepping,
    /// Scratch space for encoding a batch.
    buffer: Vec<u8>,
    /// The key prefixes for which change events are emitted. Empty means all keys.
    pub(super) watched: Vec<Key>,
}

impl SharedMap {
    pub(crate) fn new(id: NodeId, generation: Generation, config: &Config) -> Self {
        let own = Origin { id, generation };
        Self {
            map: Map::new(own, &config.cluster, usize::from(config.event_queue)),
            sending: Sending::default(),
            receiving: Receiving::default(),
            repair: Repair::default(),
            pushing: Pushing::default(),
            upkeep: Upkeep::default(),
            reclaim: Reclaim::default(),
            first_sync: FirstSync::default(),
            stepping: Stepping::default(),
            buffer: Vec::new(),
            watched: Vec::new(),
        }
    }

    /// Whether the initial sync is complete.
    pub(crate) const fn is_synced(&self) -> bool {
        self.first_sync.is_done()
    }

    /// The progress of the initial sync, for readiness.
    pub(crate) const fn sync_progress(&self) -> MapSync {
        self.first_sync.progress(&self.map)
    }

    /// A peer's summary equals this node's.
    pub(super) fn on_equal_summary(&mut self, env: &Env, members: &Members, peer: NodeId) {
        self.first_sync.on_equal_summary(env, members, peer);
    }

    /// The number of peers whose writes do not fit into the map.
    pub(crate) const fn overflow_peers(&self) -> usize {
        self.receiving.overflow.peers()
    }

    /// The replica.
    pub(crate) const fn map(&self) -> &Map {
        &self.map
    }
}

/// Persistence.
#[cfg(feature = "store")]
impl SharedMap {
    /// Loads the stored replica of a node whose cluster had `members` members.
    pub(crate) fn restore(
        &mut self,
        stored: StoredReplica,
        members: usize,
    ) -> Result<(), RestoreError> {
        self.reclaim.restore(members);
        self.map.restore(stored)
    }

    /// Adds the map's unstored changes to `batch`.
    pub(crate) fn poll_store(&mut self, batch: &mut StoreBatch) {
        self.map.poll_store(batch);
    }
}

/// Timers and the own log.
impl SharedMap {
    /// Opens a new own log after this node has raised its generation. Discards any delta in
    /// progress, which was built for the earlier generation.
    pub(crate) fn reopen(&mut self, generation: Generation) {
        self.receiving.discard();
        self.map.reopen(generation, OwnLog::Sound);
    }

    /// Handles the correction of a wall clock that was ahead.
    pub(crate) fn leave_future(&mut self, env: &Env, effects: &mut Effects) {
        let now = Generation::new(effects.hlc.tick(&env.clock, env.now));
        self.map.leave_future(env.clock.limit(env.now), now);
    }

    /// Handles a peer's advertised wall clock.
    pub(crate) fn on_peer_clock(
        &mut self,
        env: &Env,
        members: &Members,
        peer: NodeId,
        wall: UnixTime,
    ) {
        self.reclaim.quorum.on_peer_clock(env, members, peer, wall);
    }

    /// Whether freeing expired values waits for the clocks of more peers.
    pub(crate) const fn needs_clocks(&self) -> bool {
        self.reclaim.needs_clocks()
    }

    /// Starts the initial sync once this node has joined.
    pub(crate) fn on_joined(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        self.first_sync.begin();
        self.continue_first_sync(env, members, effects);
    }

    /// Requests the initial sync from a member, unless the map is synced or a delta is in progress.
    fn continue_first_sync(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        if self.overflow_peers() > 0 {
            self.first_sync.extend();
        }
        if self.receiving.is_busy() || self.map.is_busy() {
            self.first_sync.on_transfer();
        } else if let Some(member) = self.first_sync.next(env, members, effects, &mut self.map) {
            self.ask_for_delta(env, members, effects, member);
        }
        self.emit_synced(members, effects);
    }

    /// Asks a member for a delta, if its address is known.
    fn ask_for_delta(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        member: NodeId,
    ) {
        if !self.map.is_busy()
            && let Some((to, Some(life))) = members.locate(Receiver::Member(member))
        {
            let recent = self.sending.recent(&self.map, MAX_PULL_FRONTIERS);
            self.receiving.ask(env, effects, to, life, recent);
        }
    }

    /// Emits `MapSynced` once the initial sync completes.
    fn emit_synced(&mut self, members: &Members, effects: &mut Effects) {
        if self.first_sync.ends(members, &self.map) {
            effects.emit(Event::MapSynced);
        }
    }

    /// Runs one round: resumes a stalled delta, expires values and collects garbage. `enough` is as
    /// in [`Receiving::resume_stalled`].
    pub(crate) fn tend(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
        enough: Option<u32>,
    ) {
        self.sending.begin_round(&self.map);
        self.repair.begin_round(&mut self.map);
        if !self.map.is_busy() {
            self.receiving.resume_stalled(env, members, effects, enough);
        }
        self.receiving.overflow.on_round(env.now);
        self.sending.sessions.follow_deaths(&self.map);
        self.reclaim
            .on_round(env, members, clocks, effects, &mut self.map);
        if self.map.logs() > 0 && !self.map.is_busy() {
            self.upkeep.tend_logs(env, members, effects, &mut self.map);
        }
        if self.map.has_unpushed() {
            effects.flush_soon(env);
        }
        self.emit_changes(effects);
        self.continue_first_sync(env, members, effects);
    }

    /// Handles the retransmission timeout of the delta in progress.
    pub(super) fn on_gap_due(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        self.receiving
            .on_gap_due(env, members, effects, self.repair.asking.patience());
    }
}

/// Long operations, which run in steps.
impl SharedMap {
    fn has_work(&self) -> bool {
        self.map.has_work()
            || self.reclaim.has_work()
            || self.sending.sessions.has_work()
            || self.receiving.has_work()
    }

    /// When to call [`work`](Self::work) next. `now` is the time of the last input.
    pub(crate) fn work_due(&self, now: Instant) -> Option<Instant> {
        self.has_work().then(|| self.stepping.deadline(now))
    }

    /// Fixes the deadline of the next step at the end of an input, so that later inputs do not
    /// postpone it.
    pub(crate) fn schedule_work(&mut self, now: Instant) {
        if self.has_work() {
            self.stepping.schedule(now);
        }
    }

    /// Does the next step, if one is due.
    pub(crate) fn work(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        if !self.has_work() {
            self.stepping = Stepping::default();
            return;
        }
        if !self.stepping.is_due(env.now) {
            return;
        }
        if self.receiving.has_work() {
            self.receiving.work();
        } else if self.map.has_work() {
            self.work_on_map(env, effects);
        } else if self.reclaim.has_work() {
            // This precedes building live sets, which mass collection would keep invalidating.
            self.sending.sessions.follow_deaths(&self.map);
            self.reclaim.step(env, effects, &mut self.map);
        } else {
            self.sending.sessions.work(&self.map);
        }
        settle_allocator();
        self.sending.resume(effects, &self.map);
        if self.map.has_unpushed() {
            effects.flush_soon(env);
        }
        self.emit_changes(effects);
        self.emit_synced(members, effects);
    }

    fn work_on_map(&mut self, env: &Env, effects: &mut Effects) {
        let was_busy = self.map.is_busy();
        self.receiving.merge(env, effects, &mut self.map);
        if was_busy && !self.map.is_busy() {
            self.repair.runs.release_all(&mut self.map);
            self.reclaim.step(env, effects, &mut self.map);
        }
    }

    /// See [`Map::limit_steps`].
    #[cfg(any(test, feature = "unstable"))]
    pub(crate) fn limit_steps(&mut self, units: usize) {
        self.map.limit_steps(units);
    }
}

/// Eager push and its repair.
impl SharedMap {
    /// Pushes the new local writes, and the batches that are waiting to be forwarded.
    pub(crate) fn flush(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
    ) {
        if !env.is_eager() {
            return self.map.drop_unpushed();
        }
        let runs = self.take_written(env, effects);
        if !runs.is_empty() {
            let trees = env.config.push_trees;
            let trees = if self.repair.is_lossy() { trees } else { 1 };
            self.pushing.begin(env, members, effects, &runs, trees);
        }
        self.pushing.pass_on(env, members, effects, votes);
        if self.map.has_unpushed() {
            let next = env.now.saturating_add(FLUSH_PACE);
            effects.timers.advance(Timer::Flush, next);
        }
    }

    /// Takes the unpushed local writes, as batches that each fit a datagram.
    fn take_written(&mut self, env: &Env, effects: &mut Effects) -> Vec<SharedRun> {
        let (usual, most) = (env.max_batch_bytes(), env.max_entry_bytes());
        let mut runs = Vec::new();
        while runs.len() < MAX_BATCHES_PER_FLUSH {
            let Some(run) = self.map.poll_push(usual, most, &mut self.buffer) else {
                effects.metrics.map_pushes_skipped = self.map.skipped_pushes();
                break;
            };
            let writes = self.repair.runs.keep_own(&run);
            runs.push(SharedRun::new(run.origin, run.after, run.upto, writes));
        }
        runs
    }

    /// Handles batches that arrive through a push tree.
    pub(super) fn on_push(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        head: PushHead,
        incoming: &mut Incoming<'_>,
    ) {
        for item in incoming.datagram.items {
            match item {
                Item::MapRun(run) => {
                    let tree = Some(head.tree);
                    let taken = self.on_run(env, members, effects, incoming, &run, tree);
                    if taken.is_first && env.is_eager() {
                        self.serve(env, members, effects, votes, head, &run);
                    }
                }
                Item::MapTold(told) => {
                    let by = incoming.peer.origin.id;
                    self.repair.note_told(env, effects, &self.map, told, by);
                }
                _ => {}
            }
        }
        self.pushing.pass_on_when_due(env, members, effects, votes);
        self.emit_changes(effects);
    }

    /// Handles the response to a repair request. Forwards the batches that are still fresh (M10f).
    pub(super) fn on_runs(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        incoming: &mut Incoming<'_>,
    ) {
        let peer = incoming.peer;
        self.repair.asking.on_answer(env, peer.origin.id);
        let segment = served(env, members, PRIMARY_TREE).filter(|_| env.is_eager());
        let head = segment.map(|segment| PushHead {
            tree: PRIMARY_TREE,
            segment,
        });
        for item in incoming.datagram.items {
            let Item::MapRun(run) = item else { continue };
            let taken = self.on_run(env, members, effects, incoming, &run, None);
            if taken.pushed == Pushed::Applied {
                self.repair.on_response_progress(env, run.origin);
            }
            let goes_on = head.filter(|_| taken.is_new && is_fresh(env, &run));
            if let Some(head) = goes_on {
                self.repair
                    .runs
                    .note_served(run.origin, run.upto, PRIMARY_TREE);
                self.serve(env, members, effects, votes, head, &run);
            }
        }
        self.pushing.pass_on_when_due(env, members, effects, votes);
        self.emit_changes(effects);
    }

    /// Queues a batch for forwarding to the members of a segment.
    fn serve(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        head: PushHead,
        run: &Run<'_>,
    ) {
        if let Some(writes) = self.repair.runs.share(run.origin, run.upto) {
            let run = SharedRun::new(run.origin, run.after, run.upto, writes);
            self.pushing.serve(env, members, effects, votes, head, run);
        }
    }

    /// Advertises the latest frontiers after a pause in new batches (M10e).
    pub(super) fn on_tell_runs_due(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        self.pushing.tell(env, members, effects, &self.repair.runs);
    }

    /// Applies a received batch, or buffers it if it is early.
    ///
    /// A batch is forwarded whether or not it could be applied. Otherwise a gap at one node would
    /// spread to all the nodes that it serves.
    fn on_run(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        incoming: &mut Incoming<'_>,
        run: &Run<'_>,
        tree: Option<u8>,
    ) -> Taken {
        const REFUSED: Taken = Taken {
            pushed: Pushed::Refused,
            is_first: false,
            is_new: false,
        };
        let size = self.map.bytes().saturating_add(run.writes.len());
        // Deletes free space, so they are accepted at any size.
        let is_too_large = size > max_bytes_with_pushes(env) && has_values(run);
        if is_too_large || !incoming.budget.take(run.overhead()) {
            count(&mut effects.metrics.refused_state);
            return REFUSED;
        }
        let taken = self.repair.runs.take(&mut self.map, run, tree);
        self.reclaim.enforce_limit(env, &mut self.map);
        match taken.pushed {
            Pushed::Own => keep_own_log_open(env, effects, &mut self.map, OwnLog::Contested),
            Pushed::Applied => observe(env, members, effects, run),
            Pushed::Early(origin, _) => {
                observe(env, members, effects, run);
                if taken.is_new {
                    count(&mut effects.metrics.map_runs_held_back);
                }
                self.repair
                    .note_missing(env, effects, origin, incoming.peer.origin.id);
            }
            Pushed::Known | Pushed::Refused => {}
        }
        taken
    }

    /// Handles a peer's repair request.
    pub(super) fn on_want(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        peer: Peer,
        items: Items<'_>,
    ) {
        if let Some(wanted) = read_wanted(items.bytes()) {
            self.repair.on_want(env, effects, peer.receiver(), wanted);
        }
    }

    /// Handles the repair timer.
    pub(super) fn on_repair_due(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        if let Some(member) = self.repair.on_due(env, members, effects, &self.map) {
            self.ask_for_delta(env, members, effects, member);
        }
    }
}

/// Anti-entropy.
impl SharedMap {
    /// Adds the map's digest to a SYN.
    pub(crate) fn write_summary(&self, encoder: &mut Encoder<'_>) {
        self.sending.write_summary(&self.map, encoder);
    }

    /// Whether the map has changed recently.
    pub(crate) fn has_news(&self) -> bool {
        self.sending.has_news(&self.map)
    }

    /// Whether the sender of a SYN has the same map.
    pub(crate) fn agrees(&self, told: Option<MapSummary>) -> bool {
        summary_of(told) == self.map.summary()
    }

    /// Handles the map digest in a SYN.
    pub(super) fn on_summary(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        peer: Peer,
        mode: ModeTag,
        told: Option<MapSummary>,
        items: Items<'_>,
    ) {
        if self.agrees(told) {
            return;
        }
        let frontiers: SmallVec<[VectorItem; 16]> = items
            .filter_map(|item| match item {
                Item::MapTold(told) => Some(told),
                _ => None,
            })
            .collect();
        let (may_give, may_ask) = match mode {
            ModeTag::PushPull => (true, true),
            ModeTag::Push => (false, true),
            ModeTag::Pull => (true, false),
        };
        let pull = summary_of(told).to_pull(may_give);
        // Send only one datagram: several nodes may answer the peer, and it continues with just
        // one.
        let request = DeltaRequest {
            pull: &pull,
            frontiers: &frontiers,
        };
        self.answer_pull(env, effects, peer, request, Some(1), may_ask);
    }

    /// Handles a delta request.
    pub(super) fn on_pull(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        peer: Peer,
        items: Items<'_>,
    ) {
        let Some((pull, told)) = read_pull(items.bytes()) else {
            return;
        };
        let told: SmallVec<[VectorItem; 64]> = told.collect();
        let may_ask = env.config.mode == Mode::PushPull || pull.ask == Ask::Nothing;
        let request = DeltaRequest {
            pull: &pull,
            frontiers: &told,
        };
        self.answer_pull(env, effects, peer, request, None, may_ask);
    }

    fn answer_pull(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        peer: Peer,
        request: DeltaRequest<'_>,
        window: Option<u32>,
        may_ask: bool,
    ) {
        let (pull, told) = (request.pull, request.frontiers);
        // Small gaps are requested by version range, which recovers quickly from a lost datagram.
        for told in told {
            self.repair
                .note_told(env, effects, &self.map, *told, peer.origin.id);
        }
        let may_ask = may_ask && !self.map.is_busy();
        let may_ask = may_ask && !self.receiving.avoids(env, peer.origin);
        let sessions = &mut self.sending.sessions;
        let reply = sessions.on_pull(&self.map, peer.origin, pull, told.iter().copied());
        if let Some(number) = reply.serve {
            let window =
                window.unwrap_or_else(|| self.sending.window(env.now, peer.origin, reply.goes_on));
            self.give(env, effects, peer, number, pull, window);
        }
        let is_table = (told.iter()).any(|item| matches!(item, VectorItem::Complete(..)));
        if let Some(differs) = reply.ask {
            if may_ask {
                self.receiving.ask_back(env, effects, peer, differs);
            }
        } else if reply.unexplained && !is_table && !peer.awaits_vector {
            effects.send(Outgoing::Map(MapOutgoing::Vector {
                to: peer.receiver(),
                after: None,
                ask: may_ask && !self.receiving.is_busy(),
            }));
        }
    }

    /// Sends a peer what it lacks, in at most `window` datagrams: batches if it missed only recent
    /// writes, otherwise a delta.
    fn give(
        &self,
        env: &Env,
        effects: &mut Effects,
        peer: Peer,
        number: u32,
        pull: &Pull,
        window: u32,
    ) {
        let session = (peer.origin, number);
        // Only a delta can mark its receiver as synced.
        let is_delta = pull.ask == Ask::Delta && self.map.is_synced();
        let lacking = (pull.session == 0 && !is_delta)
            .then(|| self.sending.sessions.lacking(&self.map, session))
            .flatten();
        let datagrams = usize::try_from(window).unwrap_or(usize::MAX);
        let bytes = env.max_batch_bytes().saturating_mul(datagrams);
        let is_served = lacking.is_some_and(|lacking| {
            let to = peer.receiver();
            self.repair.give(effects, &self.map, to, &lacking, bytes)
        });
        if !is_served {
            effects.send(Outgoing::Map(MapOutgoing::Chunks {
                to: peer.receiver(),
                session,
                left: window,
            }));
        }
    }

    /// Handles a chunk of a delta.
    pub(super) fn on_chunk(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        peer: Peer,
        items: Items<'_>,
    ) {
        if self.map.is_busy() || self.sending.sessions.is_rebuilding() {
            return;
        }
        let before = self.map.latest_position();
        self.receiving
            .on_chunk(env, members, effects, &mut self.map, peer, items.bytes());
        self.receiving.watch(effects, self.repair.asking.patience());
        if self.map.latest_position() != before && !self.map.is_busy() {
            self.repair.runs.release_all(&mut self.map);
            self.reclaim.enforce_limit(env, &mut self.map);
        }
        self.emit_changes(effects);
        self.emit_synced(members, effects);
    }
}

/// Whether a batch was written within the last interval by this node's clock, so that other nodes
/// probably lack it too.
fn is_fresh(env: &Env, run: &Run<'_>) -> bool {
    let latest = stamps(run).max().unwrap_or_default();
    let written = latest.time().as_millis();
    let now = env.clock.wall(env.now).as_millis();
    latest <= env.clock.limit(env.now)
        && u128::from(now.saturating_sub(written)) <= env.config.interval.as_millis()
}

/// Advances the clock past a batch's stamps. Future stamps are reported instead.
fn observe(env: &Env, members: &Members, effects: &mut Effects, run: &Run<'_>) {
    let stamps = stamps(run).chain([run.origin.generation.stamp()]);
    let refused = stamps.filter(|stamp| effects.hlc.observe(&env.clock, env.now, *stamp).is_err());
    if let Some(latest) = refused.max() {
        refuse_stamp(env, members, effects, run.origin.id, latest);
    }
}

fn has_values(run: &Run<'_>) -> bool {
    let mut writes = run.writes().filter_map(Write::decode);
    writes.any(|write| write.value.is_some())
}

/// The stamps of a batch's writes.
fn stamps(run: &Run<'_>) -> impl Iterator<Item = Stamp> {
    run.writes()
        .filter_map(Write::decode)
        .map(|write| write.stamp)
}

#[cfg(test)]
mod tests;

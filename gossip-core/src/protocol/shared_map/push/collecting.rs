//! Batching under load: many writers send their batches to one *collector*, which pushes them down
//! the tree in full datagrams (rule M10l).
//!
//! Only the collector holds batches, so all other nodes receive them at about the same time, and
//! rarely mistake one for lost. A writer is in the tree too, so the return of its batch is an
//! acknowledgement. Without one, it pushes the batch itself.

use alloc::vec::Vec;
use core::time::Duration;

use crate::base::bounded::Bounded;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::time::{Instant, part};
use crate::context::{Env, SharedBatch};
use crate::model::replica::Run;
use crate::wire::message::Item;

/// Batching pays if more than this many batches arrive per [`max_delay`].
const MIN_BATCHES_PER_DELAY: u32 = 2;
/// The batches above that rate from which the cluster is under load. Twice as many are remembered.
const LOAD_BATCHES: u32 = 8;
/// This many writers are no load. They coalesce their own writes, and may wait for each other's.
const FEW_WRITERS: usize = 3;

/// The number of intervals for which a writer pushes by itself after a collector has failed.
const BYPASS_INTERVALS: u32 = 4;

/// The longest time for which a collector holds a batch. Loss detection (rule M10a) and the
/// retention of batches count rounds, so it has to be well below an interval.
pub(crate) fn max_delay(env: &Env) -> Duration {
    env.config.max_push_delay.min(part(env.config.interval, 4))
}

fn encoded_bytes(batch: &SharedBatch) -> usize {
    postcard::serialized_size(&Item::MapRun(batch.batch())).unwrap_or(0)
}

/// Whether two batches of this size fit a datagram without compression.
pub(crate) fn is_small(env: &Env, batch: &SharedBatch) -> bool {
    encoded_bytes(batch) <= env.push_bytes().div_euclid(2)
}

/// Decides whether several members write often. It is a leaky bucket.
#[derive(Debug, Default)]
pub(crate) struct Load {
    empty_at: Instant,
    last_writers: Bounded<NodeId, FEW_WRITERS>,
}

impl Load {
    fn drain_time(env: &Env, batches: u32) -> Duration {
        part(max_delay(env), MIN_BATCHES_PER_DELAY).saturating_mul(batches)
    }

    /// Counts a pushed batch, unless it comes from one of the last few writers.
    pub(crate) fn on_batch(&mut self, env: &Env, writer: NodeId) {
        if self.last_writers.iter().all(|it| *it != writer) {
            self.last_writers.push(writer);
            let full = env.now + Self::drain_time(env, 2 * LOAD_BATCHES);
            let since = self.empty_at.max(env.now);
            self.empty_at = (since + Self::drain_time(env, 1)).min(full);
        }
    }

    pub(crate) fn is_high(&self, env: &Env) -> bool {
        self.empty_at - env.now > Self::drain_time(env, LOAD_BATCHES)
    }
}

/// The batches that have yet to start down the tree, as far as this node knows.
#[derive(Debug, Default)]
pub(crate) struct Collecting {
    /// This node's batches that have not returned from a collector, each with its deadline.
    submitted: Vec<(SharedBatch, Instant)>,
    /// The collector of the last local batch.
    collector: Option<NodeId>,
    /// Until when this node pushes its batches by itself.
    bypass_until: Instant,
    /// The batches that this node has collected. They fit one datagram.
    held: Vec<SharedBatch>,
    held_bytes: usize,
    /// The value of `held_bytes` that is expected to fill a compressed datagram.
    capacity: usize,
    held_until: Option<Instant>,
}

impl Collecting {
    /// Whether local batches may go to a collector.
    pub(crate) fn is_available(&self, env: &Env) -> bool {
        self.bypass_until <= env.now
    }

    /// Selects the collector of a local batch. Returns the batches that it would overtake, because
    /// they wait at another one.
    pub(crate) fn select(&mut self, collector: NodeId) -> Vec<SharedBatch> {
        match self.collector.replace(collector) == Some(collector) {
            true => Vec::new(),
            false => self.take_all(),
        }
    }

    /// Records a batch that was sent to a collector. `timeout` allows for its way there and back.
    pub(crate) fn submit(&mut self, env: &Env, batch: SharedBatch, timeout: Duration) {
        let delay = max_delay(env);
        let deadline = env.now + delay.saturating_add(timeout.max(delay));
        self.submitted.push((batch, deadline));
    }

    /// Handles a pushed batch. Returns whether this node had submitted it.
    pub(crate) fn on_return(&mut self, batch: &Run<'_>) -> bool {
        let found = self
            .submitted
            .iter()
            .position(|(it, _)| it.batch() == *batch);
        found.map(|at| self.submitted.remove(at)).is_some()
    }

    /// Collects a batch. Returns the batches of a datagram that is full.
    ///
    /// `capacity` estimates how many bytes of batches like the given ones fit a compressed datagram.
    pub(crate) fn hold(
        &mut self,
        env: &Env,
        batch: SharedBatch,
        mut capacity: impl FnMut(&[SharedBatch]) -> Option<usize>,
    ) -> Vec<SharedBatch> {
        let size = encoded_bytes(&batch);
        let is_small = cfg!(not(feature = "compression")) || is_small(env, &batch);
        let mut fits = |this: &mut Self, next: Option<&SharedBatch>| {
            let bytes = this.held_bytes.saturating_add(size);
            if bytes <= this.capacity.max(env.push_bytes()) {
                return true;
            }
            // The ratio improves with the number of batches, so the last estimate may be too low.
            let held = this.held.len();
            this.held.extend(next.cloned());
            this.capacity = capacity(&this.held).unwrap_or(0);
            this.held.truncate(held);
            bytes <= this.capacity
        };
        // A few large batches compress far worse than the next one will, so it has to be tried.
        let next = (!is_small).then_some(&batch);
        let mut full = if self.held.is_empty() || fits(self, next) {
            Vec::new()
        } else {
            self.take_held()
        };
        self.held.push(batch);
        self.held_bytes = self.held_bytes.saturating_add(size);
        self.held_until.get_or_insert(env.now + max_delay(env));
        // The next batch is probably as long as this one.
        if is_small && !fits(self, None) {
            full.extend(self.take_held());
        }
        full
    }

    /// Takes the collected batches if this writer has recalled its own. The members below this node
    /// would otherwise get them late, because a batch is forwarded only once.
    pub(crate) fn on_recalled(&mut self, writer: Origin) -> Vec<SharedBatch> {
        match self.held.iter().any(|it| it.batch().origin == writer) {
            true => self.take_held(),
            false => Vec::new(),
        }
    }

    fn take_held(&mut self) -> Vec<SharedBatch> {
        self.held_until = None;
        (self.held_bytes, self.capacity) = (0, 0);
        core::mem::take(&mut self.held)
    }

    /// Takes the batches that have waited long enough, here or at another collector.
    pub(crate) fn take_due(&mut self, env: &Env) -> Vec<SharedBatch> {
        if self
            .submitted
            .iter()
            .any(|(_, deadline)| *deadline <= env.now)
        {
            self.bypass_until = env.in_intervals(BYPASS_INTERVALS);
            return self.take_all();
        }
        match self.held_until.is_some_and(|until| until <= env.now) {
            true => self.take_held(),
            false => Vec::new(),
        }
    }

    /// Takes all batches, because a direct push must not overtake them. The next batches bypass the
    /// collector too, so that a busy writer does not send each of them both ways.
    pub(crate) fn recall(&mut self, env: &Env) -> Vec<SharedBatch> {
        if !self.submitted.is_empty() {
            self.bypass_until = self.bypass_until.max(env.in_intervals(1));
        }
        self.take_all()
    }

    fn take_all(&mut self) -> Vec<SharedBatch> {
        let submitted = core::mem::take(&mut self.submitted).into_iter();
        submitted
            .map(|(batch, _)| batch)
            .chain(self.take_held())
            .collect()
    }

    /// Whether a batch of this writer is waiting. Advertising it would cause repair requests.
    pub(crate) fn delays(&self, writer: Origin) -> bool {
        let submitted = self.submitted.iter().map(|(batch, _)| batch);
        submitted
            .chain(&self.held)
            .any(|it| it.batch().origin == writer)
    }

    /// When [`take_due`](Self::take_due) next has batches.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let deadlines = self.submitted.iter().map(|(_, deadline)| *deadline);
        deadlines.chain(self.held_until).min()
    }
}

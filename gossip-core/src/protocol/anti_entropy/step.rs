//! One incoming exchange step, and the plan of the response.
//!
//! An [`ExchangeStep`] overlays the local table with every frontier that the datagram mentions. If
//! the hash of the overlay equals the sender's table hash, the difference is explained (rule E1).
//!
//! # Invariants
//!
//! - `overlay` is the hash of the local table with each origin in `mentioned` at the sender's
//!   frontier.
//! - The plan sends and requests data only as the mode allows. There are three exceptions, without
//!   which the sender's writes would be ignored: this node's own log, a later generation of the
//!   sender, and the sender's removal.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use smallvec::SmallVec;

use super::staging::Sent;
use crate::base::compact::ShortList;
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use crate::base::time::{MAX_NETWORK_DELAY, UnixTime};
use crate::context::{Env, Members, Planned};
use crate::model::member_log::table_hash::{REGION_DIGEST_BYTES, Salt};
use crate::model::membership::Record;
use crate::model::membership::Region;
use crate::model::membership::region::REGION_PARTS;
use crate::wire::message::{
    Delta, ExchangeHead, Extent, MAX_DELTA_HEADER_BYTES, ModeTag, Resume, Split, Summary,
};

/// The step number of the SYN, which opens an exchange.
pub(crate) const FIRST_EXCHANGE_STEP: u8 = 1;

/// The number of the last message of an exchange, which is never answered. Locating a difference
/// among a million members takes four messages after the SYN, followed by requests and deltas.
pub(crate) const LAST_EXCHANGE_STEP: u8 = 8;

/// The maximum number of datagrams for one message of an exchange, 17 kB at 1400 bytes each. That
/// fits a socket buffer and limits the sender's load, yet lets a new node catch up in a second or
/// two.
pub(crate) const MAX_STEP_DATAGRAMS: u32 = 12;

/// A datagram whose new data exceeds `1 / LARGE_GAIN_DIVISOR` of the member table's size suggests
/// that this node is far behind (rule E11a).
const LARGE_GAIN_DIVISOR: usize = 16;

/// The maximum encoded size, in bytes, of a log summary: an abbreviated member id and a version.
pub(crate) const MAX_SUMMARY_BYTES: usize = 1 + 4 + 2 + 10;

/// The maximum expected delay of a reordered datagram.
pub(crate) const MAX_REORDER_DELAY: Duration = Duration::from_millis(50);

/// The maximum number of members examined per 32-bit id prefix. With 10,000 members, one cluster in
/// a hundred has two that share a prefix.
const MAX_ORIGINS_PER_PREFIX: usize = 4;

impl ExchangeHead {
    /// Whether this is the message that opens an exchange.
    pub(crate) const fn is_syn(&self) -> bool {
        self.leg == FIRST_EXCHANGE_STEP
    }

    /// Whether this is the response to a SYN.
    pub(crate) const fn is_ack(&self) -> bool {
        self.leg == FIRST_EXCHANGE_STEP + 1
    }

    /// Whether this is any step after the SYN.
    pub(crate) const fn is_response(&self) -> bool {
        self.leg > FIRST_EXCHANGE_STEP
    }

    /// Whether this is the last message of an exchange. Responses to requests for missed pushes
    /// have the same number.
    pub(crate) const fn is_last(&self) -> bool {
        self.leg == LAST_EXCHANGE_STEP
    }
}

/// One received message of an anti-entropy exchange, and the response that is planned for it. See
/// the [module](self).
#[derive(Debug)]
pub(crate) struct ExchangeStep {
    pub(super) head: ExchangeHead,
    pub(super) from: SocketAddr,
    pub(super) sender: Origin,
    /// Whether the table has no live member with the sender's id and generation.
    pub(super) is_stranger: bool,
    /// The salt of the sender's truncated hashes.
    pub(super) salt: Salt,
    /// The hash that the local table would have if each log mentioned so far were at the sender's
    /// version.
    overlay: u128,
    /// The members whose logs the sender mentioned.
    pub(super) mentioned: SmallVec<NodeId, 16>,
    /// The members whose whole logs the sender requested because it does not know them. It may
    /// still mention another generation of them.
    unknown: SmallVec<NodeId, 8>,
    /// The id ranges for which the sender listed every log that it holds.
    pub(super) complete: ShortList<Region, 2>,
    /// Whether the sender sent a Bloom filter of the logs that it holds, and so waits for a
    /// response.
    pub(super) is_filtered: bool,
    /// Whether the step concerns only part of the table, or mentions a log that this node cannot
    /// compare. The table hashes are then not expected to match.
    pub(super) narrows: bool,
    /// The bytes of all deltas in the step.
    pub(super) received_bytes: usize,
    /// The bytes of the deltas that were new to this node.
    pub(super) new_bytes: usize,
    /// Whether the step exceeded the memory budget of a datagram.
    pub(super) full: bool,
    /// The id ranges in which the two tables differ.
    pub(super) differing: ShortList<Region, REGION_PARTS>,
    /// The number of id ranges whose hashes the sender sent.
    pub(super) compared: usize,
    /// Whether the response will be marked as incomplete, because something was omitted for lack of
    /// space.
    pub(super) truncated: bool,
    pub(super) may_send: bool,
    pub(super) may_request: bool,
    /// The sender's address validation token, which the response echoes.
    pub(super) echo: Option<u32>,
    /// The token that an unvalidated sender must echo before it gets a response.
    pub(super) challenge: Option<u32>,
    /// The response, in sending order.
    pub(super) plan: Vec<Planned>,
}

/// The outcome of processing a received delta of a member's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeltaOutcome {
    /// The delta was applied, or needs no further action.
    Done,
    /// The delta is buffered until its other parts, which are in flight, arrive.
    Staged,
    /// Other parts of the delta are missing and should be requested.
    Lacks,
    /// The delta was skipped because one datagram may not allocate any more memory (rule T13).
    Full,
}

/// Whether a received message has given a joining node the whole member table (rule N2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Learned {
    /// The node knows the whole table.
    All,
    /// The node will know the whole table once reordered datagrams arrive, if none is lost.
    AllSoon,
    /// The node may not know the whole table.
    Part,
}

/// What a received message says about the state of its exchange, which tells a node that is
/// catching up whether to request more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CatchUpProgress {
    /// The exchange continues.
    Continues,
    /// The exchange ends.
    Ends,
    /// The exchange ends after delivering a large share of all known data, so other peers may have
    /// more.
    LargeGain,
    /// The exchange ends, but the response was truncated or exceeded this node's memory budget.
    Incomplete,
}

impl ExchangeStep {
    pub(super) fn new(
        members: &Members,
        from: SocketAddr,
        sender: Origin,
        head: ExchangeHead,
    ) -> Self {
        // The initiator sends the odd steps.
        let is_initiator = head.leg.is_multiple_of(2);
        let (may_send, may_request) = match head.mode {
            ModeTag::PushPull => (true, true),
            ModeTag::Push => (is_initiator, !is_initiator),
            ModeTag::Pull => (!is_initiator, is_initiator),
        };
        Self {
            head,
            from,
            sender,
            is_stranger: !members.table.is_live_under(sender.id, sender.generation),
            salt: Salt::of(&head.hash),
            overlay: members.table.hash(),
            mentioned: SmallVec::new(),
            unknown: SmallVec::new(),
            complete: ShortList::new(),
            is_filtered: false,
            narrows: false,
            received_bytes: 0,
            new_bytes: 0,
            full: false,
            differing: ShortList::new(),
            compared: 0,
            // The response to a truncated step is truncated too.
            truncated: head.extent == Extent::Truncated,
            may_send,
            may_request,
            echo: None,
            challenge: None,
            plan: Vec::new(),
        }
    }

    /// The sender's table hash.
    pub(super) const fn theirs(&self) -> u128 {
        u128::from_le_bytes(self.head.hash)
    }

    /// Whether there is no need to search for further differences: the mentioned logs account for
    /// the sender's table hash, or the step is too partial to tell.
    pub(super) fn is_explained(&self) -> bool {
        self.overlay == self.theirs() || self.narrows || self.head.extent != Extent::Whole
    }

    /// Adds the local clock to the response to a SYN if the sender's clock differs, or if the
    /// sender is unknown, which may be due to skew (rule C1). If both hold, the next step has it too: a
    /// node that is called after its restart may join without a SYN of its own.
    pub(super) fn plan_clock(&mut self, env: &Env, theirs: Option<UnixTime>) {
        let differs = theirs.is_some_and(|it| is_skewed(env, it) || needs_correction(env, it));
        let is_needed = match self.head.leg.checked_sub(FIRST_EXCHANGE_STEP) {
            Some(0) => differs || self.is_stranger,
            Some(1) => differs && self.is_stranger,
            _ => false,
        };
        if is_needed {
            self.plan.push(Planned::Clock);
        }
    }

    /// Whether the message requests updates whose pushes the sender has missed (rule P8). A message
    /// that compares id ranges may have the same number.
    pub(crate) const fn is_repair_request(&self) -> bool {
        self.head.leg == LAST_EXCHANGE_STEP.saturating_sub(1)
            && !self.narrows
            && self.received_bytes == 0
    }

    /// Whether the step delivered new data.
    pub(super) const fn has_new_data(&self) -> bool {
        self.new_bytes > 0
    }

    /// Whether the planned response contains anything other than deltas.
    fn has_requests(&self) -> bool {
        let is_delta = |planned: &Planned| matches!(planned, Planned::Delta { .. });
        !self.plan.iter().all(is_delta)
    }

    /// Returns whether the exchange continues after this message and, if not, whether more data
    /// probably remains to be fetched.
    pub(super) fn progress(&self, members: &Members) -> CatchUpProgress {
        let has_requests = self.head.leg < LAST_EXCHANGE_STEP && self.has_requests();
        if self.head.extent == Extent::Part || has_requests {
            return CatchUpProgress::Continues;
        }
        let differs = self.overlay != self.theirs();
        let is_large_gain =
            self.new_bytes.saturating_mul(LARGE_GAIN_DIVISOR) > members.table.state_bytes();
        if self.has_new_data() && (self.head.extent == Extent::Truncated || self.full) {
            CatchUpProgress::Incomplete
        } else if differs && is_large_gain {
            CatchUpProgress::LargeGain
        } else {
            CatchUpProgress::Ends
        }
    }

    /// Whether the received message came as one datagram or as several.
    pub(crate) fn sent(&self) -> Sent {
        if self.head.extent == Extent::Whole {
            Sent::Alone
        } else {
            Sent::InParts
        }
    }

    /// Records that the sender holds a member's log up to version `frontier`, and adjusts `overlay`
    /// to match.
    fn name(&mut self, members: &Members, origin: NodeId, generation: Generation, frontier: u64) {
        let theirs = members.table.contribution(origin, generation, frontier);
        let ours = if self.unknown.contains(&origin) {
            0
        } else {
            members.table.own_contribution(origin)
        };
        self.overlay = self.overlay.wrapping_sub(ours).wrapping_add(theirs);
        self.mentioned.push(origin);
    }

    /// Plans to send the entries of a member's log above version `after`, if the mode allows.
    pub(super) fn send_delta(&mut self, origin: NodeId, after: u64) {
        if self.may_send {
            self.plan.push(Planned::Delta { origin, after });
        }
    }

    /// Plans to request the newer entries of a member's log, if the mode allows.
    pub(super) fn request(&mut self, origin: NodeId) {
        if self.may_request {
            self.plan.push(Planned::Want(origin));
        }
    }

    /// Records the sender's version of a delta's log; call it before applying the delta. Returns
    /// the local generation and latest version of that log, for [`ExchangeStep::applied`].
    pub(crate) fn before_delta(
        &mut self,
        members: &Members,
        delta: &Delta<'_>,
    ) -> (Generation, u64) {
        self.name(members, delta.origin, delta.generation, delta.frontier);
        members.known(delta.origin)
    }

    /// Records the outcome of a received delta, and plans to request its missing parts or to send
    /// newer entries. `before` is the local generation and latest version of the log before the
    /// delta.
    pub(crate) fn applied(
        &mut self,
        env: &Env,
        members: &Members,
        delta: &Delta<'_>,
        before: (Generation, u64),
        outcome: DeltaOutcome,
    ) {
        let origin = delta.origin;
        let theirs = (delta.generation, delta.frontier);
        match outcome {
            DeltaOutcome::Lacks => self.request(origin),
            DeltaOutcome::Full => self.full = true,
            // Only a delta reveals which of two generations is newer.
            DeltaOutcome::Done if theirs < before && !self.unknown.contains(&origin) => {
                self.compare(env, members, origin, theirs);
            }
            DeltaOutcome::Staged | DeltaOutcome::Done => {}
        }
        let known = members.known(origin);
        debug_assert!(known >= before, "applying a delta forgets nothing");
        let is_new = known > before || outcome == DeltaOutcome::Staged;
        let size = delta.entries.len().saturating_add(MAX_DELTA_HEADER_BYTES);
        self.received_bytes = self.received_bytes.saturating_add(size);
        self.new_bytes = self.new_bytes.saturating_add(if is_new { size } else { 0 });
    }

    /// Handles the sender's summary of a log that this node knows, by planning to send or request
    /// the difference.
    pub(super) fn on_known(
        &mut self,
        env: &Env,
        members: &Members,
        origin: NodeId,
        generation: Generation,
        frontier: u64,
    ) {
        self.name(members, origin, generation, frontier);
        self.compare(env, members, origin, (generation, frontier));
    }

    /// Handles a request for the entries of a log above the sender's latest version.
    pub(super) fn on_want(&mut self, members: &Members, summary: Summary) {
        let known = self.recognise(members, summary);
        let Some((origin, generation)) = known.filter(|_| summary.frontier > 0) else {
            return self.send_logs_with_prefix(members, summary.prefix);
        };
        self.name(members, origin, generation, summary.frontier);
        if let Some(record) = members.table.get(origin)
            && summary.frontier < record.log().frontier()
        {
            let after = record.log().serve_from(generation, summary.frontier);
            self.send_delta(origin, after);
        }
    }

    /// Handles a request for the rest of a partial delta (rule T8).
    pub(super) fn on_resume(&mut self, members: &Members, resume: Resume) {
        self.narrows = true;
        let told = resume.told;
        let Some((origin, generation)) = self.recognise(members, told) else {
            // This node knows another generation of the origin, if any.
            return self.send_logs_with_prefix(members, told.prefix);
        };
        let Some(record) = members.table.get(origin) else {
            debug_assert!(false, "only an origin in the table is recognised");
            return;
        };
        let log = record.log();
        let after = log.resume_from(generation, told.frontier, resume.least_frontier);
        if self.may_send {
            // The rest of a partial delta may start below the GC watermark.
            self.plan.push(Planned::Rest { origin, after });
        }
    }

    /// Compares the sender's hashes of the parts of an id range with the local ones, and records
    /// the parts that differ.
    pub(super) fn on_split(&mut self, members: &Members, split: Split<'_>) {
        self.narrows = true;
        let (digests, _) = split.digests.as_chunks::<REGION_DIGEST_BYTES>();
        if digests.len() != REGION_PARTS {
            return;
        }
        self.compared = self.compared.saturating_add(REGION_PARTS);
        for (part, theirs) in split.region.parts().zip(digests) {
            if self.salt.digest(members.table.region_hash(part)) != *theirs {
                self.differing.push(part);
            }
        }
        debug_assert!(self.differing.len() <= self.compared);
    }

    /// Records that the sender has listed every log that it holds in an id range.
    pub(super) fn on_complete(&mut self, region: Region) {
        self.narrows = true;
        self.complete.push(region);
    }

    /// Plans to send what the sender lacks of a member's log, or to request what this node lacks.
    /// `theirs` is the sender's generation and latest version of it.
    fn compare(&mut self, env: &Env, members: &Members, origin: NodeId, theirs: (Generation, u64)) {
        let ours = members.known(origin);
        if origin == env.own_id && theirs > ours {
            // The log will show who wrote it: an earlier process of this node, or another node with
            // its name.
            self.plan.push(Planned::Want(origin));
        } else if theirs > ours {
            self.request(origin);
        } else if ours > theirs {
            let (generation, frontier) = theirs;
            let log = members.table.get(origin).map(Record::log);
            debug_assert!(log.is_some(), "something is known of the origin");
            let after = log.map_or(0, |log| log.serve_from(generation, frontier));
            self.send_delta(origin, after);
        }
    }

    /// Plans to send the whole log of each member with this id prefix, which the sender could not
    /// identify or lacks.
    fn send_logs_with_prefix(&mut self, members: &Members, prefix: u32) {
        let region = Region::with_prefix(prefix);
        for record in members.table.region(region).take(MAX_ORIGINS_PER_PREFIX) {
            self.name(members, record.id(), Generation::ZERO, 0);
            self.unknown.push(record.id());
            self.send_delta(record.id(), 0);
        }
    }

    /// Returns the member that a summary refers to, if this node knows it under the same
    /// generation.
    pub(super) fn recognise(
        &self,
        members: &Members,
        summary: Summary,
    ) -> Option<(NodeId, Generation)> {
        recognise(members, self.salt, summary)
    }

    /// How much of this node's log the peer holds, if a summary is about that log.
    pub(crate) fn own_log_position(
        &self,
        env: &Env,
        summary: &Summary,
    ) -> Option<(Generation, u64)> {
        let is_own = summary.prefix == env.own_id.prefix()
            && summary.check == self.salt.check(env.own_id, env.generation);
        is_own.then_some((env.generation, summary.frontier))
    }

    /// Whether a joining node has learned the whole table (rule N2): a member has the same table,
    /// or the logs in a response account for the whole difference between the table hashes and
    /// leave nothing to request, in a mode that allows requests.
    ///
    /// The last of several datagrams may arrive first, and others may be lost, so it is not proof.
    pub(super) fn learned(&self, members: &Members) -> Learned {
        // The step itself may have made its sender known.
        let Origin { id, generation } = self.sender;
        if self.theirs() == members.table.hash() && members.table.is_live_under(id, generation) {
            return Learned::All;
        }
        let is_response = self.head.leg.is_multiple_of(2) && self.head.extent != Extent::Part;
        if !is_response
            || !self.may_request
            || self.head.extent == Extent::Truncated
            || self.has_requests()
            || self.full
        {
            Learned::Part
        } else if self.head.extent == Extent::Last {
            Learned::AllSoon
        } else if self.overlay == self.theirs() {
            Learned::All
        } else {
            // The step answers a single request, or narrows down a difference.
            Learned::Part
        }
    }
}

/// Whether a time differs from the local clock by more than half of `max_clock_skew`.
pub(crate) fn is_skewed(env: &Env, theirs: UnixTime) -> bool {
    clock_distance(env, theirs).saturating_mul(2) > env.config.max_clock_skew
}

/// Whether a peer's clock differs by more than a delay, but so little that TTLs can follow the
/// majority (rule M4). One of the two nodes then needs samples.
pub(crate) fn needs_correction(env: &Env, theirs: UnixTime) -> bool {
    let distance = clock_distance(env, theirs);
    distance > MAX_NETWORK_DELAY && distance <= env.config.max_clock_skew
}

fn clock_distance(env: &Env, theirs: UnixTime) -> Duration {
    let own = env.clock.wall(env.now).as_millis();
    Duration::from_millis(own.abs_diff(theirs.as_millis()))
}

/// The maximum size, in bytes, of all datagrams of one exchange message together.
pub(crate) fn capacity(env: &Env) -> usize {
    let datagrams = usize::try_from(MAX_STEP_DATAGRAMS).unwrap_or(usize::MAX);
    datagrams.saturating_mul(env.fill_bytes())
}

/// Returns the member that a summary refers to, if this node knows it under the same generation.
pub(crate) fn recognise(
    members: &Members,
    salt: Salt,
    summary: Summary,
) -> Option<(NodeId, Generation)> {
    let alike = members.table.region(Region::with_prefix(summary.prefix));
    let identities = alike.map(|record| (record.id(), record.log().generation()));
    identities
        .take(MAX_ORIGINS_PER_PREFIX)
        .find(|(id, generation)| salt.check(*id, *generation) == summary.check)
}

#[cfg(test)]
pub(super) mod testing;
#[cfg(test)]
mod tests;

//! Decides when a member is reported to the application as up (rule N4a).
//!
//! A log still says `Up` long after its writer has died, so a new or recovered member is first
//! checked for liveness. It is reported immediately if:
//!
//! - this node hears it; or
//! - its latest entry is recent and there is no evidence against it.
//!
//! Otherwise, if there is no evidence against it, it is reported once this node has synchronised
//! with some member. A node that hears nobody waits. If there is evidence against the member, or if
//! synchronisation does not happen although others are heard, this node probes the member and the
//! bridges of its datacenter. A member that goes down in the meantime is never reported.

use core::time::Duration;

use super::settling::Settling;
use super::verdict::Evidence;
use super::votes::LATE_VOTE_INTERVALS;
use crate::base::origin::Origin;
use crate::base::time::{Instant, millis};
use crate::context::{Env, Members};
use crate::model::member_log::entry::Entry;
use crate::model::membership::Record;

/// The number of heartbeat intervals to wait for a table sync with any peer, before a member that
/// is not yet reported as up is probed directly.
const SYNC_WAIT_INTERVALS: u32 = 3;

/// The number of heartbeat intervals after which a member whose liveness is in doubt is reported as
/// up anyway, if it has neither responded nor gone down. Marking a member down takes twelve, and
/// several times that under partial connectivity.
const DOUBT_INTERVALS: u32 = 12 * 4;
/// The lower bound of that time. A verdict can need a ping burst and then a probe, each of which
/// takes half a second however short the interval is.
const MIN_DOUBT_TIME: Duration = Duration::from_millis(1500);

/// State for the members that have yet to be reported as up.
#[derive(Debug, Default)]
pub(super) struct UpReports {
    /// Whether any member may still have to be reported as up.
    are_due: bool,
    /// Whether the last batch of `MemberUp` events was cut short so that the application can drain
    /// its events.
    is_truncated: bool,
    /// The earliest time of the next scan for members to report as up.
    next: Instant,
    /// When this node last synchronised its member table with a peer.
    learned_at: Option<Instant>,
    /// When this node last heard any member.
    heard_at: Option<Instant>,
    /// When this node began to hear members again after the last long gap.
    hears_since: Instant,
    /// A member that this node has heard, preferably the oldest in its own datacenter.
    heard: Option<Origin>,
    /// Datagrams received before this time may have been queued during a process pause, so they do
    /// not prove that their senders are still alive.
    trusted_from: Instant,
}

impl UpReports {
    /// Whether any member may still have to be reported as up.
    pub(super) const fn are_due(&self) -> bool {
        self.are_due
    }

    /// The earliest time of the next scan for members to report as up.
    pub(super) const fn next_scan(&self) -> Instant {
        self.next
    }

    /// When the next batch of `MemberUp` events is due, if the last one was truncated.
    pub(super) fn next_batch(&self) -> Option<Instant> {
        self.is_truncated.then_some(self.next)
    }

    /// Records that a member has yet to be reported as up.
    pub(super) const fn schedule_scan(&mut self) {
        self.are_due = true;
    }

    /// Records the outcome of a scan for members to report as up, and the earliest time of the
    /// next.
    pub(super) const fn on_scan(&mut self, scan: Scan, next: Instant) {
        self.is_truncated = scan.is_truncated;
        self.are_due = scan.is_truncated || scan.has_pending;
        self.next = next;
    }

    /// Stops treating datagrams as proof of liveness for one interval, since they may have been
    /// queued during a pause of this process.
    pub(super) fn on_pause(&mut self, env: &Env) {
        self.trusted_from = env.in_intervals(1);
    }

    /// Records that this node has synchronised its member table with a peer.
    pub(super) fn on_learned(&mut self, now: Instant) {
        if now >= self.trusted_from {
            self.learned_at = Some(now);
        }
    }

    /// Records that a message has arrived from any sender.
    pub(super) fn record_heard(&mut self, env: &Env) {
        if self.heard_at < Some(env.intervals_ago(SYNC_WAIT_INTERVALS)) {
            self.hears_since = env.now;
        }
        self.heard_at = Some(env.now);
    }

    /// Remembers a message's sender, unless an older member of the local datacenter has been heard
    /// already.
    pub(super) fn record_heard_locally(&mut self, env: &Env, members: &Members, sender: Origin) {
        let is_older = self
            .heard
            .is_some_and(|it| sender.generation < it.generation);
        if self.is_alone(env, members)
            || (is_older && members.table.share_datacenter(env.own_id, sender.id))
        {
            self.heard = Some(sender);
        }
    }

    /// Whether this node has heard no member of its own datacenter since it started.
    fn is_alone(&self, env: &Env, members: &Members) -> bool {
        let datacenter = |id| members.table.datacenter_of(id);
        self.heard.map(|it| datacenter(it.id)) != Some(datacenter(env.own_id))
    }

    /// Decides whether to report a member as up now, to wait or to probe it.
    pub(super) fn next_step(
        &self,
        env: &Env,
        members: &Members,
        evidence: &Evidence<'_>,
        record: &Record,
        settling: Settling,
        has_evidence_against: impl FnOnce() -> bool,
    ) -> ReportAction {
        let is_heard = evidence.has_heard(record) && record.heard() >= Some(self.trusted_from);
        if is_heard {
            return ReportAction::Report;
        }
        let waited = env.now - record.since();
        let may_wait = waited < env.intervals(DOUBT_INTERVALS).max(MIN_DOUBT_TIME);
        // A doubted member must respond itself, which it cannot once its route has ended.
        let must_respond = record.is_doubted() && members.table.reaches(env.own_id, record.id());
        if must_respond || has_evidence_against() {
            return match may_wait {
                true => ReportAction::SendProbe,
                false => ReportAction::Report,
            };
        }
        let has_learned = self.learned_at >= Some(record.since());
        // Votes about the member take time to arrive, and only while this node hears others.
        let known_since = record.since().max(self.trusted_from);
        let listens_since = known_since.max(self.hears_since);
        let learns_until = listens_since + env.intervals(SYNC_WAIT_INTERVALS);
        let is_late = self.heard_at >= Some(learns_until);
        // Only local members vote against local members. If all have died, there are no votes.
        let is_alone = self.is_alone(env, members)
            && record.datacenter_id() == members.table.datacenter_of(env.own_id);
        // The first members to return to a dead datacenter have had no time to vote.
        let predates_observers = || {
            let (table, is_settled) = (&members.table, |id| evidence.has_settled(id, settling));
            // The table may still hold the previous generation of a member that was heard.
            let is_recent = |it: Origin| !settling.is_over_for(it.generation);
            table.live_in_datacenter(env.own_id) < table.live_len()
                && table.share_datacenter(env.own_id, record.id())
                && is_settled(record.id())
                && !is_settled(env.own_id)
                && self.heard.is_none_or(is_recent)
        };
        let is_unobserved =
            || may_wait && (predates_observers() || evidence.is_unobserved(record, settling));
        if is_fresh(env, record) || (!is_alone && has_learned && !is_unobserved()) {
            ReportAction::Report
        } else if is_late {
            ReportAction::SendProbe
        } else {
            ReportAction::Wait
        }
    }
}

/// What to do with a member that has yet to be reported as up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReportAction {
    Report,
    Wait,
    SendProbe,
}

/// The outcome of a scan for members to report as up.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scan {
    /// Whether more members were ready to be reported than fit in one batch of events.
    pub(super) is_truncated: bool,
    /// Whether any unreported member still awaits evidence that it is alive.
    pub(super) has_pending: bool,
}

/// Whether a member's latest entry is so recent that its failure could not be known yet. False if
/// the local clock is behind, since the entry's age is then unknown.
pub(super) fn is_fresh(env: &Env, record: &Record) -> bool {
    let generation = record.log().generation();
    let lately = env.intervals(LATE_VOTE_INTERVALS);
    let is_ahead = generation.stamp().time() > env.clock.wall(env.now).saturating_add(lately);
    let lately = millis(lately);
    let latest = record.log().entries().last();
    let is_new = |entry: Entry<'_>| env.age_of(generation).saturating_sub(entry.age) <= lately;
    !is_ahead && latest.is_some_and(is_new)
}

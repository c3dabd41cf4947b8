//! Recovery of incoming deltas from loss and stalls.

use alloc::vec::Vec;
use core::time::Duration;

use super::{EarlyChunk, Receiving};
use crate::base::origin::Origin;
use crate::base::time::part;
use crate::context::{Effects, Env, MapOutgoing, Members, Outgoing, Receiver, Timer};
use crate::model::membership::{MemberState, Record};
use crate::model::replica::{Map, VectorScope};
use crate::protocol::shared_map::first_sync::peers::is_live;
use crate::protocol::shared_map::transfer::fetch::{Delivery, Fetch, FetchState};
use crate::protocol::shared_map::transfer::sources::MIN_IGNORED_REQUESTS;

/// The intervals without progress after which a delta no longer holds up others, and after which
/// it is dropped.
const SUSPEND_AFTER_INTERVALS: u32 = 2;
const MAX_STALLED_INTERVALS: u32 = 300;

/// Loss and stalls.
impl Receiving {
    /// Sets the retransmission timer.
    pub(crate) fn watch(&mut self, effects: &mut Effects, timeout: Duration) {
        let (rtt, timeout) = (self.sources.rtt.smoothed(), self.timeout(timeout));
        let due = (self.sources.iter()).filter_map(|fetch| fetch.retransmit_at(rtt, timeout));
        effects.timers.set(Timer::Gap, due.min());
    }

    /// Handles the retransmission timeout by requesting a delta again from its cursor. A gap does
    /// not trigger this immediately, because each request draws a whole window of datagrams.
    pub(crate) fn on_gap_due(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        min_timeout: Duration,
    ) {
        let (rtt, timeout) = (self.sources.rtt.smoothed(), self.timeout(min_timeout));
        let is_due =
            |it: &&mut Fetch| (it.retransmit_at(rtt, timeout)).is_some_and(|at| at <= env.now);
        let due: Vec<(Origin, Option<VectorScope>)> = (self.sources.iter_mut().filter(is_due))
            .filter_map(|fetch| Some((fetch.peer()?, fetch.on_retransmission(env.now))))
            .collect();
        for (peer, repeated) in due {
            match (
                members.table.get(peer.id).and_then(Record::address),
                repeated,
            ) {
                (Some(to), Some(scope)) => {
                    self.record_request(env.now, peer);
                    effects.send(Outgoing::Map(MapOutgoing::Vector {
                        to: Receiver::Peer(to, peer),
                        scope,
                        after: None,
                        ask: true,
                    }));
                }
                (Some(to), None) => self.resume(env, effects, (to, peer)),
                (None, _) => {}
            }
        }
        self.watch(effects, min_timeout);
    }

    /// Records that a peer is running and reachable.
    pub(crate) fn on_heard(&mut self, peer: Origin) {
        if let Some(fetch) = self.sources.get_mut(peer) {
            fetch.ignored.is_heard_in_round = true;
        }
    }

    /// Requests the stalled deltas again (rule M8). `max_retries` is the number of unanswered
    /// requests that the measured loss rate could explain.
    pub(crate) fn on_round(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        map: &Map,
        max_retries: Option<u32>,
    ) {
        self.sources.discard_outdated(env, map);
        self.sources.on_round(env.now);
        // A peer with nothing to send does not answer, so a later chunk is no RTT sample.
        self.requested.take_if(|(peer, at)| {
            self.sources.get(*peer).is_none() && env.now - *at > env.config.interval
        });
        let patience = self.timeout(Duration::ZERO).saturating_mul(2);
        let suspend_after = env.link_intervals(SUSPEND_AFTER_INTERVALS).max(patience);
        let is_old = |it: &mut EarlyChunk| match it.delivery {
            Delivery::Window => true,
            Delivery::Flow => env.now - it.arrived > suspend_after,
        };
        for early in self.early.extract_if(.., is_old) {
            if early.delivery == Delivery::Flow {
                // It was acknowledged, so its delta can no longer complete.
                (self.sources).record_end(env, early.peer, early.head.session, None);
            }
        }
        self.early.shrink_to_fit();
        let mut stalled = Vec::new();
        for fetch in self.sources.iter_mut() {
            let waited = env.now - fetch.progress;
            let is_heard = core::mem::take(&mut fetch.ignored.is_heard_in_round);
            let is_live = fetch.peer().is_some_and(|it| is_live(&members.table, it));
            // A flow pauses by itself for an RTT or a probe timeout, unless its sender is down.
            let stall_after = match fetch.delivery {
                Delivery::Flow if is_live => env.link_intervals(1).max(patience),
                Delivery::Flow | Delivery::Window => part(env.config.interval, 2),
            };
            let is_idle = !fetch.is_advancing();
            let is_silent = is_idle && waited >= suspend_after;
            fetch.state = if waited < stall_after {
                FetchState::Running
            } else if is_silent || !is_live {
                FetchState::Suspended
            } else {
                FetchState::Stalled
            };
            if fetch.is_stalled() {
                fetch.ignored.count = match is_idle {
                    true => fetch.ignored.count.saturating_add(is_heard.into()),
                    // Chunks behind a gap show that the sender still serves the delta.
                    false => 0,
                };
                stalled.extend(fetch.peer());
            }
        }
        // A flow ignores requests, and pauses for an RTT that the receiver cannot measure. Without
        // backoff, each new delta would be abandoned at the same pause.
        let min_retries = MIN_IGNORED_REQUESTS.saturating_mul(2_u32.saturating_pow(self.abandoned));
        let max_retries = max_retries.unwrap_or(u32::MAX).max(min_retries);
        let is_ignored = |fetch: &Fetch| fetch.is_stalled() && fetch.ignored.count > max_retries;
        if (self.sources.iter()).any(|it| it.delivery == Delivery::Flow && is_ignored(it)) {
            self.abandoned = self.abandoned.saturating_add(1);
        }
        self.sources.discard(env, |fetch| {
            let may_return = |peer: Origin| {
                members.table.get(peer.id).is_some_and(|record| {
                    matches!(record.state(), MemberState::Live | MemberState::Down)
                        && record.log().generation() <= peer.generation
                })
            };
            // Only its sender can resume a delta, and it may never do so.
            let is_orphaned = !fetch.peer().is_some_and(may_return) || is_ignored(fetch);
            let waited = env.now - fetch.progress;
            let is_overdue = waited > env.intervals(MAX_STALLED_INTERVALS);
            fetch.is_stalled() && (is_orphaned || is_overdue || fetch.is_redundant(map))
        });
        stalled.retain(|peer| self.sources.get(*peer).is_some());
        for peer in stalled {
            let is_alive = |record: &&Record| record.state() == MemberState::Live;
            let record = members.table.get(peer.id).filter(is_alive);
            if let Some(to) = record.and_then(Record::address) {
                self.resume(env, effects, (to, peer));
            }
        }
    }
}

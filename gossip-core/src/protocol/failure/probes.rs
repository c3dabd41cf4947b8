//! Probes: direct pings to members for which observations and votes are inconclusive.
//!
//! There are two reasons to probe:
//!
//! - The votes against a member are not a majority. Half of its observers may have died with it.
//! - A quarter of this node's neighbours are silent. It may be in a minority that contains no
//!   observer of most other members, so it *sweeps*: it probes every member not heard recently.
//!
//! A probed member gets enough pings to rule out chance at the current loss rate. The resulting
//! silence is local evidence and is never published.
//!
//! At 25 members per second, probing half of a large cluster would delay the verdicts too long.
//! Once a [sample](PROBE_SAMPLE_MEMBERS) of members has failed a full probe, the silence of the
//! others is therefore *inferred* (rule F34):
//!
//! - Without loss, one unanswered ping counts as silence.
//! - Without loss, a member with an unrefuted vote against it is silent without any ping.
//! - Under loss, both cases need the additional pings that the loss rate always requires.
//!
//! The sample consists of the members that follow this node on the ring, so that different nodes
//! probe different members.

use core::time::Duration;

use heapless::Vec;

use super::loss::{MIN_PROBE_PINGS, PINGS_AT_HALF_LOSS};
use crate::base::identity::NodeId;
use crate::base::time::{Instant, nanos, part};

/// The minimum time between two pings to the same member.
const PROBE_PING_SPACING: Duration = Duration::from_millis(80);
/// The maximum number of pings to the same member within one probe timeout.
const MAX_PINGS_PER_TIMEOUT: u32 = 3;
/// The time between two turns (batches of probe pings). A turn sends as many pings as one full
/// probe takes, so 25 members are probed per second regardless of loss.
pub(super) const PROBE_TURN_PERIOD: Duration = Duration::from_millis(40);
/// The maximum number of pings per turn: a full probe at 33 % loss. This amounts to 500 pings or 16
/// kB per second.
const MAX_PINGS_PER_TURN: usize = 20;

/// The number of members of a datacenter that must fail a full probe before the others are assumed
/// to be silent after fewer pings.
///
/// At 25 members per second, this takes no longer than detecting a single failure. If one member in
/// ten were reachable, a sample would miss them all once in 800 times.
pub(super) const PROBE_SAMPLE_MEMBERS: usize = 64;
/// A sentinel ping count for a member that is assumed to be silent without a full probe. Being the
/// maximum, it keeps a higher loss estimate from resuming the probe.
const INFERRED_PINGS: u32 = u32::MAX;

/// What can be inferred about a probed member from other evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Inference {
    /// The member is in another datacenter, so silence in this one implies nothing about it.
    Remote,
    /// The silence of others implies nothing about the member (rule F35), because either:
    ///
    /// - it is down and is being checked for recovery; or
    /// - it has voted recently, so it is alive on this side of any partition.
    Independent,
    /// The member was heard so recently that it may only be paused. Its probe continues.
    Tolerated,
    /// Nothing is known about the member beyond its unanswered pings.
    None,
    /// Another node has voted against the member, and the member has not refuted that in time by
    /// writing to its log.
    Unrefuted,
}

/// The state of one probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probe {
    /// The probe is in progress: `pings` have been sent, the last one at `last`. If it was
    /// resumed, it first found the member silent at `found_at`.
    Pinging {
        pings: u32,
        last: Instant,
        found_at: Option<Instant>,
    },
    /// The member answered none of `pings` pings. It was first found silent at `found_at`, and most
    /// recently at `since`.
    Silent {
        pings: u32,
        since: Instant,
        found_at: Instant,
    },
}

impl Probe {
    /// A probe that begins now.
    const fn begin(now: Instant) -> Self {
        Self::Pinging {
            pings: 0,
            last: now,
            found_at: None,
        }
    }

    const fn is_probing(&self) -> bool {
        matches!(self, Self::Pinging { .. })
    }

    const fn is_silent(&self) -> bool {
        matches!(self, Self::Silent { .. })
    }

    /// Whether the silence was inferred from that of other members.
    const fn is_inferred(&self) -> bool {
        matches!(self, Self::Silent { pings, .. } if *pings == INFERRED_PINGS)
    }
}

/// The members that are being probed, and those that did not answer. Sorted by id.
#[derive(Debug, Default)]
pub(super) struct Probes(alloc::vec::Vec<(NodeId, Probe)>);

/// The outcome of one periodic step of all probes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Turn {
    /// The members to ping now.
    pub(super) ping: Vec<NodeId, MAX_PINGS_PER_TURN>,
    /// Whether a member was found silent.
    pub(super) found_silent: bool,
}

impl Probes {
    fn position(&self, id: NodeId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&id, |(id, _)| *id)
    }

    fn get(&self, id: NodeId) -> Option<&Probe> {
        Some(&self.0.get(self.position(id).ok()?)?.1)
    }

    fn set(&mut self, id: NodeId, probe: Probe) {
        let (Ok(at) | Err(at)) = self.position(id);
        match self.0.get_mut(at) {
            Some((known, old)) if *known == id => *old = probe,
            _ => self.0.insert(at, (id, probe)),
        }
    }

    fn remove(&mut self, id: NodeId) -> Option<Probe> {
        Some(self.0.remove(self.position(id).ok()?).1)
    }

    /// Releases spare capacity.
    pub(super) fn trim(&mut self) {
        self.0.shrink_to_fit();
    }

    /// Probes a member, unless it is being probed or is silent already.
    pub(super) fn start(&mut self, id: NodeId, now: Instant) {
        if !self.awaits(id) {
            self.set(id, Probe::begin(now));
        }
    }

    /// Restarts a probe, even of a silent member. A probe in progress keeps its timing but counts
    /// only its last ping, since all may have been sent before the partition healed (rule F45).
    pub(super) fn start_again(&mut self, id: NodeId, now: Instant) {
        let probe = match self.get(id) {
            Some(&Probe::Pinging { pings, last, .. }) => Probe::Pinging {
                pings: pings.min(1),
                last,
                found_at: None,
            },
            _ => Probe::begin(now),
        };
        self.set(id, probe);
    }

    /// Marks a member silent on indirect evidence, without waiting for it to miss the usual number
    /// of pings.
    pub(super) fn infer_silence(&mut self, id: NodeId, now: Instant) {
        if !self.is_silent(id) {
            let silent = Probe::Silent {
                pings: INFERRED_PINGS,
                since: now,
                found_at: now,
            };
            self.set(id, silent);
        }
    }

    /// Allows a probe that has sent all its pings one more, and restarts its timeout. Returns whether
    /// it did, which happens only once.
    #[cfg(feature = "encryption")]
    pub(super) fn extend(&mut self, id: NodeId, now: Instant, required_pings: u32) -> bool {
        match self.get(id) {
            Some(&Probe::Pinging {
                pings, found_at, ..
            }) if pings == required_pings => {
                let pings = pings.saturating_add(1);
                self.set(
                    id,
                    Probe::Pinging {
                        pings,
                        last: now,
                        found_at,
                    },
                );
                true
            }
            _ => false,
        }
    }

    /// Counts the pings of a probe in progress that are older than `timeout`.
    pub(super) fn unanswered(&self, id: NodeId, timeout: Duration) -> Option<u32> {
        let Probe::Pinging { pings, .. } = *self.get(id)? else {
            return None;
        };
        let in_flight = u32::try_from(nanos(timeout).div_ceil(nanos(PROBE_PING_SPACING))).ok()?;
        let in_flight = in_flight.min(MAX_PINGS_PER_TIMEOUT);
        (pings > 0).then_some(pings.saturating_sub(in_flight))
    }

    /// Whether a probe in progress has sent more than `limit` pings.
    pub(super) fn has_sent_more(&self, id: NodeId, limit: u32) -> bool {
        matches!(self.get(id), Some(&Probe::Pinging { pings, .. }) if pings > limit)
    }

    /// Ends the probe of a member that has responded. Returns whether it was silent.
    pub(super) fn heard(&mut self, id: NodeId) -> bool {
        self.remove(id).is_some_and(|probe| probe.is_silent())
    }

    /// Stops assuming that a member is silent, because it has published something new (rule F46). A
    /// silence that a full probe established stays.
    pub(super) fn refuted(&mut self, id: NodeId) {
        if self.get(id).is_some_and(Probe::is_inferred) {
            self.remove(id);
        }
    }

    /// Discards a probe that no longer applies, for example to a member's new generation.
    pub(super) fn discard(&mut self, id: NodeId) {
        self.remove(id);
    }

    /// The members that are being probed, or did not answer a full probe.
    pub(super) fn probed(&self) -> impl Iterator<Item = NodeId> + '_ {
        let probed = self.0.iter().filter(|(_, probe)| !probe.is_inferred());
        probed.map(|(id, _)| *id)
    }

    /// Discards all that is known or inferred about some members.
    pub(super) fn forget(&mut self, of: impl Fn(NodeId) -> bool) {
        self.0.retain(|(id, _)| !of(*id));
    }

    /// Cancels a probe in progress because other evidence has marked the member up or down. A
    /// silent member stays silent.
    pub(super) fn cancel_probe(&mut self, id: NodeId) {
        if self.get(id).is_some_and(Probe::is_probing) {
            self.remove(id);
        }
    }

    /// Whether a member is being probed, or did not answer.
    pub(super) fn awaits(&self, id: NodeId) -> bool {
        self.position(id).is_ok()
    }

    /// Whether a member did not answer.
    pub(super) fn is_silent(&self, id: NodeId) -> bool {
        self.get(id).is_some_and(Probe::is_silent)
    }

    /// Whether a member did not answer, but is pinged further because the loss estimate has risen.
    pub(super) fn is_resumed(&self, id: NodeId) -> bool {
        matches!(self.get(id), Some(Probe::Pinging { found_at, .. }) if found_at.is_some())
    }

    /// When a member was last found not to answer.
    pub(super) fn silent_since(&self, id: NodeId) -> Option<Instant> {
        match *self.get(id)? {
            Probe::Silent { since, .. } => Some(since),
            Probe::Pinging { .. } => None,
        }
    }

    /// When a silent member was first found not to answer, however often its probe was resumed.
    pub(super) fn first_found_silent(&self, id: NodeId) -> Option<Instant> {
        match *self.get(id)? {
            Probe::Silent { found_at, .. } => Some(found_at),
            Probe::Pinging { .. } => None,
        }
    }

    /// The members that did not answer, in the order of their ids.
    pub(super) fn silent(&self) -> impl Iterator<Item = NodeId> + '_ {
        let silent = self.0.iter().filter(|(_, probe)| probe.is_silent());
        silent.map(|(id, _)| *id)
    }

    /// Whether no member is being probed and none is silent.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether any member is being probed.
    pub(super) fn is_probing(&self) -> bool {
        self.0.iter().any(|(_, probe)| probe.is_probing())
    }

    /// Reviews silences older than `max_age`. Drops those that were inferred or are `settled` by
    /// other evidence, and returns the rest to be pinged; they stay silent until they respond. Also
    /// drops the members that are `gone`.
    pub(super) fn renew(
        &mut self,
        now: Instant,
        max_age: Duration,
        gone: impl Fn(NodeId) -> bool,
        settled: impl Fn(NodeId) -> bool,
    ) -> alloc::vec::Vec<NodeId> {
        let mut to_probe = alloc::vec::Vec::new();
        self.0.retain_mut(|(id, probe)| {
            if gone(*id) {
                return false;
            }
            match probe {
                Probe::Silent { pings, since, .. } if now - *since >= max_age => {
                    if *pings == INFERRED_PINGS || settled(*id) {
                        return false;
                    }
                    *since = now;
                    to_probe.push(*id);
                    true
                }
                _ => true,
            }
        });
        to_probe
    }

    /// Resumes the probes that ended with fewer than `required_pings` pings, since at the current
    /// loss estimate their silence may be chance.
    pub(super) fn reopen_doubtful(&mut self, required_pings: Option<u32>) {
        for (_, probe) in &mut self.0 {
            if let Probe::Silent {
                pings,
                since,
                found_at,
            } = *probe
                && required_pings.is_none_or(|required_pings| pings < required_pings)
            {
                *probe = Probe::Pinging {
                    pings,
                    last: since,
                    found_at: Some(found_at),
                };
            }
        }
    }

    /// Advances all probes by one step: marks members silent and selects the next pings.
    ///
    /// A member is silent after `required_pings` unanswered pings and a further `timeout`. If
    /// `required_pings` is `None`, all probes are suspended.
    ///
    /// Members that follow `own` on the ring come first. Until `PROBE_SAMPLE_MEMBERS` have failed a
    /// full probe, their probes finish before others start. After that, every member gets its first
    /// ping before any gets its second. Members known to be down or alive get the remaining pings.
    pub(super) fn turn(
        &mut self,
        now: Instant,
        own: NodeId,
        required_pings: Option<u32>,
        timeout: Duration,
        inference: impl Fn(NodeId) -> Inference,
    ) -> Turn {
        let Some(required_pings) = required_pings else {
            return Turn::default();
        };
        let is_local = |id: &NodeId| inference(*id) != Inference::Remote;
        let last_of_sample = self
            .failed_full_probe()
            .filter(is_local)
            .nth(PROBE_SAMPLE_MEMBERS - 1);
        let is_sampled = last_of_sample.is_some();
        Turn {
            found_silent: self.conclude(now, required_pings, timeout, is_sampled, &inference),
            ping: self.next_pings(now, own, required_pings, timeout, is_sampled, &inference),
        }
    }

    /// Marks members silent after enough unanswered pings. Returns whether there were any.
    fn conclude(
        &mut self,
        now: Instant,
        required_pings: u32,
        timeout: Duration,
        is_sampled: bool,
        inference: impl Fn(NodeId) -> Inference,
    ) -> bool {
        // Sampling does not replace the pings that compensate for loss.
        let for_loss = required_pings.saturating_sub(MIN_PROBE_PINGS);
        let mut found_silent = false;
        for (id, probe) in &mut self.0 {
            let Probe::Pinging {
                pings,
                last,
                found_at,
            } = *probe
            else {
                continue;
            };
            if pings < for_loss || !has_waited(now, pings, last, timeout) {
                continue;
            }
            let inferred = match is_sampled.then(|| inference(*id)) {
                Some(Inference::None) => Some(for_loss.saturating_add(1)),
                Some(Inference::Unrefuted) => Some(for_loss),
                _ => None,
            };
            if pings >= inferred.unwrap_or(required_pings) && inference(*id) != Inference::Tolerated
            {
                *probe = Probe::Silent {
                    pings: inferred.map_or(pings, |_| INFERRED_PINGS),
                    since: now,
                    found_at: found_at.unwrap_or(now),
                };
                found_silent = true;
            }
        }
        found_silent
    }

    /// Selects the members to ping next, and records the pings.
    fn next_pings(
        &mut self,
        now: Instant,
        own: NodeId,
        required_pings: u32,
        timeout: Duration,
        is_sampled: bool,
        inference: impl Fn(NodeId) -> Inference,
    ) -> Vec<NodeId, MAX_PINGS_PER_TURN> {
        let max = pings_per_turn(required_pings);
        let mut first: Vec<((bool, bool, u64), NodeId), MAX_PINGS_PER_TURN> = Vec::new();
        for (id, probe) in &self.0 {
            let Probe::Pinging { pings, last, .. } = probe else {
                continue;
            };
            let awaits_all = *pings >= required_pings || is_sampled;
            let pause = if awaits_all {
                timeout
            } else {
                ping_spacing(timeout)
            };
            if !has_waited(now, *pings, *last, pause) {
                continue;
            }
            let waits = is_sampled == (*pings > 0);
            let entry = |is_known| ((is_known, waits, own.distance_to(*id)), *id);
            // Inference is expensive, and most members miss the cut whatever its result.
            if first.len() == max && first.last() < Some(&entry(false)) {
                continue;
            }
            let entry = entry(matches!(
                inference(*id),
                Inference::Independent | Inference::Tolerated
            ));
            let at = first.partition_point(|other| *other < entry);
            if at < max {
                first.truncate(max.saturating_sub(1));
                let inserted = first.insert(at, entry);
                debug_assert!(inserted.is_ok(), "there is room for one more");
            }
        }
        let chosen: Vec<NodeId, MAX_PINGS_PER_TURN> = first.iter().map(|(_, id)| *id).collect();
        for id in &chosen {
            if let Some(&Probe::Pinging {
                pings, found_at, ..
            }) = self.get(*id)
            {
                debug_assert!(pings != INFERRED_PINGS, "a conclusion was due");
                let pings = pings.saturating_add(1);
                self.set(
                    *id,
                    Probe::Pinging {
                        pings,
                        last: now,
                        found_at,
                    },
                );
            }
        }
        chosen
    }

    /// The members that were sent the full number of pings and answered none.
    fn failed_full_probe(&self) -> impl Iterator<Item = NodeId> + '_ {
        let has_failed = |probe: &Probe| probe.is_silent() && !probe.is_inferred();
        let probes = self.0.iter().filter(move |(_, probe)| has_failed(probe));
        probes.map(|(id, _)| *id)
    }
}

/// Returns how many pings to send in each periodic batch if probing one member takes
/// `required_pings`.
///
/// At 50 % loss or more, a node uses the slowest rate. It may be the degraded one and underestimate
/// its loss, so any completed probe could produce a false silence.
fn pings_per_turn(required_pings: u32) -> usize {
    let pings = if required_pings < PINGS_AT_HALF_LOSS {
        required_pings
    } else {
        MIN_PROBE_PINGS
    };
    usize::try_from(pings).map_or(MAX_PINGS_PER_TURN, |pings| pings.min(MAX_PINGS_PER_TURN))
}

/// The time between two pings to the same member. The pings of a probe span more than its timeout,
/// and so more than an RTT. Otherwise a NAT that rebinds could drop all responses at once.
fn ping_spacing(timeout: Duration) -> Duration {
    PROBE_PING_SPACING.max(part(timeout, MAX_PINGS_PER_TIMEOUT))
}

/// Whether `pause` has elapsed since the last ping. True before the first.
fn has_waited(now: Instant, pings: u32, last: Instant, pause: Duration) -> bool {
    pings == 0 || now - last >= pause
}

#[cfg(test)]
mod tests;

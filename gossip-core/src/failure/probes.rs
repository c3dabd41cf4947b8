//! Probes: pings to members about whom observations and votes leave a doubt.
//!
//! Two kinds of doubt lead to probes:
//!
//! - The votes against a member make no majority. Half of its observers may have died with it.
//! - A node misses a quarter of its neighbours. It may be in a minority that holds no observer of
//!   most other members. So it *sweeps*: it probes every member that it has not heard lately.
//!
//! A probed member gets as many pings as make chance an unlikely explanation of its silence, at the
//! loss measured now. A silence is evidence of this node alone, and is never published.
//!
//! At 25 members a second, probing half of a large cluster takes longer than a verdict may
//! take. So once a [sample](SAMPLE) of members has been probed to the end in vain, the silence of
//! others is *inferred*:
//!
//! - If nothing is lost, a member that does not answer its first ping is silent.
//! - If nothing is lost, a member that has let a vote against itself stand is silent without any
//!   ping.
//! - If much is lost, each of these needs as many more pings as the loss always demands.
//!
//! The sample are the members that follow this node on the ring, so that each node probes other
//! members.

use core::time::Duration;

use heapless::Vec;

use super::loss::{FEWEST_PINGS, PINGS_AT_HALF};
use crate::identity::NodeId;
use crate::time::{Instant, nanos};

/// The time between two pings to the same member.
const SPACING: Duration = Duration::from_millis(80);
/// The time between two turns. A turn sends as many pings as make one silence. So 25 members a second are probed to the
/// end, and loss does not slow that down.
pub(super) const TURN: Duration = Duration::from_millis(40);
/// The most pings in one turn: a silence takes so many where a third is lost. They make 500 pings or 16 kB a second.
const MOST_PER_TURN: usize = 20;

/// How many members of a datacenter are probed in vain before the others count as silent, too.
///
/// At 25 members a second, so many take no longer than the verdict about one member. If one in
/// ten of the members could be reached, a sample would miss all of them once in 800 times.
pub(super) const SAMPLE: usize = 64;
/// Stands in place of a number of pings if the silence was inferred. No loss that turns out to be
/// greater makes such a silence a matter of chance.
const INFERRED: u32 = u32::MAX;

/// What else is known of a member that is probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Inference {
    /// The member is in another datacenter. Nothing follows for it from members that are silent
    /// here.
    Elsewhere,
    /// Nothing follows for the member from the silence of others, for one of two reasons:
    ///
    /// - It is down, and the question is whether it is back.
    /// - It has voted lately, so it is alive on this side of whatever divides the members.
    Independent,
    /// Nothing else is known.
    None,
    /// The member has not refuted a vote against itself.
    Unrefuted,
}

/// The state of one probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probe {
    /// The member is being probed: `pings` are sent, the last one at `last`.
    Asked { pings: u32, last: Instant },
    /// The member did not answer so many pings.
    Silent { pings: u32, since: Instant },
}

impl Probe {
    /// A probe that begins now.
    const fn begin(now: Instant) -> Self {
        Self::Asked {
            pings: 0,
            last: now,
        }
    }

    const fn is_asked(&self) -> bool {
        matches!(self, Self::Asked { .. })
    }

    const fn is_silent(&self) -> bool {
        matches!(self, Self::Silent { .. })
    }

    /// Whether the member is silent by inference from others.
    const fn is_inferred(&self) -> bool {
        matches!(self, Self::Silent { pings, .. } if *pings == INFERRED)
    }
}

/// The members that are being probed, and those that did not answer. Sorted by id.
#[derive(Debug, Default)]
pub(super) struct Probes(alloc::vec::Vec<(NodeId, Probe)>);

/// What a turn came to.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Turn {
    /// The members to ping now.
    pub(super) ping: Vec<NodeId, MOST_PER_TURN>,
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

    /// Gives back the room to grow.
    pub(super) fn trim(&mut self) {
        self.0.shrink_to_fit();
    }

    /// Probes a member, unless it is being probed or is silent already.
    pub(super) fn ask(&mut self, id: NodeId, now: Instant) {
        if !self.awaits(id) {
            self.set(id, Probe::begin(now));
        }
    }

    /// Probes a member anew even if it is silent. A probe that is under way keeps its pace, and only its last ping counts:
    /// all of them may have been sent before the network was whole again.
    pub(super) fn ask_again(&mut self, id: NodeId, now: Instant) {
        let probe = match self.get(id) {
            Some(&Probe::Asked { pings, last }) => Probe::Asked {
                pings: pings.min(1),
                last,
            },
            _ => Probe::begin(now),
        };
        self.set(id, probe);
    }

    /// Takes a member to be silent without probing it to the end.
    pub(super) fn infer_silence(&mut self, id: NodeId, now: Instant) {
        if !self.is_silent(id) {
            let silent = Probe::Silent {
                pings: INFERRED,
                since: now,
            };
            self.set(id, silent);
        }
    }

    /// How many pings to a member that is being probed have had the time for an `answer`.
    pub(super) fn unanswered(&self, id: NodeId, answer: Duration) -> Option<u32> {
        let Probe::Asked { pings, .. } = *self.get(id)? else {
            return None;
        };
        let under_way = u32::try_from(nanos(answer).div_ceil(nanos(SPACING))).ok()?;
        (pings > 0).then_some(pings.saturating_sub(under_way))
    }

    /// A member has shown life. Returns whether it was silent before.
    pub(super) fn heard(&mut self, id: NodeId) -> bool {
        self.remove(id).is_some_and(|probe| probe.is_silent())
    }

    /// A member has written something new. That says more than an inference from others.
    pub(super) fn refuted(&mut self, id: NodeId) {
        if self.get(id).is_some_and(Probe::is_inferred) {
            self.remove(id);
        }
    }

    /// A member runs under another generation. What was found of the earlier life says nothing of this one.
    pub(super) fn restarted(&mut self, id: NodeId) {
        self.remove(id);
    }

    /// Probes a member no further: it has come up or gone down by the word of others. If it is silent, it
    /// stays so.
    pub(super) fn stop_asking(&mut self, id: NodeId) {
        if self.get(id).is_some_and(Probe::is_asked) {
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
    pub(super) fn is_asking(&self) -> bool {
        self.0.iter().any(|(_, probe)| probe.is_asked())
    }

    /// Looks again at silences that are older than `lasting`. What is `settled` without them is forgotten. So is
    /// what was inferred from others. Returns the rest, to be asked: a member that is asked stays silent
    /// until it answers. Also forgets the members that are `gone`.
    pub(super) fn renew(
        &mut self,
        now: Instant,
        lasting: Duration,
        gone: impl Fn(NodeId) -> bool,
        settled: impl Fn(NodeId) -> bool,
    ) -> alloc::vec::Vec<NodeId> {
        let mut asked = alloc::vec::Vec::new();
        self.0.retain_mut(|(id, probe)| {
            if gone(*id) {
                return false;
            }
            match probe {
                Probe::Silent { pings, since } if now.saturating_since(*since) >= lasting => {
                    if *pings == INFERRED || settled(*id) {
                        return false;
                    }
                    *since = now;
                    asked.push(*id);
                    true
                }
                _ => true,
            }
        });
        asked
    }

    /// The loss may be greater than was thought. A silence of fewer than `enough` pings may then be
    /// chance, and its member is probed further.
    pub(super) fn reopen_doubtful(&mut self, enough: Option<u32>) {
        for (_, probe) in &mut self.0 {
            if let Probe::Silent { pings, since } = *probe
                && enough.is_none_or(|enough| pings < enough)
            {
                *probe = Probe::Asked { pings, last: since };
            }
        }
    }

    /// Takes one turn: concludes which members are silent, and chooses the next pings.
    ///
    /// `enough` unanswered pings make a silence, once the last has had the time for an `answer`. If no number is enough,
    /// all probes wait for better times.
    ///
    /// Members that follow `own` on the ring come first. Until the sample is complete, they are
    /// probed to the end before others are probed. After that, every member gets its first ping
    /// before any gets its second. Members that are known to be down or alive get the pings that are left.
    pub(super) fn turn(
        &mut self,
        now: Instant,
        own: NodeId,
        enough: Option<u32>,
        answer: Duration,
        inference: impl Fn(NodeId) -> Inference,
    ) -> Turn {
        let Some(enough) = enough else {
            return Turn::default();
        };
        let is_here = |id: &NodeId| inference(*id) != Inference::Elsewhere;
        let last_of_sample = self.asked_in_vain().filter(is_here).nth(SAMPLE - 1);
        let is_sampled = last_of_sample.is_some();
        Turn {
            found_silent: self.conclude(now, enough, answer, is_sampled, &inference),
            ping: self.next_pings(now, own, enough, answer, is_sampled, &inference),
        }
    }

    /// Finds members silent that did not answer enough pings. Returns whether there are any.
    fn conclude(
        &mut self,
        now: Instant,
        enough: u32,
        answer: Duration,
        is_sampled: bool,
        inference: impl Fn(NodeId) -> Inference,
    ) -> bool {
        // The sample does not replace these pings: all of them may still be lost by chance.
        let for_loss = enough.saturating_sub(FEWEST_PINGS);
        let mut found_silent = false;
        for (id, probe) in &mut self.0 {
            let Probe::Asked { pings, last } = *probe else {
                continue;
            };
            if pings < for_loss || !has_waited(now, pings, last, answer) {
                continue;
            }
            let inferred = match is_sampled.then(|| inference(*id)) {
                Some(Inference::None) => Some(for_loss.saturating_add(1)),
                Some(Inference::Unrefuted) => Some(for_loss),
                _ => None,
            };
            if pings >= inferred.unwrap_or(enough) {
                *probe = Probe::Silent {
                    pings: inferred.map_or(pings, |_| INFERRED),
                    since: now,
                };
                found_silent = true;
            }
        }
        found_silent
    }

    /// Chooses the members that get the next pings, and notes that they got them.
    fn next_pings(
        &mut self,
        now: Instant,
        own: NodeId,
        enough: u32,
        answer: Duration,
        is_sampled: bool,
        inference: impl Fn(NodeId) -> Inference,
    ) -> Vec<NodeId, MOST_PER_TURN> {
        let most = pings_per_turn(enough);
        let mut first: Vec<((bool, bool, u64), NodeId), MOST_PER_TURN> = Vec::new();
        for (id, probe) in &self.0 {
            let Probe::Asked { pings, last } = probe else {
                continue;
            };
            let awaits_all = *pings >= enough || is_sampled;
            let pause = if awaits_all { answer } else { SPACING };
            if !has_waited(now, *pings, *last, pause) {
                continue;
            }
            let waits = is_sampled == (*pings > 0);
            let entry = |is_known| ((is_known, waits, own.distance_to(*id)), *id);
            // An inference is costly, and most members come too late whatever it is.
            if first.len() == most && first.last() < Some(&entry(false)) {
                continue;
            }
            let entry = entry(inference(*id) == Inference::Independent);
            let at = first.partition_point(|other| *other < entry);
            if at < most {
                first.truncate(most.saturating_sub(1));
                let inserted = first.insert(at, entry);
                debug_assert!(inserted.is_ok(), "there is room for one more");
            }
        }
        let chosen: Vec<NodeId, MOST_PER_TURN> = first.iter().map(|(_, id)| *id).collect();
        for id in &chosen {
            if let Some(&Probe::Asked { pings, .. }) = self.get(*id) {
                debug_assert!(pings != INFERRED, "a conclusion was due");
                let pings = pings.saturating_add(1);
                self.set(*id, Probe::Asked { pings, last: now });
            }
        }
        chosen
    }

    /// The members that were probed to the end and did not answer.
    fn asked_in_vain(&self) -> impl Iterator<Item = NodeId> + '_ {
        let in_vain = |probe: &Probe| probe.is_silent() && !probe.is_inferred();
        let probes = self.0.iter().filter(move |(_, probe)| in_vain(probe));
        probes.map(|(id, _)| *id)
    }
}

/// How many pings a turn sends where `enough` make a silence.
///
/// A node that loses half or more keeps the slowest pace. It may be the sick one, and its loss greater than it has measured
/// so far: then each probe that ends may end in a wrong silence.
fn pings_per_turn(enough: u32) -> usize {
    let pings = if enough < PINGS_AT_HALF {
        enough
    } else {
        FEWEST_PINGS
    };
    usize::try_from(pings).map_or(MOST_PER_TURN, |pings| pings.min(MOST_PER_TURN))
}

/// Whether a pause has passed since the last ping, if there was one.
fn has_waited(now: Instant, pings: u32, last: Instant, pause: Duration) -> bool {
    pings == 0 || now.saturating_since(last) >= pause
}

#[cfg(test)]
mod tests;

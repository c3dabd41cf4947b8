//! How much of what is sent to this node is lost, and how many pings a silence therefore takes.

use core::time::Duration;

use crate::time::part;

/// Pings that got no answer may all have been lost by chance, unless the probability is below this.
const CHANCE: f64 = 1e-5;
/// The fewest unanswered pings that make a silence.
pub(super) const FEWEST_PINGS: u32 = 5;
/// The unanswered pings that make a silence where half of all datagrams are lost.
pub(super) const PINGS_AT_HALF: u32 = 41;
/// The most pings that are considered. At a loss of more than three quarters, silence says nothing.
const MOST_PINGS: u32 = 200;

/// How long after the last ping of a burst to a suspect its answer may still come.
///
/// Each death is told so much later. It may be shorter than [`ANSWER_TO_PROBE`], because a suspect has also missed
/// heartbeats and the ping for the overdue one, and because no vote against a live member precedes `phi_convict`.
pub(super) const ANSWER_TO_BURST: Duration = Duration::from_millis(100);
/// How long after the last ping of a probe its answer may still come: longer than a round trip. See
/// [`ANSWER_TO_BURST`].
pub(super) const ANSWER_TO_PROBE: Duration = Duration::from_millis(200);

/// How long the answer to a probe may take: a fifth of an interval, and at least [`ANSWER_TO_PROBE`]. Slow networks have
/// long intervals.
pub(super) fn answer_to_probe(interval: Duration) -> Duration {
    part(interval, 5).max(ANSWER_TO_PROBE)
}

/// How many of the expected datagrams have arrived, by the counters of heartbeats.
///
/// The numbers cover about the last minute of one neighbour, or the last eight intervals of a full
/// neighbourhood.
///
/// Invariant: no more heartbeats are received than are expected.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Loss {
    expected: u64,
    received: u64,
}

impl Loss {
    /// When more heartbeats are expected, both numbers are halved.
    const MEMORY: u64 = 64;

    /// One heartbeat arrived out of `expected`, which is at least one.
    pub(crate) fn heartbeat(&mut self, expected: u64) {
        debug_assert!(expected > 0, "a heartbeat that arrives was expected");
        self.expected = self.expected.saturating_add(expected);
        self.received = self.received.saturating_add(1);
        if self.expected > Self::MEMORY {
            self.expected = self.expected.div_euclid(2);
            self.received = self.received.div_euclid(2).max(1);
        }
        debug_assert!(self.received <= self.expected, "more than all arrived");
    }

    /// Whether all have arrived.
    pub(crate) const fn is_none(&self) -> bool {
        self.received >= self.expected
    }

    /// The share that is lost, from 0 to 1.
    pub(crate) fn share(&self) -> f64 {
        if self.expected == 0 {
            return 0.0;
        }
        let expected = u32::try_from(self.expected).unwrap_or(u32::MAX);
        let received = u32::try_from(self.received).unwrap_or(u32::MAX);
        (1.0 - f64::from(received) / f64::from(expected)).clamp(0.0, 1.0)
    }

    /// The loss if so many overdue heartbeats count as lost, too.
    pub(crate) const fn and_missing(self, missing: u64) -> Self {
        Self {
            expected: self.expected.saturating_add(missing),
            ..self
        }
    }

    /// How many pings it takes until they, or their answers, are hardly all lost by chance. At
    /// least five. `None` if so little arrives that no number is enough.
    ///
    /// Loss is estimated by Laplace's rule of succession. A node that has just joined has heard too
    /// few heartbeats to know how many are lost, and has to expect a loss of one half.
    pub(crate) fn pings(&self) -> Option<u32> {
        let as_if = Self {
            expected: self.expected.saturating_add(2),
            received: self.received.saturating_add(1),
        };
        let arrives = 1.0 - as_if.share();
        enough_pings(1.0 - arrives * arrives)
    }
}

/// How many pings it takes until chance hardly explains a silence, if this share of them is unanswered.
fn enough_pings(unanswered: f64) -> Option<u32> {
    let mut chance = 1.0;
    let is_enough = |n: &u32| {
        chance *= unanswered;
        *n >= FEWEST_PINGS && chance <= CHANCE
    };
    (1..=MOST_PINGS).find(is_enough)
}

/// How many pings were lost lately, of those to members that have answered in the end.
///
/// Heartbeats show a sudden loss late, since those of a neighbour that is found silent do not count. Answers show it at
/// once: where members have died, the others answer their first ping.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Answers {
    lost: u32,
    answered: u32,
}

impl Answers {
    /// A member has answered after so many pings were lost.
    pub(super) const fn note(&mut self, lost: u32) {
        self.lost = self.lost.saturating_add(lost);
        self.answered = self.answered.saturating_add(1);
    }

    /// A round has passed: what came before counts half.
    pub(super) const fn fade(&mut self) {
        self.lost = self.lost.div_euclid(2);
        self.answered = self.answered.div_euclid(2);
    }

    /// As [`Loss::pings`]. Without any answer, no ping counts as lost.
    pub(super) fn pings(self) -> Option<u32> {
        let lost = f64::from(self.lost);
        enough_pings(lost / (lost + f64::from(self.answered) + 1.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_loss_takes_more_pings_until_no_number_is_enough() {
        let lossy = |share: u64| {
            let mut loss = Loss::default();
            (0..300).for_each(|_| loss.heartbeat(share));
            loss
        };
        assert_eq!(lossy(1).pings(), Some(5));
        // Exactly 41 and 98. The numbers are small, so the share is rough.
        assert!(lossy(2).pings().is_some_and(|n| (38..=46).contains(&n)));
        assert!(lossy(3).pings().is_some_and(|n| (90..=120).contains(&n)));
        assert_eq!(lossy(5).pings(), None);
        let loss = lossy(1);
        assert!(loss.and_missing(20).pings() > Some(10));
        assert_eq!(loss.and_missing(u64::MAX).pings(), None);
    }

    #[test]
    fn late_answers_ask_for_more_pings_and_are_forgotten_in_a_few_rounds() {
        let mut answers = Answers::default();
        (0..10).for_each(|_| answers.note(0));
        assert_eq!(answers.pings(), Some(5));
        (0..20).for_each(|_| answers.note(30));
        assert_eq!(answers.pings(), None);
        (0..10).for_each(|_| answers.fade());
        assert_eq!(answers.pings(), Some(5));
    }

    #[test]
    fn a_node_that_has_heard_little_expects_much_loss() {
        let after = |heartbeats: u32| {
            let mut loss = Loss::default();
            (0..heartbeats).for_each(|_| loss.heartbeat(1));
            loss.pings()
        };
        assert_eq!(after(0), Some(PINGS_AT_HALF));
        assert_eq!(after(1), Some(20));
        assert_eq!(after(8), Some(7));
        assert_eq!(after(30), Some(5));
    }
}

//! Burst loss: the Gilbert–Elliott model in continuous time.

use core::time::Duration;

use rand_chacha::ChaCha8Rng;

use super::delay::exponential;
use crate::sim::seeds::chance;
use crate::sim::time::Time;

/// Each link alternates between a good and a bad state, and loses datagrams in the bad one.
///
/// States last for exponentially distributed times, not for a number of datagrams. As in a real
/// network, a short burst can therefore fall between two heartbeats.
#[derive(Clone, Copy, Debug, PartialEq)]
#[cfg_attr(feature = "tools", derive(serde::Serialize, serde::Deserialize))]
pub struct Bursts {
    /// The mean duration of the good state.
    pub good: Duration,
    /// The mean duration of the bad state.
    pub bad: Duration,
    /// The fraction of datagrams lost in the bad state.
    pub loss: f64,
}

/// The state of one link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LinkState {
    phase: Phase,
    until: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Good,
    Bad,
}

impl Bursts {
    /// Draws a link's initial state from the stationary distribution.
    pub(crate) fn begin(&self, now: Time, rng: &mut ChaCha8Rng) -> LinkState {
        let total = (self.good + self.bad).as_secs_f64();
        let phase = if chance(rng, self.bad.as_secs_f64() / total) {
            Phase::Bad
        } else {
            Phase::Good
        };
        let until = now + exponential(rng, self.mean(phase));
        LinkState { phase, until }
    }

    /// Whether a datagram sent now is lost.
    pub(crate) fn loses(&self, state: &mut LinkState, now: Time, rng: &mut ChaCha8Rng) -> bool {
        while state.until <= now {
            state.phase = match state.phase {
                Phase::Good => Phase::Bad,
                Phase::Bad => Phase::Good,
            };
            // At least a nanosecond, so that the loop terminates.
            let lasts = exponential(rng, self.mean(state.phase)).max(Duration::from_nanos(1));
            state.until = state.until + lasts;
        }
        state.phase == Phase::Bad && chance(rng, self.loss)
    }

    fn mean(&self, phase: Phase) -> Duration {
        match phase {
            Phase::Good => self.good,
            Phase::Bad => self.bad,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::num::amount;
    use crate::sim::seeds::{Seeds, Stream};

    #[test]
    fn losses_come_in_bursts_of_the_given_length_and_share() {
        let bursts = Bursts {
            good: Duration::from_millis(900),
            bad: Duration::from_millis(100),
            loss: 1.0,
        };
        let mut rng = Seeds::new(3).rng(Stream::Fault(0));
        let mut state = bursts.begin(Time::START, &mut rng);
        let lost: Vec<bool> = (0..1_000_000u64)
            .map(|ms| bursts.loses(&mut state, Time::from_nanos(ms * 1_000_000), &mut rng))
            .collect();
        let share = amount(lost.iter().filter(|&&l| l).count()) / 1e6;
        let starts = amount(lost.windows(2).filter(|w| !w[0] && w[1]).count());
        assert!((share - 0.1).abs() < 0.01, "{share}");
        let length = share * 1e6 / starts;
        assert!((length - 100.0).abs() < 10.0, "{length} ms");
    }
}

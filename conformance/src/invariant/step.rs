//! Invariants of each input and its outputs.

use gossip_core::{Config, Instant, Metrics, Standing, Status};

use super::{Held, MemberView, Output, View, Violation};
use crate::num::count;

/// The maximum number of datagrams that one queued message can become. The worst case is a push
/// with one datagram per update: the 64 that may wait to be forwarded, plus those that one more
/// datagram of small updates brings.
const PER_MESSAGE: usize = 128;

/// The bytes that the protocol's own entries, such as votes, may add to a log.
const PROTOCOL_RESERVE: u64 = 2048;

/// The limits that a node's configuration sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum size of a datagram, in bytes.
    pub datagram: usize,
    /// The maximum number of datagrams that one input may produce.
    pub transmits: usize,
    /// The maximum number of events that one input may produce.
    pub events: usize,
    /// The maximum number of members that are live or down. The table may also hold the same number
    /// of members that have left or been removed.
    pub members: u64,
    /// The maximum size of one member's state, in bytes.
    pub state: u64,
}

impl Limits {
    /// The limits of a node with this configuration.
    #[must_use]
    pub(crate) fn of(config: &Config) -> Self {
        Self {
            datagram: usize::from(config.max_datagram),
            transmits: usize::from(config.outbox).saturating_mul(PER_MESSAGE),
            // A full queue, plus the event that reports its overflow.
            events: usize::from(config.event_queue).saturating_add(1),
            members: u64::from(config.max_members),
            state: u64::from(config.max_state),
        }
    }

    /// Checks that a datagram's length is within the configured maximum.
    #[must_use]
    pub(crate) fn datagram(&self, length: usize) -> Option<Violation> {
        let limit = self.datagram;
        (length > limit).then_some(Violation::DatagramTooLong { length, limit })
    }

    /// Checks that the `taken` datagrams or events that one input has produced so far are within
    /// the limit. Call it before polling each further one.
    #[must_use]
    pub(crate) fn drain(&self, output: Output, taken: usize) -> Option<Violation> {
        let limit = match output {
            Output::Transmits => self.transmits,
            Output::Events => self.events,
        };
        (taken > limit).then_some(Violation::DrainTooLong {
            output,
            taken,
            limit,
        })
    }

    /// Checks that a node's member count and state size, as given by its metrics, are within the
    /// configured limits.
    #[must_use]
    pub(crate) fn held(&self, metrics: &Metrics) -> Option<Violation> {
        let check = |what, held, limit| {
            (held > limit).then_some(Violation::TooMuchHeld { what, held, limit })
        };
        // Besides its attributes, a log holds tombstones of up to a sixteenth of their size, and
        // the protocol's entries.
        let log = self.state + self.state / 16 + PROTOCOL_RESERVE;
        let state = log.saturating_mul(metrics.members.max(1));
        let living = metrics.live.saturating_add(metrics.down);
        let slots = self.members.saturating_mul(2);
        check(Held::Members, living, self.members)
            .or_else(|| check(Held::Members, metrics.members, slots))
            .or_else(|| check(Held::State, metrics.state_bytes, state))
    }
}

/// Checks that after `handle_timeout(now)`, the next deadline is later than `now`.
#[must_use]
pub(crate) fn moves_on(now: Instant, deadline: Option<Instant>) -> Option<Violation> {
    let deadline = deadline?;
    (deadline <= now).then_some(Violation::TimeStandsStill { now, deadline })
}

/// Checks that the gauge of live members matches the view.
#[must_use]
pub(crate) fn gauge(view: &View) -> Option<Violation> {
    if !matches!(view.standing, Standing::Joining | Standing::Up) {
        // It is unspecified whether a leaving node counts itself as live.
        return None;
    }
    let live = |member: &&MemberView| !matches!(member.status, Status::Down | Status::Left);
    let shown = count(view.members.iter().filter(live).count());
    (view.live != shown).then_some(Violation::GaugeWrong {
        gauge: view.live,
        shown,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariant::forge::{member, view};

    fn limits() -> Limits {
        Limits::of(&Config::lan())
    }

    #[test]
    fn a_datagram_above_the_limit_is_caught() {
        assert_eq!(limits().datagram(1400), None);
        assert!(limits().datagram(1401).is_some());
    }

    #[test]
    fn a_deadline_that_does_not_advance_is_caught() {
        let at = Instant::from_nanos;
        assert_eq!(moves_on(at(5), None), None);
        assert_eq!(moves_on(at(5), Some(at(6))), None);
        assert!(moves_on(at(5), Some(at(5))).is_some());
        assert!(moves_on(at(5), Some(at(4))).is_some());
    }

    #[test]
    fn too_many_outputs_for_one_input_are_caught() {
        assert_eq!(limits().drain(Output::Transmits, 131_072), None);
        assert!(limits().drain(Output::Transmits, 131_073).is_some());
        assert_eq!(limits().drain(Output::Events, 4097), None);
        assert!(limits().drain(Output::Events, 4098).is_some());
    }

    #[test]
    fn a_gauge_that_disagrees_with_the_view_is_caught() {
        let mut view = view(1, [member(1, 1, 1), member(2, 1, 1), member(3, 1, 1)]);
        view.members[1].status = Status::Down;
        assert!(gauge(&view).is_some());
        view.live = 2;
        assert_eq!(gauge(&view), None);
    }

    #[test]
    fn a_table_or_a_store_above_its_limit_is_caught() {
        let mut metrics = Metrics::default();
        metrics.members = 20_000;
        metrics.state_bytes = 20_000 * (10 * 1024 + 640 + 2048);
        assert_eq!(limits().held(&metrics), None);
        metrics.state_bytes += 1;
        assert!(limits().held(&metrics).is_some());
        metrics.state_bytes = 0;
        (metrics.live, metrics.down) = (19_000, 1000);
        metrics.members = 40_000;
        assert_eq!(limits().held(&metrics), None);
        metrics.members += 1;
        assert!(limits().held(&metrics).is_some());
        metrics.members -= 1;
        metrics.down += 1;
        assert!(limits().held(&metrics).is_some());
    }
}

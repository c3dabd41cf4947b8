//! Holds outgoing requests back after a long stall of the event loop.
//!
//! A server may have left meanwhile. A request that is sent to it has an unknown outcome, whereas an
//! unsent one moves to the next owner. The loop therefore reads its pending datagrams first.
//!
//! Invariant: requests are released between any two holds, even if every turn is late.

use std::time::Duration;

use gossip_core::Instant;

/// No server leaves within a shorter stall, because it waits for requests that are on their way.
const MIN_OUTDATING_STALL: Duration = Duration::from_millis(250);

/// The shortest hold. A runtime may first report a full socket as empty.
const MIN_REQUEST_HOLD: Duration = Duration::from_millis(10);

/// The longest hold. Under a flood, the transport is never empty.
const MAX_REQUEST_HOLD: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug)]
struct Hold {
    /// From then on, it ends once the transport is empty.
    earliest_end: Instant,
    latest_end: Instant,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct RequestHold {
    /// It stays until the requests are released.
    hold: Option<Hold>,
    /// When the current turn last made progress.
    active_at: Option<Instant>,
}

impl RequestHold {
    /// Records the start of a turn. `stalled_since` is the end of the previous one, if this is late.
    pub(crate) fn on_turn(&mut self, now: Instant, stalled_since: Option<Instant>) {
        self.active_at = stalled_since;
        self.on_progress(now);
        self.active_at = Some(now);
    }

    /// Records that the transport has nothing to receive.
    pub(crate) fn on_drained(&mut self, now: Instant) {
        if let Some(hold) = &mut self.hold
            && hold.earliest_end <= now
        {
            hold.latest_end = now;
        }
    }

    /// Whether the requests that have waited may be sent now.
    pub(crate) fn release(&mut self, now: Instant) -> bool {
        self.on_progress(now);
        self.hold.take_if(|it| it.latest_end <= now);
        self.hold.is_none()
    }

    /// Records the end of a turn. Returns when a hold needs the next one.
    pub(crate) fn end_turn(&mut self, now: Instant) -> Option<Instant> {
        self.on_progress(now);
        self.active_at = None;
        self.hold.map(|it| it.earliest_end)
    }

    /// A process can also be suspended in the middle of a turn.
    fn on_progress(&mut self, now: Instant) {
        let Some(before) = self.active_at else {
            return;
        };
        self.active_at = Some(now);
        if now - before >= MIN_OUTDATING_STALL {
            self.hold.get_or_insert(Hold {
                earliest_end: now + MIN_REQUEST_HOLD,
                latest_end: now + MAX_REQUEST_HOLD,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::from_origin(Duration::from_millis(millis))
    }

    #[test]
    fn requests_wait_only_until_the_backlog_of_a_long_stall_is_read() {
        let mut hold = RequestHold::default();
        for (now, stalled_since, is_drained, is_released) in [
            (1005, None, false, true),
            (1200, Some(1005), false, true),
            (2000, Some(1200), true, false),
            (2005, None, true, false),
            (2055, None, false, false),
            (2060, None, true, true),
            (3000, Some(2060), false, false),
            (4000, Some(3000), false, true),
        ] {
            hold.on_turn(at(now), stalled_since.map(at));
            if is_drained {
                hold.on_drained(at(now));
            }
            assert_eq!(hold.release(at(now)), is_released, "{now}");
            assert_eq!(hold.end_turn(at(now)).is_none(), is_released, "{now}");
        }
    }

    #[test]
    fn a_stall_within_a_turn_holds_requests_too() {
        for (released_at, is_released) in [(0, true), (1600, false)] {
            let mut hold = RequestHold::default();
            hold.on_turn(at(0), None);
            hold.on_drained(at(0));
            assert_eq!(hold.release(at(released_at)), is_released);
            assert_eq!(hold.end_turn(at(1600)), Some(at(1610)));
        }
    }
}

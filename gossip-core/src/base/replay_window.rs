//! Replay detection for encrypted datagrams.

/// The largest jump in sequence numbers that is accepted without confirmation. Otherwise one
/// datagram with the maximum number, from any key holder, would make a receiver treat all of a
/// member's traffic as replays. Numbers run across all receivers, so this has to exceed what a busy
/// sender uses between two heartbeats: it lasts 84 s at 200,000 datagrams a second.
const MAX_SEQUENCE_JUMP: u64 = 1 << 24;

/// The highest first number that is accepted without confirmation, which is needed only once.
const MAX_FIRST_SEQUENCE: u64 = 1 << 16;

/// The sequence number of datagrams that are not evidence of their sender's liveness, and so may be
/// replayed.
pub(crate) const NO_SEQUENCE: u64 = 0;

/// The length up to which a datagram overtakes longer ones in the queue of a stream (rule L13).
const MAX_SHORT_BYTES: usize = 96;

/// The classification of a sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    New,
    /// It was sent before a datagram that has already arrived, so it does not prove liveness.
    Late,
    /// It has no number, so replays cannot be detected.
    Unnumbered,
    /// It is a duplicate, or too old for the window.
    Replay,
    /// It is too far ahead, so its sender has to confirm it by echoing a token.
    Leap,
}

/// The replay window over a sender's sequence numbers (RFC 4303, section 3.4.3). Anything sent
/// before the first recorded datagram counts as a replay.
/// [`RecentArrivals`](super::recent_arrivals::RecentArrivals) extends it for a busy sender.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReplayWindow {
    /// The highest number received, or 0 before the first.
    latest: u64,
    /// Bit `n` is set if the number `latest - n` has been received.
    seen: u64,
    /// No long datagram with a higher number has been received. Short ones overtake them by far
    /// more than the window, but the long ones stay in order.
    latest_long: u64,
}

impl ReplayWindow {
    pub(crate) const fn new() -> Self {
        Self {
            latest: 0,
            seen: 0,
            latest_long: 0,
        }
    }

    /// The highest number received.
    pub(crate) const fn latest(&self) -> u64 {
        self.latest
    }

    /// Whether nothing has arrived yet.
    pub(crate) const fn is_new(&self) -> bool {
        self.latest == 0
    }

    /// Classifies the number of a datagram of `len` bytes and records it, unless it needs
    /// confirmation.
    pub(crate) fn record_datagram(&mut self, sequence: u64, len: usize) -> Arrival {
        let arrival = self.record(sequence);
        if len <= MAX_SHORT_BYTES || sequence <= self.latest_long || arrival == Arrival::Leap {
            return arrival;
        }
        self.latest_long = sequence;
        match self.latest.saturating_sub(sequence) >= u64::BITS.into() {
            true => Arrival::Late,
            false => arrival,
        }
    }

    /// The same for a datagram that is accepted only within the window.
    pub(crate) fn record(&mut self, sequence: u64) -> Arrival {
        if sequence == NO_SEQUENCE {
            return Arrival::Unnumbered;
        }
        if sequence > self.latest {
            let by = sequence.saturating_sub(self.latest);
            let max_jump = if self.is_new() {
                MAX_FIRST_SEQUENCE
            } else {
                MAX_SEQUENCE_JUMP
            };
            if by > max_jump {
                return Arrival::Leap;
            }
            if self.is_new() {
                self.confirm(sequence);
            } else {
                let by = u32::try_from(by).unwrap_or(u32::MAX);
                self.seen = self.seen.checked_shl(by).unwrap_or(0) | 1;
                self.latest = sequence;
            }
            return Arrival::New;
        }
        let age = u32::try_from(self.latest.saturating_sub(sequence)).unwrap_or(u32::MAX);
        let bit = 1_u64.checked_shl(age).unwrap_or(0);
        let is_new = bit != 0 && self.seen & bit == 0;
        self.seen |= bit;
        if is_new {
            Arrival::Late
        } else {
            Arrival::Replay
        }
    }

    /// Resets the window to a confirmed sequence number.
    pub(crate) const fn confirm(&mut self, sequence: u64) {
        (self.latest, self.seen, self.latest_long) = (sequence, u64::MAX, sequence);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_number_arrives_once_within_a_window() {
        let mut window = ReplayWindow::default();
        assert_eq!(window.record(3), Arrival::New);
        for (sequence, arrival) in [(4, Arrival::New), (7, Arrival::New), (6, Arrival::Late)] {
            assert_eq!(window.record(sequence), arrival, "{sequence}");
            assert_eq!(window.record(sequence), Arrival::Replay, "{sequence} again");
        }
        assert_eq!(window.record(2), Arrival::Replay, "sent before the first");
        assert_eq!(window.record(1000), Arrival::New);
        assert_eq!(window.record(5), Arrival::Replay, "older than the window");
        let arrivals = [937, 936, 937].map(|sequence| window.record(sequence));
        assert_eq!(arrivals, [Arrival::Late, Arrival::Replay, Arrival::Replay]);
        let unnumbered = [(); 2].map(|()| window.record(NO_SEQUENCE));
        assert_eq!(unnumbered, [Arrival::Unnumbered; 2], "they may be repeated");
    }

    #[test]
    fn only_the_latest_long_datagram_is_accepted_below_the_window() {
        let mut window = ReplayWindow::default();
        let (short, long) = (MAX_SHORT_BYTES, MAX_SHORT_BYTES + 1);
        for (sequence, len, arrival) in [
            (10, short, Arrival::New),
            (1000, short, Arrival::New),
            (9, long, Arrival::Replay),
            (u64::MAX, long, Arrival::Leap),
            (20, long, Arrival::Late),
            (20, long, Arrival::Replay),
            (19, long, Arrival::Replay),
            (21, short, Arrival::Replay),
            (990, long, Arrival::Late),
            (2000, short, Arrival::New),
            (990, long, Arrival::Replay),
            (2001, long, Arrival::New),
            (3000, short, Arrival::New),
            (2001, long, Arrival::Replay),
        ] {
            assert_eq!(window.record_datagram(sequence, len), arrival, "{sequence}");
        }
    }

    #[test]
    fn a_number_that_is_far_ahead_has_to_be_confirmed() {
        let mut window = ReplayWindow::default();
        assert_eq!(
            window.record(MAX_FIRST_SEQUENCE + 1),
            Arrival::Leap,
            "also the first"
        );
        assert_eq!(window.record(10), Arrival::New);
        assert_eq!(window.record(u64::MAX), Arrival::Leap);
        assert_eq!(window.record(11), Arrival::New, "the jump is ignored");
        assert_eq!(window.record(12 + MAX_SEQUENCE_JUMP), Arrival::Leap);
        window.confirm(MAX_SEQUENCE_JUMP * 3);
        assert_eq!(window.record(MAX_SEQUENCE_JUMP * 3 - 1), Arrival::Replay);
        assert_eq!(window.record(MAX_SEQUENCE_JUMP * 4), Arrival::New);
    }
}

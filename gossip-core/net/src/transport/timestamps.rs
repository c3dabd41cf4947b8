//! The kernel's receive timestamps, which show how long input has waited in a socket.
//!
//! The node drops a request that has waited for its whole timeout. So a wait may come out too short,
//! but never too long.

use std::io;
use std::time::{Duration, Instant, SystemTime};

use socket2::Socket;

pub(super) use os::{receive_from, request};

/// A reading of the wall clock and the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clocks {
    /// The time since the Unix epoch, as in a timestamp.
    wall: Duration,
    monotonic: Instant,
}

impl Clocks {
    pub(super) fn now() -> Self {
        // In this order, a pause between the two calls makes an arrival later, not earlier.
        let wall = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let monotonic = Instant::now();
        Self { wall, monotonic }
    }

    /// The time since a timestamp. `emptied` is a reading from before the input arrived.
    pub(super) fn age_of(self, timestamp: Duration, emptied: Self) -> Duration {
        // Timestamps follow the wall clock, which may have been set forward since the arrival. The
        // earlier reading then gives the right result.
        let elapsed = self.monotonic.saturating_duration_since(emptied.monotonic);
        let idle_time = timestamp.saturating_sub(emptied.wall);
        let age = self.wall.saturating_sub(timestamp);
        age.min(elapsed.saturating_sub(idle_time))
    }
}

/// The arrival time of the bytes that were last read from a stream.
///
/// Linux merges the segments that wait in a socket, and keeps the timestamp of the last one. Earlier
/// bytes may have waited longer. Other systems have no timestamps for streams.
#[derive(Debug)]
pub(super) struct StreamArrival {
    emptied: Clocks,
    latest: Option<Instant>,
}

impl StreamArrival {
    pub(super) const IS_SUPPORTED: bool = cfg!(any(target_os = "linux", target_os = "android"));

    /// Asks for timestamps on a stream or a listener.
    pub(super) fn request(socket: &Socket) {
        if Self::IS_SUPPORTED {
            request(socket);
        }
    }

    /// `opened` is a reading from before the stream existed.
    pub(super) const fn new(opened: Clocks) -> Self {
        Self {
            emptied: opened,
            latest: None,
        }
    }

    /// Reads from the stream in one system call, and records the timestamp.
    pub(super) fn read(&mut self, socket: &Socket, buffer: &mut [u8]) -> io::Result<usize> {
        let (length, timestamp) = os::receive(socket, buffer)?;
        let now = Clocks::now();
        let age = timestamp.map(|it| now.age_of(it, self.emptied));
        self.latest = age.and_then(|age| now.monotonic.checked_sub(age));
        if length < buffer.len() {
            self.emptied = now;
        }
        Ok(length)
    }

    /// The minimum age of all bytes that have been read, including those that TLS still buffers.
    pub(super) fn min_age(&self) -> Duration {
        self.latest.map_or(Duration::ZERO, |at| at.elapsed())
    }
}

cfg_select! {
    any(
        target_os = "linux",
        target_os = "android",
        target_os = "freebsd",
        target_os = "netbsd",
        target_os = "openbsd",
        target_vendor = "apple",
    ) => {
        mod unix;
        use unix as os;
        /// Whether the system has timestamps for datagrams.
        pub(super) const IS_SUPPORTED: bool = true;
    }
    _ => {
        mod unsupported;
        use unsupported as os;
        /// Whether the system has timestamps for datagrams.
        pub(super) const IS_SUPPORTED: bool = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_the_wall_clock_never_lengthens_a_wait() {
        let secs = Duration::from_secs;
        let emptied = Clocks {
            wall: secs(1000),
            monotonic: Instant::now(),
        };
        // The input arrives after 7 s, and is read 3 s later.
        for (timestamp, wall, expected, case) in [
            (1007, 1010, 3, "not set"),
            (1007, 1510, 3, "forward after the arrival"),
            (1507, 1510, 0, "forward before the arrival"),
            (1007, 510, 0, "back after the arrival"),
            (507, 510, 3, "back before the arrival"),
        ] {
            let now = Clocks {
                wall: secs(wall),
                monotonic: emptied.monotonic + secs(10),
            };
            assert_eq!(
                now.age_of(secs(timestamp), emptied),
                secs(expected),
                "{case}"
            );
        }
    }
}

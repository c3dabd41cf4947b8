//! The configurable limits of the stream transports.

use std::time::Duration;

/// Limits on the connections and queues of the `tcp` and `auto` transports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamLimits {
    /// The maximum number of connections opened by this node, including those that are connecting
    /// or closing. From 2 to 4,096; the default is 16.
    pub max_outbound: usize,
    /// The maximum number of accepted connections. From 4 to 4,096; the default is 128.
    pub max_inbound: usize,
    /// How long a TCP connection attempt may take. The default is 3 s.
    pub connect_timeout: Duration,
    /// How long the TLS handshake and the preamble may take together. The default is 5 s.
    pub handshake_timeout: Duration,
    /// How long a connection stays open without carrying a datagram. The default is 30 s.
    pub idle_timeout: Duration,
    /// How long a peer may leave data unacknowledged before its connection is closed. The default
    /// is 5 s.
    pub stall_timeout: Duration,
    /// The maximum number of bytes queued for one connection. At least 128 KiB; the default is
    /// 1 MiB.
    pub max_queue_bytes: usize,
    /// The maximum number of bytes queued for all connections. At least `max_queue_bytes`; the
    /// default is 16 MiB.
    pub max_total_queue_bytes: usize,
}

/// A field of [`StreamLimits`] is out of its range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} must be {allowed}")]
#[non_exhaustive]
pub struct InvalidLimit {
    /// The field.
    pub field: &'static str,
    /// The valid range.
    pub allowed: &'static str,
}

impl Default for StreamLimits {
    fn default() -> Self {
        Self {
            max_outbound: 16,
            max_inbound: 128,
            connect_timeout: Duration::from_secs(3),
            handshake_timeout: Duration::from_secs(5),
            idle_timeout: Duration::from_secs(30),
            stall_timeout: Duration::from_secs(5),
            max_queue_bytes: 1 << 20,
            max_total_queue_bytes: 16 << 20,
        }
    }
}

impl StreamLimits {
    /// Checks that every limit is within its range.
    ///
    /// # Errors
    /// [`InvalidLimit`] names the first invalid field and its range.
    pub fn validate(&self) -> Result<(), InvalidLimit> {
        let timeouts = Duration::from_millis(10)..=Duration::from_hours(24);
        let checks = [
            (
                (2..=4096).contains(&self.max_outbound),
                "max_outbound",
                "between 2 and 4096",
            ),
            (
                (4..=4096).contains(&self.max_inbound),
                "max_inbound",
                "between 4 and 4096",
            ),
            (
                timeouts.contains(&self.connect_timeout),
                "connect_timeout",
                "between 10 ms and 24 h",
            ),
            (
                timeouts.contains(&self.handshake_timeout),
                "handshake_timeout",
                "between 10 ms and 24 h",
            ),
            (
                timeouts.contains(&self.idle_timeout),
                "idle_timeout",
                "between 10 ms and 24 h",
            ),
            (
                timeouts.contains(&self.stall_timeout),
                "stall_timeout",
                "between 10 ms and 24 h",
            ),
            (
                self.max_queue_bytes >= 128 << 10,
                "max_queue_bytes",
                "at least 128 KiB",
            ),
            (
                self.max_total_queue_bytes >= self.max_queue_bytes,
                "max_total_queue_bytes",
                "at least max_queue_bytes",
            ),
        ];
        for (is_valid, field, allowed) in checks {
            if !is_valid {
                return Err(InvalidLimit { field, allowed });
            }
        }
        Ok(())
    }
}

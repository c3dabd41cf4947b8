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
    /// A message that names the first invalid field and its range.
    pub fn validate(&self) -> Result<(), &'static str> {
        let timeouts = Duration::from_millis(10)..=Duration::from_secs(86_400);
        let checks = [
            (
                (2..=4096).contains(&self.max_outbound),
                "max_outbound must be between 2 and 4096",
            ),
            (
                (4..=4096).contains(&self.max_inbound),
                "max_inbound must be between 4 and 4096",
            ),
            (
                timeouts.contains(&self.connect_timeout),
                "connect_timeout must be between 10 ms and 24 h",
            ),
            (
                timeouts.contains(&self.handshake_timeout),
                "handshake_timeout must be between 10 ms and 24 h",
            ),
            (
                timeouts.contains(&self.idle_timeout),
                "idle_timeout must be between 10 ms and 24 h",
            ),
            (
                timeouts.contains(&self.stall_timeout),
                "stall_timeout must be between 10 ms and 24 h",
            ),
            (
                self.max_queue_bytes >= 128 << 10,
                "max_queue_bytes must be at least 128 KiB",
            ),
            (
                self.max_total_queue_bytes >= self.max_queue_bytes,
                "max_total_queue_bytes must be at least max_queue_bytes",
            ),
        ];
        let failed = checks.into_iter().find(|(is_valid, _)| !is_valid);
        failed.map_or(Ok(()), |(_, message)| Err(message))
    }
}

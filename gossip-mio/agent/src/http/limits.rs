//! How many connections of each kind a listener serves.

/// The connections that neither streams nor persistent clients can take.
const SPARE_CONNECTIONS: usize = 32;

/// How many connections beyond the limit have their request read at a time, to be refused. A client
/// whose request is not read usually sees a connection reset instead of the reason.
pub(crate) const MAX_REFUSED_CONNECTIONS: usize = 8;

/// The limits of one listener, so that TCP clients cannot exhaust the control socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    /// Event streams and watches.
    pub(crate) streams: usize,
    /// Connections that stay open between requests.
    pub(crate) persistent: usize,
    spare: usize,
}

impl Limits {
    pub(crate) const fn new(streams: usize, persistent: usize) -> Self {
        Self {
            streams,
            persistent,
            spare: SPARE_CONNECTIONS,
        }
    }

    pub(crate) const fn connections(self) -> usize {
        self.streams + self.persistent + self.spare
    }

    /// Exports can last forever, so they leave some spare connections to probes and commands.
    pub(crate) const fn exports(self) -> usize {
        self.spare * 3 / 4
    }

    pub(crate) const fn descriptors(self) -> usize {
        self.connections() + MAX_REFUSED_CONNECTIONS
    }

    /// Lowers the limits until they need at most `descriptors`, but keeps four connections.
    pub(crate) fn within(self, descriptors: usize) -> Self {
        if descriptors >= self.descriptors() {
            return self;
        }
        let connections = descriptors.saturating_sub(MAX_REFUSED_CONNECTIONS).max(4);
        let spare = self.spare.min(connections / 2);
        let rest = connections - spare;
        // Streams come first, because a client that is denied keep-alive is still served.
        let streams = self.streams.min(rest - self.persistent.min(rest / 4));
        Self {
            streams,
            persistent: self.persistent.min(rest - streams),
            spare,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowered_limits_fit_and_leave_room_for_an_export_and_a_probe() {
        for wanted in [
            Limits::new(256, 512),
            Limits::new(0, 0),
            Limits::new(900, 1),
        ] {
            for descriptors in 0..1000 {
                let limits = wanted.within(descriptors);
                assert!(limits.descriptors() <= descriptors.max(12), "{limits:?}");
                assert!((1..limits.spare).contains(&limits.exports()), "{limits:?}");
            }
        }
    }
}

//! The search above `max_datagram` (rule W8b).
//!
//! Large datagrams save CPU time, which matters only at a high rate. On a slow link they would delay
//! heartbeats. A path is therefore probed only while it carries map data at a high rate, and each
//! answer is valid for a short time. That one expiry covers a changed route, a slower link and a
//! restarted peer.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::Rng;

use super::{Lengths, MAX_PATH_CANDIDATES};
use crate::base::origin::Origin;
use crate::base::time::Instant;
use crate::context::PathProbe;

/// The size of a large datagram. It fits the MTU of 9,000 bytes that jumbo frames have, even
/// inside a tunnel.
pub(crate) const LARGE_DATAGRAM_BYTES: usize = 8192;

/// A path is probed once in each period in which it carries [`BUSY_PATH_BYTES`]. That is 1 MB/s, of
/// which the probes take at most 3 %.
const LARGE_PROBE_PERIOD: Duration = Duration::from_millis(250);
const BUSY_PATH_BYTES: usize = 256 << 10;

/// How long datagrams are large after an answered probe was sent. It outlasts two lost probes.
const LARGE_PROBE_TTL: Duration = Duration::from_secs(1);

/// An address, and the generation of the member that receives there.
type Destination = (SocketAddr, Origin);

#[derive(Debug)]
struct Path {
    to: Destination,
    period_end: Instant,
    /// The bytes sent in this period.
    bytes: usize,
    /// The token and the time of the latest probe.
    probe: Option<(u32, Instant)>,
    /// When the latest answered probe was sent.
    confirmed: Option<Instant>,
}

impl Path {
    /// Whether a probe that was sent within the last `ttls` times its TTL has been answered.
    fn is_confirmed(&self, now: Instant, ttls: u32) -> bool {
        let max_age = LARGE_PROBE_TTL.saturating_mul(ttls);
        (self.confirmed).is_some_and(|at| now - at < max_age)
    }
}

/// The paths that have recently carried map data.
#[derive(Debug, Default)]
pub(crate) struct LargePaths(Vec<Path>);

impl LargePaths {
    /// Raises the `regular` limits of a path if it carries large datagrams.
    pub(crate) fn raise(&self, now: Instant, to: Destination, regular: Lengths) -> Lengths {
        let path = self.0.iter().find(|path| path.to == to);
        let raise = |ttls, len| match path.is_some_and(|path| path.is_confirmed(now, ttls)) {
            true => LARGE_DATAGRAM_BYTES,
            false => len,
        };
        Lengths {
            fill: raise(1, regular.fill),
            // A flow may still have to retransmit what it has encoded.
            max: raise(2, regular.max),
        }
    }

    /// Counts a datagram of map data. Returns a probe if one is due.
    pub(crate) fn on_sent(
        &mut self,
        now: Instant,
        to: Destination,
        len: usize,
        rng: &mut ChaCha8Rng,
    ) -> Option<PathProbe> {
        let path = self.track(now, to)?;
        if path.period_end <= now {
            (path.period_end, path.bytes) = (now + LARGE_PROBE_PERIOD, 0);
        }
        let was_busy = path.bytes >= BUSY_PATH_BYTES;
        path.bytes = path.bytes.saturating_add(len);
        if was_busy || path.bytes < BUSY_PATH_BYTES {
            return None;
        }
        let token = rng.next_u32();
        path.probe = Some((token, now));
        Some(PathProbe {
            to: to.0,
            token,
            len: LARGE_DATAGRAM_BYTES,
        })
    }

    /// Finds or adds a path. `None` if all entries are in use.
    fn track(&mut self, now: Instant, to: Destination) -> Option<&mut Path> {
        if let Some(at) = self.0.iter().position(|path| path.to == to) {
            return self.0.get_mut(at);
        }
        let is_recent = |(_, sent_at)| now - sent_at < LARGE_PROBE_PERIOD;
        (self.0).retain(|path| {
            now < path.period_end || path.probe.is_some_and(is_recent) || path.is_confirmed(now, 2)
        });
        if self.0.len() >= MAX_PATH_CANDIDATES {
            return None;
        }
        self.0.push(Path {
            to,
            period_end: now,
            bytes: 0,
            probe: None,
            confirmed: None,
        });
        self.0.last_mut()
    }

    /// Handles a `Pong`, which may answer a probe.
    pub(crate) fn on_pong(&mut self, from: Origin, token: u32) {
        for path in self.0.iter_mut().filter(|path| path.to.1 == from) {
            if let Some((_, sent_at)) = path.probe.take_if(|(sent, _)| *sent == token) {
                path.confirmed = Some(sent_at);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rand_core::SeedableRng;

    use super::*;
    use crate::base::identity::{Generation, NodeId};

    #[test]
    fn an_outstanding_probe_outlives_its_period_beside_other_paths() {
        let at = |millis| Instant::default() + Duration::from_millis(millis);
        let [busy, other] = [1_u16, 2].map(|port| {
            let (id, generation) = (NodeId::from_u64(port.into()), Generation::default());
            (([127, 0, 0, 1], port).into(), Origin { id, generation })
        });
        let (mut paths, mut rng) = (LargePaths::default(), ChaCha8Rng::seed_from_u64(1));
        paths.on_sent(at(0), busy, 1, &mut rng);
        let probe = paths.on_sent(at(240), busy, BUSY_PATH_BYTES, &mut rng);
        paths.on_sent(at(260), other, 1, &mut rng);
        paths.on_pong(busy.1, probe.unwrap().token);

        let regular = Lengths {
            fill: 1200,
            max: 1400,
        };
        let fills = [busy, other].map(|to| paths.raise(at(280), to, regular).fill);
        assert_eq!(fills, [LARGE_DATAGRAM_BYTES, 1200]);
    }
}

//! Decides which refusals suggest that a peer's process is dead (rule L18).
//!
//! A live peer may refuse one protocol for good, because it does not use it or a firewall rejects
//! it. Reporting that would cost the peer its pause tolerance.

use std::net::SocketAddr;

use gossip_core::Instant;

use super::peer::canonical;
use super::pool::{Mode, Pool};

impl Pool {
    /// Handles an ICMP "port unreachable". The peer is dialled at once, since TCP may still work.
    pub(crate) fn handle_udp_refusal(&mut self, now: Instant, to: SocketAddr) {
        let name = canonical(to);
        let Some(peer) = self.peers.get_mut(&name) else {
            return;
        };
        let is_new = !peer.path.is_refused(now, self.options.interval);
        peer.path.refused = Some(now);
        if is_new && !peer.path.uses_stream() && !peer.is_connected() {
            peer.failures = 0;
            peer.dial_after = now;
            self.pending.insert(name);
            self.needs_slots = true;
        }
    }

    /// Whether to report a refused connection to the node. Ask before [`Pool::handle_closed`].
    #[must_use]
    pub(crate) fn is_refusal_evidence(&self, now: Instant, to: SocketAddr) -> bool {
        let peer = self.peers.get(&canonical(to));
        let Some(peer) = peer.filter(|peer| !peer.is_connected()) else {
            return false;
        };
        match self.options.mode == Mode::Tcp || peer.path.uses_stream() {
            true => peer.was_dialable,
            false => peer.path.is_refused(now, self.options.interval),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};
    use std::time::Duration;

    use super::*;
    use crate::transport::connection_pool::{
        Action, ConnectionId, Options, StreamLimits, encode_datagram, preamble,
    };

    const PEER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 2);
    const NOW: Instant = Instant::ORIGIN;

    /// A pool that has sent one datagram to the peer.
    fn pool(mode: Mode) -> Pool {
        let mut pool = Pool::new(Options {
            mode,
            advertised: SocketAddr::new(PEER.ip(), 1),
            limits: StreamLimits::default(),
            interval: Duration::from_secs(1),
            secret: [1; 16],
        });
        pool.send(NOW, PEER, b"x");
        pool
    }

    fn dial(pool: &mut Pool, now: Instant) -> Option<ConnectionId> {
        std::iter::from_fn(|| pool.poll_action(now)).find_map(|action| match action {
            Action::Connect { id, .. } => Some(id),
            _ => None,
        })
    }

    fn hear(pool: &mut Pool, now: Instant, id: ConnectionId) {
        let mut bytes = preamble(PEER);
        encode_datagram(b"x", &mut bytes);
        pool.handle_connected(now, id);
        pool.handle_bytes(now, id, &bytes, |_, _| {});
    }

    #[test]
    fn a_refused_connection_counts_only_against_a_dialable_peer() {
        let mut pool = pool(Mode::Tcp);
        let id = dial(&mut pool, NOW).unwrap();
        assert!(!pool.is_refusal_evidence(NOW, PEER));
        hear(&mut pool, NOW, id);
        assert!(!pool.is_refusal_evidence(NOW, PEER));
        pool.handle_closed(NOW, id);

        let now = NOW.saturating_add(Duration::from_secs(1));
        pool.send(now, PEER, b"x");
        let id = dial(&mut pool, now).unwrap();
        assert!(pool.is_refusal_evidence(now, PEER));
        pool.handle_closed(now, id);

        // The peer is alive, so a firewall has refused that connection.
        let id = pool.handle_accepted(now, SocketAddr::new(PEER.ip(), 3));
        hear(&mut pool, now, id);
        pool.handle_closed(now, id);
        assert!(!pool.is_refusal_evidence(now, PEER));
    }

    #[test]
    fn a_peer_on_udp_must_refuse_both_protocols() {
        let mut pool = pool(Mode::Auto);
        // The second round starts within the backoff of the first.
        for _ in 0..2 {
            pool.handle_udp(NOW, PEER, b"x");
            assert!(!pool.is_refusal_evidence(NOW, PEER));
            pool.handle_udp_refusal(NOW, PEER);
            let id = dial(&mut pool, NOW).unwrap();
            assert!(pool.is_refusal_evidence(NOW, PEER));
            pool.handle_closed(NOW, id);
            pool.handle_udp_refusal(NOW, PEER);
            assert_eq!(dial(&mut pool, NOW), None);
        }
        assert!(!pool.is_refusal_evidence(NOW.saturating_add(Duration::from_secs(2)), PEER));
    }
}

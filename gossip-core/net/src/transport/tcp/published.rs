//! The pool's state as of the latest turn, for other threads to read.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::transport::connection_pool::Pool;
use crate::transport::stream_statistics::StreamStatistics;
use crate::transport::{Monitor, TransportStats};

const MAX_RECOVERED_PEERS: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Published(Mutex<Snapshot>);

#[derive(Debug, Default)]
struct Snapshot {
    statistics: StreamStatistics,
    fallback_peers: Vec<SocketAddr>,
    /// Oldest first.
    recovered_peers: VecDeque<SocketAddr>,
}

impl Published {
    pub(super) fn update(&self, pool: &Pool) {
        let mut snapshot = self.lock();
        let (old, new) = (snapshot.statistics, pool.statistics());
        if (new.fallbacks, new.fallback_peers) != (old.fallbacks, old.fallback_peers) {
            snapshot.fallback_peers = pool.fallback_peers().collect();
        }
        snapshot.statistics = new;
    }

    pub(super) fn on_fallback(&self, peer: SocketAddr) {
        self.lock().recovered_peers.retain(|other| *other != peer);
    }

    pub(super) fn on_recovery(&self, peer: SocketAddr) {
        let recovered = &mut self.lock().recovered_peers;
        if recovered.len() >= MAX_RECOVERED_PEERS {
            recovered.pop_front();
        }
        recovered.push_back(peer);
    }

    fn lock(&self) -> MutexGuard<'_, Snapshot> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Monitor for Published {
    fn report(&self, stats: &mut TransportStats) {
        let snapshot = self.lock();
        stats.streams = Some(snapshot.statistics);
        stats.fallback_peers.clone_from(&snapshot.fallback_peers);
        stats.recovered_peers = snapshot.recovered_peers.iter().copied().collect();
    }
}

//! The timers of a pool, and its output.

use std::time::Duration;

use gossip_core::Instant;
use gossip_core::util::nanos;

use super::action::Action;
use super::pool::{PEER_RETENTION, Pool};

/// Deadlines are rounded up to a multiple of this, because each one scans all connections.
const TIMER_RESOLUTION: Duration = Duration::from_millis(5);

impl Pool {
    /// The next action for the owner of the sockets.
    pub fn poll_action(&mut self, now: Instant) -> Option<Action> {
        if self.actions.is_empty() && self.needs_slots {
            self.assign_slots(now);
            self.needs_slots = false;
        }
        self.actions.pop_front()
    }

    /// When [`Pool::handle_timeout`] must be called next.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let deadline = self.deadline?.as_nanos();
        let rounded = deadline.checked_next_multiple_of(nanos(TIMER_RESOLUTION));
        Some(Instant::from_nanos(rounded.unwrap_or(deadline)))
    }

    /// Runs the timers that are due. Pass in what has been received first, or a pause of this
    /// process looks like a stall of its peers.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.poll_timeout().is_none_or(|deadline| now < deadline) {
            return;
        }
        self.deadline = None;
        self.needs_slots = true;
        let limits = self.options.limits;
        for id in self.connections.keys().copied().collect::<Vec<_>>() {
            let Some(connection) = self.connections.get(&id) else {
                continue;
            };
            if let Some((_, reason)) = connection.timeout(&limits).filter(|(at, _)| *at <= now) {
                self.remove(now, id, Some(reason));
            } else if connection
                .idle_deadline(&limits)
                .is_some_and(|at| at <= now)
            {
                self.close(now, id);
            } else {
                self.update(now, id, |_| ());
            }
        }
        for name in self.pending.clone() {
            self.serve_waiting(now, name);
        }
        for name in &self.checking | &self.fallen_back {
            self.advance_path(now, name);
        }
        if now.saturating_since(self.last_purge) >= PEER_RETENTION {
            self.purge(now, |peer| {
                !peer.is_busy() && now.saturating_since(peer.last_used) >= PEER_RETENTION
            });
        }
        if !self.peers.is_empty() {
            self.wake_at(self.last_purge.saturating_add(PEER_RETENTION));
        }
    }
}

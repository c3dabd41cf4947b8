//! Assigns the limited connection slots.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use gossip_core::Instant;
use gossip_core::util::count;

use super::action::{Action, CloseReason, ConnectionId};
use super::connection::{Connection, Direction, Phase};
use super::frame::Preamble;
use super::peer::REDIAL_BACKOFF;
use super::pool::Pool;

/// The minimum time for which a new connection keeps its slot. It limits the rate of connections
/// when more peers are busy than there are slots.
const MIN_SLOT_TIME: Duration = Duration::from_millis(25);
/// The minimum time without progress after which an opening or closing connection can be displaced.
const MIN_BLOCKED_TIME: Duration = Duration::from_millis(250);
/// For how many intervals after a datagram to its peer an inbound connection counts as working.
const WORKING_INTERVALS: u32 = 3;

impl Pool {
    /// Registers an accepted connection. If there is no free slot, another connection is closed.
    pub fn handle_accepted(&mut self, now: Instant, remote: SocketAddr) -> ConnectionId {
        if self.slots(Direction::Inbound).count() >= self.options.limits.max_inbound
            && let Some(victim) = self.inbound_victim(now)
        {
            self.remove(now, victim, Some(CloseReason::Displaced));
        }
        count(&mut self.counters.accepted);
        let id = self.insert(now, Direction::Inbound, remote, self.own_preamble());
        self.actions.push_back(Action::Write(id));
        id
    }

    /// The inbound connection to give up for a new one.
    ///
    /// Working connections are exempt, but only up to three quarters of the slots, so a newcomer
    /// always has time for its handshake. Of the others, the host with the most connections loses
    /// one, preferably one that has sent no preamble, and the least recently used.
    fn inbound_victim(&self, now: Instant) -> Option<ConnectionId> {
        let recent = self.options.interval.saturating_mul(WORKING_INTERVALS);
        let is_working = |id: ConnectionId, connection: &Connection| {
            // Claimants of an address that is reached in another way carry nothing.
            let peer = self.peers.get(&connection.name);
            let peer = peer.filter(|it| it.proven.is_empty() || !it.claimants.contains(&id));
            let sent = peer.and_then(|peer| peer.last_sent);
            connection.is_usable()
                && now.saturating_since(connection.last_used) <= recent
                && sent.is_some_and(|sent| now.saturating_since(sent) <= recent)
        };
        let max = self.options.limits.max_inbound;
        let mut exemptions = max.saturating_sub(max.div_ceil(4));
        let mut candidates = Vec::new();
        let mut per_host = BTreeMap::<_, u64>::new();
        for (id, connection) in self.slots(Direction::Inbound) {
            if exemptions > 0 && is_working(id, connection) {
                exemptions = exemptions.saturating_sub(1);
            } else {
                count(per_host.entry(connection.remote.ip()).or_default());
                candidates.push((id, connection));
            }
        }
        // Handshakes go first only while there are many, or open connections that do nothing could
        // leave a single slot for newcomers to take from each other.
        let handshakes = candidates.iter().filter(|(_, it)| it.phase != Phase::Open);
        let spares_open = handshakes.count() > max.div_ceil(4);
        let victim = candidates.into_iter().min_by_key(|(_, connection)| {
            let share = per_host.get(&connection.remote.ip()).copied();
            let is_spared = spares_open && connection.phase == Phase::Open;
            (Reverse(share), is_spared, connection.last_used)
        });
        victim.map(|(id, _)| id)
    }

    /// Dials the peers that need a connection, and frees slots for those that have to wait.
    pub(super) fn assign_slots(&mut self, now: Instant) {
        let mut waiters = self.waiters(now).into_iter().peekable();
        let max = self.options.limits.max_outbound;
        let free = max.saturating_sub(self.slots(Direction::Outbound).count());
        for name in waiters.by_ref().take(free) {
            self.dial(now, name);
        }
        if waiters.peek().is_none() {
            return;
        }
        let outbound = self.slots(Direction::Outbound);
        let closing =
            outbound.filter(|(_, it)| it.sender.is_closing() && !self.is_blocked(now, it));
        let mut unserved = waiters.len().saturating_sub(closing.count());
        for (id, is_blocked) in self.outbound_victims(now) {
            let Some(rest) = unserved.checked_sub(1) else {
                break;
            };
            unserved = rest;
            if !is_blocked {
                self.close(now, id);
            } else if let Some(name) = waiters.next() {
                self.remove(now, id, Some(CloseReason::Displaced));
                self.dial(now, name);
            }
        }
        self.wake_at(now.saturating_add(MIN_SLOT_TIME));
    }

    /// The peers to dial now, most urgent first: those with steady traffic, then the others in
    /// order of arrival, and last those that have failed, which get at most a quarter of the slots.
    fn waiters(&mut self, now: Instant) -> Vec<SocketAddr> {
        let mut due = Vec::new();
        let mut next = None;
        for (name, peer) in self
            .pending
            .iter()
            .filter_map(|it| self.peers.get_key_value(it))
        {
            if peer.dial.is_some() {
                continue;
            }
            if peer.dial_after > now {
                next = Some(peer.dial_after.min(next.unwrap_or(peer.dial_after)));
            } else if peer.failures > 0 {
                due.push((true, false, peer.dial_after, *name));
            } else {
                let is_burst = peer.regular_since(now, self.options.interval).is_none();
                due.push((false, is_burst, peer.waiting.oldest().unwrap_or(now), *name));
            }
        }
        if let Some(next) = next {
            self.wake_at(next);
        }
        due.sort_unstable();
        let outbound = self.slots(Direction::Outbound);
        let retries = outbound.filter(|(_, it)| it.phase != Phase::Open && self.failures(it) > 0);
        let quota = self.options.limits.max_outbound.div_ceil(4);
        let first_attempts = due.partition_point(|(has_failed, ..)| !has_failed);
        due.truncate(first_attempts.saturating_add(quota.saturating_sub(retries.count())));
        due.into_iter().map(|(.., name)| name).collect()
    }

    /// The outbound connections that may lose their slots, in that order, each with whether it is
    /// blocked: idle ones, blocked ones, then busy ones. Up to half of the slots stay with the
    /// peers that have had steady traffic for longest, which are the targets of heartbeats.
    fn outbound_victims(&self, now: Instant) -> Vec<(ConnectionId, bool)> {
        let interval = self.options.interval;
        let usable = self
            .slots(Direction::Outbound)
            .filter(|(_, it)| it.is_usable());
        let mut steady: Vec<_> = usable
            .filter_map(|(id, connection)| {
                let peer = self.peers.get(&connection.name)?;
                let since = peer.regular_since(now, interval)?;
                (peer.proven.last() == Some(&id)).then_some((since, id))
            })
            .collect();
        steady.sort_unstable();
        steady.truncate(self.options.limits.max_outbound.div_euclid(2));
        let mut victims = Vec::new();
        for (id, connection) in self.slots(Direction::Outbound) {
            let is_blocked = self.is_blocked(now, connection);
            let is_evictable = connection.is_usable()
                && now.saturating_since(connection.phase_since) >= MIN_SLOT_TIME
                && steady.iter().all(|(_, kept)| *kept != id);
            if is_blocked || is_evictable {
                let is_idle = !is_blocked && now.saturating_since(connection.last_used) > interval;
                victims.push((!is_idle, !is_blocked, connection.last_used, id));
            }
        }
        victims.sort_unstable();
        let victims = victims.into_iter();
        victims.map(|(_, is_open, _, id)| (id, !is_open)).collect()
    }

    /// Whether an opening or closing connection takes much longer than usual. Each failure doubles
    /// the allowance, so a distant peer gets through eventually.
    fn is_blocked(&self, now: Instant, connection: &Connection) -> bool {
        connection.blocked_since().is_some_and(|since| {
            let usual = self.setup_time.timeout().max(MIN_BLOCKED_TIME);
            now.saturating_since(since) >= REDIAL_BACKOFF.delay(usual, self.failures(connection))
        })
    }

    pub(super) fn failures(&self, connection: &Connection) -> u32 {
        let peer = self.peers.get(&connection.name);
        peer.map_or(0, |peer| peer.failures)
    }

    fn dial(&mut self, now: Instant, name: SocketAddr) {
        let Some((to, presented)) = self.peers.get(&name).map(|it| (it.target, it.ticket)) else {
            return;
        };
        let own = Preamble {
            issued: self.ticket(now, name, 0),
            presented,
            ..self.own_preamble()
        };
        let id = self.insert(now, Direction::Outbound, name, own);
        if let Some(peer) = self.peers.get_mut(&name) {
            peer.dial = Some(id);
        }
        count(&mut self.counters.dialed);
        self.actions.push_back(Action::Connect { id, to });
    }
}

//! The connection limit of a listener.
//!
//! When every slot is taken, a new connection gets the first one that becomes free: active
//! connections close after their current response, and the one that has waited longest for its
//! client in mid-transfer is evicted. A connection is never evicted while its request is being
//! processed, or after it was promised keep-alive: its next request may already be on the way.
//!
//! Requests that are stalled by the disk have a limit of their own, so that they lock out no reads.

use std::io::{self, ErrorKind};
use std::net::Shutdown;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use socket2::Socket;

/// How long a connection may wait for its client before it can be evicted. Without this, a burst of
/// connections would evict each other before their requests are read.
const EVICTION_GRACE: Duration = Duration::from_millis(250);

/// New connections are refused once no slot has become free for this long.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a wait for a slot looks for a connection to evict.
const EVICTION_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a request may wait for the disk before it counts as stalled, and gives up its slot.
const STALL_THRESHOLD: Duration = Duration::from_millis(250);

/// The number of stalled requests at which further ones that need the disk are refused. It is
/// raised to half of the capacity, so that one slow sync fails no request of a large pool.
const MAX_STALLED_REQUESTS: usize = 64;

/// What a connection is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// It is between two requests.
    Idle,
    /// It is reading a request or writing a response, at the client's pace.
    Transferring,
    /// Its request is being processed, or it carries a stream that has its own limit.
    Working,
    /// Like `Working`, for a request that may wait for the disk.
    Persisting,
    Evicted,
}

#[derive(Debug)]
struct Occupant {
    socket: Socket,
    /// The phase and its start.
    phase: Mutex<(Phase, Instant)>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Occupant {
    /// Wakes the connection's thread, which then frees the slot. Does nothing if the connection has
    /// made progress since it was `seen`.
    fn evict(&self, seen: (Phase, Instant)) {
        let mut phase = lock(&self.phase);
        if *phase == seen {
            phase.0 = Phase::Evicted;
            // The client may have disconnected.
            let _ = self.socket.shutdown(Shutdown::Both);
        }
    }
}

/// The open connections of a listener.
#[derive(Debug)]
pub(crate) struct Slots {
    capacity: usize,
    table: Mutex<Table>,
    freed: Condvar,
    /// Whether a new connection is waiting for a slot.
    is_contended: AtomicBool,
}

#[derive(Debug, Default)]
struct Table {
    occupants: Vec<Arc<Occupant>>,
    /// When a connection first found no slot, unless one has been admitted since.
    full_since: Option<Instant>,
}

impl Table {
    fn phases(&self) -> impl Iterator<Item = (&Arc<Occupant>, (Phase, Instant))> {
        self.occupants.iter().map(|one| (one, *lock(&one.phase)))
    }

    fn stalled(&self) -> usize {
        let is_stalled = |(phase, since): (Phase, Instant)| {
            phase == Phase::Persisting && since.elapsed() >= STALL_THRESHOLD
        };
        self.phases().filter(|(_, seen)| is_stalled(*seen)).count()
    }

    fn is_full(&self, capacity: usize) -> bool {
        self.occupants.len() >= capacity && self.occupants.len() - self.stalled() >= capacity
    }

    /// Evicts the connection that has waited longest for its client. Returns whether a slot is
    /// about to become free, or may be evicted later.
    fn make_room(&self, now: Instant) -> bool {
        if self.phases().any(|(_, (phase, _))| phase == Phase::Evicted) {
            return true;
        }
        let waiting = self
            .phases()
            .filter(|(_, (phase, _))| *phase == Phase::Transferring);
        let Some((oldest, seen)) = waiting.min_by_key(|(_, (_, since))| *since) else {
            return false;
        };
        if now.saturating_duration_since(seen.1) >= EVICTION_GRACE {
            oldest.evict(seen);
        }
        true
    }
}

impl Slots {
    pub(crate) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self {
            capacity,
            table: Mutex::default(),
            freed: Condvar::new(),
            is_contended: AtomicBool::new(false),
        })
    }

    /// Takes a free slot, or returns the socket.
    #[cfg(test)]
    pub(crate) fn try_admit(self: &Arc<Self>, socket: Socket) -> Result<Slot, Socket> {
        let mut table = lock(&self.table);
        if table.is_full(self.capacity) {
            return Err(socket);
        }
        Ok(self.occupy(&mut table, socket))
    }

    fn occupy(self: &Arc<Self>, table: &mut Table, socket: Socket) -> Slot {
        let phase = Mutex::new((Phase::Transferring, Instant::now()));
        let occupant = Arc::new(Occupant { socket, phase });
        table.occupants.push(Arc::clone(&occupant));
        table.full_since = None;
        let slots = Arc::clone(self);
        Slot { slots, occupant }
    }

    /// Waits for a slot. Returns the socket if all connections keep working.
    pub(crate) fn admit(self: &Arc<Self>, socket: Socket) -> Result<Slot, Socket> {
        let mut table = lock(&self.table);
        while table.is_full(self.capacity) {
            self.is_contended.store(true, Ordering::Relaxed);
            let now = Instant::now();
            // The timeout is shared, so that the waits of queued connections do not add up.
            let is_late = now - *table.full_since.get_or_insert(now) >= ADMISSION_TIMEOUT;
            if !table.make_room(now) && is_late {
                self.is_contended.store(false, Ordering::Relaxed);
                return Err(socket);
            }
            table = self.wait(table);
        }
        self.is_contended.store(false, Ordering::Relaxed);
        Ok(self.occupy(&mut table, socket))
    }

    /// Closes idle connections, and waits until the others have ended or the deadline has passed.
    pub(crate) fn drain(&self, deadline: Instant) {
        let mut table = lock(&self.table);
        while !table.occupants.is_empty() && Instant::now() < deadline {
            self.is_contended.store(true, Ordering::Relaxed);
            let idle = table
                .phases()
                .filter(|(_, (phase, _))| *phase == Phase::Idle);
            idle.for_each(|(occupant, seen)| occupant.evict(seen));
            table = self.wait(table);
        }
    }

    fn wait<'a>(&self, table: MutexGuard<'a, Table>) -> MutexGuard<'a, Table> {
        let waited = self.freed.wait_timeout(table, EVICTION_POLL_INTERVAL);
        waited.unwrap_or_else(PoisonError::into_inner).0
    }
}

/// A connection's socket and its place in [`Slots`]. Dropping it frees the slot before it closes
/// the socket, so that the client can reconnect at once.
#[derive(Debug)]
pub(crate) struct Slot {
    slots: Arc<Slots>,
    occupant: Arc<Occupant>,
}

impl Slot {
    pub(crate) fn socket(&self) -> &Socket {
        &self.occupant.socket
    }

    /// Starts a phase. This fails after an eviction, so a request that cannot be answered is not
    /// processed.
    pub(crate) fn enter(&self, next: Phase) -> io::Result<()> {
        let mut phase = lock(&self.occupant.phase);
        if phase.0 == Phase::Evicted {
            return Err(ErrorKind::ConnectionAborted.into());
        }
        *phase = (next, Instant::now());
        Ok(())
    }

    /// Whether another request may wait for the disk.
    pub(crate) fn may_persist(&self) -> bool {
        let table = lock(&self.slots.table);
        let limit = MAX_STALLED_REQUESTS.max(self.slots.capacity / 2);
        table.occupants.len() <= limit || table.stalled() < limit
    }

    /// Whether the connection should close after its current response.
    pub(crate) fn is_contended(&self) -> bool {
        self.slots.is_contended.load(Ordering::Relaxed)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut table = lock(&self.slots.table);
        table
            .occupants
            .retain(|other| !Arc::ptr_eq(other, &self.occupant));
        self.slots.freed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use socket2::{Domain, Type};

    use super::*;

    fn socket() -> Socket {
        Socket::new(Domain::IPV4, Type::STREAM, None).unwrap()
    }

    #[test]
    fn the_longest_waiting_connection_is_evicted_after_a_grace_period() {
        let (slots, start) = (Slots::new(4), Instant::now());
        let phases = [
            (Phase::Working, 0),
            (Phase::Transferring, 2),
            (Phase::Transferring, 1),
            (Phase::Idle, 0),
        ];
        let [working, slow, slower, idle] = phases.map(|(phase, millis)| {
            let slot = slots.try_admit(socket()).unwrap();
            *lock(&slot.occupant.phase) = (phase, start + Duration::from_millis(millis));
            slot
        });
        let is_evicted = |slot: &Slot| lock(&slot.occupant.phase).0 == Phase::Evicted;
        let make_room = |after| lock(&slots.table).make_room(start + after);
        assert!(make_room(EVICTION_GRACE / 2));
        assert_eq!([&working, &slow, &slower].map(is_evicted), [false; 3]);
        for _ in 0..2 {
            assert!(make_room(EVICTION_GRACE * 2));
            assert_eq!(
                [&working, &slow, &slower].map(is_evicted),
                [false, false, true]
            );
        }
        assert!(slower.enter(Phase::Working).is_err());
        drop(slower);
        assert!(make_room(EVICTION_GRACE * 2) && is_evicted(&slow));
        drop(slow);
        assert!(!make_room(EVICTION_GRACE * 2) && !is_evicted(&working));
        assert!(!is_evicted(&idle));
    }

    #[test]
    fn an_active_connection_is_asked_to_yield_its_slot() {
        let slots = Slots::new(1);
        let active = slots.admit(socket()).unwrap();
        assert!(!active.is_contended());
        thread::scope(|scope| {
            let waiting = scope.spawn(|| slots.admit(socket()));
            while !active.is_contended() {
                thread::yield_now();
            }
            drop(active);
            assert!(!waiting.join().unwrap().unwrap().is_contended());
        });
    }

    #[test]
    fn stalled_requests_leave_their_slots_to_reads_and_are_limited() {
        let (slots, mut writes) = (Slots::new(1), Vec::new());
        let since = Instant::now().checked_sub(STALL_THRESHOLD).unwrap();
        for _ in 0..MAX_STALLED_REQUESTS {
            let write = slots.try_admit(socket()).unwrap();
            assert!(write.may_persist());
            *lock(&write.occupant.phase) = (Phase::Persisting, since);
            writes.push(write);
        }
        assert!(!lock(&slots.table).make_room(since + ADMISSION_TIMEOUT));
        let read = slots.admit(socket()).unwrap();
        assert!(!read.may_persist() && slots.try_admit(socket()).is_err());
    }

    #[test]
    fn half_of_a_large_capacity_may_wait_for_the_disk() {
        let slots = Slots::new(140);
        let since = Instant::now().checked_sub(STALL_THRESHOLD).unwrap();
        let stall = || {
            let write = slots.try_admit(socket()).ok().filter(Slot::may_persist)?;
            *lock(&write.occupant.phase) = (Phase::Persisting, since);
            Some(write)
        };
        let writes: Vec<_> = std::iter::from_fn(stall).collect();
        assert_eq!(writes.len(), 70);
    }

    #[test]
    fn a_connection_is_refused_if_all_others_keep_working() {
        let slots = Slots::new(1);
        let working = slots.admit(socket()).unwrap();
        working.enter(Phase::Working).unwrap();
        lock(&slots.table).full_since = Instant::now().checked_sub(ADMISSION_TIMEOUT);
        assert!(slots.admit(socket()).is_err());
        assert!(working.enter(Phase::Transferring).is_ok());
    }
}

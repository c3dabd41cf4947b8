//! The clocks, timers, sockets and disks of simulated nodes.

use core::net::SocketAddr;
use core::pin::Pin;
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicBool, AtomicI64, AtomicU64};
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Instant, SystemTime};

use gossip_core::Node;
use gossip_net::internal::Storage;
use gossip_net::transport::{Datagrams, Transport};
use gossip_net::{Clock, CloseError};

use super::options::DiskMode;
use crate::num::count;
use crate::report::Run;
use crate::sim::network::{Delivery, Endpoint};
use crate::sim::{Disk, Durability, HostId, Network, REFUSAL_BYTES, Time, TraceHash, WallClock};

/// The datagrams that wait for a paused node. Further ones are dropped.
const SOCKET_BUFFER_DATAGRAMS: usize = 256;

/// Ignores poisoning, because a failed assertion in a service is reported by its own panic.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What the nodes of a simulation share.
#[derive(Debug)]
pub(super) struct Platform {
    /// The virtual time in nanoseconds.
    now: AtomicU64,
    /// Only differences to it are visible, so it does not affect a run.
    origin: Instant,
    pub(super) state: Mutex<State>,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) network: Network,
    pub(super) trace: TraceHash,
    /// What happens next, by time and then in the order of scheduling.
    agenda: BTreeMap<(Time, u64), Scheduled>,
    scheduled: u64,
    sockets: BTreeMap<HostId, Inbox>,
    /// The hosts whose process was killed. They refuse datagrams.
    pub(super) refusing: BTreeSet<HostId>,
}

#[derive(Debug)]
enum Scheduled {
    Timer(Waker),
    Datagram(HostId, HostId, Vec<u8>),
    Refusal { by: HostId, to: HostId },
}

#[derive(Debug, Default)]
struct Inbox {
    datagrams: VecDeque<(HostId, Vec<u8>)>,
    /// The hosts that have refused this socket's datagrams.
    refusals: BTreeSet<HostId>,
    waker: Option<Waker>,
}

impl State {
    fn schedule(&mut self, at: Time, what: Scheduled) -> (Time, u64) {
        self.scheduled += 1;
        self.agenda.insert((at, self.scheduled), what);
        (at, self.scheduled)
    }

    fn send(&mut self, now: Time, from: HostId, to: SocketAddr, payload: &[u8]) {
        self.trace.datagram(now, from, to, payload);
        Run::update(|run| run.datagrams.push((now, from, self.trace)));
        let Some(Endpoint { host: to, .. }) = Endpoint::of(to) else {
            return;
        };
        let copies = match self.network.carry(now, from, to, count(payload.len())) {
            Delivery::Lost => [None, None],
            Delivery::Once(only) => [Some(only), None],
            Delivery::Twice(first, second) => [Some(first), Some(second)],
        };
        for passage in copies.into_iter().flatten() {
            let mut bytes = payload.to_vec();
            if let Some(damage) = passage.damage {
                self.network.damage(damage, &mut bytes);
            }
            self.schedule(passage.ends(now), Scheduled::Datagram(from, to, bytes));
        }
    }

    /// Returns the waker of the receiver.
    fn deliver(&mut self, now: Time, from: HostId, to: HostId, bytes: Vec<u8>) -> Option<Waker> {
        if self.refusing.contains(&to) {
            let passage = self.network.carry(now, to, from, REFUSAL_BYTES).first()?;
            self.schedule(passage.ends(now), Scheduled::Refusal { by: to, to: from });
            return None;
        }
        let inbox = self.sockets.get_mut(&to)?;
        if inbox.datagrams.len() < SOCKET_BUFFER_DATAGRAMS {
            inbox.datagrams.push_back((from, bytes));
        }
        inbox.waker.take()
    }

    /// Returns the waker of the refused datagram's sender.
    fn deliver_refusal(&mut self, by: HostId, to: HostId) -> Option<Waker> {
        let inbox = self.sockets.get_mut(&to)?;
        inbox.refusals.insert(by);
        inbox.waker.take()
    }
}

impl Platform {
    pub(super) fn new(network: Network) -> Arc<Self> {
        let state = State {
            network,
            trace: TraceHash::default(),
            agenda: BTreeMap::new(),
            scheduled: 0,
            sockets: BTreeMap::new(),
            refusing: BTreeSet::new(),
        };
        Arc::new(Self {
            now: AtomicU64::new(0),
            origin: Instant::now(),
            state: Mutex::new(state),
        })
    }

    pub(super) fn now(&self) -> Time {
        Time::from_nanos(self.now.load(Relaxed))
    }

    /// Advances to the next timer or datagram. If there is none until `until`, advances to that time
    /// and returns `false`.
    pub(super) fn advance(&self, until: Time) -> bool {
        let mut state = lock(&self.state);
        let next = state.agenda.first_entry().filter(|it| it.key().0 <= until);
        let Some(((at, _), what)) = next.map(|entry| entry.remove_entry()) else {
            self.now.fetch_max(until.as_nanos(), Relaxed);
            return false;
        };
        self.now.fetch_max(at.as_nanos(), Relaxed);
        let waker = match what {
            Scheduled::Timer(waker) => Some(waker),
            Scheduled::Datagram(from, to, bytes) => state.deliver(at, from, to, bytes),
            Scheduled::Refusal { by, to } => state.deliver_refusal(by, to),
        };
        waker.into_iter().for_each(Waker::wake);
        true
    }

    pub(super) fn sleep(self: &Arc<Self>, time: Duration) -> Sleep {
        Sleep {
            until: self.now() + time,
            platform: Arc::clone(self),
            entry: None,
        }
    }

    pub(super) fn bind(self: &Arc<Self>, host: HostId) -> Socket {
        lock(&self.state).sockets.insert(host, Inbox::default());
        Socket(Arc::clone(self), host)
    }
}

/// The timer of an event loop.
pub(super) struct Sleep {
    platform: Arc<Platform>,
    until: Time,
    entry: Option<(Time, u64)>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        if this.platform.now() >= this.until {
            return Poll::Ready(());
        }
        let timer = Scheduled::Timer(cx.waker().clone());
        let schedule = || lock(&this.platform.state).schedule(this.until, timer);
        this.entry.get_or_insert_with(schedule);
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(entry) = self.entry {
            lock(&self.platform.state).agenda.remove(&entry);
        }
    }
}

pub(super) struct Socket(Arc<Platform>, HostId);

impl Transport for Socket {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.1.address(0))
    }

    fn poll_send(&mut self, _: &mut Context<'_>, batch: &Datagrams) -> Poll<io::Result<usize>> {
        let mut state = lock(&self.0.state);
        for (to, payload) in batch.iter() {
            state.send(self.0.now(), self.1, to, payload);
        }
        Poll::Ready(Ok(batch.len()))
    }

    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        batch: &mut Datagrams,
    ) -> Poll<io::Result<()>> {
        let mut state = lock(&self.0.state);
        let inbox = state.sockets.entry(self.1).or_default();
        let Some((from, bytes)) = inbox.datagrams.pop_front() else {
            inbox.waker = Some(cx.waker().clone());
            return Poll::Pending;
        };
        batch.push(from.address(0), &bytes);
        Poll::Ready(Ok(()))
    }

    fn poll_refusal(&mut self) -> Option<SocketAddr> {
        let mut state = lock(&self.0.state);
        let by = state.sockets.get_mut(&self.1)?.refusals.pop_first()?;
        Some(by.address(0))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        lock(&self.0.state).sockets.remove(&self.1);
    }
}

/// The clocks of a host, which outlast its processes.
#[derive(Clone, Debug)]
pub(super) struct HostClock {
    pub(super) platform: Arc<Platform>,
    pub(super) ahead_ms: Arc<AtomicI64>,
}

impl Clock for HostClock {
    fn now(&self) -> Instant {
        self.platform.origin + self.platform.now().since(Time::START)
    }

    fn wall(&self) -> SystemTime {
        let ahead_ms = self.ahead_ms.load(Relaxed);
        let wall = WallClock { ahead_ms }.read(self.platform.now());
        SystemTime::UNIX_EPOCH + Duration::from_millis(wall.as_millis())
    }
}

/// One process's access to its host's disk.
#[derive(Clone, Debug)]
pub(super) struct Store {
    pub(super) disk: Arc<Mutex<Disk>>,
    pub(super) mode: DiskMode,
    /// Set by a crash that may lose writes, so that dropping the node saves nothing.
    pub(super) has_crashed: Arc<AtomicBool>,
}

impl Store {
    pub(super) fn new(mode: DiskMode) -> Self {
        let durability = match mode {
            DiskMode::Continuous(durability) => durability,
            DiskMode::OnFlush => Durability::Synced,
        };
        Self {
            disk: Arc::new(Mutex::new(Disk::new(durability))),
            mode,
            has_crashed: Arc::default(),
        }
    }

    fn write(&self, change: impl FnOnce(&mut Disk)) {
        if !self.has_crashed.load(Relaxed) {
            change(&mut lock(&self.disk));
        }
    }
}

impl Storage for Store {
    fn take_records(&mut self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let disk = lock(&self.disk);
        (disk
            .records()
            .map(|(key, value)| (key.into(), value.into())))
        .collect()
    }

    fn follow(&self, node: &mut Node) -> Option<Duration> {
        if self.mode != DiskMode::OnFlush {
            self.write(|disk| disk.persist(node));
        }
        None
    }

    fn catch_up(&self, node: &mut Node) -> u64 {
        self.write(|disk| disk.persist(node));
        self.write(Disk::sync);
        0
    }

    fn wait(&self, _: u64, _: Duration) -> Option<()> {
        Some(())
    }

    fn poll_stored(&self, _: &Context<'_>, _: u64) -> Poll<Option<()>> {
        Poll::Ready(Some(()))
    }

    fn failure(&self) -> Option<String> {
        None
    }

    fn close(&self) -> Result<(), CloseError> {
        Ok(())
    }
}

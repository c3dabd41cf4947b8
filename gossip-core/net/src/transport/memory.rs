//! A network in memory, for tests.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use super::datagrams::Datagrams;
use super::interface::Transport;

const MAX_ENDPOINT_DATAGRAMS: usize = 4096;
const MAX_ENDPOINT_BYTES: usize = 4 << 20;
const EPHEMERAL_PORTS: RangeInclusive<u16> = 49_152..=65_535;

/// A network in memory, on which tests run real nodes without sockets. Clones share the network.
///
/// Delivery is immediate and in order. An endpoint queues at most 4,096 datagrams or 4 MiB, and
/// drops the rest. The nodes still use the system's clock.
#[derive(Clone, Debug, Default)]
pub struct MemoryNetwork(Arc<Mutex<Links>>);

#[derive(Debug)]
struct Links {
    endpoints: BTreeMap<SocketAddr, Endpoint>,
    /// The pairs of source and destination between which nothing is delivered.
    blocked: BTreeSet<(SocketAddr, SocketAddr)>,
    loss: f64,
    random: ChaCha8Rng,
    dropped: u64,
    delivered: u64,
    delivered_bytes: u64,
}

#[derive(Debug, Default)]
struct Endpoint {
    queue: VecDeque<(SocketAddr, Vec<u8>)>,
    bytes: usize,
    waker: Option<Waker>,
}

impl MemoryNetwork {
    /// A network without endpoints, loss or partitions.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates the endpoint with this address, which is free again when the endpoint is dropped.
    /// With port 0 the network chooses a free port.
    ///
    /// # Errors
    /// `AddrInUse` if the address is taken, and `InvalidInput` for `0.0.0.0` and `[::]`.
    pub fn bind(&self, address: SocketAddr) -> io::Result<MemoryTransport> {
        let address = canonical(address);
        if address.ip().is_unspecified() {
            let message = "an in-memory endpoint needs a specific address, such as 10.0.0.1";
            return Err(io::Error::new(ErrorKind::InvalidInput, message));
        }
        let ports = match address.port() {
            0 => EPHEMERAL_PORTS,
            port => port..=port,
        };
        let mut links = self.lock();
        let address = ports
            .map(|port| SocketAddr::new(address.ip(), port))
            .find(|address| !links.endpoints.contains_key(address))
            .ok_or(ErrorKind::AddrInUse)?;
        links.endpoints.insert(address, Endpoint::default());
        let network = self.clone();
        Ok(MemoryTransport { network, address })
    }

    /// Sets the probability that a datagram is lost, from 0 (none) to 1 (all).
    pub fn set_loss(&self, probability: f64) {
        self.lock().loss = probability;
    }

    /// Drops all traffic between the two groups, in addition to earlier partitions.
    pub fn partition(&self, one: &[SocketAddr], other: &[SocketAddr]) {
        for (&a, &b) in one.iter().flat_map(|a| other.iter().map(move |b| (a, b))) {
            self.block(a, b);
            self.block(b, a);
        }
    }

    /// Drops the traffic in one direction.
    pub fn block(&self, from: SocketAddr, to: SocketAddr) {
        self.lock().blocked.insert((canonical(from), canonical(to)));
    }

    /// Restores one direction after a [`block`](Self::block) or a [`partition`](Self::partition).
    pub fn unblock(&self, from: SocketAddr, to: SocketAddr) {
        self.lock()
            .blocked
            .remove(&(canonical(from), canonical(to)));
    }

    /// Undoes every [`partition`](Self::partition) and [`block`](Self::block). The loss stays.
    pub fn heal(&self) {
        self.lock().blocked.clear();
    }

    /// The number of datagrams that were not delivered, for any reason.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.lock().dropped
    }

    /// The number of datagrams that have reached an endpoint's queue.
    #[must_use]
    pub fn delivered(&self) -> u64 {
        self.lock().delivered
    }

    /// The payload bytes of the [`delivered`](Self::delivered) datagrams.
    #[must_use]
    pub fn delivered_bytes(&self) -> u64 {
        self.lock().delivered_bytes
    }

    fn lock(&self) -> MutexGuard<'_, Links> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Default for Links {
    fn default() -> Self {
        Self {
            endpoints: BTreeMap::new(),
            blocked: BTreeSet::new(),
            loss: 0.0,
            random: ChaCha8Rng::seed_from_u64(0),
            dropped: 0,
            delivered: 0,
            delivered_bytes: 0,
        }
    }
}

impl Links {
    /// Queues a datagram. Returns the endpoint that has received it.
    fn deliver(
        &mut self,
        from: SocketAddr,
        to: SocketAddr,
        payload: &[u8],
    ) -> Option<&mut Endpoint> {
        let draw = f64::from(self.random.next_u32()) / (f64::from(u32::MAX) + 1.0);
        if draw < self.loss || self.blocked.contains(&(from, to)) {
            return None;
        }
        let endpoint = self.endpoints.get_mut(&to)?;
        let bytes = endpoint.bytes.saturating_add(payload.len());
        if endpoint.queue.len() >= MAX_ENDPOINT_DATAGRAMS || bytes > MAX_ENDPOINT_BYTES {
            return None;
        }
        endpoint.bytes = bytes;
        endpoint.queue.push_back((from, payload.to_vec()));
        let len = u64::try_from(payload.len()).unwrap_or(u64::MAX);
        self.delivered = self.delivered.saturating_add(1);
        self.delivered_bytes = self.delivered_bytes.saturating_add(len);
        Some(endpoint)
    }
}

/// An endpoint of a [`MemoryNetwork`].
#[derive(Debug)]
pub struct MemoryTransport {
    network: MemoryNetwork,
    address: SocketAddr,
}

// Wakers run foreign code, so they are cloned, woken and dropped only outside the lock.
impl Transport for MemoryTransport {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }

    fn poll_send(&mut self, _: &mut Context<'_>, datagrams: &Datagrams) -> Poll<io::Result<usize>> {
        let mut wakers = Vec::new();
        let mut links = self.network.lock();
        for (to, payload) in datagrams.iter() {
            match links.deliver(self.address, canonical(to), payload) {
                Some(endpoint) => wakers.extend(endpoint.waker.take()),
                None => links.dropped = links.dropped.saturating_add(1),
            }
        }
        drop(links);
        wakers.into_iter().for_each(Waker::wake);
        Poll::Ready(Ok(datagrams.len()))
    }

    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        datagrams: &mut Datagrams,
    ) -> Poll<io::Result<()>> {
        let mut waker = Some(cx.waker().clone());
        let mut links = self.network.lock();
        let endpoint = links.endpoints.entry(self.address).or_default();
        if endpoint.queue.is_empty() {
            std::mem::swap(&mut endpoint.waker, &mut waker);
            return Poll::Pending;
        }
        while !datagrams.is_full()
            && let Some((from, payload)) = endpoint.queue.pop_front()
        {
            endpoint.bytes = endpoint.bytes.saturating_sub(payload.len());
            datagrams.push(from, &payload);
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for MemoryTransport {
    fn drop(&mut self) {
        let endpoint = self.network.lock().endpoints.remove(&self.address);
        drop(endpoint);
    }
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(network: &MemoryNetwork) -> [MemoryTransport; 2] {
        [(); 2].map(|()| network.bind(([10, 0, 0, 1], 0).into()).unwrap())
    }

    /// Sends `count` datagrams of `size` bytes, and returns how many arrive.
    fn carry(
        from: &mut MemoryTransport,
        to: &mut MemoryTransport,
        count: u16,
        size: usize,
    ) -> usize {
        let (cx, mut batch) = (&mut Context::from_waker(Waker::noop()), Datagrams::new());
        (0..count).for_each(|_| batch.push(to.address, &std::vec![0; size]));
        assert!(from.poll_send(cx, &batch).is_ready());
        let mut arrived = 0;
        batch.clear();
        while to.poll_receive(cx, &mut batch).is_ready() {
            assert!(batch.iter().all(|(source, _)| source == from.address));
            arrived += batch.len();
            batch.clear();
        }
        arrived
    }

    #[test]
    fn a_queue_is_bounded_in_datagrams_and_in_bytes() {
        let network = MemoryNetwork::new();
        let [a, b] = &mut endpoints(&network);
        assert_eq!(carry(a, b, 5000, 1), 4096);
        assert_eq!(carry(a, b, 100, 64 << 10), 64);
        assert_eq!(network.dropped(), 904 + 36);
        assert_eq!(network.delivered(), 4096 + 64);
        assert_eq!(network.delivered_bytes(), 4096 + (4 << 20));
    }

    #[test]
    fn loss_and_partitions_drop_datagrams_until_they_are_undone() {
        let network = MemoryNetwork::new();
        let [a, b] = &mut endpoints(&network);
        network.block(a.address, b.address);
        assert_eq!((carry(a, b, 1, 1), carry(b, a, 1, 1)), (0, 1));
        network.partition(&[a.address], &[b.address]);
        assert_eq!((carry(a, b, 1, 1), carry(b, a, 1, 1)), (0, 0));
        network.unblock(a.address, b.address);
        assert_eq!((carry(a, b, 1, 1), carry(b, a, 1, 1)), (1, 0));
        network.heal();
        for (loss, expected) in [(1.0, 0..=0), (0.3, 650..=750), (0.0, 1000..=1000)] {
            network.set_loss(loss);
            assert!(expected.contains(&carry(a, b, 1000, 1)), "{loss}");
        }
    }

    #[test]
    fn an_address_is_taken_until_its_endpoint_is_dropped() {
        let network = MemoryNetwork::new();
        let [a, _b] = endpoints(&network);
        let address = a.address;
        let refusal = |address| network.bind(address).unwrap_err().kind();
        assert_eq!(refusal(address), ErrorKind::AddrInUse);
        assert_eq!(refusal(([0; 4], 1).into()), ErrorKind::InvalidInput);
        drop(a);
        assert!(network.bind(address).is_ok());
    }
}

//! The adapter for chitchat, with a gossip interval of one second and its other defaults.
//!
//! chitchat runs as a tokio task that reads its own clock and socket. So each node has its own
//! runtime with a paused clock: [`Peer`] advances it, and the task runs until it blocks again. The
//! runtime's CPU time and memory count as the node's. chitchat takes its random numbers from the
//! OS, so runs are not reproducible.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Poll, Waker};
use std::time::Duration;

use async_trait::async_trait;
use chitchat::transport::{ChannelTransport, RecvOutcome, SendOutcome, Socket, Transport};
use chitchat::{
    ChitchatConfig, ChitchatEnvelope, ChitchatHandle, ChitchatId, FailureDetectorConfig,
    ProtocolVersion, spawn_chitchat,
};
use tokio::runtime::{Builder, Runtime};

use crate::peer::{Peer, Transmit, number, seeds};

const INTERVAL: Duration = Duration::from_secs(1);

/// A chitchat node.
pub struct Chitchat {
    runtime: Runtime,
    handle: ChitchatHandle,
    wire: Wire,
    /// The time to which the runtime's clock has been advanced.
    now: Duration,
    /// The start of the next gossip round. The first starts immediately.
    round: Duration,
}

/// The datagram queues between a node and the network.
#[derive(Default)]
struct Queues {
    arrived: VecDeque<RecvOutcome>,
    sent: VecDeque<Transmit<RecvOutcome>>,
    /// The task, while it waits for a datagram.
    waiting: Option<Waker>,
}

#[derive(Clone, Default)]
struct Wire(Arc<Mutex<Queues>>);

impl Wire {
    fn lock(&self) -> MutexGuard<'_, Queues> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

#[async_trait]
impl Transport for Wire {
    async fn open(&self, own: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let mirror = ChannelTransport::default().open(own).await?;
        let wire = self.clone();
        Ok(Box::new(Port { own, wire, mirror }))
    }
}

/// The socket of a node.
struct Port {
    own: SocketAddr,
    wire: Wire,
    /// A loopback socket that returns each sent message in its received form, with its encoded
    /// length. chitchat encodes datagrams only inside its own transports.
    mirror: Box<dyn Socket>,
}

#[async_trait]
impl Socket for Port {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        Ok(self.own)
    }

    async fn send(
        &mut self,
        to: SocketAddr,
        envelope: ChitchatEnvelope,
    ) -> anyhow::Result<SendOutcome> {
        let outcome = self.mirror.send(self.own, envelope).await?;
        let datagram = self.mirror.recv().await?;
        let length = outcome.num_bytes_sent;
        self.wire.lock().sent.push_back(Transmit {
            to,
            length,
            datagram,
        });
        Ok(outcome)
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        let arrived = poll_fn(|context| {
            let mut queues = self.wire.lock();
            if let Some(arrived) = queues.arrived.pop_front() {
                return Poll::Ready(arrived);
            }
            queues.waiting = Some(context.waker().clone());
            Poll::Pending
        });
        Ok(arrived.await)
    }
}

fn id(address: SocketAddr) -> ChitchatId {
    ChitchatId::new(format!("node-{}", number(address)), 0, address)
}

impl Chitchat {
    /// Advances the clock, and runs the task until it waits for a datagram again.
    fn run(&mut self, now: Duration) {
        if now >= self.round {
            // The runtime's timer wakes the task.
            self.wire.lock().waiting = None;
            self.round += INTERVAL;
        }
        let by = now - self.now;
        self.now = now;
        self.runtime.block_on(async {
            if !by.is_zero() {
                tokio::time::advance(by).await;
            }
            while self.wire.lock().waiting.is_none() {
                tokio::task::yield_now().await;
            }
        });
    }
}

impl Peer for Chitchat {
    const LIBRARY: &str = "chitchat";
    const SETUP: &str = "chitchat 0.13: a round every second, its defaults, and the latest protocol version (V1). A write \
                         is a key of the node. Its processor time and memory include a runtime of tokio for each node.";
    type Datagram = RecvOutcome;

    fn start(now: Duration, own: SocketAddr, _: [u8; 32], _: usize) -> Self {
        let config = ChitchatConfig {
            chitchat_id: id(own),
            cluster_id: "default".into(),
            gossip_interval: INTERVAL,
            listen_addr: own,
            seed_nodes: seeds(own).map(|seed| seed.to_string()).collect(),
            failure_detector_config: FailureDetectorConfig::default(),
            marked_for_deletion_grace_period: Duration::from_mins(15),
            catchup_callback: None,
            extra_liveness_predicate: None,
            // The latest version, which new clusters can use: its datagrams are a tenth as long.
            protocol_version: ProtocolVersion::V1,
        };
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build();
        let runtime =
            runtime.expect("a runtime without sockets needs nothing of the operating system");
        let wire = Wire::default();
        let handle = runtime.block_on(spawn_chitchat(config, Vec::new(), &wire));
        let handle = handle.expect("the settings are the recommended ones");
        let mut peer = Self {
            runtime,
            handle,
            wire,
            now,
            round: now,
        };
        peer.run(now);
        peer
    }

    fn handle_datagram(&mut self, now: Duration, _: SocketAddr, datagram: RecvOutcome) {
        let mut queues = self.wire.lock();
        queues.arrived.push_back(datagram);
        if let Some(waiting) = queues.waiting.take() {
            waiting.wake();
        }
        drop(queues);
        self.run(now);
    }

    fn handle_timeout(&mut self, now: Duration) {
        self.run(now);
    }

    fn poll_timeout(&self) -> Option<Duration> {
        Some(self.round)
    }

    fn poll_transmit(&mut self, _: Duration) -> Option<Transmit<RecvOutcome>> {
        self.wire.lock().sent.pop_front()
    }

    fn live(&self) -> Vec<SocketAddr> {
        let chitchat = self.handle.chitchat();
        let chitchat = chitchat
            .try_lock()
            .expect("the task waits without the lock");
        chitchat
            .live_nodes()
            .map(|id| id.gossip_advertise_addr)
            .collect()
    }

    fn write(&mut self, _: Duration, value: &str) {
        let chitchat = self.handle.chitchat();
        let mut chitchat = chitchat
            .try_lock()
            .expect("the task waits without the lock");
        chitchat.self_node_state().set("value", value);
    }

    fn read(&self, writer: SocketAddr) -> Option<String> {
        let chitchat = self.handle.chitchat();
        let chitchat = chitchat
            .try_lock()
            .expect("the task waits without the lock");
        Some(chitchat.node_state(&id(writer))?.get("value")?.to_owned())
    }
}

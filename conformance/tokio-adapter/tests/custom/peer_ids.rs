//! Peers that have no IP address. The transport maps their ids to synthetic socket addresses.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_lite::StreamExt;
use gossip_net::tokio::TokioClock;
use gossip_net::transport::{Datagrams, Transport};
use gossip_net::{Builder, Config, Handle};
use gossip_tokio_example::spawn_with;
use tokio::sync::mpsc;

/// An address on the application's own network, such as a radio's serial number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PeerId(u64);

/// The private IPv6 network `fd00::/64`. No packet is ever sent to it.
const PREFIX: u128 = 0xfd00 << 112;

impl PeerId {
    fn to_address(self) -> SocketAddr {
        (Ipv6Addr::from(PREFIX | u128::from(self.0)), 1).into()
    }

    fn from_address(address: SocketAddr) -> Option<Self> {
        let IpAddr::V6(ip) = address.ip() else {
            return None;
        };
        u64::try_from(ip.to_bits() ^ PREFIX).ok().map(Self)
    }
}

/// A payload and its sender.
type Frame = (PeerId, Vec<u8>);

/// Stands in for the application's network.
type Bus = Arc<Mutex<BTreeMap<PeerId, mpsc::Sender<Frame>>>>;

struct Radio {
    id: PeerId,
    bus: Bus,
    inbox: mpsc::Receiver<Frame>,
}

impl Transport for Radio {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.id.to_address())
    }

    fn poll_send(&mut self, _: &mut Context<'_>, batch: &Datagrams) -> Poll<io::Result<usize>> {
        let bus = self.bus.lock().unwrap();
        for (to, payload) in batch.iter() {
            if let Some(peer) = PeerId::from_address(to).and_then(|id| bus.get(&id)) {
                // A slow peer loses the datagram, and does not delay the others.
                let _ = peer.try_send((self.id, payload.to_vec()));
            }
        }
        Poll::Ready(Ok(batch.len()))
    }

    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        batch: &mut Datagrams,
    ) -> Poll<io::Result<()>> {
        let frame = ready!(self.inbox.poll_recv(cx));
        let (from, payload) = frame.ok_or(io::ErrorKind::NotConnected)?;
        batch.push(from.to_address(), &payload);
        Poll::Ready(Ok(()))
    }
}

fn start(bus: &Bus, id: PeerId, seed: PeerId) -> Handle {
    let (sender, inbox) = mpsc::channel(256);
    bus.lock().unwrap().insert(id, sender);
    let mut config = Config::new(format!("radio-{}", id.0), id.to_address());
    config.node.seeds = vec![seed.to_address()];
    let bus = Arc::clone(bus);
    let builder = Builder::new(config).transport(Radio { id, bus, inbox });
    let clock = TokioClock::current();
    spawn_with(builder.clock(clock)).unwrap().0
}

#[tokio::test(start_paused = true)]
async fn peers_without_ip_addresses_reach_members_that_they_have_only_heard_of() {
    let (bus, ids) = (Bus::default(), [0, 7, u64::MAX].map(PeerId));
    let [_seed, b, c] = ids.map(|id| start(&bus, id, ids[0]));
    let timeout = Duration::from_secs(30);

    let mut members = b.watch_members();
    let all = members.find(|members| members.len() == ids.len());
    let all = b.timeout(timeout, all).await.flatten().unwrap();
    let mut found: Vec<_> = (all.iter().map(|it| PeerId::from_address(it.address))).collect();
    found.sort();
    assert_eq!(found, ids.map(Some));

    let mut messages = c.messages("greeting").unwrap();
    let sent = b.send_acked(c.id(), "greeting", "hello", timeout);
    sent.await.unwrap();
    assert_eq!(messages.next().await.unwrap().from, b.id());
}

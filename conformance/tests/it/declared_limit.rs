//! A custom transport that declares its largest datagram.

use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use gossip_net::transport::{Datagrams, MemoryNetwork, MemoryTransport, Transport};
use gossip_net::{Builder, Config};

/// Panics on a datagram above its limit.
struct Limited(MemoryTransport, usize);

impl Transport for Limited {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    fn poll_send(&mut self, cx: &mut Context<'_>, batch: &Datagrams) -> Poll<io::Result<usize>> {
        for (_, payload) in batch.iter() {
            assert!(payload.len() <= self.1, "{} bytes", payload.len());
        }
        self.0.poll_send(cx, batch)
    }

    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        batch: &mut Datagrams,
    ) -> Poll<io::Result<()>> {
        self.0.poll_receive(cx, batch)
    }

    fn max_datagram(&self) -> Option<usize> {
        Some(self.1)
    }
}

fn builder(network: &MemoryNetwork, number: u8, limit: usize) -> Builder {
    let address = SocketAddr::from(([10, 0, 0, number], 7946));
    let mut config = Config::new(format!("n{number}"), address);
    config.node = gossip_core::Config::local();
    config.seeds = vec!["10.0.0.1:7946".to_owned()];
    Builder::new(config).transport(Limited(network.bind(address).unwrap(), limit))
}

#[test]
fn no_datagram_exceeds_the_declared_limit() {
    for limit in [512, 1162, usize::MAX] {
        let network = MemoryNetwork::new();
        let [(a, _, mut one), (b, _, mut other)] =
            [1, 2].map(|number| builder(&network, number, limit).start().unwrap());
        let keys = Vec::from_iter((0..20).map(|number| format!("k{number}")));
        for key in &keys {
            a.map().put(key, vec![7; 1000]).unwrap();
        }
        let deadline = Instant::now() + Duration::from_mins(1);
        while !keys.iter().all(|key| b.map().get(key).is_some()) {
            assert!(Instant::now() < deadline, "no transfer at {limit} bytes");
            for event_loop in [&mut one, &mut other] {
                let _ = event_loop
                    .turn(&mut Context::from_waker(Waker::noop()))
                    .unwrap();
            }
        }
        assert_eq!(a.read(gossip_net::Node::max_datagram), limit.min(1400));
    }
}

#[test]
fn a_limit_below_the_minimum_is_refused() {
    let error = builder(&MemoryNetwork::new(), 1, 511).start().unwrap_err();
    assert!(error.to_string().contains("needs 512"), "{error}");
}

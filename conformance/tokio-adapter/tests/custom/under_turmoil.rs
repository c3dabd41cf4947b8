//! A cluster with handles under turmoil, in virtual time.

use std::cell::RefCell;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime};

use futures_lite::{StreamExt, stream};
use gossip_net::tokio::TokioClock;
use gossip_net::transport::{Datagrams, Transport};
use gossip_net::{Builder, Config, Event, Events, Handle};
use turmoil::net::UdpSocket;

const PORT: u16 = 7946;
const HOSTS: [&str; 3] = ["a", "b", "c"];

/// A socket of turmoil as a transport.
struct Simulated {
    local: SocketAddr,
    socket: Arc<UdpSocket>,
    /// Turmoil has no `poll_recv_from`, so this keeps the pending future.
    received: stream::Boxed<io::Result<(SocketAddr, Vec<u8>)>>,
}

impl Simulated {
    async fn bind(local: SocketAddr) -> io::Result<Self> {
        let socket = Arc::new(UdpSocket::bind((Ipv4Addr::UNSPECIFIED, local.port())).await?);
        let received = stream::unfold(Arc::clone(&socket), |socket| async {
            let mut buffer = vec![0; 65_536];
            let datagram = socket.recv_from(&mut buffer).await.map(|(length, from)| {
                buffer.truncate(length);
                (from, buffer)
            });
            Some((datagram, socket))
        });
        Ok(Self {
            local,
            socket,
            received: received.boxed(),
        })
    }
}

impl Transport for Simulated {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.local)
    }

    fn poll_send(&mut self, _: &mut Context<'_>, batch: &Datagrams) -> Poll<io::Result<usize>> {
        let (to, payload) = batch.get(0).expect("a batch is never empty");
        Poll::Ready(self.socket.try_send_to(payload, to).map(|_| 1))
    }

    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        batch: &mut Datagrams,
    ) -> Poll<io::Result<()>> {
        let (from, payload) = ready!(self.received.poll_next(cx)).expect("it never ends")?;
        batch.push(from, &payload);
        Poll::Ready(Ok(()))
    }
}

/// Starts the node of the current host.
async fn start(name: &str, seed: u64) -> turmoil::Result<(Handle, Events)> {
    let address = SocketAddr::new(turmoil::lookup(name), PORT);
    let mut config = Config::new(name, address);
    config.node.seeds = vec![(turmoil::lookup("a"), PORT).into()];
    let now = turmoil::since_epoch().unwrap();
    let (node, events, event_loop) = Builder::new(config)
        .transport(Simulated::bind(address).await?)
        .clock(TokioClock::starting_at(SystemTime::UNIX_EPOCH + now))
        .random(random_bytes(seed, name, now))
        .start()?;
    tokio::spawn(event_loop.run(tokio::time::sleep));
    Ok((node, events))
}

/// Bytes that differ for every seed, host and start. The name has at most 8 bytes.
fn random_bytes(seed: u64, name: &str, now: Duration) -> [u8; 32] {
    let mut bytes = [&seed.to_le_bytes()[..], &now.as_nanos().to_le_bytes()].concat();
    bytes.extend(name.bytes());
    bytes.resize(32, 0);
    bytes.try_into().unwrap()
}

/// Each event of a run, with its time and its host.
type Trace = Vec<(Duration, &'static str, Event)>;

const PARTITION: Duration = Duration::from_secs(10);
const WRITE: Duration = Duration::from_secs(15);
const HEAL: Duration = Duration::from_secs(40);
const END: Duration = Duration::from_secs(70);

/// Cuts `c` off, lets every host write its own key, and heals the partition.
fn run(seed: u64) -> Trace {
    let mut sim = turmoil::Builder::new()
        .rng_seed(seed)
        .epoch(SystemTime::UNIX_EPOCH + Duration::from_hours(500000))
        .tick_duration(Duration::from_millis(100))
        .simulation_duration(2 * END)
        .build();
    let trace = Rc::new(RefCell::new(Trace::new()));
    for name in HOSTS {
        let trace = Rc::clone(&trace);
        sim.host(name, move || {
            let trace = Rc::clone(&trace);
            async move {
                let (node, mut events) = start(name, seed).await?;
                tokio::spawn(async move {
                    node.sleep(WRITE).await.unwrap();
                    node.map().put(name, "written").unwrap();
                });
                while let Some(event) = events.next().await {
                    trace.borrow_mut().push((turmoil::elapsed(), name, event));
                }
                Err("the node has stopped".into())
            }
        });
    }
    sim.client("faults", async {
        tokio::time::sleep(PARTITION).await;
        turmoil::partition("a", "c");
        turmoil::partition("b", "c");
        tokio::time::sleep(HEAL - PARTITION).await;
        turmoil::repair("a", "c");
        turmoil::repair("b", "c");
        tokio::time::sleep(END - HEAL).await;
        Ok(())
    });
    sim.run().unwrap();
    trace.take()
}

#[test]
fn a_partition_is_detected_and_writes_cross_it_once_it_has_healed() {
    let trace = run(1);
    let first = |host, is_wanted: &dyn Fn(&Event) -> bool| {
        let mut events = trace.iter();
        let found = events.find(|(_, at, event)| *at == host && is_wanted(event));
        found.unwrap_or_else(|| panic!("{host}: {trace:#?}")).0
    };
    let down = first("a", &|event| matches!(event, Event::MemberDown { .. }));
    assert!((PARTITION..HEAL).contains(&down), "{down:?}");
    for (reader, writer, period) in [
        ("b", "a", WRITE..HEAL),
        ("c", "a", HEAL..END),
        ("a", "c", HEAL..END),
    ] {
        let is_write = |event: &Event| matches!(event, Event::MapChanged { key, .. } if key.as_str() == writer);
        let read = first(reader, &is_write);
        assert!(period.contains(&read), "{writer} to {reader} at {read:?}");
    }
}

#[test]
fn a_run_repeats_exactly_from_its_seed() {
    let trace = run(2);
    assert_eq!(trace, run(2));
    assert_ne!(trace, run(3));
}

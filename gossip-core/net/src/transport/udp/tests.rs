//! The UDP transport on loopback, with and without offload.

#[cfg(target_os = "linux")]
mod refusals;

use std::io::ErrorKind;
use std::net::{TcpListener, TcpStream};
use std::task::Waker;
use std::time::{Duration, Instant};

use super::*;
use crate::reactor::{Listener, Stream};
use crate::transport::TransportStats;

/// A reactor whose sockets are polled in a loop.
#[derive(Debug)]
struct Polling;

impl Reactor for Polling {
    fn udp(&self, socket: UdpSocket) -> io::Result<Box<dyn DatagramSocket>> {
        Ok(Box::new(Polled(socket)))
    }
    fn listener(&self, _: TcpListener) -> io::Result<Box<dyn Listener>> {
        Err(ErrorKind::Unsupported.into())
    }
    fn stream(&self, _: TcpStream) -> io::Result<Box<dyn Stream>> {
        Err(ErrorKind::Unsupported.into())
    }
}

#[derive(Debug)]
struct Polled(UdpSocket);

fn to_poll<T>(result: io::Result<T>) -> Poll<io::Result<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
        result => Poll::Ready(result),
    }
}

impl DatagramSocket for Polled {
    fn poll_io(
        &mut self,
        _: &mut Context<'_>,
        _: Direction,
        operation: &mut dyn FnMut(SockRef<'_>) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        to_poll(operation((&self.0).into()))
    }
    fn poll_recv_from(
        &mut self,
        _: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        to_poll(self.0.recv_from(buffer))
    }
    fn socket(&self) -> SockRef<'_> {
        (&self.0).into()
    }
}

fn open(address: &str, change: impl FnOnce(&mut Config)) -> io::Result<Udp> {
    let mut config = Config::new("a", address.parse().unwrap());
    change(&mut config);
    Udp::new(
        crate::transport::socket::bind(config.bind)?,
        &config,
        &Polling,
    )
}

fn loopback(has_offload: bool) -> Udp {
    open("127.0.0.1:0", |config| config.udp_offload = has_offload).unwrap()
}

fn stats(udp: &Udp) -> TransportStats {
    let mut stats = TransportStats::default();
    udp.monitor.report(&mut stats);
    stats
}

fn payloads(sizes: impl IntoIterator<Item = usize>) -> Vec<Vec<u8>> {
    let numbered = sizes.into_iter().zip((0..=u8::MAX).cycle());
    numbered.map(|(size, byte)| vec![byte; size]).collect()
}

/// Sends the payloads, and returns the number of calls that this took.
fn send(udp: &mut Udp, to: SocketAddr, payloads: &[Vec<u8>]) -> usize {
    let (mut batch, mut calls) = (Datagrams::new(), 0);
    payloads.iter().for_each(|payload| batch.push(to, payload));
    while !batch.is_empty() {
        if let Poll::Ready(sent) = udp.poll_send(&mut Context::from_waker(Waker::noop()), &batch) {
            batch.advance(sent.unwrap());
            calls += 1;
        }
    }
    calls
}

/// Receives until the datagrams that have arrived or been dropped number `count`.
fn receive(udp: &mut Udp, count: usize) -> Vec<Vec<u8>> {
    let (mut batch, deadline) = (Datagrams::new(), Instant::now() + Duration::from_secs(30));
    while batch.len() + usize::try_from(stats(udp).kernel_drops.unwrap_or(0)).unwrap() < count {
        assert!(Instant::now() < deadline, "{} of {count}", batch.len());
        let cx = &mut Context::from_waker(Waker::noop());
        while let Poll::Ready(result) = udp.poll_receive(cx, &mut batch) {
            result.unwrap();
        }
    }
    batch.iter().map(|(_, payload)| payload.to_vec()).collect()
}

#[test]
fn datagrams_keep_their_boundaries_and_order_with_and_without_offload() {
    let sent = payloads([vec![900; 30], vec![5, 0, 0, 7, 9000, 1], vec![1400; 10]].concat());
    for (sender, receiver) in [(true, true), (true, false), (false, true), (false, false)] {
        let (mut a, mut b) = (loopback(sender), loopback(receiver));
        let calls = send(&mut a, b.local, &sent);
        assert!(receive(&mut b, sent.len()) == sent, "{sender} {receiver}");
        assert_eq!(
            calls,
            if stats(&a).send_offload {
                6
            } else {
                sent.len()
            }
        );
        assert!(sender || !stats(&a).send_offload);
        assert!(receiver || !stats(&b).receive_offload);
    }
}

#[test]
#[cfg_attr(windows, ignore = "Windows accepts this many segments")]
fn a_refused_segmented_send_loses_nothing_and_offload_resumes() {
    let (mut a, mut b) = (loopback(true), loopback(true));
    let is_supported = stats(&a).send_offload;
    // Linux accepts at most 128 segments.
    a.sender
        .set_max_segments(if is_supported { 150 } else { 1 });
    let sent = payloads([10; 150]);
    assert_eq!(send(&mut a, b.local, &sent), sent.len());
    assert_eq!(receive(&mut b, sent.len()), sent);
    assert!(!stats(&a).send_offload);
    for _ in 0..100 {
        send(&mut a, b.local, &sent[..10]);
        assert_eq!(receive(&mut b, 10), sent[..10]);
    }
    assert_eq!(stats(&a).send_offload, is_supported);
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "requires ipv6"]
fn a_datagram_above_the_mtu_is_fragmented_only_within_max_datagram() {
    // With IPv6 headers, this exceeds the loopback interface's MTU of 65,536.
    let sent = payloads([65_500]);
    let mut udp = open("[::1]:0", |config| config.node.max_datagram = 65_500).unwrap();
    let to = udp.local;
    send(&mut udp, to, &payloads([65_501]));
    send(&mut udp, to, &sent);
    assert!(receive(&mut udp, 1) == sent);
}

#[test]
#[ignore = "requires ipv6"]
fn a_dual_stack_socket_sends_segments_to_ipv4() {
    let mut a = open("[::ffff:127.0.0.1]:0", |_| {}).unwrap();
    let (mut b, sent) = (loopback(true), payloads([500; 20]));
    let was_offloading = stats(&a).send_offload;
    let to = crate::AddressMap::new(a.local).outgoing(b.local);
    send(&mut a, to, &sent);
    assert_eq!(receive(&mut b, sent.len()), sent);
    assert_eq!(stats(&a).send_offload, was_offloading);
}

#[test]
#[cfg(target_os = "linux")]
fn the_size_of_the_receive_buffer_and_its_overflow_are_reported() {
    let mut small = open("127.0.0.1:0", |config| config.receive_buffer = 8192).unwrap();
    let mut other = loopback(false);
    assert_eq!(stats(&small).receive_buffer, Some(2 * 8192));
    send(&mut other, small.local, &payloads([1000; 100]));
    let lost = 100 - u64::try_from(receive(&mut small, 100).len()).unwrap();
    assert!(lost > 50, "{lost}");
    assert_eq!(stats(&small).kernel_drops, Some(lost));
    assert_eq!(stats(&other).kernel_drops, Some(0));

    let huge = open("127.0.0.1:0", |config| config.receive_buffer = usize::MAX).unwrap();
    assert!(stats(&huge).receive_buffer >= stats(&other).receive_buffer);
}

/// Runs the current test again in a network namespace, on a link where no other host answers and
/// address resolution outlasts the test.
#[cfg(target_os = "linux")]
fn rerun_on_a_dead_link(marker: &str) {
    let script = "PATH=$PATH:/usr/sbin:/sbin
        ip link add eth0 type veth peer name eth1
        ip address add 10.0.0.1/24 dev eth0
        for link in lo eth0 eth1; do ip link set $link up; done
        echo 600000 > /proc/sys/net/ipv4/neigh/eth0/retrans_time_ms
        exec \"$0\" --include-ignored --exact \"$1\"";
    let output = std::process::Command::new("unshare")
        .args(["--map-root-user", "--net", "sh", "-ec", script])
        .arg(std::env::current_exe().unwrap())
        .arg(std::thread::current().name().unwrap())
        .env(marker, "1")
        .output()
        .unwrap();
    let [report, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(report.contains("ok. 1 passed"), "{report}{errors}");
}

/// Offers one datagram until the transport takes or refuses it.
#[cfg(target_os = "linux")]
fn is_sent(udp: &mut Udp, to: SocketAddr, size: usize) -> bool {
    let mut batch = Datagrams::new();
    batch.push(to, &vec![0; size]);
    loop {
        match udp.poll_send(&mut Context::from_waker(Waker::noop()), &batch) {
            Poll::Ready(result) => return result.is_ok(),
            Poll::Pending => {
                let deadline = udp.deadline().expect("the wait for the buffer is bounded");
                std::thread::sleep(deadline.saturating_duration_since(Instant::now()));
            }
        }
    }
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "requires namespaces"]
fn dead_hosts_on_the_link_do_not_block_datagrams_to_live_ones() {
    const MARKER: &str = "ON_A_DEAD_LINK";
    if std::env::var_os(MARKER).is_none() {
        return rerun_on_a_dead_link(MARKER);
    }
    let dead = |n: u8| SocketAddr::from(([10, 0, 0, 10 + n % 10], 7946));
    let mut udp = open("10.0.0.1:0", |_| {}).unwrap();
    let mut live = open("10.0.0.1:0", |_| {}).unwrap();
    // Linux's usual default, which its usual limit allows to double.
    udp.socket.socket().set_send_buffer_size(106_496).unwrap();
    let normal = udp.socket.socket().send_buffer_size().unwrap();
    assert!((0..200).any(|n| !is_sent(&mut udp, dead(n), 1200)));
    udp.stall.as_mut().unwrap().max_buffer_bytes = 2 * normal;
    let flood = |udp: &mut Udp| {
        for (n, size) in (0..=u8::MAX).flat_map(|n| [(n, 1200), (n, 40), (n, 40), (n, 40)]) {
            is_sent(udp, dead(n), size);
        }
    };

    flood(&mut udp);
    assert!(is_sent(&mut udp, live.local, 40));
    assert_eq!(receive(&mut live, 1), [vec![0; 40]]);

    // A host that responds gets datagrams of any size.
    assert!(is_sent(&mut live, udp.local, 40));
    receive(&mut udp, 1);
    flood(&mut udp);
    for size in [1200, 40].repeat(20) {
        assert!(is_sent(&mut udp, live.local, size));
        assert_eq!(receive(&mut live, 1), [vec![0; size]]);
    }
    assert_eq!(udp.socket.socket().send_buffer_size().unwrap(), normal);
    assert_eq!(udp.deadline(), None);
}

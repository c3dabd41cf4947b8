//! The error queue, and its side effects on other datagrams.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Wake;

use super::*;

const MARKER: &str = "ON_A_DEAD_LINK";

fn trusting(address: &str, has_offload: bool) -> Udp {
    let udp = open(address, |config| {
        config.node.trust_refusals = true;
        config.udp_offload = has_offload;
    });
    udp.unwrap()
}

/// A port that refuses datagrams, and that no other test can take while the socket is open.
fn closed(address: &str) -> (UdpSocket, SocketAddr) {
    let socket = UdpSocket::bind(address).unwrap();
    let local = socket.local_addr().unwrap();
    socket.connect(local).unwrap();
    (socket, local)
}

fn batch(to: SocketAddr, size: usize) -> Datagrams {
    let mut batch = Datagrams::new();
    batch.push(to, &vec![0; size]);
    batch
}

fn run(script: &str) {
    let mut sh = std::process::Command::new("sh");
    assert!(sh.args(["-ec", script]).status().unwrap().success());
}

fn assert_reported_without_side_effects(own: &str, peers: &str) {
    for has_offload in [true, false] {
        let (mut udp, mut live) = (trusting(own, has_offload), open(peers, |_| {}).unwrap());
        let (_reserved, dead) = closed(peers);
        let [dead, to] =
            [dead, live.local].map(|it| crate::AddressMap::new(udp.local).outgoing(it));
        let was_offloading = udp.has_segmentation_offload();
        for sent in [payloads([40]), payloads([900; 20]), payloads([8000])] {
            send(&mut udp, dead, &sent);
            send(&mut udp, to, &sent);
            assert!(receive(&mut live, sent.len()) == sent);
            assert_eq!([udp.poll_refusal(), udp.poll_refusal()], [Some(dead), None]);
            assert_eq!(udp.has_segmentation_offload(), was_offloading);
        }
        send(&mut udp, dead, &payloads([40]));
        let back = SocketAddr::new(live.local.ip(), udp.local.port());
        send(&mut live, back, &payloads([40]));
        receive(&mut udp, 1);
        assert_eq!(udp.poll_refusal(), Some(dead));
    }
}

#[test]
fn a_refusal_is_reported_and_fails_no_other_call() {
    assert_reported_without_side_effects("127.0.0.1:0", "127.0.0.1:0");
}

#[test]
#[ignore = "requires ipv6"]
fn ipv6_and_dual_stack_sockets_report_refusals() {
    assert_reported_without_side_effects("[::1]:0", "[::1]:0");
    assert_reported_without_side_effects("[::ffff:127.0.0.1]:0", "127.0.0.1:0");
}

#[test]
fn the_error_queue_is_off_unless_refusals_are_trusted() {
    use nix::sys::socket::getsockopt;
    use nix::sys::socket::sockopt::Ipv4RecvErr;
    let udp = open("127.0.0.1:0", |config| config.node.trust_refusals = false).unwrap();
    assert_eq!(getsockopt(&*udp.socket.socket(), Ipv4RecvErr), Ok(false));
}

#[test]
fn a_refusal_that_a_send_finds_wakes_the_event_loop() {
    struct Flag(AtomicBool);
    impl Wake for Flag {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Relaxed);
        }
    }
    let (mut udp, (_reserved, dead)) = (trusting("127.0.0.1:0", true), closed("127.0.0.1:0"));
    let flag = Arc::new(Flag(false.into()));
    let waker = Waker::from(Arc::clone(&flag));
    let wakes = [(); 3].map(|()| {
        let _ = udp.poll_send(&mut Context::from_waker(&waker), &batch(dead, 40));
        flag.0.swap(false, Relaxed)
    });
    assert_eq!(wakes, [false, true, false]);
}

#[test]
fn a_refusal_that_a_full_receive_buffer_drops_fails_no_send() {
    let (mut udp, mut live) = (trusting("127.0.0.1:0", true), loopback(false));
    let (_reserved, dead) = closed("127.0.0.1:0");
    udp.socket.socket().set_recv_buffer_size(4096).unwrap();
    send(&mut live, udp.local, &payloads([1; 100]));
    assert!(is_sent(&mut udp, dead, 40) && is_sent(&mut udp, live.local, 40));
    assert_eq!(udp.poll_refusal(), None);
}

#[test]
#[ignore = "requires namespaces"]
fn other_errors_are_no_refusals_and_keep_their_results() {
    if std::env::var_os(MARKER).is_none() {
        return rerun_on_a_dead_link(MARKER);
    }
    run("echo 10 > /proc/sys/net/ipv4/neigh/eth0/retrans_time_ms
        ip neighbour add 10.0.0.2 lladdr 02:00:00:00:00:02 dev eth0
        tc qdisc add dev eth0 root tbf rate 8kbit burst 2000 limit 2000");
    let (mut udp, mut live) = (trusting("10.0.0.1:0", true), trusting("10.0.0.1:0", true));
    let was_offloading = udp.has_segmentation_offload();
    assert!(is_sent(&mut udp, "10.0.0.3:1".parse().unwrap(), 40));
    run("timeout 30 sh -c 'until ip neighbour | grep -q FAILED; do sleep 0.01; done'");
    assert!(is_sent(&mut udp, live.local, 40));
    receive(&mut live, 1);
    // A datagram above the MTU, and a queue that overflows.
    for (to, size) in [("10.0.0.2:1", 8000), ("10.0.0.2:1", 1000)] {
        for count in [1, 10, 10, 1] {
            send(&mut udp, to.parse().unwrap(), &payloads(vec![size; count]));
            assert!(is_sent(&mut udp, live.local, 40));
            receive(&mut live, 1);
        }
    }
    assert!(!is_sent(&mut udp, "10.9.9.9:1".parse().unwrap(), 40));
    assert_eq!(udp.poll_refusal(), None);
    assert_eq!(udp.has_segmentation_offload(), was_offloading);
}

#[test]
#[ignore = "requires namespaces, nft"]
fn a_datagram_that_the_local_firewall_stops_is_not_sent_again() {
    if std::env::var_os(MARKER).is_none() {
        return rerun_on_a_dead_link(MARKER);
    }
    let (mut udp, mut live) = (trusting("127.0.0.1:0", true), loopback(false));
    let (_reserved, to) = closed("127.0.0.1:0");
    let port = to.port();
    for action in ["reject", "reject with icmpx admin-prohibited", "drop"] {
        run(&format!(
            "nft 'flush ruleset; add table inet firewall
            add chain inet firewall outbound {{ type filter hook output priority 0; }}
            add rule inet firewall outbound udp dport {port} counter {action}'"
        ));
        for _ in 0..3 {
            assert!(!is_sent(&mut udp, to, 40));
            assert!(is_sent(&mut udp, live.local, 40));
            receive(&mut live, 1);
        }
        run("nft list ruleset | tee /dev/stderr | grep -q 'counter packets 3 '");
    }
}

#[test]
#[cfg(feature = "tokio")]
#[ignore = "requires namespaces"]
fn a_full_socket_does_not_spin_tokio_after_a_refusal() {
    if std::env::var_os(MARKER).is_none() {
        return rerun_on_a_dead_link(MARKER);
    }
    let test = async {
        let mut config = Config::new("a", "10.0.0.1:0".parse().unwrap());
        config.node.trust_refusals = true;
        let socket = crate::transport::socket::bind(config.bind).unwrap();
        let mut udp = Udp::new(socket, &config, &crate::tokio::Tokio).unwrap();
        udp.socket.socket().set_send_buffer_size(8192).unwrap();
        assert!(is_sent(&mut udp, "10.0.0.1:1".parse().unwrap(), 40));
        // The runtime polls its sockets.
        tokio::task::yield_now().await;
        let batch = batch("10.0.0.2:1".parse().unwrap(), 1200);
        let cx = &mut Context::from_waker(Waker::noop());
        assert!((0..100).any(|_| udp.poll_send(cx, &batch).is_pending()));
        assert!(udp.deadline().unwrap() <= Instant::now());
    };
    let (done, has_ended) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_io().build().unwrap().block_on(test);
        done.send(())
    });
    has_ended.recv_timeout(Duration::from_secs(30)).unwrap();
}

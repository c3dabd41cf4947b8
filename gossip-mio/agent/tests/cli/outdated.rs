//! A member whose release is too old is a health condition.

use std::net::UdpSocket;
use std::sync::mpsc::{self, Sender, TryRecvError};
use std::thread;
use std::time::{self, Duration, SystemTime};

use gossip_mio::gossip_core::{Capability, Config, Identity, Instant, Node};

use crate::agent::{Agent, cluster};
use crate::conditions::{expect_cleared, expect_condition};
use crate::control::stdout;
use crate::harness::until;
use crate::map::ready;

/// Runs a member that advertises an old release until the result is dropped.
fn start_old_member(seed: &Agent) -> Sender<()> {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket
        .set_read_timeout(Some(Duration::from_millis(10)))
        .unwrap();
    let mut config = Config::lan();
    config.cluster = cluster();
    config.interval = Duration::from_millis(100);
    config.seeds = vec![seed.address.parse().unwrap()];
    let identity = Identity::new("old", socket.local_addr().unwrap()).unwrap();
    let (start, wall) = (time::Instant::now(), SystemTime::now().into());
    let mut node = Node::new(config, identity, [1; 32], Instant::ORIGIN, wall).unwrap();
    node.emulate_build_without(&[Capability::Protocol]);
    let (running, stop) = mpsc::channel();
    thread::spawn(move || {
        let now = || Instant::from_origin(start.elapsed());
        let mut buffer = vec![0; 1 << 16];
        while stop.try_recv() == Err(TryRecvError::Empty) {
            node.handle_timeout(now());
            while let Some(datagram) = node.poll_transmit(now(), &mut buffer) {
                socket.send_to(datagram.payload, datagram.to).unwrap();
            }
            if let Ok((length, from)) = socket.recv_from(&mut buffer) {
                node.handle_datagram(now(), from, &buffer[..length]);
            }
        }
    });
    running
}

#[test]
fn a_refused_member_is_reported_until_it_is_forgotten() {
    let a = ready("a", &[]);
    let old = start_old_member(&a);
    a.wait_for_event("member_outdated", |line| line["capability"] == "protocol");
    assert_eq!(a.control.get("/v1/status")["outdated"][0]["name"], "old");
    assert!(stdout(&a.cli(&["status"])).contains("old: refused"));
    expect_condition(&a, "outdated_member", "capabilities");
    assert!(a.cli(&["put", "k", &"v".repeat(2000)]).status.success());

    drop(old);
    until("it is forgotten", || {
        a.cli(&["forget", "old"]).status.success()
    });
    expect_cleared(&a, "outdated_member", "capabilities");
}

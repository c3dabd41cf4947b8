//! An outdated member becomes a health condition only when it blocks a write.

use std::net::UdpSocket;
use std::sync::mpsc::{self, Sender, TryRecvError};
use std::thread;
use std::time::{self, Duration, SystemTime};

use gossip_mio::gossip_core::{Config, Identity, Instant, Node};

use crate::agent::{Agent, cluster};
use crate::conditions::{expect_cleared, expect_condition};
use crate::control::stdout;
use crate::harness::until;
use crate::map::ready;

/// Runs a member without capabilities until the result is dropped.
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
    node.withdraw_capabilities();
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

fn expect_report_after(write: impl FnOnce(&mut Agent, &str)) {
    let mut a = ready("a", &["--stdin"]);
    let old = start_old_member(&a);
    a.wait_for_event("member_up", |line| line["name"] == "old");
    until("it is outdated", || {
        a.control.get("/v1/status")["outdated"][0]["name"] == "old"
    });
    assert!(a.cli(&["put", "small", "v"]).status.success());
    let metrics = stdout(&a.cli(&["metrics", "--prometheus"]));
    assert!(metrics.contains(r#"condition="outdated_member"} 0"#));

    write(&mut a, &"v".repeat(2000));
    expect_condition(&a, "outdated_member", "capabilities");
    drop(old);
    until("it is forgotten", || {
        a.cli(&["forget", "old"]).status.success()
    });
    expect_cleared(&a, "outdated_member", "capabilities");
}

#[test]
fn a_refused_request_is_reported() {
    expect_report_after(|a, value| drop(a.cli(&["state", "put", "k", value])));
}

#[test]
fn a_refused_import_is_reported() {
    expect_report_after(|a, value| {
        let line = format!(r#"{{"key":"k","value":"{value}"}}"#);
        a.piped(&["import", "-"], line.as_bytes());
    });
}

#[test]
fn a_refused_line_of_standard_input_is_reported() {
    expect_report_after(|a, value| a.send_line(&format!("put k={value}")));
}

//! Address detection, dual stack and link-local addresses, each in a network of its own.
#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "a test may panic")]

use std::time::Duration;

use async_std::future::timeout;
use async_std::task::block_on;
use conformance::testkit::in_namespace;
use futures_lite::StreamExt;
use gossip_async_std::gossip_core::{self, Event};
use gossip_async_std::{Config, spawn};

/// The decoy comes first, so that it gets the datagrams that have no scope.
const SETUP: &str = "
    echo 1 >/proc/sys/net/ipv6/bindv6only
    for link in decoy eth; do
      ip link add ${link}0 type veth peer name ${link}1
      for end in 0 1; do ip link set $link$end addrgenmode none up; done
    done
    ip address add fe80::9/64 dev decoy0 nodad
    ip address add fe80::1/64 dev eth0 nodad
    ip address add fe80::2/64 dev eth1 nodad
    ip address add 192.0.2.1/24 dev decoy1";

/// Joins two nodes that are bound to `[::]`, and returns the address that the first advertises.
fn join(advertise: [Option<&str>; 2], seed: &str) -> String {
    let [mut a, mut b] = [("a", "[::]:7946"), ("b", "[::]:0")].map(|(name, bind)| {
        let mut config = Config::new(name, bind.parse().unwrap());
        config.node = gossip_core::Config::local();
        config
    });
    [a.advertise_host, b.advertise_host] = advertise.map(|host| host.map(str::to_owned));
    b.seeds = vec![seed.to_owned()];
    block_on(async {
        let (a, a_events) = spawn(a).await.unwrap();
        let (b, b_events) = spawn(b).await.unwrap();
        for mut events in [a_events, b_events] {
            let up = events.any(|event| matches!(event, Event::MemberUp { .. }));
            assert_eq!(timeout(Duration::from_secs(40), up).await, Ok(true));
        }
        let id = a.read(gossip_core::Node::id);
        b.read(|node| node.member(id).unwrap().address().to_string())
    })
}

#[test]
fn a_dual_stack_node_detects_its_ipv4_address() {
    in_namespace("a_dual_stack_node_detects_its_ipv4_address", SETUP, || {
        assert_eq!(join([None, None], "192.0.2.1"), "192.0.2.1:7946");
    });
}

#[test]
fn link_local_addresses_work() {
    in_namespace("link_local_addresses_work", SETUP, || {
        let interfaces = [Some("eth0"), Some("eth1")];
        assert_eq!(join(interfaces, "fe80::1"), "[fe80::1]:7946");
    });
}

//! Address detection, dual stack and link-local addresses, each in a network of its own.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

use std::time::Duration;

use async_std::future::timeout;
use async_std::task::block_on;
use conformance::testkit::in_namespace;
use futures_lite::StreamExt;
use gossip_async_std::gossip_core::{self, Event};
use gossip_async_std::{Config, spawn};

/// The first interface is a decoy with the seed's link-local address. A datagram that is sent
/// without a scope id goes there, and is lost.
const SETUP: &str = "
    echo 1 >/proc/sys/net/ipv6/bindv6only
    for link in decoy eth; do
      ip link add ${link}0 type veth peer name ${link}1
      for end in 0 1; do ip link set $link$end addrgenmode none up; done
    done
    ip address add fe80::1/64 dev decoy0 nodad
    ip address add fe80::1/64 dev eth0 nodad
    ip address add fe80::2/64 dev eth1 nodad
    ip address add 192.0.2.1/24 dev decoy1";

/// Joins a node on `[::]` to a seed on `bind`, and returns the address that the seed advertises.
fn join(bind: &str, advertise: Option<&str>, seed: &str) -> String {
    let [a, mut b] = [("a", bind), ("b", "[::]:0")].map(|(name, bind)| {
        let mut config = Config::new(name, gossip_net::parse_address(bind).unwrap());
        config.allow_plaintext = true;
        config.node = gossip_core::Config::local();
        config
    });
    b.advertise_host = advertise.map(str::to_owned);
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
#[ignore = "requires namespaces"]
fn a_dual_stack_node_detects_its_ipv4_address() {
    in_namespace(
        "addresses::a_dual_stack_node_detects_its_ipv4_address",
        SETUP,
        || {
            assert_eq!(join("[::]:7946", None, "192.0.2.1"), "192.0.2.1:7946");
        },
    );
}

#[test]
#[ignore = "requires namespaces"]
fn link_local_addresses_work() {
    in_namespace("addresses::link_local_addresses_work", SETUP, || {
        let seed = join("[fe80::1%eth0]:7946", Some("eth1"), "fe80::1");
        assert_eq!(seed, "[fe80::1]:7946");
    });
}

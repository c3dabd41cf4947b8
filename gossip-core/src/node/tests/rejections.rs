//! The senders of rejected datagrams.

use super::*;
use crate::{MAX_REJECTED_SENDERS, Name, RejectReason};

/// The first datagram of a node at port 2 whose seed is at port 1.
fn syn(change: impl FnOnce(&mut Config)) -> Vec<u8> {
    let mut joiner = node_with("b", 2, |config| {
        config.seeds = [address(1)].into();
        change(config);
    });
    next(&mut joiner, at(0)).unwrap().1
}

fn other_cluster() -> Vec<u8> {
    syn(|config| config.cluster = "other".into())
}

fn other_version() -> Vec<u8> {
    let mut datagram = syn(|_| {});
    datagram[0] = 3;
    datagram
}

fn listed(node: &Node) -> Vec<(RejectReason, u16)> {
    let rejections = node.rejections();
    rejections.map(|r| (r.reason, r.address.port())).collect()
}

#[cfg(feature = "encryption")]
#[test]
fn each_mismatch_is_listed_with_its_sender_and_gets_no_response() {
    let key =
        |byte| move |config: &mut Config| config.keys = [crate::SecretKey::new([byte; 32])].into();
    let mut seed = node_with("a", 1, key(1));
    let datagrams = [other_cluster(), syn(key(2)), syn(|_| {}), other_version()];
    for (port, datagram) in (2..).zip(datagrams) {
        seed.handle_datagram(at(1), address(port), &datagram);
    }
    let expected = [
        (RejectReason::Cluster, 2),
        (RejectReason::UnknownKey, 3),
        (RejectReason::Plaintext, 4),
        (RejectReason::Version, 5),
    ];
    assert_eq!(listed(&seed), expected);
    assert_eq!(receivers(&mut seed, at(1)), []);

    let mut keyless = node();
    keyless.handle_datagram(at(1), address(2), &syn(key(1)));
    assert_eq!(listed(&keyless), [(RejectReason::Encrypted, 2)]);
    assert_eq!(receivers(&mut keyless, at(1)), []);
}

#[test]
fn admission_by_name_and_by_address_are_separate_reasons() {
    let mut seed = node_with("a", 1, |config| {
        config.admit.allow_name(&Name::new("a").unwrap());
        config.admit.allow_range("127.0.0.1".parse().unwrap());
    });
    seed.handle_datagram(at(1), address(2), &syn(|_| {}));
    seed.handle_datagram(at(1), "127.0.0.2:3".parse().unwrap(), &syn(|_| {}));
    seed.handle_datagram(at(1), "127.0.0.2:4".parse().unwrap(), b"not gossip");
    let expected = [
        (RejectReason::SourceNotAdmitted, 3),
        (RejectReason::NameNotAdmitted, 2),
    ];
    assert_eq!(listed(&seed), expected);
    assert_eq!(receivers(&mut seed, at(1)), []);
}

#[test]
fn an_advertised_address_that_is_not_admitted_is_listed() {
    let mut seed = node_with("a", 1, |config| {
        config.admit.allow_range("127.0.0.1".parse().unwrap());
    });
    let identity = Identity::new("b", "127.0.0.2:7".parse().unwrap()).unwrap();
    let config = config(|config| config.seeds = [address(1)].into());
    let mut joiner = Node::new(config, identity, [2; 32], at(0), WALL).unwrap();
    for _ in 0..4 {
        for (_, datagram) in sent(&mut joiner, at(0)) {
            seed.handle_datagram(at(0), address(2), &datagram);
        }
        for (_, datagram) in sent(&mut seed, at(0)) {
            joiner.handle_datagram(at(0), address(1), &datagram);
        }
    }
    assert_eq!(listed(&seed), [(RejectReason::AdvertisedNotAdmitted, 7)]);
}

#[test]
fn valid_damaged_and_foreign_datagrams_are_not_listed() {
    let mut seed = node();
    let mut damaged = syn(|_| {});
    damaged[10] ^= 1;
    for datagram in [&syn(|_| {})[..], &damaged, b"", b"OPTIONS sip:a SIP/2.0"] {
        seed.handle_datagram(at(1), address(2), datagram);
    }
    assert_eq!(seed.metrics().dropped.total(), 3);
    assert_eq!(listed(&seed), []);
}

#[test]
fn a_flood_evicts_only_the_oldest_senders_of_its_own_reason() {
    let (mut seed, datagram) = (node(), other_cluster());
    seed.handle_datagram(at(0), address(3), &other_version());
    for port in 100..600 {
        seed.handle_datagram(at(port.into()), address(port), &datagram);
        seed.handle_datagram(at(port.into()), address(2), &datagram);
    }
    let all: Vec<_> = seed.rejections().collect();
    assert_eq!(all.len(), MAX_REJECTED_SENDERS + 1);
    assert_eq!((all[0].address, all[0].datagrams), (address(2), 500));
    assert_eq!(all[1].address, address(593));
    let last = all.last().unwrap();
    assert_eq!(last.reason, RejectReason::Version);
    assert_eq!(last.age, Duration::from_millis(599));
}

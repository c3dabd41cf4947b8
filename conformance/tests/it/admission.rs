//! Admission rules: datagrams from other nodes are dropped before they are processed, and those
//! nodes never become members. The list can change while the nodes run.

use std::net::SocketAddr;

use conformance::forge::{Body, Known};
use conformance::invariant::View;
use conformance::testkit::{
    Cluster, FORGER_ADDRESS, Loopback, RecordedDatagram, SECOND, address, forger, stamp,
};
use gossip_core::{Admission, Command, Config, DownReason, Event, Name, Node, Status};

/// Admits the nodes with these numbers.
fn allow(config: &mut Config, numbers: impl IntoIterator<Item = usize>) {
    for number in numbers {
        let name = Name::new(&format!("n{number}")).unwrap();
        config.admit.allow_name(&name);
    }
}

/// Asserts that nodes with this configuration drop every datagram from `from`.
fn assert_dropped(from: SocketAddr, change: impl Fn(&mut Config)) {
    let mut cluster = Loopback::formed(3, change);
    let before = View::of(cluster.node(0));
    let known = Known {
        origin: 7,
        generation: stamp(1),
        frontier: 1,
    };
    let forgeries = [
        forger().exchange(1, 7),
        forger().ping(4),
        forger().map_pull(),
        forger().push().delta(known, 0, 1, 0, &[]),
    ];
    for forgery in &forgeries {
        let datagram = cluster.framed(forgery);
        cluster.deliver(0, from, &datagram);
        assert_eq!(cluster.settle(), [], "{from}");
    }
    assert_eq!(cluster.node(0).metrics().dropped.stranger, 4, "{from}");
    assert_eq!(View::of(cluster.node(0)), before, "{from}");
}

#[test]
fn a_node_that_is_not_admitted_is_neither_answered_nor_remembered() {
    assert_dropped(FORGER_ADDRESS.into(), |config| allow(config, 0..3));
    assert_dropped("192.0.2.1:7946".parse().unwrap(), |config| {
        config.admit.allow_range("127.0.0.1".parse().unwrap());
    });
}

/// A node normally contacts the address in a log that claims its own name, to detect a duplicate.
#[test]
fn a_forged_log_causes_no_traffic_outside_the_admitted_ranges() {
    let mut cluster = Loopback::formed(3, |config| {
        config.admit.allow_range("127.0.0.0/8".parse().unwrap());
    });
    cluster.heard.clear();
    let address = Body::default().entry(1, 0, &[0], Some(&[192, 0, 2, 1, 0, 9]));
    let own = cluster.node(0).id().as_u64();
    for origin in [7, own] {
        let known = Known {
            origin,
            generation: stamp(40_000),
            frontier: 1,
        };
        cluster.forge(&forger().push().delta(known, 0, 1, 0, &address.0));
    }
    cluster.pass(60 * SECOND);
    let outside = |sent: &&RecordedDatagram| !sent.to.ip().is_loopback();
    assert_eq!(cluster.heard.iter().find(outside), None);
    assert_eq!(cluster.node(0).metrics().refused_members, 2);
}

/// The member's log is relayed by a node that is admitted.
#[test]
#[ignore = "long"]
fn a_member_that_is_not_admitted_is_refused_when_relayed() {
    for by_name in [true, false] {
        let options = Cluster::of(5).each(|number, config| {
            if number > 2 {
                // Nodes 3 and 4 know each other, so node 3 relays the log of node 4 to the others.
                config.seeds.push("10.0.0.4:7946".parse().unwrap());
            } else if by_name {
                allow(config, 0..4);
            } else {
                for range in ["10.0.0.0/30", "10.0.0.4"] {
                    config.admit.allow_range(range.parse().unwrap());
                }
            }
        });
        let mut cluster = options.start();
        cluster.pass(60 * SECOND);
        for (viewer, others) in [(0, 4), (1, 4), (2, 4), (3, 5)] {
            let up = (0..5).filter(|about| cluster.status(viewer, *about) == Some(Status::Up));
            assert_eq!(up.count(), others, "n{viewer}");
        }
        assert_eq!(cluster.status(0, 4), None);
        assert!(cluster.node(0).metrics().refused_members > 0);
    }
}

/// The list of the first `count` names.
fn first(count: usize) -> Admission {
    let mut config = Config::lan();
    allow(&mut config, 0..count);
    config.admit
}

/// Starts `old` members that admit only each other, and newcomers that try to join through `n0`.
fn with_waiting_newcomers(old: usize, all: usize) -> Cluster {
    let list = |number| first(if number < old { old } else { all });
    let options = Cluster::of(all).seeds([0]);
    let options = options.each(|number, config| config.admit = list(number));
    let mut cluster = options.start();
    cluster.pass(20 * SECOND);
    assert!(cluster.is_whole(&Vec::from_iter(0..old)));
    cluster
}

/// The members that still have the old list ignore the newcomers, who then vote against them.
#[test]
#[ignore = "long"]
fn a_wider_list_is_rolled_out_without_marking_a_member_down() {
    for (old, all) in [(2, 3), (5, 6), (3, 9)] {
        let mut cluster = with_waiting_newcomers(old, all);
        for number in 0..old {
            cluster.command(number, Command::set_admission(first(all)));
            cluster.pass(25 * SECOND);
        }
        assert!(cluster.is_whole(&Vec::from_iter(0..all)), "{old} of {all}");
        cluster.assert_converged();
        // Newcomers that are the majority cannot tell a member that ignores them from a dead one.
        let mut downs = cluster.downs();
        downs.retain(|(by, _)| *by < old || all < 2 * old);
        assert_eq!(downs, [].into(), "{old} of {all}");
    }
}

#[test]
fn a_crash_is_detected_while_a_wider_list_is_rolled_out() {
    let mut cluster = with_waiting_newcomers(4, 5);
    for number in 0..3 {
        cluster.command(number, Command::set_admission(first(5)));
    }
    cluster.pass(25 * SECOND);
    cluster.crash(3);
    cluster.until(8 * SECOND, |cluster| {
        [0, 1, 2, 4].map(|viewer| cluster.status(viewer, 3)) == [Some(Status::Down); 4]
    });
}

#[test]
#[ignore = "long"]
fn a_narrower_list_drops_a_member_until_it_is_admitted_again() {
    let mut by_range = Admission::everybody();
    by_range.allow_range("10.0.0.0/30".parse().unwrap());
    for narrow in [first(3), by_range] {
        let mut cluster = Cluster::of(4).form();
        for number in 0..3 {
            cluster.command(number, Command::set_admission(narrow.clone()));
            assert_eq!(cluster.status(number, 3), None);
            let is_excluded = |event: &Event| {
                matches!(
                    event,
                    Event::MemberDown {
                        reason: DownReason::Excluded,
                        ..
                    }
                )
            };
            assert!(cluster.has_emitted(number, is_excluded));
            cluster.pass(5 * SECOND);
        }
        cluster.put(3, "late", "write");
        cluster.pass(30 * SECOND);
        assert!(cluster.is_whole(&[0, 1, 2]));
        assert!(cluster.read(0, "late").is_empty());

        for number in 0..3 {
            cluster.command(number, Command::set_admission(Admission::everybody()));
        }
        cluster.pass(40 * SECOND);
        assert!(cluster.is_whole(&[0, 1, 2, 3]));
        cluster.assert_all_read("late", &["write"]);
    }
}

/// `n0` and `n1` get the list by command, and `n2` by a restart. It excludes a live member, a dead
/// one, and one of which only a tombstone is left.
#[test]
fn a_new_list_has_the_effect_of_a_restart() {
    let mut cluster = Loopback::formed(6, |_| {});
    let forgotten = cluster.node(5).id();
    cluster.stop(4);
    cluster.stop(5);
    cluster.pass(20 * SECOND);
    cluster.command(0, Command::Forget { id: forgotten });
    cluster.pass(10 * SECOND);

    for number in 0..2 {
        cluster.command(number, Command::set_admission(first(3)));
    }
    cluster.stop(2);
    cluster.start(2, "n2", |config| config.admit = first(3));
    cluster.pass(20 * SECOND);
    cluster.stop(3);
    cluster.heard.clear();
    cluster.pass(60 * SECOND);

    let state = |node: &Node| {
        let members = node.members().map(|it| (it.id(), it.status()));
        (node.table_hash(), members.collect::<Vec<_>>())
    };
    assert_eq!(cluster.node(2).members().count(), 3);
    for number in 0..2 {
        assert_eq!(state(cluster.node(number)), state(cluster.node(2)));
    }
    assert!(
        cluster
            .nodes()
            .all(|node| node.members().all(|it| !it.settings_differ()))
    );
    let excluded = [3, 4, 5].map(address);
    let is_to_excluded = |sent: &&RecordedDatagram| excluded.contains(&sent.to);
    assert!(!cluster.heard.is_empty());
    assert_eq!(cluster.heard.iter().find(is_to_excluded), None);
}

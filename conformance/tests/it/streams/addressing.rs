//! Source addresses, NAT and false claims.

use std::net::SocketAddr;

use gossip_core::{Command, Key, Value};
use gossip_net::transport::connection_pool::{Frame, Preamble};

use super::world::{AUTO, MILLISECOND, SECOND, TCP, UDP, World, address};

fn with_port(host: usize, port: u16) -> SocketAddr {
    SocketAddr::new(address(host).ip(), port)
}

fn last_source(world: &World, host: usize) -> SocketAddr {
    world.hosts[host].received.last().unwrap().from
}

#[test]
fn a_reconnecting_peer_keeps_its_source_address() {
    let mut world = World::pools(4);
    // Two hosts behind one NAT advertise the same private address, and cannot be dialled.
    for host in [2, 3] {
        world.hosts[host].advertised = Some(address(500));
        world.link(host).source = address(600);
        world.start(host);
    }
    let mut sources = Vec::new();
    for round in 1..=3 {
        for host in 1..4 {
            let payload = [u8::try_from(host).unwrap()];
            world.send(host, address(0), &payload);
            world.pass(200 * MILLISECOND);
            sources.push(last_source(&world, 0));
            world.send(0, last_source(&world, 0), &payload);
            world.pass(10 * MILLISECOND);
            let replies = &world.hosts[host].received;
            assert_eq!(replies.len(), round);
            assert!(
                replies
                    .iter()
                    .all(|it| it.payload == payload && it.from == address(0))
            );
        }
        world.reset(0);
        world.pass(SECOND);
    }
    assert_eq!(sources[0], address(1));
    assert_eq!(sources, sources[..3].repeat(3));
}

#[test]
fn a_node_that_dials_itself_receives_from_the_dialled_address() {
    let mut world = World::pools(1);
    world.hosts[0].advertised = Some(address(500));
    world.link(0).source = address(600);
    world.start(0);
    world.send(0, address(0), b"hello");
    world.pass(SECOND);
    assert_eq!(last_source(&world, 0), address(0));
}

#[test]
fn a_ticket_proves_an_address_on_another_host_until_it_expires() {
    let mut world = World::pools(2);
    world.link(1).source = address(600);
    let source_after = |world: &mut World, pause| {
        world.reset(1);
        world.pass(pause);
        world.send(1, address(0), b"hello");
        world.pass(SECOND);
        last_source(world, 0)
    };
    assert_eq!(source_after(&mut world, SECOND).ip(), address(600).ip());
    world.send(0, address(1), b"hello");
    world.pass(SECOND);
    assert_eq!(source_after(&mut world, SECOND), address(1));
    world.send(0, address(1), b"reply");
    world.pass(SECOND);
    assert_eq!(
        world.statistics(0).dialed,
        1,
        "the reply needs no connection"
    );
    assert_eq!(source_after(&mut world, 400 * SECOND), address(1));
    assert_eq!(
        source_after(&mut world, 200 * SECOND).ip(),
        address(600).ip()
    );
}

#[test]
fn a_false_claim_does_not_divert_traffic() {
    for (mode, victim) in [(TCP, TCP), (AUTO, AUTO), (AUTO, UDP)] {
        for is_same_host in [false, true] {
            let mut world = World::new(1, &[mode, victim, TCP]);
            world.hosts[2].advertised = Some(address(1));
            if is_same_host {
                world.link(2).source = with_port(1, 9999);
            }
            (0..3).for_each(|host| world.start(host));
            for round in 0..20 {
                world.send(2, address(0), b"forged");
                world.pass(100 * MILLISECOND);
                world.send(0, address(1), &[round]);
                world.pass(900 * MILLISECOND);
                assert_eq!(world.hosts[1].received.last().unwrap().payload, [round]);
            }
            let stranger = world.link(2).source.ip();
            assert!(
                world.hosts[0]
                    .received
                    .iter()
                    .all(|it| it.from.ip() == stranger)
            );
            // A process on the same host gets copies if the victim accepts no connections.
            assert!(world.hosts[2].received.is_empty() || (is_same_host && victim == UDP));
        }
    }
}

#[test]
fn a_guessed_ticket_proves_nothing() {
    let mut world = World::pools(3);
    let mut bytes = Vec::new();
    let claim = Preamble {
        flags: 0,
        instance: 1,
        address: address(1),
        issued: 1,
        presented: 1,
    };
    Frame::Preamble(claim).encode(&mut bytes);
    Frame::Datagram(b"forged").encode(&mut bytes);
    world.connect_raw(2, address(0), bytes);
    world.pass(SECOND);
    assert_eq!(last_source(&world, 0).ip(), address(2).ip());
}

#[test]
fn an_undialable_peer_is_answered_despite_other_claimants() {
    let mut world = World::pools(4);
    world.link(2).drops_syn = true;
    for host in 1..4 {
        world.hosts[host].advertised = Some(address(2));
        world.link(host).source = address(2);
        world.start(host);
        world.send(host, address(0), b"hello");
        world.pass(10 * MILLISECOND);
    }
    for round in 1..=40 {
        world.send(0, address(2), b"reply");
        world.pass(300 * MILLISECOND);
        assert_eq!(world.hosts[2].received.len(), round);
    }
}

#[test]
#[ignore = "long"]
fn clusters_work_behind_nat_published_ports_and_proxies() {
    for mode in [TCP, AUTO] {
        let mut world = World::new(2, &[mode; 8]);
        // Three hosts share an IP address, with published ports and other source ports.
        for (host, port) in [(1, 8001), (2, 8002), (3, 8003)] {
            world.link(host).address = with_port(600, port);
            world.link(host).source = with_port(600, port + 1000);
        }
        // Two send through a proxy, and one accepts no connections.
        world.link(4).source = with_port(700, 9004);
        world.link(5).source = with_port(700, 9005);
        world.link(6).drops_syn = true;
        let mut world = world.form();
        for host in 0..8 {
            world.replicate(host, &format!("before{host}"), 3 * SECOND);
            world.reset(host);
            world.pass(2 * SECOND);
        }
        assert_eq!(world.total(|it| it.fallbacks), 0);
        (0..8).for_each(|host| world.block_udp(host, true, true));
        world.pass(10 * SECOND);
        for host in 0..8 {
            world.replicate(host, &format!("after{host}"), 3 * SECOND);
        }
        world.assert_nobody_was_down();
    }
}

#[test]
#[ignore = "long"]
fn reconnecting_causes_no_address_validation() {
    let mut world = World::new(3, &[TCP; 5]).form();
    let challenges = |world: &World| world.nodes().map(|it| it.metrics().challenges).sum::<u64>();
    let write_everywhere = |world: &mut World, round| {
        (0..5).for_each(|host| world.replicate(host, &format!("{round}-{host}"), 3 * SECOND));
    };
    // A pair validates its addresses when their digests first differ, which takes constant writes.
    for step in 0..1000 {
        let (key, value) = (Key::new("busy").unwrap(), Value::default());
        world.command(step % 5, Command::put(key, value));
        world.pass(10 * MILLISECOND);
    }
    write_everywhere(&mut world, 0);
    // A pair that has not validated yet may still do so, but only once.
    let has_quiet_series = (0..5).any(|series| {
        let before = challenges(&world);
        for round in 1..5 {
            (0..5).for_each(|host| world.reset(host));
            world.pass(SECOND);
            write_everywhere(&mut world, 5 * series + round);
        }
        challenges(&world) == before
    });
    assert!(has_quiet_series, "{} challenges", challenges(&world));
}

#[test]
fn a_source_port_does_not_capture_the_listener_with_the_same_number() {
    // The network assigns these source ports to the first and the second connection.
    for (is_known, port) in [(false, 32_768), (true, 32_770)] {
        let mut world = World::pools(3);
        let victim = with_port(1, port);
        world.link(1).address = victim;
        world.link(2).source = with_port(1, 9999);
        world.start(1);
        if is_known {
            world.send(0, victim, b"hello");
            world.pass(SECOND);
            world.reset(0);
        }
        world.send(2, address(0), b"hello");
        world.pass(SECOND);
        assert_eq!(last_source(&world, 0), victim);
        if !is_known {
            world.send(1, address(0), b"hello");
            world.pass(SECOND);
        }
        world.send(0, victim, b"reply");
        world.pass(SECOND);
        assert!(
            world.hosts[1]
                .received
                .iter()
                .any(|it| it.payload == b"reply")
        );
        assert!(world.hosts[2].received.is_empty());
    }
}

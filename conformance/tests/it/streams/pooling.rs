//! Connection slots, timeouts and queues.

use std::time::Duration;

use gossip_core::{Command, Config, Key, Node, QueryId, Targets, Value};
use gossip_net::transport::connection_pool::{CloseReason, preamble};

use super::world::{MILLISECOND, SECOND, TCP, World, address};

/// Sends a datagram every 50 ms until one arrives, and returns how long that took.
#[track_caller]
fn reach(world: &mut World, from: usize, to: usize) -> Duration {
    let start = world.now();
    let payload = start.as_nanos().to_le_bytes();
    while !world.hosts[to]
        .received
        .iter()
        .any(|it| it.payload == payload)
    {
        assert!(world.now().saturating_since(start) < 20 * SECOND);
        world.send(from, address(to), &payload);
        world.pass(50 * MILLISECOND);
    }
    world.now().saturating_since(start)
}

/// Writes, a query to all members, and the loss of a tenth of the hosts.
fn exercise_tcp_cluster(seed: u64, size: usize) {
    let mut world = World::new(seed, &vec![TCP; size]).form();
    for write in 0..20 {
        world.replicate(write % size, &format!("key{write}"), 3 * SECOND);
    }
    let query = Command::Query {
        id: QueryId(1),
        targets: Targets::All,
        name: Key::new("who").unwrap(),
        payload: Value::default(),
        timeout: 10 * SECOND,
    };
    world.command(1, query);
    world.until(5 * SECOND, "all answer", |it| {
        it.hosts[1].answers >= size - 1
    });
    world.pass(5 * SECOND);
    world.assert_nobody_was_down();

    let survivors = size - size / 10;
    for host in survivors..size {
        world.link(host).is_cut = true;
        world.power_off(host);
    }
    world.until(6 * SECOND, "the crashes are detected", World::is_whole);
    world.pass(15 * SECOND);
    for host in &world.hosts[..survivors] {
        assert_eq!(host.downs.len(), size - survivors, "{:?}", host.downs);
    }
    assert_eq!(world.hosts[1].peak_outbound, 16);
}

#[test]
#[ignore = "long"]
fn forty_nodes_stay_up_with_sixteen_outbound_connections() {
    exercise_tcp_cluster(1, 40);
}

#[test]
#[ignore = "minutes: cargo test --profile long -p gossip-conformance --test it hundreds_of_nodes -- --ignored"]
fn hundreds_of_nodes_stay_up_with_sixteen_outbound_connections() {
    exercise_tcp_cluster(1, 300);
}

#[test]
fn eviction_loses_no_datagram_in_either_direction() {
    let mut world = World::pools(60);
    for round in 0..20 {
        for peer in 1..60 {
            for _ in 0..5 {
                world.send(0, address(peer), &[round; 1400]);
                world.send(peer, address(0), &[round; 1400]);
            }
        }
        world.pass(13 * MILLISECOND);
    }
    world.pass(SECOND);
    assert!(world.hosts[0].closes.contains(&CloseReason::Finished));
    assert_eq!(world.hosts[0].received.len(), 59 * 100);
    assert!(world.hosts[1..].iter().all(|it| it.received.len() == 100));
}

#[test]
fn a_burst_to_all_members_does_not_delay_heartbeats() {
    let mut world = World::pools(200);
    for round in 0..6 {
        if round == 3 {
            (9..200).for_each(|peer| world.send(0, address(peer), b"query"));
            world.pass(100 * MILLISECOND);
        }
        let sent = world.now();
        (1..9).for_each(|peer| world.send(0, address(peer), b"heartbeat"));
        world.pass(SECOND);
        for host in &world.hosts[1..9] {
            assert!(host.received[round].at.saturating_since(sent) < 5 * MILLISECOND);
        }
    }
    assert!(world.hosts[9..].iter().all(|it| it.received.len() == 1));
    assert!((1..9).all(|peer| world.statistics(peer).accepted == 1));
}

#[test]
fn black_holes_do_not_hold_the_slots_that_live_peers_need() {
    let mut world = World::pools(12);
    let send_to_the_dead =
        |world: &mut World| (100..140).for_each(|it| world.send(0, address(it), b"?"));
    send_to_the_dead(&mut world);
    world.pass(MILLISECOND);
    assert!(reach(&mut world, 0, 1) <= 700 * MILLISECOND);
    for _ in 0..20 {
        send_to_the_dead(&mut world);
        world.pass(500 * MILLISECOND);
    }
    assert!(
        world.statistics(0).outbound <= 5,
        "retries get a quarter of the slots"
    );
    for peer in 2..12 {
        send_to_the_dead(&mut world);
        assert_eq!(reach(&mut world, 0, peer), 50 * MILLISECOND);
    }
    assert!(world.hosts[0].closes.contains(&CloseReason::ConnectTimeout));
}

#[test]
fn distant_peers_are_reached_while_slots_are_scarce() {
    let mut world = World::pools(40);
    (20..40).for_each(|host| world.link(host).latency = 150 * MILLISECOND);
    (1..40).for_each(|peer| world.send(0, address(peer), b"once"));
    world.pass(3 * SECOND);
    assert!(world.hosts[1..].iter().all(|it| it.received.len() == 1));
}

#[test]
#[ignore = "long"]
fn a_connection_flood_neither_evicts_working_peers_nor_locks_out_new_ones() {
    for has_preamble in [false, true] {
        let mut world = World::pools(8);
        let flooder = 7;
        for step in 0..600 {
            if step % 100 == 0 {
                for peer in 1..6 {
                    world.send(peer, address(0), b"heartbeat");
                    world.pass(10 * MILLISECOND);
                    world.send(0, address(peer), b"heartbeat");
                }
            }
            if step == 300 {
                world.send(6, address(0), b"join");
            }
            // The flood comes from many addresses, and then from that of a working peer.
            let source = address(if step < 400 { 1000 + step } else { 1 });
            world.link(flooder).source = source;
            for _ in 0..2 {
                let bytes = has_preamble.then(|| preamble(address(5000)));
                world.connect_raw(flooder, address(0), bytes.unwrap_or_default());
            }
            world.pass(10 * MILLISECOND);
        }
        assert!(world.statistics(0).displaced > 1000);
        assert_eq!(world.hosts[0].received.len(), 5 * 6 + 1);
        for peer in 1..6 {
            assert_eq!(world.hosts[peer].received.len(), 6);
            assert_eq!(world.statistics(peer).dialed, 1);
        }
    }
}

#[test]
fn idle_connections_are_closed() {
    let mut world = World::pools(2);
    world.send(0, address(1), b"once");
    world.pass(29 * SECOND);
    assert_eq!(world.total(|it| it.outbound), 1);
    world.pass(2 * SECOND);
    assert!(
        world
            .hosts
            .iter()
            .all(|it| it.closes == [CloseReason::Finished])
    );
}

#[test]
fn a_half_open_connection_is_replaced() {
    let mut world = World::pools(2);
    reach(&mut world, 0, 1);
    world.power_off(1);
    world.start(1);
    assert!(reach(&mut world, 0, 1) <= 150 * MILLISECOND);

    world.link(1).is_cut = true;
    for _ in 0..8 {
        world.send(0, address(1), b"heartbeat");
        world.pass(SECOND);
    }
    assert!(world.hosts[0].closes.contains(&CloseReason::Stalled));
    world.link(1).is_cut = false;
    assert!(reach(&mut world, 0, 1) <= 1100 * MILLISECOND);
}

#[test]
fn connections_over_a_long_path_are_not_replaced() {
    for one_way in [200, 300, 400] {
        let mut world = World::pools(2);
        world.link(1).latency = one_way * MILLISECOND;
        reach(&mut world, 0, 1);
        for _ in 0..200 {
            world.send(0, address(1), b"request");
            world.send(1, address(0), b"response");
            world.pass(50 * MILLISECOND);
        }
        for host in &world.hosts {
            assert_eq!(host.closes, [], "{one_way} ms one way");
        }
    }
}

#[test]
#[ignore = "long"]
fn a_firewall_that_loses_its_state_marks_nobody_down() {
    let mut world = World::new(9, &[TCP; 6]).form();
    world.pass(30 * SECOND);
    for round in 0..10 {
        world.network.filter_established(round % 6);
        world.pass(15 * SECOND + 100 * MILLISECOND);
        world.assert_nobody_was_down();
    }
    assert!(world.total(|it| it.timeouts) >= 50);
}

#[test]
fn backoff_does_not_delay_a_restarted_peer() {
    let mut world = World::pools(2);
    reach(&mut world, 0, 1);
    world.kill(1);
    for _ in 0..1000 {
        world.send(0, address(1), b"?");
        world.pass(10 * MILLISECOND);
    }
    let dialed = world.statistics(0).dialed;
    assert!((10..20).contains(&dialed), "{dialed}");
    // The peer restarts at the beginning of the longest delay.
    while world.statistics(0).dialed == dialed {
        world.send(0, address(1), b"?");
        world.pass(10 * MILLISECOND);
    }
    world.start(1);
    reach(&mut world, 1, 0);
    assert_eq!(reach(&mut world, 0, 1), 50 * MILLISECOND);
    assert_eq!(world.statistics(0).outbound, 1);

    // The connection to a previous instance is found dead before it swallows a response.
    world.power_off(1);
    world.start(1);
    reach(&mut world, 1, 0);
    assert_eq!(reach(&mut world, 0, 1), 50 * MILLISECOND);
}

#[test]
fn peers_that_never_read_cost_bounded_memory_and_delay_nobody() {
    let mut world = World::pools(10);
    world.hosts[0].limits.max_total_queue_bytes = 2 << 20;
    world.start(0);
    for peer in 2..10 {
        reach(&mut world, 0, peer);
        world.link(peer).is_reading = false;
    }
    for _ in 0..200 {
        (2..10).for_each(|peer| world.send(0, address(peer), &[0; 9000]));
    }
    assert!(world.statistics(0).dropped_datagrams > 1000);
    (0..50).for_each(|_| world.send(0, address(1), &[0; 1400]));
    world.pass(10 * MILLISECOND);
    assert_eq!(world.hosts[1].received.len(), 50);
    world.pass(6 * SECOND);
    assert_eq!(world.hosts[0].closes, [CloseReason::Stalled; 8]);
    assert_eq!(world.statistics(0).queued_bytes, 0);
}

#[test]
fn heartbeats_overtake_bulk_data_on_a_slow_link() {
    let mut world = World::pools(2);
    world.link(1).bytes_per_second = Some(250_000);
    reach(&mut world, 0, 1);
    for round in 0..10 {
        (0..500).for_each(|_| world.send(0, address(1), &[round; 1400]));
        let delay = reach(&mut world, 0, 1);
        // The link needs a quarter of a second for the first window, and 2.8 s for one round.
        assert!(delay <= 700 * MILLISECOND, "{delay:?}");
        world.pass(SECOND - delay);
    }
    let bulk: Vec<_> = world.hosts[1]
        .received
        .iter()
        .filter(|it| it.payload.len() > 8)
        .collect();
    assert!(bulk.len() * 1400 > 2_300_000, "the link is kept busy");
    assert!(bulk.iter().all(|it| it.payload == [it.payload[0]; 1400]));
    assert!(world.statistics(0).dropped_datagrams > 0);
}

#[test]
fn the_window_grows_to_fill_a_long_path() {
    let mut world = World::pools(2);
    world.link(1).latency = 25 * MILLISECOND;
    for _ in 0..200 {
        (0..10).for_each(|_| world.send(0, address(1), &[0; 10_000]));
        world.pass(10 * MILLISECOND);
    }
    // The initial window would carry about 250 of them.
    assert!(world.hosts[1].received.len() > 1600);
}

/// Sends a datagram from host 0 to host 1 every second.
fn send_heartbeats(world: &mut World, seconds: u32) {
    for _ in 0..seconds {
        world.send(0, address(1), b"heartbeat");
        world.pass(SECOND);
    }
}

/// The segment limit with which host 0 replaces its connections to host 1.
fn next_segment_limit(world: &mut World) -> Option<u32> {
    world.reset(0);
    reach(world, 0, 1);
    world.hosts[0].max_segment
}

#[test]
fn a_stall_lowers_the_segment_size_only_if_the_peer_was_reachable() {
    let mut world = World::pools(2);
    send_heartbeats(&mut world, 2);
    world.link(1).is_cut = true;
    send_heartbeats(&mut world, 12);
    world.link(1).is_cut = false;
    assert_eq!(next_segment_limit(&mut world), None, "after a partition");

    world.network.filter_established(1);
    world.power_off(1);
    world.start(1);
    send_heartbeats(&mut world, 8);
    assert_eq!(next_segment_limit(&mut world), None, "after a restart");

    world.network.filter_established(1);
    send_heartbeats(&mut world, 8);
    assert_eq!(next_segment_limit(&mut world), Some(500));
    send_heartbeats(&mut world, 600);
    assert_eq!(next_segment_limit(&mut world), None, "ten minutes later");
}

#[test]
fn a_handshake_timeout_lowers_the_segment_size() {
    let mut world = World::pools(2);
    world.link(0).is_reading = false;
    send_heartbeats(&mut world, 7);
    assert_eq!(world.hosts[0].closes, [CloseReason::HandshakeTimeout]);
    assert_eq!(world.hosts[0].max_segment, Some(500));
}

#[test]
#[ignore = "long"]
fn coordinates_exclude_connection_setup() {
    let mut world = World::new(3, &[TCP; 14]);
    for host in 0..14 {
        let mut config = Config::lan();
        (config.coordinates, config.neighbours) = (true, 2);
        world.hosts[host].config = Some(config);
        world.hosts[host].limits.max_outbound = 4;
        world.link(host).latency = 10 * MILLISECOND;
    }
    let mut world = world.form();
    world.pass(50 * SECOND);
    let ids: Vec<_> = world.nodes().map(Node::id).collect();
    let viewer = world.nodes().next().unwrap();
    let pairs = (0..14).flat_map(|a| (0..a).map(move |b| (a, b)));
    let estimates = pairs.map(|(a, b)| viewer.estimate_rtt(ids[a], ids[b]).unwrap());
    let mut estimates: Vec<_> = estimates.collect();
    estimates.sort_unstable();
    let (median, rtt) = (estimates[estimates.len() / 2], 40 * MILLISECOND);
    assert!(median.abs_diff(rtt) < rtt / 5, "{median:?}");
}

//! Joining a cluster: the new node's events, how fast it catches up, and the load on its peers.

use core::time::Duration;

use conformance::sim::network::{Delay, Effect, Scope};
use conformance::sim::{Action, World};
use conformance::testkit::{Cluster, MILLI, MINUTE, SECOND, host, hosts, key, value};
use gossip_core::{Command, Dissemination, Event, JoinCause, Mode, NodeId, Standing, Status};

/// Measurements of a new node fetching all member state.
#[derive(Clone, Copy)]
struct CatchUp {
    /// The milliseconds until it had all state.
    up: u64,
    /// The bytes that it received.
    taken: u64,
    /// The most bytes that one peer sent, including idle traffic. `rate` is the most within a
    /// second.
    max_per_peer: u64,
    rate: u64,
}

/// Measures one node joining `nodes` members that each have `kilobytes` of attributes.
fn join(nodes: usize, kilobytes: usize) -> CatchUp {
    let mut cluster = Cluster::of(nodes).spare(1).start();
    // Use the world directly, because recording all events would take more memory than the nodes.
    let world = &mut cluster.world;
    let begun = world.now() + 20 * SECOND;
    world.run_until(begun);
    for part in 0..kilobytes {
        for number in 0..nodes {
            let command = Command::Set {
                key: key(&format!("state{part}")),
                value: value([b'x'; 1000]),
            };
            world.perform(Action::Command(host(number), command));
        }
        let written = world.now() + 500 * MILLI;
        world.run_until(written);
    }
    let mut rested = world.now() + 40 * SECOND;
    world.run_until(rested);
    assert_eq!(world.check_quiescence(), []);

    let sent = |world: &World| -> Vec<u64> {
        let hosts = world.hosts().iter().take(nodes);
        hosts.map(|host| host.traffic().bytes_out).collect()
    };
    let max_increase = |now: &[u64], before: &[u64]| {
        let grown = now.iter().zip(before).map(|(now, before)| now - before);
        grown.max().unwrap_or(0)
    };
    let state = |world: &World, number: usize| {
        let node = world.host(host(number)).node().expect("it runs");
        node.metrics().state_bytes
    };
    let before = sent(world);
    world.perform(Action::Start(host(nodes)));
    let (mut up, mut rate) = (0, 0);
    let mut second = before.clone();
    while state(world, nodes) < state(world, 0) && up < 60_000 {
        up += 10;
        rested = rested + 10 * MILLI;
        world.run_until(rested);
        if up % 1000 == 0 {
            let now = sent(world);
            rate = rate.max(max_increase(&now, &second));
            second = now;
        }
    }
    let now = sent(world);
    CatchUp {
        up,
        taken: world.host(host(nodes)).traffic().bytes_in,
        max_per_peer: max_increase(&now, &before),
        rate: rate.max(max_increase(&now, &second)),
    }
}

fn catches_up(nodes: usize, kilobytes: usize) -> CatchUp {
    let caught = join(nodes, kilobytes);
    let CatchUp {
        up,
        taken,
        max_per_peer,
        rate,
    } = caught;
    println!(
        "{nodes} nodes of {kilobytes} KB: {up} ms, {taken} bytes taken, at most {max_per_peer} bytes from one \
         peer and {rate} within a second"
    );
    assert!(up < 60_000, "{nodes}");
    // An exchange step is at most twelve datagrams, and no peer is asked continuously.
    assert!(rate < 200_000, "{nodes}");
    caught
}

#[test]
#[ignore = "minutes: cargo test --release -p gossip-conformance --test it -- --ignored --nocapture catches_up_and"]
fn a_newcomer_catches_up_and_spreads_the_load_over_its_peers() {
    for nodes in [100, 1000] {
        let caught = catches_up(nodes, 1);
        assert!(
            caught.up <= 3_000 && caught.max_per_peer <= 100_000,
            "{nodes}"
        );
    }
}

#[test]
#[ignore = "minutes: cargo test --release -p gossip-conformance --test it -- --ignored --nocapture \
 kilobytes_per_member"]
fn a_newcomer_catches_up_with_ten_kilobytes_per_member() {
    for nodes in [100, 300] {
        catches_up(nodes, 10);
    }
}

#[test]
#[ignore = "11 GB, half an hour: cargo test --release -p gossip-conformance --test it -- --ignored --nocapture of_a_thousand"]
fn a_newcomer_catches_up_with_ten_kilobytes_from_each_of_a_thousand_members() {
    catches_up(1000, 10);
}

/// An exchange step is at most twelve datagrams, and each log here is longer.
#[test]
#[ignore = "long"]
fn a_newcomer_learns_logs_that_exceed_one_exchange_step() {
    for (mode, datagram, filled) in [
        (Mode::PushPull, 512, 9_500),
        (Mode::Pull, 512, 9_500),
        (Mode::PushPull, 1400, 50_000),
    ] {
        println!("{mode:?} {datagram}");
        let nodes = 7;
        let options = Cluster::of(nodes).seeds([0, 1]).spare(1).config(|config| {
            config.mode = mode;
            config.max_datagram = datagram;
            config.max_state = 1 << 16;
        });
        let mut cluster = options.form();
        for (number, key) in (0..nodes).flat_map(|n| (0..filled / 270).map(move |key| (n, key))) {
            cluster.set(number, &format!("key{key}"), [b'.'; 250]);
        }
        cluster.pass(MINUTE);
        cluster.assert_converged();
        cluster.start(nodes);
        cluster.pass(MINUTE);
        cluster.assert_converged();
    }
}

/// The members that a node has reported as up, sorted, and those that it has reported as down.
fn reported_by(cluster: &mut Cluster, number: usize) -> (Vec<NodeId>, Vec<NodeId>) {
    let (mut up, mut down) = (Vec::new(), Vec::new());
    let emitted = cluster.take_events().into_iter();
    for emitted in emitted.filter(|emitted| emitted.by == number) {
        match emitted.event {
            Event::MemberUp { id, .. } => up.push(id),
            Event::MemberDown { id, .. } => down.push(id),
            _ => {}
        }
    }
    up.sort_unstable();
    (up, down)
}

#[test]
#[ignore = "long"]
fn a_newcomer_does_not_report_long_dead_members_as_up() {
    for seed in 1..=9 {
        let options = Cluster::of(12).seed(seed).seeds([0, 1, 2]).spare(1);
        let mut cluster = options.form();
        let dead = [5, 8];
        dead.iter().for_each(|number| cluster.crash(*number));
        cluster.pass(MINUTE);
        cluster.take_events();
        cluster.start(12);
        cluster.pass(20 * SECOND);
        let (up, down) = reported_by(&mut cluster, 12);
        let live = (0..12).filter(|number| !dead.contains(number));
        let mut live: Vec<NodeId> = live.map(|number| cluster.id(number)).collect();
        live.sort_unstable();
        assert_eq!(up, live, "seed {seed}");
        assert_eq!(down, [], "seed {seed}");
        for number in dead {
            assert_eq!(cluster.status(12, number), Some(Status::Down));
        }
    }
}

/// The only survivor votes against a few of the crashed members. The others appear to be vouched
/// for by their crashed observers.
#[test]
#[ignore = "long"]
fn a_newcomer_reports_no_crashed_member_as_up_even_without_votes_against_it() {
    for (nodes, datagram) in [(24, 512), (60, 1400)] {
        let options = Cluster::of(nodes).seeds([0]).spare(1);
        let mut cluster = options
            .config(|config| config.max_datagram = datagram)
            .form();
        (1..nodes).for_each(|number| cluster.crash(number));
        cluster.pass(MINUTE);
        cluster.take_events();
        cluster.start(nodes);
        cluster.pass(2 * MINUTE);
        let (up, _) = reported_by(&mut cluster, nodes);
        assert_eq!(up, [cluster.id(0)], "{nodes} nodes");
    }
}

/// The path drops large datagrams, including all those that carry the votes against the member.
#[test]
#[ignore = "long"]
fn a_newcomer_that_misses_the_votes_probes_the_crashed_member_itself() {
    for seed in 1..=20 {
        let mut cluster = Cluster::of(3).seed(seed).seeds([0]).form();
        for n in 0..3 {
            cluster.set(0, &format!("a{n}"), "v".repeat(300));
        }
        cluster.pass(SECOND);
        cluster.crash(2);
        cluster.pass(MINUTE);
        cluster.disturb(Scope::Around(hosts([0])), Effect::Longer(520));
        cluster.restart(1);
        cluster.take_events();
        cluster.pass(MINUTE);
        let (up, _) = reported_by(&mut cluster, 1);
        assert_eq!(up, [cluster.id(0)], "seed {seed}");
    }
}

/// A node reports all members at once when it has joined, and must not drop any of those events.
#[test]
#[ignore = "long"]
fn a_newcomer_reports_more_members_than_its_event_queue_holds() {
    let nodes = 60;
    let options = Cluster::of(nodes).spare(1);
    let mut cluster = options.config(|config| config.event_queue = 32).form();
    cluster.take_events();
    cluster.start(nodes);
    cluster.pass(10 * SECOND);
    assert_eq!(joined(&cluster, nodes), (nodes, JoinCause::Learned));
    assert!(!cluster.has_emitted(nodes, |event| *event == Event::Lagged));
    let (up, _) = reported_by(&mut cluster, nodes);
    assert_eq!(up.len(), nodes);
}

/// The member count and the cause from a node's `Joined` event.
fn joined(cluster: &Cluster, number: usize) -> (usize, JoinCause) {
    let mut emitted = cluster
        .events()
        .iter()
        .filter(|emitted| emitted.by == number);
    let joined = emitted.find_map(|emitted| match emitted.event {
        Event::Joined { members, cause } => Some((members, cause)),
        _ => None,
    });
    joined.expect("it has joined")
}

/// This includes a member that both joined and crashed during the partition.
#[test]
#[ignore = "long"]
fn a_partitioned_node_does_not_report_long_dead_members_as_up() {
    for seed in 1..=9 {
        let options = Cluster::of(9).seed(seed).seeds([0, 1, 2]).spare(1);
        let mut cluster = options.form();
        cluster.cut_off([8]);
        cluster.pass(20 * SECOND);
        cluster.start(9);
        cluster.pass(10 * SECOND);
        cluster.set(5, "role", "writes before it dies");
        cluster.pass(SECOND);
        let dead = [5, 9];
        dead.iter().for_each(|number| cluster.crash(*number));
        cluster.pass(MINUTE);
        cluster.take_events();
        cluster.heal();
        cluster.pass(MINUTE);
        let (up, down) = reported_by(&mut cluster, 8);
        let dead = dead.map(|number| cluster.id(number));
        assert!(
            up.iter().all(|id| !dead.contains(id)),
            "seed {seed}: {up:?} {dead:?}"
        );
        assert_eq!((up.len(), down), (7, Vec::new()), "seed {seed}");
    }
}

#[test]
#[ignore = "long"]
fn a_restarted_node_does_not_report_long_dead_members_as_up() {
    for seed in 1..=9 {
        let mut cluster = Cluster::of(7).seed(seed).seeds([0, 1, 2]).form();
        cluster.crash(5);
        cluster.pass(MINUTE);
        cluster.take_events();
        cluster.restart(6);
        cluster.pass(20 * SECOND);
        let (up, down) = reported_by(&mut cluster, 6);
        let dead = cluster.id(5);
        assert!(!up.contains(&dead), "seed {seed}");
        assert_eq!((up.len(), down), (5, Vec::new()), "seed {seed}");
    }
}

#[test]
#[ignore = "long"]
fn a_newcomer_does_not_report_members_of_a_dead_datacenter_as_up() {
    for seed in 1..=3 {
        let options = Cluster::of(24).seed(seed).datacenters(&[12, 12]).spare(1);
        let mut cluster = options.seeds([0, 2, 4]).form();
        let elsewhere: Vec<usize> = (0..24).filter(|number| number % 2 == 1).collect();
        elsewhere.iter().for_each(|number| cluster.crash(*number));
        cluster.pass(MINUTE);
        cluster.take_events();
        cluster.start(24);
        cluster.pass(MINUTE);
        let (up, down) = reported_by(&mut cluster, 24);
        assert_eq!((up.len(), down), (12, Vec::new()), "seed {seed}");
    }
}

#[test]
fn a_node_that_starts_a_cluster_although_it_has_seeds_joins_with_no_answer_as_the_cause() {
    for (seed, what) in [(0, "itself"), (1, "a machine that is off")] {
        let options = Cluster::of(1).seeds([seed]).spare(1);
        let mut cluster = options.config(|it| it.bootstrap = seed == 1).start();
        cluster.pass(5 * SECOND);
        assert_eq!(joined(&cluster, 0), (0, JoinCause::NoAnswer), "{what}");
        // A seed that answers later is reported with `MemberUp`.
        cluster.start(1);
        cluster.until(10 * SECOND, |cluster| {
            cluster.has_emitted(0, |event| matches!(event, Event::MemberUp { .. }))
        });
        if seed == 0 {
            assert_eq!(joined(&cluster, 1), (1, JoinCause::Learned));
        }
    }
}

#[test]
#[ignore = "long"]
fn the_join_cause_shows_whether_the_whole_member_table_was_learned() {
    for (seed, loss) in [(1, 0.1), (2, 0.3), (3, 0.3), (4, 0.5), (5, 0.5)] {
        let nodes = 40;
        let options = Cluster::of(nodes).seed(seed).seeds([0, 1]).spare(1);
        let mut cluster = options.config(|config| config.max_state = 1 << 15).form();
        for (number, key) in (0..nodes).flat_map(|n| (0..9).map(move |key| (n, key))) {
            cluster.set(number, &format!("key{key}"), [b'.'; 1000]);
        }
        cluster.pass(MINUTE);
        cluster.take_events();
        cluster.disturb(Scope::Everywhere, Effect::Loss(loss));
        cluster.start(nodes);
        cluster.pass(MINUTE);
        let (members, cause) = joined(&cluster, nodes);
        println!("seed {seed}: {members} {cause:?}");
        if loss < 0.5 {
            assert_eq!(cause, JoinCause::Learned, "seed {seed}");
        }
        assert_eq!(members == nodes, cause == JoinCause::Learned, "seed {seed}");
    }
}

/// Every node keeps learning of new members, so no two member tables match.
#[test]
#[ignore = "long"]
fn hundreds_of_nodes_that_start_together_are_soon_up() {
    let mut cluster = Cluster::of(300).start();
    cluster.pass(SECOND);
    let up = |number: &usize| cluster.node(*number).standing() == Standing::Up;
    let up = cluster.numbers().filter(up).count();
    assert!(up >= 290, "{up}");
}

/// The reply spans several datagrams, which are reordered.
#[test]
#[ignore = "long"]
fn a_newcomer_that_receives_the_table_in_parts_is_up_promptly() {
    let nodes = 20;
    for seed in 1..=9 {
        let mut cluster = Cluster::of(nodes).seed(seed).spare(1).form();
        for number in 0..nodes {
            cluster.set(number, "key", [b'.'; 400]);
        }
        cluster.pass(MINUTE);
        cluster.start(nodes);
        let is_up = |cluster: &Cluster| cluster.node(nodes).standing() == Standing::Up;
        let took = cluster.until(10 * SECOND, is_up);
        assert!(took < 200 * MILLI, "seed {seed}: {took:?}");
        assert_eq!(joined(&cluster, nodes), (nodes, JoinCause::Learned));
    }
}

#[test]
#[ignore = "long"]
fn a_node_reports_no_member_as_up_before_it_has_joined() {
    for seed in 1..=5 {
        let mut cluster = Cluster::of(0).seed(seed).spare(12).start();
        (0..12).for_each(|number| cluster.start(number));
        for _ in 0..5000 {
            cluster.pass(MILLI);
            for number in cluster.numbers() {
                let is_joining = cluster.node(number).standing() == Standing::Joining;
                let has_reported =
                    cluster.has_emitted(number, |event| matches!(event, Event::MemberUp { .. }));
                assert!(!(is_joining && has_reported), "seed {seed}: n{number}");
            }
        }
        assert_eq!(joined(&cluster, 11).1, JoinCause::Learned);
    }
}

/// What a node learned before a pause is no evidence that those members are still up.
#[test]
#[ignore = "long"]
fn an_isolated_node_reports_no_member_as_up_after_a_pause() {
    for seed in 1..=9 {
        let mut cluster = Cluster::of(5).seed(seed).form();
        cluster.pass(MINUTE);
        cluster.pause(0);
        cluster.restart(2);
        cluster.pass(3 * SECOND);
        cluster.disturb(Scope::Everywhere, Effect::Cut);
        cluster.pass(SECOND);
        cluster.crash(2);
        cluster.pass(30 * SECOND);
        cluster.take_events();
        cluster.resume(0);
        cluster.pass(20 * SECOND);
        assert_eq!(reported_by(&mut cluster, 0).0, [], "seed {seed}");
    }
}

/// The longest time that a node stays joining after it knows all members, and the time at which the
/// last node is up.
fn lingers(nodes: usize) -> (Duration, Duration) {
    let mut cluster = Cluster::of(0).spare(nodes).start();
    let mut known = vec![None; nodes];
    let mut up = vec![None; nodes];
    let step = 10 * MILLI;
    let mut started = 0;
    let all = u64::try_from(nodes).unwrap();
    while up.contains(&None) {
        let now = cluster.now();
        while started < nodes
            && now >= SECOND * u32::try_from(started).unwrap() / u32::try_from(nodes).unwrap()
        {
            cluster.start(started);
            started += 1;
        }
        cluster.pass(step);
        for number in 0..started {
            let node = cluster.node(number);
            if node.metrics().live == all {
                known[number].get_or_insert(cluster.now());
            }
            if node.standing() == Standing::Up {
                up[number].get_or_insert(cluster.now());
            }
        }
    }
    let pairs = known.iter().zip(&up);
    let lingers = pairs.filter_map(|(known, up)| Some((*up)?.saturating_sub((*known)?)));
    (
        lingers.max().unwrap(),
        up.into_iter().flatten().max().unwrap(),
    )
}

#[test]
#[ignore = "long"]
fn a_newcomer_is_up_soon_after_it_knows_all_members() {
    for nodes in [20, 100] {
        let (lingers, last) = lingers(nodes);
        println!("{nodes} nodes: {lingers:?}, the last after {last:?}");
        assert!(lingers <= 500 * MILLI, "{nodes} nodes: {lingers:?}");
        // They start within a second.
        assert!(last <= 2 * SECOND, "{nodes} nodes: {last:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_write_spreads_promptly_while_its_writer_forwards_other_updates() {
    let nodes = 12;
    let mut cluster = Cluster::of(nodes).form();
    let mut late = Vec::new();
    for write in 0..220 {
        // Writes follow each other closely, so every node is busy forwarding.
        let writer = write % nodes;
        let text = write.to_string();
        cluster.set(writer, "latest", &text);
        cluster.set((writer + 5) % nodes, "other", &text);
        let took = (0..100).find(|_| {
            cluster.pass(MILLI);
            (0..nodes)
                .all(|viewer| cluster.attribute(viewer, writer, "latest").as_ref() == Some(&text))
        });
        late.extend(took.is_none().then_some(write));
        cluster.pass(MILLI * u32::try_from(write % 7).unwrap());
    }
    assert_eq!(late, [0_usize; 0], "not known after 0.1 s");
}

/// The datagrams queued in the socket of a paused process are stale.
#[test]
#[ignore = "long"]
fn a_resumed_node_does_not_report_members_that_crashed_meanwhile_as_up() {
    for seed in 1..=9 {
        let mut cluster = Cluster::of(5).seed(seed).spare(1).form();
        cluster.pause(3);
        cluster.start(5);
        cluster.restart(4);
        cluster.pass(10 * SECOND);
        [4, 5].iter().for_each(|number| cluster.crash(*number));
        cluster.pass(MINUTE);
        cluster.take_events();
        cluster.resume(3);
        cluster.pass(20 * SECOND);
        let (up, down) = reported_by(&mut cluster, 3);
        let [restarted, new] = [4, 5].map(|number| cluster.id(number));
        assert!(
            !up.contains(&new) && !up.contains(&restarted),
            "seed {seed}: {up:?}"
        );
        assert!(
            down.contains(&restarted) && !down.contains(&new),
            "seed {seed}: {down:?}"
        );
    }
}

/// Two partitioned nodes refute the votes against them, and one crashes before the partition heals.
#[test]
#[ignore = "long"]
fn a_stale_refutation_does_not_bring_a_crashed_member_up() {
    for seed in 1..=9 {
        let mut cluster = Cluster::of(5).seed(seed).form();
        cluster.cut_off([3, 4]);
        cluster.pass(20 * SECOND);
        cluster.crash(4);
        cluster.pass(20 * SECOND);
        cluster.take_events();
        cluster.heal();
        cluster.pass(30 * SECOND);
        let dead = cluster.id(4);
        let emitted = cluster.events().iter();
        let wrong = emitted
            .filter(|emitted| matches!(emitted.event, Event::MemberUp { id, .. } if id == dead));
        assert_eq!(wrong.count(), 0, "seed {seed}");
    }
}

/// The survivor's vote alone is no majority, and the newcomer's pings take 50 intervals.
#[test]
#[ignore = "long"]
fn a_newcomer_with_a_short_interval_does_not_report_dead_members_as_up() {
    let options = Cluster::of(12)
        .datacenters(&[5, 4, 4])
        .config(|config| config.interval = 10 * MILLI);
    let mut cluster = options
        .delay(Delay::uniform(MILLI / 20, MILLI / 10))
        .spare(1)
        .form();
    (1..12).for_each(|number| cluster.crash(number));
    cluster.pass(2 * SECOND);
    cluster.start(12);
    cluster.pass(2 * SECOND);
    let reported = (0..12).filter(|number| {
        let member = cluster.id(*number);
        cluster.has_emitted(
            12,
            |it| matches!(it, Event::MemberUp { id, .. } if *id == member),
        )
    });
    assert_eq!(reported.collect::<Vec<_>>(), [0]);
}

#[test]
#[ignore = "long"]
fn members_that_return_to_a_dead_datacenter_do_not_vouch_for_the_rest_of_it() {
    for (seed, seeds) in [(1, 1), (2, 1), (3, 16), (4, 16), (5, 16)] {
        let options = Cluster::of(16).seed(seed).datacenters(&[8, 8]);
        let mut cluster = options.seeds(0..seeds).form();
        let mut dead: Vec<usize> = cluster
            .ring()
            .into_iter()
            .filter(|it| it % 2 == 1)
            .collect();
        dead.iter().for_each(|number| cluster.crash(*number));
        cluster.pass(MINUTE);
        cluster.take_events();
        for number in dead.drain(..2) {
            cluster.start(number);
            cluster.pass(SECOND);
        }
        cluster.pass(MINUTE);
        let is_dead_up = |event: &Event| matches!(event, Event::MemberUp { id, .. } if dead.contains(&cluster.number(*id)));
        assert_eq!(cluster.count_events(is_dead_up), 0, "seed {seed}");
    }
}

#[test]
fn duplicate_parts_of_a_long_log_do_not_multiply_its_transfer() {
    let bytes_sent = |duplicated| {
        let options = Cluster::of(2).config(|config| {
            (config.max_datagram, config.max_state) = (512, 32 * 1024);
            config.dissemination = Dissemination::Periodic;
        });
        let mut cluster = options.delay(Delay::constant(10 * MILLI)).form();
        cluster.disturb(Scope::From(hosts([0])), Effect::Duplicate(duplicated));
        (0..70).for_each(|n| cluster.set(0, &format!("k{n}"), [b'v'; 150]));
        cluster.pass(5 * SECOND);
        assert!(cluster.attribute(1, 0, "k69").is_some());
        cluster.node(0).metrics().bytes_out
    };
    let (once, twice) = (bytes_sent(0.0), bytes_sent(1.0));
    // The log takes three responses, and the network itself doubles each.
    assert!(twice < once * 8, "{once} and {twice} bytes");
}

//! NAT, multi-homed hosts, dual stack and stale DNS: everything works as on a plain network.

use core::time::Duration;

use conformance::sim::network::{Bandwidth, Delay, Nat, Shape, Stack};
use conformance::sim::{Answers, Durability};
use conformance::testkit::{Cluster, MILLI, MINUTE, Options, SECOND, host, key, value};
use gossip_core::{Command, Event, QueryId, Status, Targets, Value};

const NODES: usize = 5;

/// The node that joins last.
const JOINER: usize = NODES - 1;

const REBINDS: Duration = Duration::from_millis(7300);

/// The shapes of all hosts. Node 0 is the only seed.
#[derive(Clone, Copy, Debug)]
struct Network {
    seed: Shape,
    others: Shape,
    joiner: Shape,
}

impl Network {
    /// Only the joiner has the shape, only the seed has it, and all hosts have it.
    fn placements(shape: Shape, plain: Shape) -> [Self; 3] {
        [
            (plain, plain, shape),
            (shape, plain, plain),
            (shape, shape, shape),
        ]
        .map(|(seed, others, joiner)| Self {
            seed,
            others,
            joiner,
        })
    }

    /// The options without and with keys. The seed is listed under the last of its addresses that
    /// all can reach, which is not the advertised one if it has several.
    fn options(self) -> Vec<Options> {
        let is_v4_only = [self.others, self.joiner].map(|shape| shape.stack == Stack::V4);
        let mut addresses = self.seed.addresses(host(0));
        addresses.retain(|address| address.is_ipv4() || !is_v4_only.contains(&true));
        let seed = *addresses.last().unwrap();
        let plain = (1..JOINER)
            .fold(Cluster::of(JOINER), |all, n| all.shape(n, self.others))
            .spare(1)
            .shape(0, self.seed)
            .shape(JOINER, self.joiner)
            .config(|config| config.seeds = vec![seed]);
        #[cfg(feature = "encryption")]
        let keyed = {
            let keys = vec![gossip_core::SecretKey::new([7; 32])];
            Some(plain.clone().config(|config| config.keys = keys.clone()))
        };
        #[cfg(not(feature = "encryption"))]
        let keyed = None;
        core::iter::once(plain).chain(keyed).collect()
    }
}

fn assert_everything_works(networks: impl IntoIterator<Item = Network>) {
    for network in networks {
        for (keys, options) in network.options().into_iter().enumerate() {
            println!("{network:?}, {keys} keys");
            let mut cluster = options.form();
            joins_and_catches_up(&mut cluster);
            pushes_writes(&mut cluster);
            answers_queries(&mut cluster);
            survives_rebinding(&mut cluster);
            detects_a_crash(&mut cluster);
        }
    }
}

fn all_read(cluster: &Cluster, name: &str) -> bool {
    cluster.numbers().all(|n| !cluster.read(n, name).is_empty())
}

/// Both sides write more than fits a datagram while they are apart, so pushes cannot deliver it.
fn joins_and_catches_up(cluster: &mut Cluster) {
    cluster.isolate([JOINER]);
    cluster.start(JOINER);
    for writer in [0, JOINER] {
        for n in 0..10 {
            cluster.put(writer, &format!("{writer}/{n}"), [b'v'; 500]);
        }
    }
    cluster.pass(2 * SECOND);
    cluster.heal();
    cluster.until(15 * SECOND, Cluster::is_converged);
    cluster.show(|_, _| Status::Up).unwrap();
    cluster.assert_maps_agree();
    assert!(all_read(cluster, "0/9") && all_read(cluster, &format!("{JOINER}/9")));
    cluster.pass(20 * SECOND);
}

/// A write reaches all nodes in a fraction of an interval, which only a push achieves.
fn pushes_writes(cluster: &mut Cluster) {
    for writer in cluster.numbers() {
        let name = format!("pushed/{writer}");
        cluster.put(writer, &name, "value");
        cluster.until(200 * MILLI, |cluster| all_read(cluster, &name));
        cluster.pass(SECOND);
    }
}

fn answers_queries(cluster: &mut Cluster) {
    for asker in cluster.numbers() {
        let answers = count_answers(cluster, asker, 2 * SECOND);
        assert_eq!(answers, NODES - 1, "answers to n{asker}");
    }
}

/// Queries all members. Answers are longer than the query, so the asker has to prove its address.
fn count_answers(cluster: &mut Cluster, asker: usize, timeout: Duration) -> usize {
    let (after, payload) = (Duration::ZERO, value([b'a'; 800]));
    cluster.world.set_answers(Some(Answers { after, payload }));
    let is_answer = |event: &Event| matches!(event, Event::Answer { .. });
    let before = cluster.count_events(is_answer);
    let query = Command::Query {
        id: QueryId(1),
        targets: Targets::All,
        name: key("who"),
        payload: Value::default(),
        timeout,
    };
    cluster.command(asker, query);
    cluster.pass(timeout + SECOND);
    cluster.count_events(is_answer) - before
}

/// All NATs lose their state again and again, and nobody is suspected.
fn survives_rebinding(cluster: &mut Cluster) {
    for _ in 0..20 {
        for number in cluster.numbers() {
            cluster.world.rebind(host(number));
        }
        cluster.pass(3100 * MILLI);
    }
    let is_doubt = |event: &Event| {
        matches!(
            event,
            Event::MemberSuspected { .. } | Event::MemberDown { .. }
        )
    };
    assert_eq!(cluster.count_events(is_doubt), 0);
    cluster.put(JOINER, "rebound", "value");
    cluster.until(200 * MILLI, |cluster| all_read(cluster, "rebound"));
    answers_queries(cluster);
}

fn detects_a_crash(cluster: &mut Cluster) {
    for (victim, survivors) in [(1, &[0, 2, 3, JOINER][..]), (JOINER, &[0, 2, 3])] {
        cluster.crash(victim);
        cluster.until(7 * SECOND, |cluster| {
            let is_down = |viewer: &usize| cluster.status(*viewer, victim) == Some(Status::Down);
            survivors.iter().all(is_down)
        });
        assert!(cluster.is_whole(survivors));
    }
}

fn behind(nat: Nat) -> [Network; 3] {
    Network::placements(Shape::nat(nat), Shape::DIRECT)
}

#[test]
#[ignore = "long"]
fn everything_works_on_a_plain_network() {
    assert_everything_works([Network::placements(Shape::DIRECT, Shape::DIRECT)[0]]);
}

#[test]
#[ignore = "long"]
fn everything_works_behind_a_published_port() {
    assert_everything_works(behind(Nat::STABLE));
    assert_everything_works(behind(Nat::STABLE.with_conntrack()));
}

#[test]
#[ignore = "long"]
fn everything_works_with_a_source_port_per_peer() {
    assert_everything_works(behind(Nat::PER_PEER));
    assert_everything_works(behind(Nat::PER_PEER.with_conntrack()));
}

#[test]
#[ignore = "long"]
fn everything_works_behind_a_symmetric_nat() {
    assert_everything_works(behind(Nat::SYMMETRIC.with_conntrack()));
    // Without conntrack, two such NATs drop each other's replies.
    assert_everything_works(behind(Nat::SYMMETRIC).into_iter().take(2));
}

#[test]
#[ignore = "long"]
fn everything_works_while_mappings_are_replaced() {
    for nat in [Nat::STABLE, Nat::PER_PEER, Nat::SYMMETRIC.with_conntrack()] {
        assert_everything_works(behind(nat.rebinding(REBINDS)));
    }
}

/// A retransmission could come from yet another address, so the query must not depend on one.
#[test]
fn a_query_from_a_new_source_address_is_answered_without_a_retransmission() {
    for options in behind(Nat::PER_PEER)[2].options() {
        let mut cluster = options.form();
        cluster.world.rebind(host(1));
        // Two round trips take at most 40 ms, and the first retransmission at least 50 ms.
        assert_eq!(count_answers(&mut cluster, 1, 45 * MILLI), JOINER - 1);
    }
}

/// Between two per-peer NATs without conntrack, each reply comes from a new port. That must not
/// keep them challenging each other.
#[test]
#[ignore = "long"]
fn address_validation_adds_no_traffic_to_an_idle_cluster() {
    let idle_datagrams = |shape| {
        let options = (0..8).fold(Cluster::of(8), |options, n| options.shape(n, shape));
        let mut cluster = options.form();
        for writer in cluster.numbers() {
            cluster.put(writer, &writer.to_string(), "value");
        }
        cluster.pass(20 * SECOND);
        let before = cluster.traffic();
        cluster.pass(30 * SECOND);
        cluster.traffic().since(before).datagrams_out
    };
    let plain = idle_datagrams(Shape::DIRECT);
    let nats = [Nat::STABLE, Nat::PER_PEER, Nat::PER_PEER.rebinding(REBINDS)];
    for shape in nats
        .map(Shape::nat)
        .into_iter()
        .chain([Shape::multi_homed(4)])
    {
        let shaped = idle_datagrams(shape);
        assert!(
            shaped <= plain + plain / 10,
            "{shape}: {shaped}, not {plain}"
        );
    }
}

#[test]
#[ignore = "long"]
fn everything_works_on_multi_homed_hosts() {
    for interfaces in [2, 4] {
        let shape = Shape::multi_homed(interfaces);
        assert_everything_works(Network::placements(shape, Shape::DIRECT));
    }
}

#[test]
#[ignore = "long"]
fn everything_works_with_dual_stack() {
    let [v4, v6] = [Stack::DualAdvertisingV4, Stack::DualAdvertisingV6]
        .map(|stack| Shape::DIRECT.with_stack(stack));
    assert_everything_works(Network::placements(v4, Shape::DIRECT));
    assert_everything_works(Network::placements(v6, v4));
}

#[test]
#[ignore = "long"]
fn everything_works_with_ipv6_only() {
    let shape = Shape::DIRECT.with_stack(Stack::V6);
    assert_everything_works([Network::placements(shape, shape)[0]]);
}

#[test]
fn nodes_with_stale_dns_join_as_soon_as_their_seeds_are_corrected() {
    let network = Network::placements(Shape::nat(Nat::STABLE), Shape::DIRECT)[0];
    for options in network.options() {
        let mut cluster = options.stale_dns(JOINER, MINUTE).form();
        cluster.start(JOINER);
        cluster.put(JOINER, "early", "value");
        cluster.at(MINUTE - MILLI);
        assert_eq!(cluster.status(JOINER, 0), None);
        cluster.until(SECOND, |cluster| cluster.status(JOINER, 0).is_some());
        cluster.until(10 * SECOND, Cluster::is_converged);
        cluster.assert_all_read("early", &["value"]);
    }
}

#[test]
fn a_node_that_is_paused_while_its_seeds_are_corrected_joins_when_it_resumes() {
    let mut cluster = Cluster::of(2).seeds([0]).stale_dns(1, 10 * SECOND).start();
    cluster.pause(1);
    cluster.at(20 * SECOND);
    assert_eq!(cluster.status(0, 1), None);
    cluster.resume(1);
    cluster.until(SECOND, |cluster| cluster.status(0, 1).is_some());
    cluster.until(10 * SECOND, Cluster::is_converged);
}

/// Both nodes suspect a fork (rule M28b). Each response comes from another port, and so does the
/// check that ends the suspicion.
#[test]
fn writes_of_a_partition_merge_between_two_per_peer_nats() {
    let nat = Shape::nat(Nat::PER_PEER);
    let options = Cluster::of(2)
        .shape(0, nat)
        .shape(1, nat)
        .disks(Durability::Synced);
    let mut cluster = options.delay(Delay::constant(50 * MILLI)).form();
    cluster.cut_off([0]);
    cluster.restart(0);
    cluster.restart(1);
    cluster.pass(10 * SECOND);
    for write in 0..12 {
        cluster.put(write % 2, &format!("k{write}"), [b'a'; 1000]);
    }
    cluster.pass(200 * SECOND);
    cluster.heal();
    cluster.pass(30 * SECOND);
    cluster.assert_maps_agree();
}

/// The transfer takes 20 s, so it cannot complete if it restarts with every new port.
#[test]
#[ignore = "long"]
fn a_transfer_follows_its_receiver_to_a_new_port() {
    for nat in [Nat::STABLE, Nat::PER_PEER, Nat::SYMMETRIC] {
        let shape = Shape::nat(nat.rebinding(REBINDS));
        let mut cluster = Cluster::of(1).spare(1).seeds([0]).shape(1, shape).form();
        for write in 0..1000 {
            cluster.put(0, &format!("k{write}"), [b'a'; 1000]);
        }
        cluster.pass(MINUTE);
        cluster.set_bandwidth(1, Bandwidth::symmetric(50_000));
        cluster.start(1);
        cluster.until(MINUTE, |cluster| cluster.node(1).map().writes() >= 1000);
    }
}

#[test]
#[ignore = "long"]
fn broadcast_repair_follows_its_receiver_to_a_new_port() {
    let shape = Shape::nat(Nat::STABLE.rebinding(REBINDS));
    let mut cluster = Cluster::of(2).shape(1, shape).form();
    cluster.set_bandwidth(1, Bandwidth::symmetric(20_000));
    cluster.cut_off([0]);
    for _ in 0..500 {
        cluster.broadcast(0, "topic", [b'a'; 800]);
    }
    cluster.pass(2 * SECOND);
    cluster.heal();
    cluster.until(MINUTE, |cluster| {
        cluster.count_events(|event| matches!(event, Event::Broadcast { .. })) == 500
    });
}

/// Node 1 needs a clock sample to forget the future generation of node 0. Only SYNs carry one, and
/// they do not come from the address that node 1 contacts.
#[test]
fn a_member_behind_a_nat_returns_after_all_clocks_were_set_back() {
    for nat in [Nat::STABLE, Nat::PER_PEER, Nat::SYMMETRIC] {
        let shape = Shape::nat(nat.with_conntrack());
        let mut cluster = Cluster::of(2).shape(0, shape).shape(1, shape).form();
        (0..2).for_each(|node| cluster.set_clock(node, 3_600_000));
        cluster.restart(0);
        cluster.pass(20 * SECOND);
        cluster.crash(0);
        cluster.pass(20 * SECOND);
        (0..2).for_each(|node| cluster.set_clock(node, 0));
        cluster.start(0);
        cluster.until(MINUTE, Cluster::is_converged);
    }
}

/// The member returns on a port that its seed has never contacted.
#[test]
fn a_former_member_with_a_late_clock_does_not_mislead_its_lone_seed() {
    let shape = Shape::nat(Nat::STABLE.rebinding(REBINDS));
    let mut cluster = Cluster::of(2).seeds([0]).shape(1, shape).form();
    cluster.command(1, Command::Leave);
    cluster.pass(60 * SECOND);
    cluster.set_clock(1, -3_600_000);
    cluster.restart(1);
    cluster.pass(20 * SECOND);
    let deviates = |event: &Event| matches!(event, Event::OwnClockDeviates { .. });
    assert_eq!(
        [0, 1].map(|it| cluster.has_emitted(it, deviates)),
        [false, true]
    );
}

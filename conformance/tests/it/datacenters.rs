//! Several datacenters: the traffic between them, and their views of each other.
//!
//! Nodes are assigned to datacenters round-robin until each is full. The first datacenter has no
//! name.

use core::time::Duration;
use std::collections::BTreeSet;

use conformance::scenario::{Datacenters, Scenario, Setup};
use conformance::sim::network::{Effect, Scope};
use conformance::testkit::{Cluster, SECOND, host, hosts};
use gossip_core::{Config, Dissemination, Event, Mode, Status};

use super::topologies::Routes;
use super::{figure, play};

/// A cluster of several datacenters.
struct Trial {
    cluster: Cluster,
}

impl Trial {
    /// Forms a cluster with these datacenter sizes, and lets it settle.
    fn new(sizes: &[usize], change: impl Fn(&mut Config)) -> Self {
        let nodes = sizes.iter().sum();
        let options = Cluster::of(nodes).config(change).datacenters(sizes);
        let trial = Self {
            cluster: options.warm_up(25 * SECOND).form(),
        };
        trial.assert_statuses(|_, _| Status::Up);
        trial
    }

    fn pass(&mut self, time: Duration) {
        self.cluster.pass(time);
    }

    #[track_caller]
    fn assert_statuses(&self, expected: impl Fn(usize, usize) -> Status) {
        assert_eq!(self.cluster.show(expected), Ok(()));
    }

    fn datacenter(&self, number: usize) -> usize {
        let site = self.cluster.world.host(host(number)).site();
        usize::try_from(site).unwrap()
    }

    /// The nodes of a datacenter.
    fn side(&self, datacenter: usize) -> Vec<usize> {
        let numbers = self.cluster.numbers();
        numbers
            .filter(|n| self.datacenter(*n) == datacenter)
            .collect()
    }

    /// The bridges of a datacenter, as a node sees them.
    fn bridges(&self, by: usize, datacenter: usize) -> Vec<usize> {
        let mut side = self.side(datacenter);
        side.retain(|number| {
            let member = self.cluster.node(by).member(self.cluster.id(*number));
            member.is_some_and(|member| member.is_bridge())
        });
        side
    }

    /// Partitions a datacenter from the others.
    fn cut(&mut self, datacenter: usize) {
        self.cluster.cut_off(self.side(datacenter));
    }

    /// The expected statuses during a partition: members of other datacenters are down.
    fn apart(&self) -> impl Fn(usize, usize) -> Status + use<> {
        let datacenters: Vec<usize> = self.cluster.numbers().map(|n| self.datacenter(n)).collect();
        move |one, other| match datacenters[one] == datacenters[other] {
            true => Status::Up,
            false => Status::Down,
        }
    }
}

#[test]
#[ignore = "long"]
fn datacenters_reduce_cross_traffic_to_a_tenth() {
    let scenario = Scenario::Datacenters(Datacenters {
        datacenters: 2,
        warm_up: Duration::from_secs(20),
        rests: Duration::from_secs(20),
        writes: 5,
        limit: Duration::from_mins(2),
    });
    let setup = Setup {
        nodes: 100,
        ..Setup::default()
    };
    let outcome = play(scenario, &setup);
    let figure = |key| figure(&outcome, key);
    assert!(figure("rest_ratio") >= 10.0, "{}", figure("rest_ratio"));
    assert!(figure("write_ratio") >= 10.0, "{}", figure("write_ratio"));
    // One more hop than within the datacenter, which takes at most 10 ms.
    assert!(figure("abroad_max_s") <= figure("here_max_s") + 0.012);
    assert_eq!(figure("unfinished"), 0.0);
    assert!(figure("crash_seen_abroad_s") <= figure("crash_seen_here_s") + 0.1);
    assert!(figure("bridges_seen_abroad_s") <= 6.0);
    assert_eq!(figure("wrong_down_before_cut"), 0.0);
    assert_eq!(figure("wrong_down_while_cut"), 0.0);
    assert!(figure("cut_settled_s") <= 15.0);
    assert!(figure("heal_s") <= 6.0);
}

#[test]
#[ignore = "long"]
fn all_nodes_agree_on_up_to_three_bridges_per_datacenter() {
    let trial = Trial::new(&[12, 7, 2], |_| {});
    for datacenter in 0..3 {
        let bridges = trial.bridges(0, datacenter);
        assert_eq!(bridges.len(), [3, 3, 2][datacenter]);
        assert!(
            trial
                .cluster
                .numbers()
                .all(|by| trial.bridges(by, datacenter) == bridges)
        );
    }
}

#[test]
#[ignore = "long"]
fn datacenters_of_one_two_and_three_members_settle_when_cut_off_and_heal() {
    for sizes in [[1, 1], [6, 1], [6, 2], [6, 3], [2, 2]] {
        let mut trial = Trial::new(&sizes, |_| {});
        trial.cut(1);
        trial.pass(30 * SECOND);
        let settled = trial.cluster.show(trial.apart());
        assert_eq!(settled, Ok(()), "{sizes:?}");
        trial.cluster.heal();
        trial.pass(30 * SECOND);
        let healed = trial.cluster.show(|_, _| Status::Up);
        assert_eq!(healed, Ok(()), "{sizes:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_datacenter_rejoins_after_a_partition_longer_than_remove_after() {
    let mut trial = Trial::new(&[8, 8], |config| config.remove_after = config.interval * 12);
    trial.cut(1);
    trial.pass(90 * SECOND);
    trial.assert_statuses(trial.apart());
    trial.cluster.heal();
    trial.pass(30 * SECOND);
    trial.assert_statuses(|_, _| Status::Up);
}

#[test]
#[ignore = "long"]
fn a_node_rejoins_after_an_isolation_longer_than_remove_after() {
    let mut trial = Trial::new(&[6, 6], |config| config.remove_after = config.interval * 12);
    trial.cluster.isolate([5]);
    trial.pass(90 * SECOND);
    trial.cluster.heal();
    trial.pass(60 * SECOND);
    trial.assert_statuses(|_, _| Status::Up);
}

#[test]
#[ignore = "long"]
fn a_crashed_member_is_marked_down_and_removed_in_every_datacenter() {
    let mut trial = Trial::new(&[6, 6], |config| config.remove_after = config.interval * 12);
    trial.cluster.crash(9);
    trial.pass(6 * SECOND);
    trial.assert_statuses(|_, other| if other == 9 { Status::Down } else { Status::Up });
    trial.pass(30 * SECOND);
    let mut others = trial.cluster.numbers().filter(|n| *n != 9);
    assert!(others.all(|n| trial.cluster.status(n, 9).is_none()));
}

#[test]
#[ignore = "long"]
fn when_all_bridges_crash_at_once_others_take_over() {
    let mut trial = Trial::new(&[8, 8], |_| {});
    let crashed = trial.bridges(0, 1);
    for bridge in &crashed {
        trial.cluster.crash(*bridge);
    }
    trial.pass(10 * SECOND);
    trial.assert_statuses(|_, other| match crashed.contains(&other) {
        true => Status::Down,
        false => Status::Up,
    });
    assert_eq!(trial.bridges(0, 1).len(), 3);
    trial.pass(30 * SECOND);
    trial.assert_statuses(|_, other| match crashed.contains(&other) {
        true => Status::Down,
        false => Status::Up,
    });
}

#[test]
#[ignore = "long"]
fn one_broken_link_between_bridges_marks_no_member_down() {
    for sizes in [[8, 8], [8, 1]] {
        let mut trial = Trial::new(&sizes, |_| {});
        let (here, there) = (trial.bridges(0, 0)[0], trial.bridges(0, 1)[0]);
        let link = Scope::Between(hosts([here]), hosts([there]));
        trial.cluster.disturb(link, Effect::Cut);
        trial.pass(60 * SECOND);
        assert_eq!(trial.cluster.downs(), BTreeSet::new(), "{sizes:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_third_datacenter_relays_writes_across_a_broken_link() {
    let mut trial = Trial::new(&[5, 5, 5], |_| {});
    let link = Scope::Between(hosts(trial.side(0)), hosts(trial.side(1)));
    trial.cluster.disturb(link, Effect::Cut);
    trial.pass(20 * SECOND);
    trial.cluster.set(0, "k", "v");
    trial.pass(10 * SECOND);
    for number in trial.cluster.numbers() {
        let shown = trial.cluster.attribute(number, 0, "k");
        assert_eq!(shown.as_deref(), Some("v"), "n{number}");
    }
}

#[test]
#[ignore = "long"]
fn anti_entropy_alone_carries_a_write_across_datacenters_in_nine_rounds() {
    let mut trial = Trial::new(&[25, 25], |config| {
        config.dissemination = Dissemination::Periodic;
    });
    for number in 0..5 {
        trial.cluster.set(number, "k", "v");
        // Each datacenter of 25 nodes takes 3 to 4 rounds.
        trial.pass(9 * SECOND);
        let mut all = trial.cluster.numbers();
        let knows = |by| trial.cluster.attribute(by, number, "k").is_some();
        assert!(all.all(knows), "n{number}");
    }
}

#[test]
#[ignore = "long"]
fn a_member_may_move_to_another_datacenter() {
    let mut trial = Trial::new(&[6, 6], |_| {});
    trial.cluster.crash(0);
    trial.cluster.set_datacenter(0, 1);
    trial.cluster.start(0);
    trial.pass(20 * SECOND);
    trial.assert_statuses(|_, _| Status::Up);
    trial.cut(1);
    trial.pass(20 * SECOND);
    trial.assert_statuses(trial.apart());
    trial.cluster.heal();
    trial.pass(20 * SECOND);
    trial.assert_statuses(|_, _| Status::Up);
}

#[test]
#[ignore = "long"]
fn a_newcomer_learns_that_a_datacenter_is_cut_off() {
    let mut trial = Trial::new(&[6, 6], |_| {});
    trial.cluster.crash(10);
    trial.pass(20 * SECOND);
    trial.cut(1);
    trial.pass(20 * SECOND);
    trial.cluster.start(10);
    trial.pass(20 * SECOND);
    let apart = trial.apart();
    trial.assert_statuses(apart);
    trial.cluster.heal();
    trial.pass(20 * SECOND);
    trial.assert_statuses(|_, _| Status::Up);
}

/// The gateway loses the links within its datacenter, and refutes the resulting votes through the
/// other one. When it then crashes, no local node can observe that.
#[test]
#[ignore = "long"]
fn a_gateway_that_crashes_after_losing_its_local_links_is_down_everywhere() {
    Routes::each(|routes| {
        let options = Cluster::of(10).datacenters(&[4, 6]);
        let mut cluster = routes.with_gateways(options, &[0, 1, 2, 3]).form();
        for other in [2, 4, 6] {
            cluster.break_link(0, other);
        }
        cluster.pass(30 * SECOND);
        cluster.crash(0);
        cluster.pass(120 * SECOND);
        let shown: Vec<_> = (1..10).map(|by| cluster.status(by, 0)).collect();
        assert_eq!(shown, [Some(Status::Down); 9]);
    });
}

/// Each recovery of the gateway would also end the other member's turn as a bridge, and with it
/// that member's evidence about the other datacenter.
#[test]
#[ignore = "long"]
fn a_gateway_stays_down_for_its_only_local_member_while_their_link_is_broken() {
    Routes::each(|routes| {
        let options = Cluster::of(5).datacenters(&[2, 3]);
        let mut cluster = routes.with_gateways(options, &[0]).form();
        cluster.break_link(0, 2);
        cluster.pass(40 * SECOND);
        let recoveries = cluster.node(2).metrics().flaps;
        for value in ["1", "2", "3"] {
            cluster.set(0, "key", value);
            cluster.pass(10 * SECOND);
        }
        assert_eq!(cluster.node(2).metrics().flaps, recoveries);
        assert_eq!(cluster.status(2, 0), Some(Status::Down));
    });
}

/// The members that replace the bridges know only the dead bridges of the other datacenter, and no
/// seed is left to connect them.
#[test]
#[ignore = "long"]
fn datacenters_reconnect_after_losing_their_bridges() {
    let mut failed = Vec::new();
    for mode in [Mode::PushPull, Mode::Push, Mode::Pull] {
        for dissemination in [Dissemination::Eager, Dissemination::Periodic] {
            for crashed in [&[0][..], &[0, 1]] {
                let configure = move |number: usize, config: &mut Config| {
                    (config.mode, config.dissemination) = (mode, dissemination);
                    config.bridge = number < 2;
                    config.seeds.truncate(1);
                };
                let mut cluster = Cluster::of(10).datacenters(&[5, 5]).each(configure).form();
                cluster.pass(20 * SECOND);
                for bridge in crashed {
                    cluster.crash(*bridge);
                }
                cluster.pass(40 * SECOND);
                let is_right = |by, of| {
                    (cluster.status(by, of) == Some(Status::Down)) == crashed.contains(&of)
                };
                if !(2..10).all(|by| (0..10).all(|of| is_right(by, of))) {
                    failed.push((mode, dissemination, crashed));
                }
            }
        }
    }
    assert_eq!(failed, []);
}

/// Dead members vouch for each other, and a node behind a gateway cannot probe them.
#[test]
#[ignore = "long"]
fn a_node_behind_a_gateway_learns_which_remote_members_have_died_together() {
    Routes::each(|routes| {
        let mut failed = Vec::new();
        // The size of the remote datacenter, its configured bridges, and the members that die.
        let cases = [
            (3, 2, 0..2),
            (3, 1, 1..3),
            (5, 0, 0..3),
            (5, 0, 2..5),
            (5, 1, 1..5),
            (12, 1, 0..1),
            (12, 3, 0..3),
            (12, 2, 2..10),
        ];
        for (size, gateways, dying) in cases {
            let mut remote: Vec<usize> = [1].into_iter().chain(3..size + 2).collect();
            let bridges = [&[0], &remote[..gateways]].concat();
            let options = Cluster::of(size + 2).datacenters(&[2, size]);
            let mut cluster = routes.with_gateways(options, &bridges).form();
            remote[gateways..].sort_by_key(|it| cluster.id(*it));
            cluster.pass(20 * SECOND);
            let dead = &remote[dying.clone()];
            for member in dead {
                cluster.crash(*member);
            }
            cluster.pass(80 * SECOND);
            let has_lost_gateways =
                gateways > 0 && remote[..gateways].iter().all(|it| dead.contains(it));
            let is_cut_off = routes == Routes::Firewall && has_lost_gateways;
            let is_right = |of: &usize| {
                let status = if is_cut_off || dead.contains(of) {
                    Status::Down
                } else {
                    Status::Up
                };
                cluster.status(2, *of) == Some(status)
            };
            if !remote.iter().all(is_right) {
                failed.push((size, gateways, dying));
            }
        }
        assert_eq!(failed, []);
    });
}

/// The last entries of the dead member arrive after the heal, and void the votes of its observers.
#[test]
#[ignore = "long"]
fn a_node_behind_a_gateway_learns_of_a_member_that_died_during_a_partition() {
    Routes::each(|routes| {
        let (viewer, gateways) = (4, [0, 1, 2, 3]);
        let mut failed = Vec::new();
        // The member that dies, and the one that is cut off with it, which may not be its observer.
        let pairs = [(1, 0), (1, 3), (5, 6), (5, 7), (5, 8), (5, 9)];
        // The partition heals before or after the companion has voted.
        let cases = pairs.map(|pair| [(pair, 0), (pair, 20)]).concat();
        for ((dying, companion), seconds_to_heal) in cases {
            let options = Cluster::of(16).datacenters(&[3, 13]);
            let options = routes.with_gateways(options, &gateways);
            let mut cluster = options.warm_up(20 * SECOND).form();
            cluster.cut_off([dying, companion]);
            cluster.pass(20 * SECOND);
            cluster.set(dying, "last", "entry");
            cluster.until(60 * SECOND, |it| {
                it.attribute(companion, dying, "last").is_some()
            });
            cluster.crash(dying);
            cluster.pass(seconds_to_heal * SECOND);
            cluster.heal();
            cluster.take_events();
            cluster.pass(80 * SECOND);
            let id = cluster.id(dying);
            let is_up =
                |event: &Event| matches!(event, Event::MemberUp { id: up, .. } if *up == id);
            // Until the companion votes, it vouches for the member.
            let has_flapped = seconds_to_heal > 0 && cluster.has_emitted(viewer, is_up);
            if has_flapped || cluster.status(viewer, dying) != Some(Status::Down) {
                failed.push((dying, companion, seconds_to_heal));
            }
        }
        assert_eq!(failed, []);
    });
}

/// Its observers renew their void votes, and it refutes those through the other datacenter.
#[test]
#[ignore = "long"]
fn votes_against_a_live_member_that_no_observer_hears_are_renewed_ever_more_rarely() {
    Routes::each(|routes| {
        let (viewer, member, observers) = (2, 1, 3..11);
        let options = Cluster::of(11).datacenters(&[2, 9]);
        let options = routes.with_gateways(options, &[0, 1, 3]);
        let mut cluster = options.warm_up(20 * SECOND).form();
        for observer in observers {
            cluster.break_link(member, observer);
        }
        cluster.pass(30 * SECOND);
        cluster.take_events();
        cluster.pass(200 * SECOND);
        let refutations = |cluster: &Cluster| cluster.node(member).metrics().refutations;
        let settled = refutations(&cluster);
        cluster.pass(200 * SECOND);
        // The eight observers renew their votes once in 24 intervals, at slightly different times.
        let renewals = refutations(&cluster) - settled;
        assert!(renewals <= 8 * 200 / 24, "{renewals}");
        assert!(!cluster.downs().contains(&(viewer, member)));
        assert_eq!(cluster.status(viewer, member), Some(Status::Up));
    });
}

/// The bridges of the other datacenter refute its votes through the second gateway.
#[test]
#[ignore = "long"]
fn a_gateway_without_its_remote_link_does_not_renew_its_votes() {
    Routes::each(|routes| {
        let (gateway, remote) = (0, [1, 3, 5, 6, 7]);
        let options = Cluster::of(8).datacenters(&[3, 5]);
        let options = routes.with_gateways(options, &[0, 1, 2, 3]);
        let mut cluster = options.warm_up(20 * SECOND).form();
        for member in remote {
            cluster.break_link(gateway, member);
        }
        cluster.pass(100 * SECOND);
        for bridge in [1, 3] {
            assert_eq!(cluster.status(gateway, bridge), Some(Status::Down));
            assert!(cluster.node(bridge).metrics().refutations <= 1);
        }
    });
}

/// Only the gateways have voted against them, and their votes end with their processes.
#[test]
#[ignore = "long"]
fn a_restarted_gateway_does_not_report_a_dead_datacenter_as_up() {
    Routes::each(|routes| {
        let cases: [(&[usize], &[usize], &[usize]); 4] = [
            (&[2, 1], &[0], &[1]),
            (&[2, 2], &[0], &[1, 3]),
            (&[2, 1, 1], &[0], &[1, 2]),
            (&[3, 1], &[0, 2], &[1]),
        ];
        for (sizes, gateways, dead) in cases {
            let options = Cluster::of(sizes.iter().sum()).datacenters(sizes);
            let mut cluster = routes.with_gateways(options, gateways).form();
            for member in dead {
                cluster.crash(*member);
            }
            cluster.pass(30 * SECOND);
            cluster.take_events();
            for gateway in gateways {
                cluster.restart(*gateway);
            }
            cluster.pass(30 * SECOND);
            for member in dead {
                let is_up = |event: &Event| matches!(event, Event::MemberUp { id, .. } if *id == cluster.id(*member));
                assert_eq!(cluster.count_events(is_up), 0, "{sizes:?}");
                assert_eq!(cluster.status(0, *member), Some(Status::Down));
            }
        }
    });
}

#[test]
fn a_down_member_does_not_hide_its_datacenter_from_a_node_behind_a_gateway() {
    Routes::each(|routes| {
        let options = Cluster::of(6).datacenters(&[3, 3]);
        let mut cluster = routes.with_gateways(options.seeds([0]), &[0, 1]).form();
        cluster.crash(5);
        cluster.pass(30 * SECOND);
        cluster.restart(2);
        cluster.pass(8 * SECOND);
        let statuses = [1, 3, 5].map(|member| cluster.status(2, member));
        assert_eq!(statuses, [Status::Up, Status::Up, Status::Down].map(Some));
    });
}

/// The gateway whose turn it is would have to forward the votes against itself.
#[test]
#[ignore = "long"]
fn the_crash_of_a_gateway_is_pushed_to_other_datacenters_with_one_tree() {
    Routes::each(|routes| {
        for (seed, dead) in (1..=4).flat_map(|seed| [(seed, 0), (seed, 2)]) {
            let options = Cluster::of(12).seed(seed).datacenters(&[8, 4]);
            let options = options.config(|config| config.push_trees = 1);
            let mut cluster = routes.with_gateways(options, &[0, 1, 2]).form();
            cluster.pass(20 * SECOND);
            cluster.crash(dead);
            let is_down = |cluster: &Cluster, by| cluster.status(by, dead) == Some(Status::Down);
            cluster.until(6 * SECOND, |cluster| is_down(cluster, 4));
            cluster.pass(SECOND / 5);
            assert_eq!([3, 5, 7].map(|by| is_down(&cluster, by)), [true; 3]);
        }
    });
}

/// The voters may contact other datacenters only once their votes have taken the gateway down.
#[test]
fn the_crash_of_the_only_bridge_is_pushed_to_other_datacenters() {
    let options = Cluster::of(9).datacenters(&[5, 1, 1, 1, 1]);
    let mut cluster = options.each(|n, config| config.bridge = n == 0).form();
    cluster.pass(20 * SECOND);
    cluster.crash(0);
    let is_down = |cluster: &Cluster, by| cluster.status(by, 0) == Some(Status::Down);
    cluster.until(6 * SECOND, |cluster| is_down(cluster, 8));
    cluster.pass(SECOND / 5);
    assert_eq!([1, 2, 3, 4].map(|by| is_down(&cluster, by)), [true; 4]);
}

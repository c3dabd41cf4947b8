//! Many deaths in a datacenter behind gateways, as another datacenter sees them.
//!
//! Nodes 0, 2 and 4 are in the first datacenter, and all others in the second. Nodes 0 to 3 are the
//! gateways.

use conformance::sim::network::Bandwidth;
use conformance::testkit::{Cluster, MINUTE, SECOND};
use gossip_core::Status;

use super::draws::{check, each_draw};
use super::gateways::assert_all;
use super::topologies::Routes;

const GATEWAYS: [usize; 4] = [0, 1, 2, 3];

/// Forms a cluster with `size` members in the second datacenter, all of which have had time to vote.
fn form(routes: Routes, size: usize, gateways: &[usize]) -> Cluster {
    let options = Cluster::of(3 + size).datacenters(&[3, size]);
    let mut cluster = routes.with_gateways(options, gateways).form();
    cluster.pass(15 * SECOND);
    cluster
}

/// Crashes the members one by one, as successive deployments do.
fn crash_in_turn(cluster: &mut Cluster, members: &[usize]) {
    for member in members {
        cluster.crash(*member);
        cluster.pass(SECOND);
    }
    cluster.pass(30 * SECOND);
}

/// Checks that `viewer` shows exactly the members that are not `dead` as up.
fn check_view(cluster: &Cluster, viewer: usize, dead: &[usize]) -> Result<(), String> {
    let mut wrong = Vec::new();
    for member in cluster.numbers() {
        let status = cluster.status(viewer, member);
        if (status == Some(Status::Up)) == dead.contains(&member) {
            wrong.push((member, status));
        }
    }
    if wrong.is_empty() {
        Ok(())
    } else {
        Err(format!("at {:?}, n{viewer} shows {wrong:?}", cluster.now()))
    }
}

/// Checks that no node of the first datacenter has marked a live member down.
fn check_no_false_verdict(cluster: &Cluster, dead: &[usize]) -> Result<(), String> {
    let mut downs = cluster.downs();
    downs.retain(|(by, of)| [0, 2, 4].contains(by) && !dead.contains(of));
    if downs.is_empty() {
        Ok(())
    } else {
        Err(format!("false verdicts {downs:?}"))
    }
}

/// All observers of a live member are new to the node, and most or all of them are dead.
#[test]
#[ignore = "long"]
fn a_new_node_reports_the_live_members_of_a_site_with_many_dead_ones() {
    let sites = [(32, 24), (18, 14), (50, 30)];
    let cases = [0, 4].map(|newcomer| sites.map(|site| (newcomer, site)));
    assert_all(cases.concat(), |(newcomer, (size, deaths))| {
        let mut cluster = form(Routes::Firewall, size, &GATEWAYS);
        let dead = Vec::from_iter(3 + size - deaths..3 + size);
        crash_in_turn(&mut cluster, &dead);
        cluster.restart(newcomer);
        cluster.pass(3 * SECOND);
        for _ in 0..30 {
            check_view(&cluster, newcomer, &dead)?;
            cluster.pass(SECOND);
        }
        check_no_false_verdict(&cluster, &dead)
    });
}

/// The survivors cannot vote against all the dead. Behind a firewall, a survivor that is no gateway
/// answers no probe either.
#[test]
#[ignore = "long"]
fn a_mass_failure_is_known_to_all_nodes() {
    let layouts: [(Routes, &[usize]); 3] = [
        (Routes::Firewall, &GATEWAYS),
        (Routes::Open, &GATEWAYS),
        (Routes::Open, &[1, 3]),
    ];
    // The size of the site, its survivors, and the members that died earlier.
    let sites = [(70, 3, 0), (60, 6, 0), (70, 3, 10), (60, 20, 0)];
    let cases = layouts.map(|layout| sites.map(|site| (layout, site)));
    assert_all(cases.concat(), |(layout, (size, survivors, earlier))| {
        let (routes, gateways) = layout;
        let mut cluster = form(routes, size, gateways);
        let dead = Vec::from_iter(3 + survivors..3 + size);
        let (first, rest) = dead.split_at(earlier);
        crash_in_turn(&mut cluster, first);
        rest.iter().for_each(|it| cluster.crash(*it));
        cluster.pass(45 * SECOND);
        // The survivors remove some of the dead after five minutes, and then vote against others.
        for _ in 0..6 * 12 {
            for viewer in [0, 2, 4] {
                check_view(&cluster, viewer, &dead)?;
            }
            cluster.pass(5 * SECOND);
        }
        check_no_false_verdict(&cluster, &dead)
    });
}

/// A short outage ends while a gateway has marked only some members down. Their silence must not
/// keep each other down, although some voters there are saturated.
#[test]
#[ignore = "long"]
fn the_live_members_of_a_site_with_many_dead_ones_are_up_after_a_wan_outage() {
    assert_all([3000, 3500, 4000, 4500, 5000, 20_000], |millis| {
        let mut cluster = form(Routes::Firewall, 50, &GATEWAYS);
        let dead = Vec::from_iter(23..53);
        crash_in_turn(&mut cluster, &dead);
        cluster.cut_off([0, 2, 4]);
        cluster.pass(millis * SECOND / 1000);
        cluster.heal();
        cluster.pass(MINUTE / 2);
        check_view(&cluster, 0, &dead)?;
        check_view(&cluster, 2, &dead)?;
        check_view(&cluster, 4, &dead)
    });
}

#[test]
#[ignore = "long"]
fn a_wan_outage_revives_no_member_that_died_without_a_vote_against_it() {
    assert_all([Routes::Open, Routes::Firewall], |routes| {
        let mut cluster = form(routes, 70, &GATEWAYS);
        let dead = Vec::from_iter(6..73);
        dead.iter().for_each(|it| cluster.crash(*it));
        cluster.pass(45 * SECOND);
        cluster.cut_off([0, 2, 4]);
        cluster.pass(20 * SECOND);
        cluster.heal();
        cluster.pass(MINUTE / 2);
        check_view(&cluster, 0, &dead)?;
        check_view(&cluster, 2, &dead)?;
        check_view(&cluster, 4, &dead)
    });
}

/// Checks for `seconds` that `viewer` shows none of `lost` as up.
fn check_stay_lost(
    cluster: &mut Cluster,
    viewer: usize,
    lost: &[usize],
    seconds: u32,
) -> Result<(), String> {
    for _ in 0..4 * seconds {
        cluster.pass(SECOND / 4);
        for member in lost {
            if cluster.status(viewer, *member) == Some(Status::Up) {
                let now = cluster.now();
                return Err(format!("at {now:?}, n{viewer} shows n{member} as up"));
            }
        }
    }
    Ok(())
}

/// Heals the network, and checks that node 4 then shows exactly the members that are not `dead`.
fn heal_and_check(cluster: &mut Cluster, dead: &[usize]) -> Result<(), String> {
    cluster.heal();
    cluster.pass(30 * SECOND);
    check_view(cluster, 4, dead)
}

/// A member dies during a first outage of its gateways, so its votes against them stay published.
/// The choice of the gateways and of that member varies their order on the ring.
#[test]
#[ignore = "long"]
fn a_node_that_restarts_during_an_outage_lists_no_member_of_the_unreachable_site() {
    let site = [1, 3, 5, 6, 7, 8];
    let mut cases = Vec::new();
    for gateways in [[1, 3], [5, 6], [7, 8], [3, 7]] {
        let others = site.into_iter().filter(|it| !gateways.contains(it));
        cases.extend(others.map(|dead| (gateways, dead)));
    }
    assert_all(cases, |(gateways, dead)| {
        let run = || {
            let mut cluster = form(Routes::Firewall, 6, &[0, 2, gateways[0], gateways[1]]);
            cluster.isolate(gateways);
            cluster.pass(20 * SECOND);
            cluster.crash(dead);
            cluster.pass(12 * SECOND);
            heal_and_check(&mut cluster, &[dead])?;
            cluster.isolate(gateways);
            cluster.pass(20 * SECOND);
            for _ in 0..3 {
                cluster.restart(4);
                check_stay_lost(&mut cluster, 4, &site, 60)?;
            }
            heal_and_check(&mut cluster, &[dead])
        };
        each_draw(3, run).collect()
    });
}

/// The dead member is still an observer of the others when the outage begins.
#[test]
#[ignore = "long"]
fn a_site_that_is_cut_off_just_after_a_death_goes_down_behind_gateways() {
    let site = [1, 3, 5, 6, 7, 8];
    assert_all(5..9, |dead| {
        let run = || {
            let mut cluster = form(Routes::Firewall, 6, &GATEWAYS);
            cluster.crash(dead);
            cluster.until(MINUTE, |it| it.status(4, dead) == Some(Status::Down));
            cluster.isolate([1, 3]);
            cluster.pass(10 * SECOND);
            check_stay_lost(&mut cluster, 4, &site, 60)?;
            heal_and_check(&mut cluster, &[dead])
        };
        each_draw(3, run).collect()
    });
}

/// Over a slow link, the node finds the site unreachable before it knows all members there.
#[test]
#[ignore = "long"]
fn a_node_that_learns_of_an_unreachable_site_slowly_lists_none_of_its_members() {
    let layouts: [&[usize]; 2] = [&GATEWAYS, &[0, 2]];
    let cases = layouts.map(|gateways| [2000, 4000, 8000].map(|rate| (gateways, rate)));
    assert_all(cases.concat(), |(gateways, bytes_per_second)| {
        let mut cluster = form(Routes::Open, 80, gateways);
        let mut site = Vec::from_iter(cluster.numbers());
        site.retain(|it| ![0, 2, 4].contains(it));
        cluster.cut_off([0, 2, 4]);
        cluster.pass(30 * SECOND);
        cluster.set_bandwidth(4, Bandwidth::asymmetric(1_000_000, bytes_per_second));
        cluster.restart(4);
        check_stay_lost(&mut cluster, 4, &site, 70)?;
        cluster.set_bandwidth(4, Bandwidth::UNLIMITED);
        heal_and_check(&mut cluster, &[])
    });
}

/// Crashes the members from `first` on, except for `spared` that are `step` apart on the ring.
/// Returns the dead.
fn crash_most(cluster: &mut Cluster, first: usize, spared: usize, step: usize) -> Vec<usize> {
    let mut dead = cluster.ring();
    dead.retain(|it| *it >= first);
    for at in (0..spared).rev() {
        dead.remove(at * step);
    }
    dead.iter().for_each(|it| cluster.crash(*it));
    dead
}

/// The survivors are spread over the ring, or are neighbours and so have few votes to cast.
#[test]
#[ignore = "long"]
fn a_node_behind_gateways_lists_exactly_the_survivors_of_a_mass_failure() {
    // The size of the site, its earlier deaths, its survivors beside the gateways, and their
    // distance on the ring.
    let sites = [
        (70, 0, 0, 1),
        (70, 0, 1, 1),
        (70, 0, 3, 17),
        (70, 12, 2, 5),
        (90, 0, 20, 1),
        (150, 0, 2, 9),
    ];
    assert_all(sites, |(size, earlier, spared, step)| {
        let run = || {
            let mut cluster = form(Routes::Firewall, size, &GATEWAYS);
            let mut dead = Vec::from_iter(5..5 + earlier);
            crash_in_turn(&mut cluster, &dead);
            dead.extend(crash_most(&mut cluster, 5 + earlier, spared, step));
            cluster.pass(45 * SECOND);
            check_view(&cluster, 4, &dead)?;
            check_no_false_verdict(&cluster, &dead)?;
            cluster.cut_off([0, 2, 4]);
            cluster.pass(20 * SECOND);
            cluster.heal();
            check_stay_lost(&mut cluster, 4, &dead, 30)?;
            check_view(&cluster, 4, &dead)?;
            cluster.restart(4);
            check_stay_lost(&mut cluster, 4, &dead, 70)?;
            check_view(&cluster, 4, &dead)?;
            dead.iter().for_each(|it| cluster.start(*it));
            cluster.pass(30 * SECOND);
            check_view(&cluster, 4, &[])
        };
        each_draw(2, run).collect()
    });
}

/// The members die with votes against the earlier dead, who are often adjacent to them on the ring.
#[test]
#[ignore = "long"]
fn a_mass_failure_is_known_in_a_site_of_which_half_was_down_before() {
    let mut cluster = form(Routes::Firewall, 80, &GATEWAYS);
    let mut dead = Vec::from_iter(5..50);
    crash_in_turn(&mut cluster, &dead);
    dead.extend(crash_most(&mut cluster, 50, 1, 1));
    cluster.pass(45 * SECOND);
    assert_all([0, 2, 4], |viewer| check_view(&cluster, viewer, &dead));
    check_no_false_verdict(&cluster, &dead).unwrap();
}

/// Crashes both gateways of a site of 70, and all but four other members. Returns the dead.
fn crash_most_with_gateways(cluster: &mut Cluster, step: usize) -> Vec<usize> {
    let mut dead = crash_most(cluster, 5, 4, step);
    for gateway in [1, 3] {
        cluster.crash(gateway);
        dead.push(gateway);
    }
    dead
}

/// The survivors become the bridges. Their vote lists are soon full, so they write nothing that
/// would correct a false verdict.
#[test]
#[ignore = "long"]
fn the_survivors_that_replace_their_dead_gateways_are_up() {
    assert_all([1, 2, 15], |step| {
        let run = || {
            let mut cluster = form(Routes::Open, 70, &GATEWAYS);
            let dead = crash_most_with_gateways(&mut cluster, step);
            cluster.pass(45 * SECOND);
            for viewer in [0, 2, 4] {
                check_view(&cluster, viewer, &dead)?;
            }
            Ok(())
        };
        each_draw(4, run).collect()
    });
}

/// Behind a firewall, no route to the survivors is left.
#[test]
#[ignore = "long"]
fn the_survivors_behind_dead_gateways_are_down_until_a_gateway_returns() {
    assert_all([1, 15], |step| {
        let mut cluster = form(Routes::Firewall, 70, &GATEWAYS);
        let mut dead = crash_most_with_gateways(&mut cluster, step);
        cluster.pass(45 * SECOND);
        let mut site = Vec::from_iter(5..73);
        site.extend([1, 3]);
        for viewer in [0, 2, 4] {
            check_view(&cluster, viewer, &site)?;
        }
        cluster.start(1);
        dead.retain(|it| *it != 1);
        cluster.pass(45 * SECOND);
        check_view(&cluster, 4, &dead)
    });
}

/// The last member there votes alone, and its votes end when it restarts.
#[test]
#[ignore = "long"]
fn a_mass_failure_that_only_one_gateway_survives_is_known_behind_gateways() {
    assert_all([1, 3], |survivor| {
        let mut cluster = form(Routes::Firewall, 70, &GATEWAYS);
        let mut dead = Vec::from_iter(5..73);
        dead.push(4 - survivor);
        dead.iter().for_each(|it| cluster.crash(*it));
        cluster.pass(45 * SECOND);
        check_view(&cluster, 4, &dead)?;
        cluster.restart(survivor);
        check_stay_lost(&mut cluster, 4, &dead, 60)?;
        check_no_false_verdict(&cluster, &dead)
    });
}

/// Some voters there are saturated, and the votes against each new death arrive one by one.
#[test]
#[ignore = "long"]
fn further_deaths_in_a_site_with_many_dead_members_take_no_live_one_down() {
    assert_all([1, 4, 8], |together| {
        let mut cluster = form(Routes::Firewall, 90, &GATEWAYS);
        let mut ring = cluster.ring();
        ring.retain(|it| *it > 4);
        let mut dead = ring[..50].to_vec();
        dead.iter().for_each(|it| cluster.crash(*it));
        cluster.pass(45 * SECOND);
        for group in ring[62..78].chunks(together).step_by(2) {
            group.iter().for_each(|it| cluster.crash(*it));
            dead.extend(group);
            cluster.pass(20 * SECOND);
        }
        cluster.pass(25 * SECOND);
        check_view(&cluster, 4, &dead)?;
        let mut downs = cluster.downs();
        downs.retain(|(by, of)| *by == 4 && !dead.contains(of));
        check(downs.is_empty(), format!("false verdicts {downs:?}"))
    });
}

/// From outside, that looks like a mass failure which only the gateways survive. Afterwards, most
/// members write nothing that would show them to be alive.
#[test]
#[ignore = "long"]
fn a_site_is_up_again_after_its_gateways_have_lost_their_local_links() {
    assert_all([(90, 0), (90, 20), (120, 20)], |(size, deaths)| {
        let mut cluster = form(Routes::Firewall, size, &GATEWAYS);
        let mut dead = cluster.ring();
        dead.retain(|it| *it > 4);
        dead.truncate(deaths);
        crash_in_turn(&mut cluster, &dead);
        cluster.cut_off(0..5);
        cluster.pass(MINUTE);
        heal_and_check(&mut cluster, &dead)?;
        check_view(&cluster, 0, &dead)
    });
}

/// Those next to the dead on the ring seem to have died with them. The inner ones observe only each
/// other, so they write nothing when the partition ends.
#[test]
#[ignore = "long"]
fn members_that_were_cut_off_beside_many_dead_ones_are_up_again_behind_gateways() {
    let mut cluster = form(Routes::Firewall, 150, &GATEWAYS);
    let mut ring = cluster.ring();
    ring.retain(|it| *it > 4);
    let (dead, living) = ring.split_at(40);
    dead.iter().for_each(|it| cluster.crash(*it));
    cluster.pass(45 * SECOND);
    cluster.cut_off(living[..living.len() / 2].to_vec());
    cluster.pass(30 * SECOND);
    heal_and_check(&mut cluster, dead).unwrap();
}

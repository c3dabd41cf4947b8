//! Many deaths in a datacenter behind gateways, as another datacenter sees them.
//!
//! Nodes 0, 2 and 4 are in the first datacenter, and all others in the second. Nodes 0 to 3 are the
//! gateways.

use conformance::testkit::{Cluster, MINUTE, SECOND};
use gossip_core::Status;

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
fn a_mass_failure_is_known_to_all_nodes_that_cross() {
    let layouts: [(Routes, &[usize], &[usize]); 3] = [
        (Routes::Firewall, &GATEWAYS, &[0, 2]),
        (Routes::Open, &GATEWAYS, &[0, 2]),
        (Routes::Open, &[1, 3], &[0, 2, 4]),
    ];
    // The size of the site, its survivors, and the members that died earlier.
    let sites = [(70, 3, 0), (60, 6, 0), (70, 3, 10), (60, 20, 0)];
    let cases = layouts.map(|layout| sites.map(|site| (layout, site)));
    assert_all(cases.concat(), |(layout, (size, survivors, earlier))| {
        let (routes, gateways, viewers) = layout;
        let mut cluster = form(routes, size, gateways);
        let dead = Vec::from_iter(3 + survivors..3 + size);
        let (first, rest) = dead.split_at(earlier);
        crash_in_turn(&mut cluster, first);
        rest.iter().for_each(|it| cluster.crash(*it));
        cluster.pass(45 * SECOND);
        // The survivors remove some of the dead after five minutes, and then vote against others.
        for _ in 0..6 * 12 {
            for viewer in viewers {
                check_view(&cluster, *viewer, &dead)?;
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
        check_view(&cluster, 2, &dead)
    });
}

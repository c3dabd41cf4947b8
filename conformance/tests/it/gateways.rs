//! Outages in datacenters of which only the gateways reach each other. The firewall stays.
//!
//! With two datacenters, the even nodes are in the first, and nodes 0 to 3 are the gateways.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use conformance::testkit::{Cluster, MINUTE, Options, SECOND};
use gossip_core::Status;

use super::topologies::Routes;

/// The time after an outage within which all views must be right.
const RECOVERY_TIME: Duration = Duration::from_secs(30);

fn two_sites(size: usize) -> Options {
    let options = Cluster::of(2 * size).datacenters(&[size, size]);
    options.gateways(0..4)
}

/// Node `n` is in site `n % 7`. There are too many gateways for each to observe all others.
fn seven_sites() -> Options {
    Cluster::of(28).datacenters(&[4; 7]).gateways(0..14)
}

/// The nodes that have a wrong view, and the members that they misjudge, by the status shown.
fn wrong_views(cluster: &Cluster, dead: &[usize]) -> Vec<String> {
    let mut wrong: BTreeMap<String, [BTreeSet<usize>; 2]> = BTreeMap::new();
    for by in cluster.numbers().filter(|it| !dead.contains(it)) {
        for of in cluster.numbers() {
            let (fate, expected) = if dead.contains(&of) {
                ("dead", Status::Down)
            } else {
                ("live", Status::Up)
            };
            let shown = cluster.status(by, of);
            if shown != Some(expected) {
                let [viewers, members] = wrong.entry(format!("{fate} as {shown:?}")).or_default();
                viewers.insert(by);
                members.insert(of);
            }
        }
    }
    let lines = wrong
        .iter()
        .map(|(what, [by, of])| format!("{by:?} show {of:?} {what}"));
    lines.collect()
}

/// Checks that all views become right in time, and then stay so for a minute.
fn recover(cluster: &mut Cluster, dead: &[usize]) -> Result<(), String> {
    cluster.pass(RECOVERY_TIME);
    cluster.take_events();
    for seconds in 0..60 {
        let wrong = wrong_views(cluster, dead);
        if !wrong.is_empty() {
            let after = RECOVERY_TIME + seconds * SECOND;
            cluster.pass(MINUTE);
            let later = wrong_views(cluster, dead);
            return Err(format!(
                "after {after:?}: {wrong:?}; a minute later: {later:?}"
            ));
        }
        cluster.pass(SECOND);
    }
    assert_eq!(cluster.downs(), BTreeSet::new());
    cluster.assert_converged();
    Ok(())
}

/// Runs all cases, and lists those that fail.
#[track_caller]
pub(super) fn assert_all<T: Copy + core::fmt::Debug>(
    cases: impl IntoIterator<Item = T>,
    run: impl Fn(T) -> Result<(), String>,
) {
    let run = |case| run(case).err().map(|error| format!("{case:?}: {error}"));
    let failed: Vec<String> = cases.into_iter().filter_map(run).collect();
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

#[test]
#[ignore = "long"]
fn all_members_are_up_again_after_a_wan_outage() {
    let cases = [(3, 10), (6, 6), (6, 10), (6, 45), (20, 10)];
    assert_all(cases, |(size, seconds)| {
        let mut cluster = two_sites(size).form();
        cluster.cut_off((0..2 * size).step_by(2));
        // A member that writes to its log refutes the votes against it. The others do not.
        cluster.set(5, "key", "value");
        cluster.pass(seconds * SECOND);
        cluster.heal();
        recover(&mut cluster, &[])
    });
}

#[test]
#[ignore = "long"]
fn all_members_are_up_again_after_a_wan_outage_of_one_site_in_three_over_streams() {
    let options = Cluster::of(15).datacenters(&[5, 5, 5]).gateways(0..6);
    let mut cluster = options.streams().form();
    cluster.cut_off((0..15).step_by(3));
    cluster.pass(20 * SECOND);
    cluster.heal();
    assert_eq!(recover(&mut cluster, &[]), Ok(()));
}

/// Some sites have no gateway that observes those of the lost one.
#[test]
#[ignore = "long"]
fn the_loss_of_one_site_in_seven_is_known_behind_all_gateways() {
    assert_all(0..7, |lost| {
        let mut cluster = seven_sites().form();
        let site = Vec::from_iter((lost..28).step_by(7));
        site.iter().for_each(|it| cluster.crash(*it));
        recover(&mut cluster, &site)?;
        site.iter().for_each(|it| cluster.start(*it));
        recover(&mut cluster, &[])
    });
}

/// Each rack keeps a gateway. Its members vote against those of the other rack, which refute the
/// votes through the first datacenter.
#[test]
#[ignore = "long"]
fn a_failed_switch_between_racks_causes_no_late_verdict_in_another_datacenter() {
    let racks: [&[usize]; 4] = [&[1, 5], &[1, 7], &[1, 9], &[1, 5, 9]];
    let cases = [Routes::Open, Routes::Firewall].map(|routes| racks.map(|rack| (routes, rack)));
    assert_all(cases.concat(), |(routes, rack)| {
        let options = Cluster::of(10).datacenters(&[5, 5]);
        let mut cluster = routes.with_gateways(options, &[0, 1, 2, 3]).form();
        for other in (1..10).step_by(2).filter(|it| !rack.contains(it)) {
            rack.iter().for_each(|one| cluster.break_link(*one, other));
        }
        cluster.pass(8 * SECOND);
        cluster.take_events();
        cluster.pass(60 * SECOND);
        let mut late = cluster.downs();
        late.retain(|(by, _)| by % 2 == 0);
        if !late.is_empty() {
            return Err(format!("late down events {late:?}"));
        }
        cluster.heal();
        recover(&mut cluster, &[])
    });
}

/// While it hears no gateway, the member acts as a bridge, and observes remote members to which it
/// has no route.
#[test]
#[ignore = "long"]
fn a_member_that_was_offline_sees_the_other_datacenter_up_again() {
    assert_all(3..=8, |size| {
        let mut cluster = two_sites(size).form();
        cluster.isolate([2 * size - 1]);
        cluster.pass(20 * SECOND);
        cluster.heal();
        recover(&mut cluster, &[])
    });
}

#[test]
#[ignore = "long"]
fn all_members_are_up_again_after_both_gateways_of_a_datacenter_reboot() {
    assert_all(3..=8, |size| {
        let mut cluster = two_sites(size).form();
        cluster.crash(1);
        cluster.crash(3);
        cluster.pass(12 * SECOND);
        cluster.start(1);
        cluster.start(3);
        recover(&mut cluster, &[])
    });
}

/// The votes against the remote site end with the restart, so nothing there refutes them. Only the
/// votes against the dead gateway remain. If the other one observes no local gateway, it writes
/// nothing that would show it to be alive.
#[test]
#[ignore = "long"]
fn a_site_with_a_dead_gateway_is_up_again_after_the_local_gateways_reboot_in_an_outage() {
    assert_all(7..13, |dead| {
        let mut cluster = seven_sites().form();
        cluster.pass(15 * SECOND);
        cluster.crash(dead);
        cluster.pass(20 * SECOND);
        cluster.cut_off((6..28).step_by(7));
        cluster.pass(40 * SECOND);
        cluster.crash(6);
        cluster.crash(13);
        cluster.heal();
        cluster.start(6);
        cluster.start(13);
        recover(&mut cluster, &[dead])
    });
}

/// Members that did not observe the gateways write nothing that would show them to be alive.
#[test]
#[ignore = "long"]
fn a_large_datacenter_is_up_soon_after_both_of_its_gateways_reboot() {
    let options = Cluster::of(43).datacenters(&[3, 40]);
    let mut cluster = options.gateways(0..4).form();
    cluster.crash(1);
    cluster.crash(3);
    cluster.pass(12 * SECOND);
    cluster.start(1);
    cluster.start(3);
    // The review of members without votes would take twelve intervals (rule D11).
    cluster.until(8 * SECOND, |it| wrong_views(it, &[]).is_empty());
}

/// No observer vouches for the gateway, and the nodes behind the other gateways cannot probe it.
#[test]
#[ignore = "long"]
fn a_gateway_that_returns_alone_to_a_dead_datacenter_is_up_behind_other_gateways() {
    let mut cluster = two_sites(5).form();
    (1..10).step_by(2).for_each(|number| cluster.crash(number));
    cluster.pass(40 * SECOND);
    cluster.start(1);
    assert_eq!(recover(&mut cluster, &[3, 5, 7, 9]), Ok(()));
}

/// The gateways of the larger site cannot vote against all of its dead members.
#[test]
#[ignore = "long"]
fn gateways_that_return_first_from_a_power_cut_revive_no_dead_member() {
    let cases = [Routes::Open, Routes::Firewall].map(|routes| [(routes, 6), (routes, 40)]);
    assert_all(cases.concat(), |(routes, size)| {
        let options = Cluster::of(3 + size).datacenters(&[3, size]);
        let mut cluster = routes.with_gateways(options, &[0, 1, 2, 3]).form();
        let dead = Vec::from_iter(5..3 + size);
        dead.iter().chain(&[1, 3]).for_each(|it| cluster.crash(*it));
        cluster.pass(15 * SECOND);
        cluster.start(1);
        cluster.start(3);
        for _ in 0..120 {
            cluster.pass(SECOND / 2);
            for by in [0, 2, 4] {
                if let Some(of) = dead
                    .iter()
                    .find(|of| cluster.status(by, **of) == Some(Status::Up))
                {
                    return Err(format!("n{by} shows n{of} as up"));
                }
            }
        }
        Ok(())
    });
}

/// Its members have refuted the votes of the other rack, and their first renewals.
#[test]
#[ignore = "long"]
fn a_rack_that_dies_after_its_switch_has_failed_goes_down_in_another_datacenter() {
    assert_all([Routes::Open, Routes::Firewall], |routes| {
        let options = Cluster::of(10).datacenters(&[5, 5]);
        let mut cluster = routes.with_gateways(options, &[0, 1, 2, 3]).form();
        let rack = [1, 5, 9];
        for other in [3, 7] {
            rack.iter().for_each(|one| cluster.break_link(*one, other));
        }
        cluster.pass(25 * SECOND);
        rack.iter().for_each(|it| cluster.crash(*it));
        cluster.pass(25 * SECOND);
        recover(&mut cluster, &rack)
    });
}

/// The other rack renews its votes once in 24 intervals, so the deaths cover a whole period.
#[test]
#[ignore = "long"]
fn a_rack_that_dies_minutes_after_its_switch_has_failed_goes_down_on_gateways_in_time() {
    // Without a route, the verdict needs the next renewal, its wait (rule F20) and a probe.
    let limits = [(Routes::Open, 8), (Routes::Firewall, 24 + 9 + 8)];
    let cases = [300, 306, 312, 318].map(|split| limits.map(|it| (it, split)));
    assert_all(cases.concat(), |((routes, limit), split)| {
        let options = Cluster::of(10).datacenters(&[5, 5]);
        let mut cluster = routes.with_gateways(options, &[0, 1, 2, 3]).form();
        let rack = [1, 5, 9];
        for other in [3, 7] {
            rack.iter().for_each(|one| cluster.break_link(*one, other));
        }
        cluster.pass(split * SECOND);
        rack.iter().for_each(|it| cluster.crash(*it));
        cluster.pass(limit * SECOND);
        let shown = [0, 2].map(|by| rack.map(|of| cluster.status(by, of)));
        match shown == [[Some(Status::Down); 3]; 2] {
            true => Ok(()),
            false => Err(format!("{shown:?}")),
        }
    });
}

/// Most observers of the larger rack vouch for it, so the gateways do not probe it while it runs.
#[test]
#[ignore = "long"]
fn a_gateway_with_open_routes_detects_the_death_of_a_split_rack_within_seconds() {
    assert_all(1..=4, |seed| {
        let options = Cluster::of(14).datacenters(&[7, 7]).seed(seed);
        let mut cluster = Routes::Open.with_gateways(options, &[0, 1, 2, 3]).form();
        // While the cluster forms, members that are no gateways may still contact this one.
        cluster.restart(0);
        cluster.pass(20 * SECOND);
        let rack = [1, 5, 9, 11, 13];
        for other in [3, 7] {
            rack.iter().for_each(|one| cluster.break_link(*one, other));
        }
        cluster.pass(30 * SECOND);
        rack.iter().for_each(|it| cluster.crash(*it));
        cluster.pass(7 * SECOND);
        let shown = [0, 2].map(|by| rack.map(|of| cluster.status(by, of)));
        match shown == [[Some(Status::Down); 5]; 2] {
            true => Ok(()),
            false => Err(format!("{shown:?}")),
        }
    });
}

/// Most observers of each dead member are dead too, and so appear to vouch for it.
#[test]
#[ignore = "long"]
fn a_gateway_does_not_wait_for_the_votes_of_remote_members_that_died_together() {
    for routes in [Routes::Open, Routes::Firewall] {
        let options = Cluster::of(15).datacenters(&[3, 12]);
        let mut cluster = routes.with_gateways(options, &[0, 1, 2, 3]).form();
        (6..15).for_each(|it| cluster.crash(it));
        // Unconfirmed votes would take twelve intervals longer (rule D8a).
        cluster.until(12 * SECOND, |it| {
            (6..15).all(|of| it.status(0, of) == Some(Status::Down))
        });
    }
}

/// Two members are cut off with the one that dies, and the second holds a later entry of it than
/// the first. They return one after the other, and each entry voids the votes cast until then.
#[test]
#[ignore = "long"]
fn a_member_that_died_during_a_partition_is_down_although_its_last_entries_arrive_in_batches() {
    let members = [[5, 6, 7], [5, 8, 9], [9, 10, 11], [1, 12, 13]];
    // The second member returns before or after the renewal of the void votes (rule F16).
    let cases = [5, 20, 60].map(|gap| members.map(|it| (it, gap)));
    assert_all(cases.concat(), |([dying, first, second], gap)| {
        let options = Cluster::of(16).datacenters(&[3, 13]);
        let mut cluster = options.gateways(0..4).form();
        cluster.cut_off([dying, first, second]);
        cluster.pass(20 * SECOND);
        for (holder, name) in [(first, "earlier"), (second, "later")] {
            cluster.set(dying, name, "entry");
            cluster.until(60 * SECOND, |it| {
                it.attribute(holder, dying, name).is_some()
            });
            cluster.isolate([holder]);
        }
        cluster.crash(dying);
        cluster.pass(20 * SECOND);
        cluster.heal();
        cluster.isolate([second]);
        cluster.pass(gap * SECOND);
        assert_eq!(cluster.attribute(4, dying, "later"), None);
        cluster.heal();
        recover(&mut cluster, &[dying])
    });
}

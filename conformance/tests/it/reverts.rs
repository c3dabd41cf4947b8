//! Nodes that are reverted to a memory snapshot, or return after their logs were forgotten.

use conformance::map::{Missing, Schedule, Score, Workload};
use conformance::sim::Durability;
use conformance::testkit::{Cluster, MILLI, MINUTE, SECOND, host, key};
use gossip_core::{Command, SecretKey};

/// The node that is reverted.
const VM: usize = 2;

/// A cluster at the time of the snapshot. The simulation is deterministic, so each call returns a
/// copy of the same one.
fn snapshot(is_encrypted: bool) -> Cluster {
    let keys = Vec::from_iter(is_encrypted.then(|| SecretKey::new([7; 32])));
    let mut cluster = Cluster::of(3).config(|it| it.keys = keys.clone()).form();
    write(&mut cluster, "base", 1);
    cluster.pass(3 * SECOND);
    cluster
}

/// Writes keys, and adds one to a counter for each. Also sets an attribute and member state.
fn write(cluster: &mut Cluster, branch: &str, keys: usize) {
    cluster.set(VM, "branch", branch);
    cluster.put_state(VM, "branch", branch);
    // Peers cannot distinguish two branches that end with the same write, under the same version
    // and in the same millisecond. The last write therefore names its branch.
    for n in 0..keys {
        let key = key("count");
        cluster.command(VM, Command::Add { key, by: 1 });
        cluster.put(VM, &format!("key/{branch}/{n}"), "v");
    }
}

fn total(cluster: &Cluster, node: usize) -> Option<usize> {
    usize::try_from(cluster.node(node).get(&key("count"))?.total?).ok()
}

#[track_caller]
fn assert_all_hold(cluster: &mut Cluster, branch: &str, keys: usize, case: &str) {
    cluster.pass(20 * SECOND);
    for node in cluster.numbers() {
        let held = cluster.node(node).entries("key/").count();
        assert_eq!((held, total(cluster, node)), (keys, Some(keys)), "{case}");
        let shown = [Cluster::attribute, Cluster::state].map(|it| it(cluster, node, VM, "branch"));
        assert_eq!(
            shown.each_ref().map(Option::as_deref),
            [Some(branch); 2],
            "{case}"
        );
    }
    assert!(cluster.is_whole(&[0, 1, 2]), "{case}");
    cluster.assert_maps_agree();
}

#[test]
#[ignore = "long"]
fn a_reverted_node_keeps_the_writes_of_both_branches() {
    for (after, offline) in [1, 3, 4]
        .into_iter()
        .flat_map(|n| [0, 1, 15].map(|s| (n, s)))
    {
        let mut cluster = snapshot(false);
        cluster.pass(SECOND);
        write(&mut cluster, "before", 3);
        cluster.pass(10 * SECOND);
        cluster.cut_off([VM]);
        cluster.world.revert(host(VM), snapshot(false).world);
        write(&mut cluster, "after", after);
        if offline > 0 {
            cluster.pass(offline * SECOND);
        }
        cluster.heal();
        let case = format!("{after} writes, {offline} s offline");
        assert_all_hold(&mut cluster, "after", 4 + after, &case);
    }
}

#[test]
#[ignore = "long"]
fn a_snapshot_can_be_restored_repeatedly_with_or_without_keys() {
    for is_encrypted in [false, true] {
        let mut cluster = snapshot(is_encrypted);
        cluster.pass(SECOND);
        write(&mut cluster, "before", 3);
        cluster.pass(2 * MINUTE);
        for (branch, keys) in [("first", 8), ("second", 12), ("third", 16)] {
            cluster.cut_off([VM]);
            cluster.world.revert(host(VM), snapshot(is_encrypted).world);
            write(&mut cluster, branch, 4);
            cluster.pass(SECOND);
            cluster.heal();
            cluster.pass(3 * SECOND);
            cluster.set_clock(VM, 0);
            let case = format!("{branch}, encrypted: {is_encrypted}");
            assert_all_hold(&mut cluster, branch, keys, &case);
        }
    }
}

#[test]
#[ignore = "long"]
fn a_fork_of_the_member_log_alone_is_repaired() {
    for (is_encrypted, time) in [(false, SECOND), (true, 5 * MINUTE)] {
        let mut cluster = snapshot(is_encrypted);
        cluster.set(VM, "before", "1");
        cluster.pass(time);
        cluster.world.revert(host(VM), snapshot(is_encrypted).world);
        cluster.set_clock(VM, 0);
        cluster.set(VM, "after", "1");
        cluster.until(MINUTE, |it| it.attribute(0, VM, "after").is_some());
        assert_eq!(cluster.attribute(0, VM, "before"), None);
    }
}

#[test]
fn branches_that_were_joined_unnoticed_converge() {
    assert_joined_branches_converge(|| snapshot(false));
}

#[test]
#[ignore = "long"]
fn joined_branches_converge_after_later_writers_were_forgotten() {
    assert_joined_branches_converge(|| {
        let mut cluster = Cluster::of(3).config(|it| it.max_tombstones = 8).form();
        write(&mut cluster, "base", 1);
        for _ in 0..30 {
            cluster.put(1, "replaced", "new");
            cluster.pass(SECOND);
            cluster.restart(1);
            cluster.pass(20 * SECOND);
        }
        cluster
    });
}

fn assert_joined_branches_converge(snapshot: impl Fn() -> Cluster) {
    let mut cluster = snapshot();
    cluster.put(VM, "before", "v");
    cluster.pass(10 * SECOND);
    cluster.cut_off([VM]);
    cluster.world.revert(host(VM), snapshot().world);
    cluster.put(VM, "unpushed", "v");
    cluster.pass(20 * MILLI);
    cluster.heal();
    cluster.put(VM, "appended", "v");
    assert_all_hold(&mut cluster, "base", 1, "joined");
    for name in ["before", "unpushed", "appended"] {
        cluster.assert_all_read(name, &["v"]);
    }
}

#[test]
fn pauses_and_isolation_open_no_log() {
    let mut cluster = snapshot(false);
    for round in 1..4 {
        cluster.pause(VM);
        cluster.pass(10 * SECOND);
        cluster.cut_off([VM]);
        cluster.resume(VM);
        write(&mut cluster, &round.to_string(), 2);
        cluster.pass(10 * SECOND);
        cluster.heal();
        assert_all_hold(&mut cluster, &round.to_string(), 1 + 2 * round, "healthy");
    }
    assert_eq!(cluster.node(VM).metrics().outlived, 0);
}

#[test]
#[ignore = "long"]
fn a_restarted_node_rewrites_what_only_it_holds_of_a_forgotten_log() {
    let options = Cluster::of(3).disks(Durability::Synced);
    let mut cluster = options.config(|it| it.max_tombstones = 8).form();
    cluster.put(VM, "replaced", "old");
    cluster.pass(3 * SECOND);
    cluster.cut_off([VM]);
    write(&mut cluster, "alone", 5);
    cluster.restart(VM);
    cluster.put_state(VM, "branch", "alone");
    for _ in 0..30 {
        cluster.put(1, "replaced", "new");
        cluster.pass(SECOND);
        cluster.restart(1);
        cluster.pass(20 * SECOND);
    }
    cluster.heal();
    cluster.pass(20 * SECOND);
    assert_all_hold(&mut cluster, "alone", 5, "returned");
    cluster.assert_all_read("replaced", &["new"]);
    assert!(cluster.node(VM).metrics().outlived > 0, "it was forgotten");
}

#[test]
#[ignore = "long"]
fn schedules_with_reverts_and_interrupted_rewrites_pass() {
    let schedules = (100_000..).map(Schedule::draw);
    let reverts = schedules.filter(|it| it.workload == Workload::Reverts);
    let score = Score::of(reverts.take(40), Missing::Nothing, true);
    assert!(score.failures.is_empty(), "{score}");
}

//! The verdicts on services that never stop writing.

use super::verdict_tests::{ONE_CLIENT, assert_fails, idle, pair};
use super::*;
use crate::sim::{Durability, HostId};
use crate::testkit::{MILLI, SECOND};

type Write = fn(&Handle, String);

const ATTRIBUTE: Write = |node, load| _ = node.set("load", load);
const KEY: Write = |node, load| _ = node.map().put(node.name().as_str(), load);
const STATE: Write = |node, load| _ = node.member_state().put("load", load);
const COUNTER: Write = |node, _| _ = node.map().counter("ticks").increment(1);

/// Writes just before each evaluation of a condition.
async fn publish(node: Handle, write: Write) {
    let mut load = 0;
    while node.sleep(50 * MILLI).await.is_ok() {
        load += 1;
        write(&node, load.to_string());
    }
}

async fn put(node: Handle, _: u8) {
    node.map().put("key", "1").unwrap();
}

#[track_caller]
fn assert_replicated(cluster: &Simulation) {
    assert!(
        cluster
            .handles()
            .iter()
            .all(|it| it.map().get("key").is_some())
    );
}

#[test]
fn a_wait_ends_although_an_attribute_keeps_changing() {
    let mut cluster = pair().start(|node| publish(node, ATTRIBUTE));
    assert!(cluster.until(60 * SECOND, Simulation::is_converged) < 10 * SECOND);
    cluster.until(3 * SECOND, Simulation::is_converged);
}

#[test]
fn a_wait_fails_if_continuous_writes_do_not_arrive() {
    for write in [ATTRIBUTE, KEY, STATE, COUNTER] {
        let mut cluster = pair()
            .continuous_writes()
            .start(move |node| publish(node, write));
        cluster.until(10 * SECOND, Simulation::is_converged);
        cluster.cut_off([0]);
        cluster.pass(100 * MILLI);
        assert_fails(&["did not hold"], || {
            cluster.until(SECOND, Simulation::is_converged)
        });
    }
}

#[test]
#[ignore = "long"]
fn a_run_ends_with_the_writes_of_its_clients_on_every_node() {
    // The client writes during a partition of 500 ms, which changes no member's status.
    let input = [0, 1, 0, 6, 0, 1, 0, 1, 9, 3, 4];
    let options = pair().settle_timeout(6 * SECOND).disks(Durability::Synced);
    for write in [ATTRIBUTE, KEY, STATE, COUNTER] {
        for options in [options.clone(), options.clone().continuous_writes()] {
            assert_replicated(&fuzz(
                &input,
                options,
                move |node| publish(node, write),
                put,
            ));
        }
    }
}

#[test]
fn a_run_has_the_nodes_that_its_settings_need() {
    let expecting = Simulation::of(4).each(|_, config| config.expect = 3);
    let seeded =
        Simulation::of(4).each(|_, config| config.seeds = [HostId::at(2).address(0)].into());
    for options in [expecting, seeded] {
        assert_eq!(fuzz(&ONE_CLIENT, options, idle, put).handles().len(), 3);
    }
}

#[test]
fn an_endless_client_fails_the_run_unless_it_is_declared() {
    let client = |node: Handle, byte| async move {
        node.sleep(SECOND).await.unwrap();
        put(node, byte).await;
        core::future::pending::<()>().await;
    };
    let test = |options| fuzz(&ONE_CLIENT, options, idle, client);
    assert_fails(&["hangs", "Options::endless_clients"], || test(pair()));
    assert_replicated(&test(pair().endless_clients()));
}

#[test]
fn a_timeline_has_every_key_of_an_update() {
    let test = || {
        let mut cluster = Simulation::of(1).start(idle);
        // The timeline shows data once the node is ready.
        cluster.pass(5 * SECOND);
        for key in ["a", "b", "c", "d", "lease"] {
            cluster.handle(0).map().put(key, "1").unwrap();
        }
        cluster.pass(SECOND);
        panic!("planted");
    };
    assert_fails(&["planted", "lease = "], || assert_repeats(test));
}

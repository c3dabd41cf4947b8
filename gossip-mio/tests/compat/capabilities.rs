//! Features that need every member: refused beside version 0.2.0, and available after its upgrade.

use std::time::Duration;

use gossip_mio::gossip_core::{
    AtomicBatch, Capability, Command, CommandError, Event, Key, MAX_KEY, MAX_MAP_KEY,
    MAX_MAP_VALUE, MAX_VALUE, Value,
};
use gossip_mio::{Events, Handle};
use serde_json::json;

use crate::agent::{Agent, eventually};
use crate::cluster::{Cluster, Keys, map_of};
use crate::release::{current_agent, released_agent};

/// Far more broadcasts of 100 bytes than a member log holds.
const MANY_BROADCASTS: usize = 500;

/// Starts a node in this process and waits until it has joined.
fn join(cluster: &Cluster, seed: &Agent) -> (Handle, Events) {
    let mut config = gossip_mio::Config::new("writer", "127.0.0.1:0".parse().unwrap());
    let name = cluster.dir.path().file_name().unwrap();
    config.node.cluster = name.to_str().unwrap().to_owned();
    config.node.interval = Duration::from_millis(200);
    config.seeds = vec![seed.address.clone()];
    let (node, events) = gossip_mio::spawn(config).unwrap();
    eventually("the node to be ready", || {
        node.read(|node| node.readiness().is_ready()).then_some(())
    });
    seed.wait_for_member("writer", "up");
    (node, events)
}

fn put(key: &str, size: usize) -> Command {
    Command::put(
        Key::new(key).unwrap(),
        Value::new("v".repeat(size)).unwrap(),
    )
}

fn batch() -> Command {
    let [first, second] = ["batch/1", "batch/2"].map(|key| Key::new(key).unwrap());
    let value = || Value::new("v").unwrap();
    Command::batch(AtomicBatch::new().put(first, value()).put(second, value()))
}

fn broadcast(topic: &str, number: usize) -> Command {
    Command::Broadcast {
        name: Key::new(topic).unwrap(),
        payload: Value::new(format!("{number:0100}")).unwrap(),
    }
}

/// The numbers of the broadcasts that an agent has printed for a topic.
fn received(agent: &Agent, topic: &str) -> Vec<usize> {
    let events = agent.events().into_iter();
    let events = events.filter(|event| event["event"] == "broadcast" && event["topic"] == topic);
    events
        .map(|event| event["payload"].as_str().unwrap().parse().unwrap())
        .collect()
}

#[track_caller]
fn wait_for_value(agent: &Agent, key: &str, size: usize) {
    eventually(
        &format!("{size} bytes under {key} on {}", agent.name),
        || (map_of(agent).get(key) == Some(&json!("v".repeat(size)))).then_some(()),
    );
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn new_limits_name_a_released_agent_and_apply_after_its_upgrade() {
    let cluster = Cluster::new(Keys::None);
    let mut old = cluster.start(&released_agent(), "old", None);
    let (node, _events) = join(&cluster, &old);
    let long_key = "k".repeat(MAX_MAP_KEY);
    let commands = || [put("large", MAX_MAP_VALUE), put(&long_key, 1), batch()];
    let assert_refused = |command| {
        let error = node.command(command).unwrap_err().to_string();
        assert!(error.contains("member old does not support"), "{error}");
    };
    commands().into_iter().for_each(assert_refused);

    let longest_old_key = "k".repeat(MAX_KEY);
    node.command(put(&longest_old_key, MAX_VALUE)).unwrap();
    wait_for_value(&old, &longest_old_key, MAX_VALUE);
    let is_accepted = |number: &usize| node.command(broadcast("before", *number)).is_ok();
    let accepted: Vec<_> = (0..MANY_BROADCASTS).take_while(is_accepted).collect();
    assert!(
        (50..MANY_BROADCASTS).contains(&accepted.len()),
        "{accepted:?}"
    );
    assert_refused(broadcast("before", accepted.len()));
    eventually("the broadcasts in the member log", || {
        (received(&old, "before") == accepted).then_some(())
    });

    // A member that is down may return, so it still counts.
    old.kill();
    eventually("the released agent to be down", || {
        (node.read(|node| node.metrics().live) == 1).then_some(())
    });
    commands().into_iter().for_each(assert_refused);

    let new = cluster.restart(&current_agent(), &old);
    new.wait_for_member("writer", "up");
    for command in commands() {
        eventually("the command to be accepted", || {
            node.command(command.clone()).ok()
        });
    }
    for number in 0..MANY_BROADCASTS {
        node.command(broadcast("after", number)).unwrap();
    }
    for (key, size) in [
        ("large", MAX_MAP_VALUE),
        (&long_key, 1),
        ("batch/1", 1),
        ("batch/2", 1),
    ] {
        wait_for_value(&new, key, size);
    }
    eventually("every broadcast, in order", || {
        received(&new, "after")
            .into_iter()
            .eq(0..MANY_BROADCASTS)
            .then_some(())
    });
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn a_released_agent_that_joins_too_late_is_reported_and_not_flooded() {
    let cluster = Cluster::new(Keys::None);
    let seed = cluster.start(&current_agent(), "seed", None);
    let (node, mut events) = join(&cluster, &seed);
    for command in [put("large", MAX_MAP_VALUE), batch(), broadcast("early", 0)] {
        node.command(command).unwrap();
    }
    wait_for_value(&seed, "large", MAX_MAP_VALUE);

    let mut old = cluster.start(&released_agent(), "old", Some(&seed));
    seed.wait_for_event("member_outdated", |event| {
        event["name"] == "old" && event["capability"] == "large_writes"
    });
    let mut lacking = Vec::new();
    eventually("the writer to report each capability", || {
        while let Ok(event) = events.try_next() {
            if let Event::MemberOutdated {
                name, capability, ..
            } = event
            {
                assert_eq!(name, "old");
                lacking.push(capability);
            }
        }
        let used = [
            Capability::LargeWrites,
            Capability::Batches,
            Capability::BroadcastChannel,
        ];
        used.iter().all(|it| lacking.contains(it)).then_some(())
    });
    let refused = node.command(put("larger", MAX_VALUE + 1));
    assert!(matches!(
        refused,
        Err(CommandError::MissingCapability { .. })
    ));

    // Writes of the old member still spread, and its failing sync stays cheap for 30 exchanges.
    let counter = |name| old.control.metric(name).as_f64().unwrap();
    old.control
        .post("/v1/put", &json!({ "key": "small", "value": "v" }));
    wait_for_value(&seed, "small", 1);
    eventually("30 exchanges", || {
        (counter("gossip_exchanges_total") >= 30.0).then_some(())
    });
    let bytes = counter("gossip_received_bytes_total");
    assert!(bytes < 200_000.0, "the old member received {bytes} bytes");
    old.stop();
    // It may only be rebooting, so it counts until it is forgotten.
    let id = gossip_core::NodeId::of(&"old".parse().unwrap());
    assert!(node.command(put("larger", 2000)).is_err());
    eventually("the old member to be forgotten", || {
        node.command(Command::Forget { id }).ok()
    });
    eventually("large writes to work again", || {
        node.command(put("larger", 2000)).ok()
    });
}

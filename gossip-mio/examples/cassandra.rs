//! Cassandra-style schema agreement, rack-aware replica placement and phi.
//!
//! Each node gossips its rack and the schema version that it has applied. A schema change is
//! complete when all live nodes advertise the same version. The replicas of a key are placed on
//! different racks, and phi shows a coordinator which nodes are likely to respond. The database
//! itself is omitted: storage, consistency levels and repair.
//!
//! `cargo run -p gossip-mio --example cassandra` starts five nodes on this machine.

use std::error::Error;
use std::thread;
use std::time::Duration;

use gossip_mio::gossip_core::placement::{Ring, Site};
use gossip_mio::gossip_core::{Key, NodeId, Status, Value};
use gossip_mio::{Config, Handle, spawn};

type Outcome<T> = Result<T, Box<dyn Error>>;

/// The nodes, each with its rack.
const NODES: [(&str, &str); 5] = [("a", "1"), ("b", "1"), ("c", "2"), ("d", "2"), ("e", "3")];

/// The timeout of a schema change.
const TIMEOUT: Duration = Duration::from_secs(30);

fn main() -> Outcome<()> {
    let nodes = start_all()?;
    let [.., coordinator] = &nodes;
    for version in ["users(id, name)", "users(id, name, mail)"] {
        let agreed = alter(coordinator, version)?;
        println!("all live nodes have applied {agreed:?}");
    }
    for key in ["ada", "grace", "edsger"] {
        println!(
            "{key} is stored on {}",
            describe(coordinator, &replicas(coordinator, key))
        );
    }
    coordinator.read(|node| {
        for member in node.members() {
            if let Some(phi) = node.phi(member.id()) {
                println!("{} is {}, phi {phi:.2}", member.name(), member.status());
            }
        }
    });
    stop(&nodes)
}

/// Starts the five nodes. The last one knows all others when this returns.
fn start_all() -> Outcome<[Handle; 5]> {
    let mut seeds = Vec::new();
    let mut start = |(name, rack): (&str, &str)| {
        let mut config = Config::new(name, "127.0.0.1:0".parse()?);
        config.node.cluster = "cassandra".to_owned();
        config.seeds.clone_from(&seeds);
        config.node.attributes = vec![(Key::new("rack")?, Value::new(rack)?)];
        let (handle, _) = spawn(config)?;
        seeds.push(handle.local_addr().to_string());
        // Wait until the new node has seen all earlier ones.
        let met = handle.watch_members().find(|all| all.len() == seeds.len());
        met.ok_or("the node has stopped")?;
        follow_schema(handle.clone());
        Outcome::Ok(handle)
    };
    let [a, b, c, d, e] = NODES;
    Ok([start(a)?, start(b)?, start(c)?, start(d)?, start(e)?])
}

/// Makes a node apply every schema that is written to the shared map.
fn follow_schema(handle: Handle) {
    thread::spawn(move || {
        for _ in handle.map().watch_prefix("schema") {
            if let Err(error) = apply_schema(&handle) {
                eprintln!("a node cannot apply the schema: {error}");
            }
        }
    });
}

/// Applies the schema in the shared map, and advertises its version.
fn apply_schema(handle: &Handle) -> Outcome<()> {
    if let Some(value) = handle.map().get("schema") {
        // A database would change its tables here.
        handle.set("schema", value)?;
    }
    Ok(())
}

/// Changes the schema and waits until all live nodes agree on a version, which differs from this
/// one if another node changed the schema concurrently.
fn alter(coordinator: &Handle, schema: &str) -> Outcome<Option<Value>> {
    coordinator.map().put("schema", schema)?;
    // Apply it locally first, so that agreement on the old schema does not end the wait.
    apply_schema(coordinator)?;
    Ok(coordinator.wait_agreement(&Key::new("schema")?, TIMEOUT)?)
}

/// The three replicas of a key, on different racks where possible.
fn replicas(coordinator: &Handle, key: &str) -> Vec<NodeId> {
    let mut members = coordinator.members();
    // Down nodes keep their keys, because moving them costs more than a short outage.
    members.retain(|member| member.status != Status::Left);
    let ring = Ring::new(members.iter().map(|member| {
        let mut site = Site::from(member);
        site.zone = member.attribute_str("rack").unwrap_or_default().into();
        site
    }));
    ring.owners(key.as_bytes(), 3)
}

fn describe(coordinator: &Handle, members: &[NodeId]) -> String {
    let name = |id: &NodeId| Some(coordinator.member(*id)?.name.to_string());
    Vec::from_iter(members.iter().filter_map(name)).join(", ")
}

fn stop(nodes: &[Handle]) -> Outcome<()> {
    for node in nodes {
        node.leave_and_wait()?;
    }
    Ok(())
}

#[test]
#[ignore = "long"]
fn all_agree_on_a_schema_and_replicas_are_on_three_racks() {
    let nodes = start_all().unwrap();
    let agreed = alter(&nodes[4], "v1").unwrap();
    assert_eq!(agreed, Some(Value::new("v1").unwrap()));
    let agreed = alter(&nodes[4], "v2").unwrap();
    assert_eq!(agreed, Some(Value::new("v2").unwrap()));
    for key in ["ada", "grace", "edsger", "barbara"] {
        let names = describe(&nodes[4], &replicas(&nodes[4], key));
        let rack = |name| NODES.iter().find(|(node, _)| *node == name).unwrap().1;
        let mut racks: Vec<&str> = names.split(", ").map(rack).collect();
        racks.sort_unstable();
        assert_eq!(racks, ["1", "2", "3"], "{key} is stored on {names}");
    }
    stop(&nodes).unwrap();
}

//! Consul- and Serf-style service discovery, broadcasts, queries and online key rotation.
//!
//! Each agent gossips the services that run on its host. A client asks its local agent, which knows
//! all of them and leaves out those on failed nodes. A broadcast notifies the other agents, and a
//! query collects their answers. Traffic is encrypted, and the key is rotated without a restart.
//! Omitted: Consul's consensus-backed catalogue and key-value store, its DNS and HTTP interfaces,
//! and health checks of the services.
//!
//! `cargo run -p gossip-mio --features encryption --example consul` starts four agents on this
//! machine.

use std::error::Error;
use std::thread;
use std::time::Duration;

use gossip_mio::gossip_core::{Command, Event, Key, SecretKey, Status, Targets, Value};
use gossip_mio::{Config, Events, Handle, spawn};

type Outcome<T> = Result<T, Box<dyn Error>>;

/// The agents, each with its service and that service's port.
const AGENTS: [(&str, &str, &str); 3] = [
    ("web-1", "service/web", "8080"),
    ("web-2", "service/web", "8081"),
    ("db-1", "service/db", "5432"),
];

/// The timeout of a cluster-wide change.
const TIMEOUT: Duration = Duration::from_secs(30);

type Agent = (Handle, Events);

fn start(
    (name, service, port): (&str, &str, &str),
    key: &SecretKey,
    seeds: &[String],
) -> Outcome<Agent> {
    let mut config = Config::new(name, "127.0.0.1:0".parse()?);
    config.seeds = seeds.to_vec();
    config.node.keys = vec![key.clone()];
    config.node.attributes = vec![(Key::new(service)?, Value::new(port)?)];
    Ok(spawn(config)?)
}

/// Starts the three agents. All know each other when this returns.
fn start_all(key: &SecretKey) -> Outcome<Vec<Agent>> {
    let mut agents: Vec<Agent> = Vec::new();
    for agent in AGENTS {
        let seeds: Vec<String> = agents
            .iter()
            .map(|(handle, _)| handle.local_addr().to_string())
            .collect();
        agents.push(start(agent, key, &seeds)?);
    }
    for (_, events) in &mut agents {
        for _ in 1..AGENTS.len() {
            let met = events.find(|event| matches!(event, Event::MemberUp { .. }));
            met.ok_or("the agent has stopped")?;
        }
    }
    Ok(agents)
}

/// The instances of a service on live nodes, in one agent's view.
fn instances(agent: &Handle, service: &str) -> Vec<String> {
    let members = agent.members().into_iter();
    let alive = members.filter(|member| member.status == Status::Up);
    let instances = alive.filter_map(|member| {
        let port = member.attribute(service)?;
        Some(format!("{} at {}:{port}", member.name, member.address.ip()))
    });
    instances.collect()
}

/// Broadcasts a deployment. Returns the payload that each other agent received.
fn deploy(agents: &mut [Agent], version: &str) -> Outcome<Vec<Value>> {
    let [(first, _), others @ ..] = agents else {
        return Err("no agents".into());
    };
    first.broadcast("deploy", version)?;
    let heard = others.iter_mut().map(|(_, events)| {
        let heard = events.find_map(|event| match event {
            Event::Broadcast { name, payload, .. } if name == "deploy" => Some(payload),
            _ => None,
        });
        heard.ok_or_else(|| "the agent has stopped".into())
    });
    heard.collect()
}

/// Queries the load of all other agents.
fn loads(agents: &[Agent]) -> Outcome<Vec<Value>> {
    let [(first, _), others @ ..] = agents else {
        return Err("no agents".into());
    };
    for (agent, _) in others {
        let (agent, queries) = (agent.clone(), agent.queries("load")?);
        // A real agent would measure its load, and answer every query.
        thread::spawn(move || {
            queries
                .take(1)
                .try_for_each(|it| agent.answer(it.token, "0.7"))
        });
    }
    let answers = first.query(Targets::All, "load", "", TIMEOUT)?;
    Ok(answers.map(|answer| answer.payload).collect())
}

/// Rotates the key: all agents accept the new key, then use it, then drop the old one. Each step
/// starts when all have finished the previous one, so no agent is locked out.
fn rotate(agents: &[Agent], old: &SecretKey, new: &SecretKey) -> Outcome<()> {
    let steps = [
        Command::AddKey { key: new.clone() },
        Command::UseKey { key: new.clone() },
        Command::RemoveKey { key: old.clone() },
    ];
    let progress = Key::new("key-step")?;
    for (number, step) in steps.into_iter().enumerate() {
        // In production, an operator gives each agent the key, and the agent advertises that.
        for (agent, _) in agents {
            agent.command(step.clone())?;
            agent.set(&progress, number.to_string())?;
        }
        for (agent, _) in agents {
            agent.wait_agreement(&progress, TIMEOUT)?;
        }
    }
    Ok(())
}

fn main() -> Outcome<()> {
    // Real keys are random, and come from a file.
    let (old, new) = (SecretKey::new([1; 32]), SecretKey::new([2; 32]));
    let mut agents = start_all(&old)?;
    if let Some((agent, _)) = agents.last() {
        println!("web runs on {}", instances(agent, "service/web").join(", "));
    }
    println!(
        "{} agents received the deployment broadcast",
        deploy(&mut agents, "web 2.0")?.len()
    );
    println!("their loads are {:?}", loads(&agents)?);
    rotate(&agents, &old, &new)?;
    println!("the key has been rotated");
    let seeds: Vec<String> = agents
        .iter()
        .map(|(agent, _)| agent.local_addr().to_string())
        .collect();
    let (late, _) = start(("web-3", "service/web", "8082"), &new, &seeds)?;
    late.wait_ready(TIMEOUT)?;
    println!(
        "an agent with only the new key finds web on {}",
        instances(&late, "service/web").join(", ")
    );
    Ok(())
}

#[test]
fn services_are_found_events_arrive_queries_are_answered_and_keys_are_replaced() {
    let (old, new) = (SecretKey::new([1; 32]), SecretKey::new([2; 32]));
    let mut agents = start_all(&old).unwrap();
    for (agent, _) in &agents {
        let found = instances(agent, "service/web");
        assert_eq!(
            found,
            ["web-1 at 127.0.0.1:8080", "web-2 at 127.0.0.1:8081"]
        );
    }
    let heard = deploy(&mut agents, "web 2.0").unwrap();
    assert_eq!(heard, vec![Value::new("web 2.0").unwrap(); 2]);

    let answers = loads(&agents).unwrap();
    assert_eq!(answers, vec![Value::new("0.7").unwrap(); 2]);

    rotate(&agents, &old, &new).unwrap();
    let seeds: Vec<String> = agents
        .iter()
        .map(|(agent, _)| agent.local_addr().to_string())
        .collect();
    let (late, mut events) = start(("web-3", "service/web", "8082"), &new, &seeds).unwrap();
    let joined = events.find_map(|event| match event {
        Event::Joined { members, .. } => Some(members),
        _ => None,
    });
    assert_eq!(joined, Some(3), "the new key must be enough to join");
    assert_eq!(instances(&late, "service/db"), ["db-1 at 127.0.0.1:5432"]);
}

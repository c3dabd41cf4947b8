//! Runs a cluster of gossip nodes. See `cluster.rs` for the commands.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, LazyLock};
use std::time::Instant;
use std::{io, thread};

use gossip_bench::Outcome;
use gossip_mio::gossip_core::Preset;
use gossip_mio::{Config, Event, Events, Handle, Status, spawn};

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);
static LAST_EVENT: AtomicU64 = AtomicU64::new(0);
static DOWNS: AtomicU64 = AtomicU64::new(0);
static UPDATES: AtomicU64 = AtomicU64::new(0);

struct Node {
    handle: Handle,
    peers_up: AtomicUsize,
}

pub(crate) fn preset(name: &str) -> Outcome<Preset> {
    Ok(serde_json::from_value(name.into())?)
}

pub(crate) fn serve(preset: Preset) -> Outcome<()> {
    let mut nodes: Vec<Arc<Node>> = Vec::new();
    for line in io::stdin().lines() {
        let (line, now) = (line?, micros());
        if line == "status" {
            let up: usize = nodes.iter().map(|node| node.peers_up.load(SeqCst)).sum();
            let [downs, updates, last] = [&DOWNS, &UPDATES, &LAST_EVENT].map(|it| it.load(SeqCst));
            println!("{up} {downs} {updates} {last}");
            continue;
        }
        let (command, number) = line.split_once(' ').ok_or("expected COMMAND NUMBER")?;
        let number: usize = number.parse()?;
        match (command, nodes.get(number)) {
            ("start", _) => {
                while nodes.len() < number {
                    let seed = nodes.first().map(|seed| &seed.handle);
                    nodes.push(start(preset, nodes.len(), seed)?);
                }
            }
            ("update", Some(node)) => node.handle.set("version", now.to_string())?,
            ("crash", Some(node)) => node.handle.shutdown(),
            _ => return Err(format!("unknown command or node in {line:?}").into()),
        }
        println!("{now}");
    }
    Ok(())
}

fn micros() -> u64 {
    u64::try_from(EPOCH.elapsed().as_micros()).unwrap_or(u64::MAX)
}

fn start(preset: Preset, number: usize, seed: Option<&Handle>) -> Outcome<Arc<Node>> {
    let mut config = Config::new(format!("node-{number}"), "127.0.0.1:0".parse()?);
    config.node = preset.config();
    config.node.keys = vec![[1; 32].into()];
    config.seeds = Vec::from_iter(seed.map(|seed| seed.local_addr().to_string()));
    let (handle, events) = spawn(config)?;
    let node = Arc::new(Node {
        handle,
        peers_up: AtomicUsize::new(0),
    });
    let observed = Arc::clone(&node);
    thread::Builder::new().spawn(move || observe(&observed, events))?;
    Ok(node)
}

fn observe(node: &Node, events: Events) {
    let (own, mut up) = (node.handle.id(), HashSet::new());
    for event in events {
        let counter = match event {
            Event::MemberUp { id, .. } => {
                up.insert(id);
                None
            }
            Event::MemberDown { id, .. } => up.remove(&id).then_some(&DOWNS),
            Event::AttributeChanged { id, .. } if id != own => Some(&UPDATES),
            Event::Lagged => {
                let members = node.handle.members().into_iter();
                let members = members.filter(|member| member.status == Status::Up);
                up = members.map(|member| member.id).collect();
                None
            }
            _ => continue,
        };
        // The time comes first, so that a status with the final counts includes it.
        LAST_EVENT.fetch_max(micros(), SeqCst);
        if let Some(counter) = counter {
            counter.fetch_add(1, SeqCst);
        }
        up.remove(&own);
        node.peers_up.store(up.len(), SeqCst);
    }
    node.peers_up.store(0, SeqCst);
}

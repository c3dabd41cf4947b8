//! Dynamo-style hinted handoff: writes for a down node are buffered and delivered when it returns.
//!
//! Each key has three owners on a ring, and the node that receives a write sends it to all of them.
//! For an owner that is down, it stores a *hint* and delivers it once the owner is up again. Gossip
//! provides membership, failure detection and addresses, but does not carry the data. Versions,
//! quorums and replica repair are omitted, so a hint is lost with the node that holds it.
//!
//! `cargo run -p gossip-mio --example dynamo` starts four nodes on this machine and crashes one.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use gossip_mio::gossip_core::placement::{Ring, Site};
use gossip_mio::gossip_core::{Event, Key, NodeId, Status, Value};
use gossip_mio::{Config, Events, Handle, spawn};

type Outcome<T> = Result<T, Box<dyn Error>>;

/// What a node keeps on its disk.
type Disk = Arc<Mutex<BTreeMap<String, String>>>;

/// How many nodes own a key.
const OWNERS: usize = 3;

/// A write for an owner that was down.
struct Hint {
    owner: NodeId,
    key: String,
    value: String,
}

/// A node of the store.
struct Store {
    handle: Handle,
    events: Events,
    disk: Disk,
    hints: Vec<Hint>,
}

impl Store {
    /// Starts a node with the data that is already on its disk.
    fn start(name: &str, disk: &Disk, seeds: &[String]) -> Outcome<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let mut config = Config::new(name, "127.0.0.1:0".parse()?);
        config.node.cluster = "dynamo".to_owned();
        config.seeds = seeds.to_vec();
        config.node.interval = Duration::from_millis(200);
        // A configured attribute is visible as soon as the node is.
        let address = Value::new(listener.local_addr()?.to_string())?;
        config.node.attributes = vec![(Key::new("store")?, address)];
        let (handle, events) = spawn(config)?;
        let (running, kept) = (handle.clone(), Arc::clone(disk));
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                if !running.is_running() {
                    return; // A crashed process does not respond.
                }
                if let Err(error) = keep(&stream, &kept) {
                    eprintln!("invalid write: {error}");
                }
            }
        });
        Ok(Self {
            handle,
            events,
            disk: Arc::clone(disk),
            hints: Vec::new(),
        })
    }

    /// Processes events until one matches, and delivers hints to owners that return.
    fn run_until(&mut self, is_awaited: impl Fn(&Event) -> bool) -> Outcome<()> {
        loop {
            let event = self.events.next().ok_or("the node has stopped")?;
            match &event {
                Event::MemberUp { id, .. } => self.hand_over(*id),
                // The dropped events may include an owner's return.
                Event::Lagged => {
                    let owners: Vec<NodeId> = self.hints.iter().map(|hint| hint.owner).collect();
                    owners.into_iter().for_each(|owner| self.hand_over(owner));
                }
                _ => {}
            }
            if is_awaited(&event) {
                return Ok(());
            }
        }
    }

    /// Sends a write to its owners and stores hints for the rest. Returns how many stored it.
    fn put(&mut self, key: &str, value: &str) -> usize {
        let owners = self.owners(key);
        let (have, lack): (Vec<NodeId>, Vec<NodeId>) = owners
            .iter()
            .partition(|owner| self.send(**owner, key, value).is_ok());
        let hint = |owner| Hint {
            owner,
            key: key.into(),
            value: value.into(),
        };
        self.hints.extend(lack.into_iter().map(hint));
        have.len()
    }

    /// The owners of a key. A node that is down stays an owner: it will be back.
    fn owners(&self, key: &str) -> Vec<NodeId> {
        let mut members = self.handle.members();
        members.retain(|member| member.status != Status::Left);
        let ring = Ring::new(members.iter().map(Site::from));
        ring.owners(key.as_bytes(), OWNERS)
    }

    /// The address at which a member accepts writes.
    fn address(&self, id: NodeId) -> Outcome<SocketAddr> {
        let member = self
            .handle
            .member(id)
            .filter(|it| it.status != Status::Down);
        let member = member.ok_or("the owner is down")?;
        Ok(member.attribute_str("store").ok_or("no address")?.parse()?)
    }

    /// Sends a write to one owner and waits for its acknowledgement.
    fn send(&self, owner: NodeId, key: &str, value: &str) -> Outcome<()> {
        let address = self.address(owner)?;
        let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(1))?;
        writeln!(stream, "{key}={value}")?;
        let mut answer = String::new();
        BufReader::new(stream).read_line(&mut answer)?;
        (answer == "kept\n").ok_or_else(|| "the owner did not acknowledge the write".into())
    }

    /// Delivers an owner's hints, and keeps those that fail.
    fn hand_over(&mut self, owner: NodeId) {
        let hints = std::mem::take(&mut self.hints);
        let stays =
            |hint: &Hint| hint.owner != owner || self.send(owner, &hint.key, &hint.value).is_err();
        let hints = hints.into_iter().filter(stays).collect();
        self.hints = hints;
    }

    /// Stops without announcing a departure.
    fn crash(self) -> Outcome<()> {
        let address = self.address(self.handle.id())?;
        self.handle.shutdown();
        self.handle.join()?;
        // Makes the listener thread notice the crash.
        TcpStream::connect(address)?;
        Ok(())
    }
}

/// Stores an incoming write and acknowledges it.
fn keep(mut stream: &TcpStream, disk: &Disk) -> Outcome<()> {
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line)?;
    let (key, value) = line
        .trim_end()
        .split_once('=')
        .ok_or("expected KEY=VALUE")?;
    disk.lock()
        .unwrap_or_else(PoisonError::into_inner)
        .insert(key.into(), value.into());
    Ok(writeln!(stream, "kept")?)
}

fn main() -> Outcome<()> {
    let (key, value) = ("cart/7", "a book");
    let disk = play(key, value)?;
    println!(
        "{key} was written while an owner was down; that owner now has: {:?}",
        disk.get(key)
    );
    Ok(())
}

/// An owner of a key crashes, misses a write and restarts. Returns its disk contents afterwards.
fn play(key: &str, value: &str) -> Outcome<BTreeMap<String, String>> {
    let mut coordinator = Store::start("a", &Disk::default(), &[])?;
    let seeds = [coordinator.handle.local_addr().to_string()];
    let mut others = BTreeMap::new();
    for name in ["b", "c", "d"] {
        let store = Store::start(name, &Disk::default(), &seeds)?;
        let id = store.handle.id();
        others.insert(id, (name, store));
        coordinator
            .run_until(|event| matches!(event, Event::MemberUp { id: up, .. } if *up == id))?;
    }
    let owners = coordinator.owners(key);
    let owner = owners
        .into_iter()
        .find(|id| others.contains_key(id))
        .ok_or("the key has no owner")?;
    let (name, store) = others.remove(&owner).ok_or("the key has no owner")?;
    let disk = Arc::clone(&store.disk);
    store.crash()?;
    println!("{name} has crashed");
    coordinator.run_until(|event| matches!(event, Event::MemberDown { id, .. } if *id == owner))?;
    println!(
        "{} of {OWNERS} owners have the write",
        coordinator.put(key, value)
    );

    let _back = Store::start(name, &disk, &seeds)?;
    coordinator.run_until(|event| matches!(event, Event::MemberUp { id, .. } if *id == owner))?;
    println!(
        "{name} is back; undelivered hints: {}",
        coordinator.hints.len()
    );
    let kept = disk.lock().unwrap_or_else(PoisonError::into_inner).clone();
    Ok(kept)
}

#[test]
fn an_owner_that_was_down_receives_the_writes_that_it_missed() {
    let disk = play("cart/7", "a book").unwrap();
    assert_eq!(disk.get("cart/7").map(String::as_str), Some("a book"));
}

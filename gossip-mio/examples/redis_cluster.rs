//! The way of Redis Cluster: a map of slots that every node knows, and that changes while clients use it.
//!
//! Redis divides its keys among 16,384 slots, and each slot has one node that serves it. All nodes learn the map of slots
//! over the cluster bus. A client may ask any node; one that does not serve the slot says which one does. Here the map of
//! slots is the shared map. Left out are the data and its migration, replicas, and the votes by which Redis replaces a
//! dead node; a method call stands for the protocol of clients.
//!
//! `cargo run -p gossip-mio --example redis_cluster` starts three nodes on this machine.

use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use gossip_mio::gossip_core::{Event, Key, Value};
use gossip_mio::{Config, Events, Handle, spawn};

type Outcome<T> = Result<T, Box<dyn Error>>;

/// Redis has 16,384.
const SLOTS: u16 = 64;

/// How often a client follows a redirection before it gives up. A slot that moves is served by nobody until its new node
/// has learned of it, which takes some milliseconds.
const REDIRECTIONS: usize = 1000;

/// A node that serves slots.
struct Server {
    name: &'static str,
    handle: Handle,
    events: Events,
}

/// What a client gets that asks a node for a slot.
enum Answer {
    /// The node serves the slot.
    Served,
    /// This one does, as far as the node knows.
    Moved(String),
}

impl Server {
    fn start(name: &'static str, seeds: &[String]) -> Outcome<Self> {
        let mut config = Config::new(name, "127.0.0.1:0".parse()?);
        config.node.cluster = "redis".to_owned();
        config.seeds = seeds.to_vec();
        let (handle, events) = spawn(config)?;
        Ok(Self {
            name,
            handle,
            events,
        })
    }

    fn ask(&self, slot: u16) -> Outcome<Answer> {
        let server = self
            .handle
            .get(&place(slot)?)
            .ok_or("nobody serves the slot")?;
        let server = String::from_utf8(server.as_bytes().to_vec())?;
        Ok(if server == self.name {
            Answer::Served
        } else {
            Answer::Moved(server)
        })
    }

    /// Gives a slot away. Only the node that serves a slot does so, and it serves the slot no longer from this moment on. So
    /// no two nodes ever serve one.
    fn give(&self, slot: u16, to: &str) -> Outcome<()> {
        Ok(self.handle.put(place(slot)?, Value::new(to)?)?)
    }

    /// Waits until this node has learned who serves a slot.
    fn learn(&mut self, slot: u16, server: &str) -> Outcome<()> {
        let place = place(slot)?;
        let is_known = |value: Value| value.as_bytes() == server.as_bytes();
        while !self.handle.get(&place).is_some_and(is_known) {
            self.events.next().ok_or("the node has stopped")?;
        }
        Ok(())
    }
}

/// Where the shared map says who serves a slot.
fn place(slot: u16) -> Outcome<Key> {
    Ok(Key::new(&format!("slot/{slot:05}"))?)
}

/// Asks for a slot, at any node first, and follows redirections. Returns how many there were.
fn look_up(servers: &[Server], slot: u16) -> Outcome<usize> {
    let mut server = servers.first().ok_or("no servers")?;
    for redirections in 0..REDIRECTIONS {
        let Answer::Moved(name) = server.ask(slot)? else {
            return Ok(redirections);
        };
        server = servers
            .iter()
            .find(|server| server.name == name)
            .ok_or("an unknown server")?;
        if redirections > 1 {
            thread::sleep(Duration::from_millis(1)); // The slot moves just now.
        }
    }
    Err(format!("slot {slot} moves for ever").into())
}

/// Three nodes, of which the first serves all slots. All know that when this returns.
fn start_all() -> Outcome<[Server; 3]> {
    let a = Server::start("a", &[])?;
    let seeds = [a.handle.local_addr().to_string()];
    let mut servers = [a, Server::start("b", &seeds)?, Server::start("c", &seeds)?];
    for server in &mut servers {
        // The map can be written before anybody is met, but then there is nobody to tell of it.
        let met = server
            .events
            .find(|event| matches!(event, Event::MemberUp { .. }));
        met.ok_or("the node has stopped")?;
    }
    let [a, ..] = &servers;
    for slot in 0..SLOTS {
        a.give(slot, a.name)?;
    }
    for server in &mut servers {
        for slot in 0..SLOTS {
            server.learn(slot, "a")?;
        }
    }
    Ok(servers)
}

/// Moves two thirds of the slots while a client asks for all of them, again and again. Returns how often it asked, and how
/// many redirections there were.
fn reshard(servers: &[Server]) -> Outcome<(usize, usize)> {
    let [a, others @ ..] = servers else {
        return Err("no servers".into());
    };
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let client = scope.spawn(|| {
            let (mut asked, mut redirections) = (0, 0);
            loop {
                for slot in 0..SLOTS {
                    let found = look_up(servers, slot).map_err(|error| error.to_string())?;
                    (asked, redirections) = (asked + 1, redirections + found);
                }
                if is_done.load(Ordering::Relaxed) {
                    return Ok::<_, String>((asked, redirections));
                }
            }
        });
        let moved = (0..SLOTS).try_for_each(|slot| match others.get(usize::from(slot % 3)) {
            Some(to) => a.give(slot, to.name),
            None => Ok(()),
        });
        is_done.store(true, Ordering::Relaxed);
        let found = client.join().map_err(|_| "the client has panicked")?;
        moved?;
        Ok(found?)
    })
}

fn main() -> Outcome<()> {
    let servers = start_all()?;
    let (asked, redirections) = reshard(&servers)?;
    println!(
        "a client has asked for {asked} slots while they moved, and was redirected {redirections} times"
    );
    for server in &servers {
        let served = (0..SLOTS).filter(|slot| matches!(server.ask(*slot), Ok(Answer::Served)));
        println!("{} serves {} slots", server.name, served.count());
    }
    Ok(())
}

#[test]
fn slots_are_found_while_they_move() {
    let mut servers = start_all().unwrap();
    let (asked, _) = reshard(&servers).unwrap();
    assert!(asked > 0);
    for slot in 0..SLOTS {
        let server = ["b", "c", "a"][usize::from(slot % 3)];
        for server_that_learns in &mut servers {
            server_that_learns.learn(slot, server).unwrap();
        }
        assert!(look_up(&servers, slot).unwrap() <= 1);
    }
}

//! A Redis Cluster-style slot map that changes while clients use it.
//!
//! Redis divides its keys among 16,384 slots, each served by one node, and all nodes learn the slot
//! map over the cluster bus. A client may ask any node, which redirects it if necessary. Here the
//! slot map is stored in the shared map, and a method call stands in for the client protocol.
//! Omitted: the data and its migration, replicas, and failover.
//!
//! `cargo run -p gossip-mio --example redis_cluster` starts three nodes on this machine.

use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use gossip_mio::{Config, Handle, spawn};

type Outcome<T> = Result<T, Box<dyn Error>>;

/// The number of slots. Redis has 16,384.
const SLOTS: u16 = 64;

/// The maximum number of redirections per request. A moving slot has no server for the few
/// milliseconds until its new node learns of the move.
const REDIRECTIONS: usize = 1000;

/// A node that serves slots.
struct Server {
    name: &'static str,
    handle: Handle,
}

/// A node's reply to a request for a slot.
enum Answer {
    /// The node serves the slot.
    Served,
    /// A redirection to the node that serves it, in this node's view.
    Moved(String),
}

impl Server {
    fn start(name: &'static str, seeds: &[String]) -> Outcome<Self> {
        let mut config = Config::new(name, "127.0.0.1:0".parse()?);
        config.node.cluster = "redis".to_owned();
        config.seeds = seeds.to_vec();
        let (handle, _) = spawn(config)?;
        Ok(Self { name, handle })
    }

    fn ask(&self, slot: u16) -> Outcome<Answer> {
        let server = self.handle.map().get(place(slot));
        let server = server.ok_or("the slot has no server")?.to_string();
        Ok(if server == self.name {
            Answer::Served
        } else {
            Answer::Moved(server)
        })
    }

    /// Transfers a slot. Only its current server does this, and stops serving it immediately, so a
    /// slot never has two servers.
    fn give(&self, slot: u16, to: &str) -> Outcome<()> {
        Ok(self.handle.map().put(place(slot), to)?)
    }

    /// Waits until this node has learned who serves a slot.
    fn learn(&self, slot: u16, server: &str) -> Outcome<()> {
        let is_known = |_: &_| {
            self.handle
                .map()
                .get(place(slot))
                .is_some_and(|it| it == server)
        };
        let watch = self.handle.map().watch_prefix(place(slot));
        let known = watch.into_iter().find(is_known);
        known.ok_or("the node has stopped")?;
        Ok(())
    }
}

/// The map key that names a slot's server.
fn place(slot: u16) -> String {
    format!("slot/{slot:05}")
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
            .ok_or("unknown server")?;
        if redirections > 1 {
            thread::sleep(Duration::from_millis(1)); // The slot is being moved.
        }
    }
    Err(format!("too many redirections for slot {slot}").into())
}

/// Three nodes, of which the first serves all slots. All know that when this returns.
fn start_all() -> Outcome<[Server; 3]> {
    let a = Server::start("a", &[])?;
    let seeds = [a.handle.local_addr().to_string()];
    let servers = [a, Server::start("b", &seeds)?, Server::start("c", &seeds)?];
    for server in &servers {
        // Writes made before the peers are known would not be pushed to them.
        let met = server.handle.watch_members().find(|all| all.len() > 1);
        met.ok_or("the node has stopped")?;
    }
    let [a, ..] = &servers;
    for slot in 0..SLOTS {
        a.give(slot, a.name)?;
    }
    for server in &servers {
        for slot in 0..SLOTS {
            server.learn(slot, "a")?;
        }
    }
    Ok(servers)
}

/// Moves two thirds of the slots while a client repeatedly looks up all of them. Returns the
/// numbers of requests and of redirections.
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
        let found = client.join().map_err(|_| "the client panicked")?;
        moved?;
        Ok(found?)
    })
}

fn main() -> Outcome<()> {
    let servers = start_all()?;
    let (asked, redirections) = reshard(&servers)?;
    println!(
        "a client made {asked} requests while slots moved, and was redirected {redirections} times"
    );
    for server in &servers {
        let served = (0..SLOTS).filter(|slot| matches!(server.ask(*slot), Ok(Answer::Served)));
        println!("{} serves {} slots", server.name, served.count());
    }
    Ok(())
}

#[test]
fn slots_are_found_while_they_move() {
    let servers = start_all().unwrap();
    let (asked, _) = reshard(&servers).unwrap();
    assert!(asked > 0);
    for slot in 0..SLOTS {
        let server = ["b", "c", "a"][usize::from(slot % 3)];
        for server_that_learns in &servers {
            server_that_learns.learn(slot, server).unwrap();
        }
        assert!(look_up(&servers, slot).unwrap() <= 1);
    }
}

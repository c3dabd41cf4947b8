//! The interfaces of the library: a bare `Node`, and the two handles.

use std::hint::black_box;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Deref;
use std::time::Duration;

use gossip_bench::Outcome;
use gossip_net::gossip_core::{self, Identity, Instant, UnixTime};
use gossip_net::{AtomicBatch, Command, Config, Handle, Key, Node, Policy, Value};

use crate::api::{Api, TTL, Write};
use crate::case::{Case, Interface, Probe, TIMEOUT};

pub(crate) const MAX_MAP: u32 = 512 << 20;
const MAX_MEMBER_STATE: u32 = 64 << 20;

/// The virtual time between two commands to a bare node.
const COMMAND_INTERVAL: Duration = Duration::from_micros(10);

pub(crate) fn config(name: &str) -> Config {
    let mut config = Config::new(name, (Ipv4Addr::LOCALHOST, 0).into());
    config.node.max_map = MAX_MAP;
    config.node.max_member_state = MAX_MEMBER_STATE;
    config
}

fn batch(keys: &[String], value: &str) -> Outcome<AtomicBatch> {
    keys.iter().try_fold(AtomicBatch::new(), |batch, key| {
        Ok(batch.put(Key::new(key)?, Value::new(value)?))
    })
}

/// A node without peers or sockets, in virtual time.
pub(crate) struct Bare {
    node: Node,
    now: Instant,
    buffer: Vec<u8>,
}

impl Bare {
    pub(crate) fn new() -> Outcome<Self> {
        let mut config: gossip_core::Config = config("bare").node;
        config.bootstrap = true;
        let identity = Identity::new("bare", SocketAddr::from((Ipv4Addr::LOCALHOST, 1)))?;
        let now = Instant::from_nanos(0);
        let wall = UnixTime::from_millis(crate::world::EPOCH_MILLIS);
        let node = Node::new(config, identity, [1; 32], now, wall)?;
        let buffer = vec![0; node.max_datagram()];
        Ok(Self { node, now, buffer })
    }

    /// Gives the node a command, and then does what an event loop must.
    fn command(&mut self, command: Command) -> Outcome<()> {
        self.now += COMMAND_INTERVAL;
        self.node.handle_command(self.now, command)?;
        if self.node.poll_timeout().is_some_and(|due| due <= self.now) {
            self.node.handle_timeout(self.now);
        }
        while self.node.poll_event().is_some() {}
        while self
            .node
            .poll_transmit(self.now, &mut self.buffer)
            .is_some()
        {}
        Ok(())
    }
}

impl Api for Bare {
    fn write(&mut self, write: Write<'_>) -> Outcome<()> {
        let command = match write {
            Write::Put(key, value) => Command::put(Key::new(key)?, Value::new(value)?),
            Write::PutWithTtl(key, value) => Command::Put {
                key: Key::new(key)?,
                value: Value::new(value)?,
                policy: Policy::LastWriteWins,
                lifetime: Some(TTL),
            },
            Write::Batch(keys, value) => Command::batch(batch(keys, value)?),
            Write::Delete(key) => Command::Delete {
                key: Key::new(key)?,
            },
            Write::DeletePrefix(prefix) => {
                let keys = self.node.entries(prefix).map(|(key, _)| key.to_owned());
                let keys: Vec<_> = keys.collect();
                return keys
                    .iter()
                    .try_for_each(|key| self.write(Write::Delete(key)));
            }
            Write::Increment(key) => Command::Add {
                key: Key::new(key)?,
                by: 1,
            },
            Write::IncrementWithTtl(key) => Command::add_with_ttl(Key::new(key)?, 1, TTL),
            Write::State(key, value) => {
                Command::update_state(AtomicBatch::new().put(Key::new(key)?, Value::new(value)?))
            }
            Write::Attribute(key, value) => Command::Set {
                key: Key::new(key)?,
                value: Value::new(value)?,
            },
            Write::Broadcast(topic, payload) => Command::Broadcast {
                name: Key::new(topic)?,
                payload: Value::new(payload)?,
            },
        };
        self.command(command)
    }

    fn get(&mut self, key: &str) -> Outcome<bool> {
        let reading = self.node.get(&Key::new(key)?);
        Ok(black_box(reading.map(|reading| reading.value.to_vec())).is_some())
    }

    fn page(&mut self, prefix: &str, after: &str, limit: usize) -> Outcome<usize> {
        let page: Vec<_> = self
            .node
            .entries_after(prefix, after)
            .take(limit)
            .map(|(key, reading)| (key.to_owned(), reading.value.to_vec()))
            .collect();
        Ok(black_box(page).len())
    }
}

/// A node on a loopback socket. It stops when this is dropped, without handing its map over.
pub(crate) enum Running {
    Async(Handle, tokio::runtime::Handle),
    Blocking(gossip_mio::Handle),
}

impl Running {
    pub(crate) fn start(case: &Case<'_>) -> Outcome<Self> {
        Self::with(case, config("node"))
    }

    pub(crate) fn with(case: &Case<'_>, config: Config) -> Outcome<Self> {
        let runtime = &case.setup.runtime;
        let node = if case.interface == Interface::Blocking {
            Self::Blocking(gossip_mio::spawn(config)?.0)
        } else {
            let (handle, _) = runtime.block_on(gossip_net::tokio::spawn(config))?;
            Self::Async(handle, runtime.handle().clone())
        };
        runtime.block_on(node.wait_ready(TIMEOUT))?;
        Ok(node)
    }
}

impl Deref for Running {
    type Target = Handle;

    fn deref(&self) -> &Handle {
        match self {
            Self::Async(handle, _) => handle,
            Self::Blocking(handle) => handle,
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.shutdown();
        // Otherwise the node would free its memory during the next measurement.
        if let Err(error) = futures_lite::future::block_on(self.join()) {
            eprintln!("warning: a node failed: {error}");
        }
    }
}

impl Api for Running {
    fn write(&mut self, write: Write<'_>) -> Outcome<()> {
        let map = self.map();
        match write {
            Write::Put(key, value) => map.put(key, value)?,
            Write::PutWithTtl(key, value) => map.put_with_ttl(key, value, TTL)?,
            Write::Batch(keys, value) => self.apply(batch(keys, value)?)?,
            Write::Delete(key) => _ = map.delete(key)?,
            Write::DeletePrefix(prefix) => match &*self {
                Self::Async(handle, runtime) => {
                    _ = runtime.block_on(handle.delete_prefix(prefix))?
                }
                Self::Blocking(handle) => _ = handle.delete_prefix(prefix)?,
            },
            Write::Increment(key) => map.counter(key).increment(1)?,
            Write::IncrementWithTtl(key) => map.counter(key).increment_with_ttl(1, TTL)?,
            Write::State(key, value) => self.member_state().put(key, value)?,
            Write::Attribute(key, value) => self.set(key, value)?,
            Write::Broadcast(topic, payload) => self.broadcast(topic, payload)?,
        }
        Ok(())
    }

    fn get(&mut self, key: &str) -> Outcome<bool> {
        Ok(black_box(self.map().get(key)).is_some())
    }

    fn page(&mut self, prefix: &str, after: &str, limit: usize) -> Outcome<usize> {
        Ok(black_box(self.map().page(prefix, after, limit)).len())
    }

    fn list(&mut self, prefix: &str) -> Outcome<usize> {
        Ok(black_box(self.map().entries(prefix)).len())
    }

    fn probe(&self) -> Outcome<Option<Probe>> {
        probe(self).map(Some)
    }
}

pub(crate) fn probe(handle: &Handle) -> Outcome<Probe> {
    let handle = handle.clone();
    let key = Key::new("probe")?;
    Ok(Box::new(move || {
        Ok(handle.command(Command::Unwatch { key: key.clone() })?)
    }))
}

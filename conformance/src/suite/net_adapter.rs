//! The suite's traits, implemented once for all adapters that are built on `gossip_net::Builder`.

use core::net::SocketAddr;
use core::time::Duration;

use futures_lite::StreamExt;
use gossip_core::{Command, CommandError, Event, Node};
use gossip_net::{Config, SpawnError};

use super::adapter::{
    Ability, Adapter, CheckReactor, Events, Handle, NoEvent, PollEvent, Room, SetSeeds, Spec,
    StartError,
};
use super::blocked_write;
use super::calls::{GetCalls, block_on};
use super::setup::Setup;
use super::valve::Valve;

/// Starts a node and runs its event loop. It must pass its reactor through [`Valve::wrap`].
pub type StartNode =
    fn(Config, &Valve) -> Result<(gossip_net::Handle, gossip_net::Events), SpawnError>;

/// An [`Adapter`] for any runtime that has a [`Reactor`](gossip_net::reactor::Reactor). It skips no
/// case.
#[derive(Debug)]
pub struct NetAdapter {
    setup: Setup,
    start: StartNode,
}

impl NetAdapter {
    /// Creates an adapter that starts each node with `start`, over the transport of `setup`.
    #[must_use]
    pub const fn new(setup: Setup, start: StartNode) -> Self {
        Self { setup, start }
    }
}

impl Adapter for NetAdapter {
    type Handle = NetHandle;
    type Events = gossip_net::Events;

    fn start(&self, spec: Spec) -> Result<(NetHandle, Self::Events), StartError> {
        let mut config = Config::new(spec.name, spec.bind);
        config.node = spec.config;
        self.setup.apply(&mut config);
        let valve = Valve::default();
        let (handle, events) = (self.start)(config, &valve)?;
        if !valve.is_in_use() {
            return Err("the node has no valve: pass its reactor through Valve::wrap".into());
        }
        Ok((NetHandle(handle, valve), events))
    }

    fn lacks(&self) -> Vec<(Ability, &'static str)> {
        Vec::new()
    }

    fn seed_setter(&self) -> Option<SetSeeds<NetHandle>> {
        Some(|handle, seeds| Ok(handle.0.set_seeds(seeds)?))
    }

    fn event_poller(&self) -> Option<PollEvent<Self::Events>> {
        Some(|events, cx| events.poll_next(cx))
    }

    fn reports_refusals(&self) -> bool {
        true
    }

    fn calls(&self) -> Option<GetCalls<NetHandle>> {
        Some(|handle| &handle.0)
    }

    fn setup(&self) -> Option<&Setup> {
        Some(&self.setup)
    }

    fn blocked_write_check(&self) -> Option<CheckReactor<NetHandle>> {
        Some(|handle, kind, timeout| {
            blocked_write::check(&handle.1, handle.0.local_addr(), kind, timeout)
        })
    }

    fn set_room(&self, handle: &NetHandle, room: Room) {
        let was_blocking = handle.1.set(room);
        let is_vacuous = room == Room::Free && !was_blocking;
        assert!(!is_vacuous, "no write reached the full socket");
    }
}

/// A [`gossip_net::Handle`] with the [`Valve`] of its node.
#[derive(Clone, Debug)]
pub struct NetHandle(gossip_net::Handle, Valve);

impl Handle for gossip_net::Handle {
    fn command(&self, command: Command) -> Result<(), CommandError> {
        self.command(command)
    }

    fn read<R: Send + 'static>(&self, view: impl FnOnce(&Node) -> R + Send + 'static) -> R {
        self.read(view)
    }

    fn local_addr(&self) -> SocketAddr {
        self.local_addr()
    }

    fn shutdown(&self) {
        self.shutdown();
    }
}

impl Handle for NetHandle {
    fn command(&self, command: Command) -> Result<(), CommandError> {
        self.0.command(command)
    }

    fn read<R: Send + 'static>(&self, view: impl FnOnce(&Node) -> R + Send + 'static) -> R {
        self.0.read(view)
    }

    fn local_addr(&self) -> SocketAddr {
        self.0.local_addr()
    }

    fn shutdown(&self) {
        self.0.shutdown();
    }
}

impl Events for gossip_net::Events {
    fn next(&mut self, timeout: Duration) -> Result<Event, NoEvent> {
        let next = block_on(timeout, StreamExt::next(self));
        next.ok_or(NoEvent::Yet)?.ok_or(NoEvent::Ended)
    }
}

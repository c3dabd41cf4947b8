//! Runs the adapter suite against the simulator, to check that it drives nodes as a real adapter
//! does.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use conformance::sim::network::Delay;
use conformance::sim::{Action, HostId, Refusals, Time, WallClock, World};
use conformance::suite::{self, Ability, Adapter, NoEvent, Spec, StartError};
use gossip_core::{Command, CommandError, Event, Node, Standing};

/// The adapter. Each case has its own world.
#[derive(Clone)]
struct Simulated(Arc<Mutex<State>>);

/// A world, and the events of its nodes that have not been consumed yet.
struct State {
    world: World,
    events: BTreeMap<HostId, VecDeque<Event>>,
    addresses: BTreeMap<SocketAddr, HostId>,
    wall_set_at: Time,
}

impl Default for Simulated {
    fn default() -> Self {
        let delay = Delay::uniform(Duration::from_micros(50), Duration::from_millis(1));
        let mut world = World::new(1, delay);
        // The cases answer queries themselves.
        world.set_answers(None);
        Self(Arc::new(Mutex::new(State {
            world,
            events: BTreeMap::new(),
            addresses: BTreeMap::new(),
            wall_set_at: Time::START,
        })))
    }
}

impl State {
    fn perform(&mut self, action: Action) {
        if let Some(step) = self.world.perform(action) {
            self.collect(step.host);
        }
    }

    fn collect(&mut self, host: HostId) {
        let events = self.events.entry(host).or_default();
        events.extend(self.world.events().iter().cloned());
    }

    fn advance(&mut self, until: Time) {
        while self.step(until) {}
    }

    /// Runs the next step, if there is one before `until`.
    fn step(&mut self, until: Time) -> bool {
        // The world passes a wall clock to its node only when it is set, but a case can also change
        // the node's copy with a command.
        if self.world.now().since(self.wall_set_at) >= Duration::from_secs(1) {
            self.wall_set_at = self.world.now();
            for host in self.addresses.clone().into_values() {
                self.perform(Action::SetClock(host, WallClock::default()));
            }
        }
        let step = self.world.step(until);
        step.map(|step| self.collect(step.host)).is_some()
    }

    /// The node at a host, unless it has stopped.
    fn node(&self, host: HostId) -> Option<&Node> {
        let node = self.world.host(host).node();
        node.filter(|node| node.standing() != Standing::Left)
    }
}

impl Simulated {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Adapter for Simulated {
    type Handle = Handle;
    type Events = Events;

    fn start(&self, spec: Spec) -> Result<(Handle, Events), StartError> {
        let mut state = self.lock();
        let host = state.world.add(&spec.name, spec.config)?;
        state.world.set_refusals(host, Refusals::WhileStopped);
        state.perform(Action::Start(host));
        let own = |node: &Node| node.member(node.id()).map(|member| member.address());
        let address = state.node(host).and_then(own).ok_or("it did not start")?;
        state.addresses.insert(address, host);
        let handle = Handle {
            world: self.clone(),
            host,
            address,
        };
        Ok((handle.clone(), Events(handle)))
    }

    fn lacks(&self) -> Vec<(Ability, &'static str)> {
        vec![
            (Ability::Sockets, "simulated nodes have no sockets"),
            (Ability::FullSocket, "simulated nodes have no sockets"),
            (Ability::RealTime, "virtual time advances only during waits"),
            (Ability::Backlog, "the simulator drains events immediately"),
            (Ability::Ownership, "the simulator owns its nodes"),
        ]
    }

    fn reports_refusals(&self) -> bool {
        true
    }

    fn hold_up(&self, handle: &Handle, time: Duration) {
        let mut state = self.lock();
        state.perform(Action::Pause(handle.host));
        let until = state.world.now() + time;
        state.advance(until);
        state.perform(Action::Resume(handle.host));
    }

    fn now(&self) -> Duration {
        self.lock().world.now().since(Time::START)
    }

    fn pass(&self, time: Duration) {
        let mut state = self.lock();
        let until = state.world.now() + time;
        state.advance(until);
    }

    fn throw(&self, to: SocketAddr, datagrams: &[Vec<u8>]) -> std::io::Result<()> {
        let mut state = self.lock();
        if let Some(host) = state.addresses.get(&to).copied() {
            for datagram in datagrams {
                state.perform(Action::Forge(host, datagram.clone()));
            }
        }
        Ok(())
    }

    fn closed_address(&self) -> std::io::Result<SocketAddr> {
        // An unused address of the simulated network.
        Ok(([10, 200, 0, 1], 7946).into())
    }

    fn is_taken(&self, address: SocketAddr) -> bool {
        let state = self.lock();
        let host = state.addresses.get(&address);
        host.is_some_and(|host| state.node(*host).is_some())
    }
}

#[derive(Clone)]
struct Handle {
    world: Simulated,
    host: HostId,
    address: SocketAddr,
}

impl suite::Handle for Handle {
    fn command(&self, command: Command) -> Result<(), CommandError> {
        let mut state = self.world.lock();
        if state.node(self.host).is_none() {
            return Err(CommandError::Stopped);
        }
        let done = state.world.ask(self.host, command);
        state.collect(self.host);
        done.unwrap_or(Err(CommandError::Stopped))
    }

    fn read<R: Send + 'static>(&self, view: impl FnOnce(&Node) -> R + Send + 'static) -> R {
        let state = self.world.lock();
        view(state.world.host(self.host).node().expect("the node runs"))
    }

    fn local_addr(&self) -> SocketAddr {
        self.address
    }

    fn shutdown(&self) {
        self.world.lock().perform(Action::Crash(self.host));
    }
}

struct Events(Handle);

impl suite::Events for Events {
    fn next(&mut self, timeout: Duration) -> Result<Event, NoEvent> {
        let Handle { world, host, .. } = &self.0;
        let mut state = world.lock();
        let until = state.world.now() + timeout;
        loop {
            if let Some(event) = state.events.entry(*host).or_default().pop_front() {
                return Ok(event);
            }
            if state.node(*host).is_none() {
                return Err(NoEvent::Ended);
            }
            if !state.step(until) {
                return Err(NoEvent::Yet);
            }
        }
    }
}

fn main() {
    suite::run(Simulated::default);
}

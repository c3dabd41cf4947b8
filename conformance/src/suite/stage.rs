//! Helpers for cases: starting nodes, and waiting with a timeout.

use core::fmt;
use core::net::SocketAddr;
use core::time::Duration;
use std::collections::btree_map::{BTreeMap, Entry};
use std::process;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use gossip_core::{
    Command, CommandError, Config, Event, Generation, Key, Node, NodeId, Status, Value,
};
use gossip_net::TransportKind;

use super::adapter::{Adapter, Events, Handle, NoEvent, Spec, StartError};
use super::setup::{Setup, Stranger};

/// Why a case failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure(pub(super) String);

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl core::error::Error for Failure {}

/// The result of a case or of one of its steps.
pub(super) type Check<T = ()> = Result<T, Failure>;

/// Fails with a message.
pub(super) fn fail<T>(message: impl Into<String>) -> Check<T> {
    Err(Failure(message.into()))
}

/// Fails with a message unless the condition holds.
pub(super) fn ensure(holds: bool, message: impl FnOnce() -> String) -> Check {
    if holds { Ok(()) } else { fail(message()) }
}

/// The polling interval for conditions that have no event.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A gossip interval that is longer than any case.
pub(super) const SLOW: Duration = Duration::from_secs(30);

/// The environment of one case: the adapter, the timeout and the cluster name.
pub(super) struct Stage<A> {
    pub(super) adapter: Arc<A>,
    /// The timeout of each wait.
    pub(super) timeout: Duration,
    /// A cluster name unique to this case. The OS may give a node the port of another case's
    /// stopped node, whose peers still send to it.
    pub(super) cluster_name: String,
    awaited: Arc<Mutex<String>>,
    /// The connections for [`Self::throw`], by the node's address.
    strangers: Mutex<BTreeMap<SocketAddr, Stranger>>,
}

impl<A: Adapter> Stage<A> {
    pub(super) fn new(adapter: Arc<A>, timeout: Duration, awaited: Arc<Mutex<String>>) -> Self {
        static STAGES: AtomicU64 = AtomicU64::new(0);
        let stage = STAGES.fetch_add(1, Ordering::Relaxed);
        Self {
            adapter,
            timeout,
            cluster_name: format!("case {stage} of process {}", process::id()),
            awaited,
            strangers: Mutex::default(),
        }
    }

    /// The parameters of a node that joins through `seeds`.
    pub(super) fn spec(&self, name: &str, seeds: &[&Peer<A>]) -> Spec {
        let mut config = Config::local();
        // The cases load sockets with filler values, which would shrink eightfold.
        config.compression = gossip_core::Compression::Off;
        config.cluster.clone_from(&self.cluster_name);
        config.seeds = seeds.iter().map(|seed| seed.address()).collect();
        Spec {
            name: name.to_owned(),
            bind: ([127, 0, 0, 1], 0).into(),
            config,
        }
    }

    /// Like [`Self::spec`], but with an interval so long that no periodic round runs during the
    /// case.
    pub(super) fn slow_spec(&self, name: &str, seeds: &[&Peer<A>]) -> Spec {
        let mut spec = self.spec(name, seeds);
        spec.config.interval = SLOW;
        // A bare node without seeds would otherwise wait for such intervals before it is up.
        spec.config.bootstrap = seeds.is_empty();
        spec
    }

    pub(super) fn start(&self, name: &str, seeds: &[&Peer<A>]) -> Check<Peer<A>> {
        self.start_as(self.spec(name, seeds))
    }

    pub(super) fn start_as(&self, spec: Spec) -> Check<Peer<A>> {
        let name = spec.name.clone();
        self.note(&format!("{name} to start"));
        match self.adapter.start(spec) {
            Ok((handle, events)) => {
                let id = handle.read(Node::id);
                Ok(Peer {
                    adapter: Arc::clone(&self.adapter),
                    awaited: Arc::clone(&self.awaited),
                    timeout: self.timeout,
                    name,
                    id,
                    handle,
                    events,
                    history: Vec::new(),
                })
            }
            Err(error) => fail(format!("{name} did not start: {error}")),
        }
    }

    /// Starts a node that must fail to start, and returns the adapter's error.
    pub(super) fn refused(&self, spec: Spec, why: &str) -> Check<StartError> {
        match self.adapter.start(spec) {
            Err(error) => Ok(error),
            Ok(_) => fail(format!("a node started although {why}")),
        }
    }

    /// Starts nodes `a`, `b`, … with `a` as their seed, and waits until all know each other.
    pub(super) fn cluster<const N: usize>(&self) -> Check<[Peer<A>; N]> {
        let mut peers: Vec<Peer<A>> = Vec::new();
        for name in ["a", "b", "c", "d", "e"].into_iter().take(N) {
            let seeds: Vec<_> = peers.first().into_iter().collect();
            peers.push(self.start(name, &seeds)?);
        }
        let everybody: Vec<NodeId> = peers.iter().map(|peer| peer.id).collect();
        for peer in &mut peers {
            peer.expect_up(&everybody)?;
        }
        match peers.try_into() {
            Ok(peers) => Ok(peers),
            Err(_) => fail("the suite has too few node names for this case"),
        }
    }

    pub(super) fn closed_address(&self) -> Check<SocketAddr> {
        self.adapter.closed_address().map_err(os_failure)
    }

    /// Sends a node datagrams that come from no node. With `auto`, half go over each protocol.
    pub(super) fn throw(&self, to: &Peer<A>, datagrams: &[Vec<u8>]) -> Check {
        let to = to.address();
        let thrown = match self.adapter.setup().map(|it| (it, it.variant.kind())) {
            Some((setup, TransportKind::Tcp)) => self.throw_over_stream(setup, to, datagrams),
            Some((setup, TransportKind::Auto)) => {
                let (udp, tcp) = datagrams.split_at(datagrams.len() / 2);
                let thrown = self.adapter.throw(to, udp);
                thrown.and_then(|()| self.throw_over_stream(setup, to, tcp))
            }
            _ => self.adapter.throw(to, datagrams),
        };
        thrown.map_err(os_failure)
    }

    fn throw_over_stream(
        &self,
        setup: &Setup,
        to: SocketAddr,
        datagrams: &[Vec<u8>],
    ) -> std::io::Result<()> {
        let strangers = self.strangers.lock();
        match strangers.unwrap_or_else(PoisonError::into_inner).entry(to) {
            Entry::Occupied(stranger) => stranger.into_mut().send(datagrams),
            Entry::Vacant(slot) => slot.insert(setup.connect(to)?).send(datagrams),
        }
    }

    /// Polls a condition that has no event until it holds.
    pub(super) fn until(&self, what: &str, done: impl FnMut() -> bool) -> Check {
        self.poll(what, POLL_INTERVAL, done)
    }

    /// Like [`Self::until`], but polls faster, for frequent and short waits.
    pub(super) fn until_soon(&self, what: &str, done: impl FnMut() -> bool) -> Check {
        self.poll(what, POLL_INTERVAL / 50, done)
    }

    fn poll(&self, what: &str, every: Duration, mut done: impl FnMut() -> bool) -> Check {
        self.note(what);
        let start = self.adapter.now();
        while !done() {
            if self.adapter.now().saturating_sub(start) > self.timeout {
                return fail(format!(
                    "timed out waiting for {what} after {:?}",
                    self.timeout
                ));
            }
            self.adapter.pass(every);
        }
        Ok(())
    }

    /// Records the current wait, for the failure message if the adapter hangs.
    fn note(&self, what: &str) {
        what.clone_into(&mut self.awaited.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

/// A node under test, with its handle and its event stream.
pub(super) struct Peer<A: Adapter> {
    adapter: Arc<A>,
    awaited: Arc<Mutex<String>>,
    timeout: Duration,
    pub(super) name: String,
    pub(super) id: NodeId,
    pub(super) handle: A::Handle,
    pub(super) events: A::Events,
    /// The events consumed so far.
    pub(super) history: Vec<Event>,
}

impl<A: Adapter> Peer<A> {
    pub(super) fn address(&self) -> SocketAddr {
        self.handle.local_addr()
    }

    /// Consumes events until `wanted` returns `Some`.
    pub(super) fn expect_event<T>(
        &mut self,
        what: &str,
        wanted: impl FnMut(&Event) -> Option<T>,
    ) -> Check<T> {
        self.expect_event_within(self.timeout, what, wanted)
    }

    pub(super) fn expect_event_within<T>(
        &mut self,
        limit: Duration,
        what: &str,
        mut wanted: impl FnMut(&Event) -> Option<T>,
    ) -> Check<T> {
        let note = format!("{} to report {what}", self.name);
        note.clone_into(&mut self.awaited.lock().unwrap_or_else(PoisonError::into_inner));
        let start = self.adapter.now();
        loop {
            let passed = self.adapter.now().saturating_sub(start);
            match self.events.next(limit.saturating_sub(passed)) {
                Ok(event) => {
                    let found = wanted(&event);
                    self.history.push(event);
                    if let Some(found) = found {
                        return Ok(found);
                    }
                }
                Err(NoEvent::Yet) if passed < limit => {}
                Err(NoEvent::Yet) => {
                    return fail(format!(
                        "timed out waiting for {note} after {limit:?}; {}",
                        self.recent_events()
                    ));
                }
                Err(NoEvent::Ended) => {
                    return fail(format!(
                        "waited for {note}, but its events ended; {}",
                        self.recent_events()
                    ));
                }
            }
        }
    }

    /// The last few events, for failure messages.
    fn recent_events(&self) -> String {
        let from = self.history.len().saturating_sub(8);
        let last = self.history.get(from..).unwrap_or_default();
        format!("the last events were {last:?}")
    }

    /// Waits for the event stream to end, and returns the remaining events.
    pub(super) fn drain_events(&mut self) -> Check<Vec<Event>> {
        let note = format!("{}'s events to end", self.name);
        note.clone_into(&mut self.awaited.lock().unwrap_or_else(PoisonError::into_inner));
        let start = self.adapter.now();
        let mut rest = Vec::new();
        loop {
            let passed = self.adapter.now().saturating_sub(start);
            match self.events.next(self.timeout.saturating_sub(passed)) {
                Ok(event) => rest.push(event),
                Err(NoEvent::Ended) => return Ok(rest),
                Err(NoEvent::Yet) if passed < self.timeout => {}
                Err(NoEvent::Yet) => {
                    return fail(format!(
                        "timed out waiting for {note} after {:?}",
                        self.timeout
                    ));
                }
            }
        }
    }

    /// Consumes events until this node has reported every other listed node as up.
    pub(super) fn expect_up(&mut self, everybody: &[NodeId]) -> Check {
        let met = |history: &[Event], id| {
            history
                .iter()
                .any(|event| matches!(event, Event::MemberUp { id: up, .. } if *up == id))
        };
        for id in everybody {
            if *id != self.id && !met(&self.history, *id) {
                self.expect_event(&format!("that {id} is up"), |event| match event {
                    Event::MemberUp { id: up, .. } if up == id => Some(()),
                    _ => None,
                })?;
            }
        }
        Ok(())
    }

    /// Consumes events until this node reports that an attribute has the `wanted` value.
    pub(super) fn expect_value(&mut self, of: NodeId, name: &str, wanted: Option<&str>) -> Check {
        self.expect_value_within(self.timeout, of, name, wanted)
    }

    pub(super) fn expect_value_within(
        &mut self,
        limit: Duration,
        of: NodeId,
        name: &str,
        wanted: Option<&str>,
    ) -> Check {
        let what = format!("that {name} of {of} is {wanted:?}");
        self.expect_event_within(limit, &what, |event| match event {
            Event::AttributeChanged { id, key, value } if *id == of && key.as_str() == name => {
                let value = value.as_ref().map(Value::as_bytes);
                (value == wanted.map(str::as_bytes)).then_some(())
            }
            _ => None,
        })
    }

    pub(super) fn sets(&self, name: &str, text: &str) -> Check {
        set(&self.handle, name, text)
    }

    /// Submits a command, and fails if it is rejected.
    pub(super) fn commands(&self, command: Command) -> Check {
        let what = format!("{command:?}");
        self.handle
            .command(command)
            .map_err(|error| Failure(format!("{} refused {what}: {error}", self.name)))
    }

    /// This node's view of a member's attribute.
    pub(super) fn value(&self, of: NodeId, name: &str) -> Check<Option<Vec<u8>>> {
        value_held(&self.handle, of, name)
    }

    /// Whether a member's attribute has this value in this node's view.
    pub(super) fn holds(&self, of: NodeId, name: &str, text: &str) -> bool {
        holds(&self.handle, of, name, text)
    }

    pub(super) fn status(&self, of: NodeId) -> Option<Status> {
        self.handle
            .read(move |node| node.member(of).map(|member| member.status()))
    }

    pub(super) fn generation(&self) -> Generation {
        self.handle.read(Node::generation)
    }

    /// Fails if this node sent fewer than half of the heartbeats that were due in `passed`.
    /// `before` is its heartbeat count at the start of that period.
    pub(super) fn check_heartbeat_rate(&self, before: u64, passed: Duration) -> Check {
        let (every, sent) = (Config::local().interval, self.heartbeats() - before);
        let due = passed.as_nanos() / every.as_nanos();
        ensure(u128::from(sent) * 2 >= due, || {
            format!(
                "{} sent {sent} heartbeats in {passed:?}, and {due} were due",
                self.name
            )
        })
    }

    /// How many heartbeats this node has sent.
    pub(super) fn heartbeats(&self) -> u64 {
        let own = |node: &Node| node.member(node.id())?.heartbeat();
        self.handle.read(own).unwrap_or_default()
    }

    /// Fails if this node has emitted `MemberDown` or `Isolated`.
    pub(super) fn check_no_failure_reported(&self) -> Check {
        let down = |event: &&Event| matches!(event, Event::MemberDown { .. } | Event::Isolated);
        match self.history.iter().find(down) {
            None => Ok(()),
            Some(event) => fail(format!("{} unexpectedly emitted {event:?}", self.name)),
        }
    }
}

/// Sets an attribute.
pub(super) fn set(handle: &impl Handle, name: &str, text: &str) -> Check {
    let (key, value) = (key(name)?, value(text)?);
    let done = handle.command(Command::Set { key, value });
    done.map_err(|error| Failure(format!("a node refused to set {name} to {text:?}: {error}")))
}

fn value_held(handle: &impl Handle, of: NodeId, name: &str) -> Check<Option<Vec<u8>>> {
    let key = key(name)?;
    Ok(handle.read(move |node| {
        let value = node.member(of)?.attribute(&key)?;
        Some(value.to_vec())
    }))
}

/// Whether a member's attribute has this value in a node's view.
pub(super) fn holds(handle: &impl Handle, of: NodeId, name: &str, text: &str) -> bool {
    value_held(handle, of, name).is_ok_and(|value| value.as_deref() == Some(text.as_bytes()))
}

/// Fails unless a command was refused because the node has stopped.
pub(super) fn check_stopped(result: Result<(), CommandError>) -> Check {
    match result {
        Err(CommandError::Stopped) => Ok(()),
        other => fail(format!(
            "a command to a stopped node returned {other:?} instead of Stopped"
        )),
    }
}

pub(super) fn os_failure(error: std::io::Error) -> Failure {
    Failure(format!("a system call in the test case failed: {error}"))
}

pub(super) fn key(text: &str) -> Check<Key> {
    Key::new(text).map_err(|error| Failure(error.to_string()))
}

pub(super) fn value(text: &str) -> Check<Value> {
    Value::new(text).map_err(|error| Failure(error.to_string()))
}

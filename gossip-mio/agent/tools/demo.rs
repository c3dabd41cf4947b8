//! `gossip demo`: runs a scripted scenario on a cluster of real nodes on this host.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{self, ExitCode};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use clap::Args;
use gossip_mio::gossip_core::{
    Command, Event, Generation, Key, KeyError, Name, Node, NodeId, Status, Value,
};
use gossip_mio::{Config, Events, Handle, restore, spawn};

use crate::base::failure::Failure;
use crate::base::parse;
use crate::output::report::{Output, Report, Tone};
use crate::storage::store;
use crate::tools::story::{Level, Story};

/// Run a small cluster on this host and narrate its events
///
/// Real nodes on free loopback ports join and agree on a schema version. Then one node crashes and
/// restarts, and another leaves. The demo takes about 12 intervals. It exits with 0 if every step
/// meets its time limit, and with 1 otherwise.
#[derive(Args, Debug)]
#[command(after_long_help = DEMO_JSON_HELP)]
pub(crate) struct Options {
    /// The number of nodes, 4 to 50
    #[arg(long, value_name = "N", default_value = "5", value_parser = nodes)]
    nodes: usize,

    /// The time between gossip rounds, such as 500ms or 1s. The time limits scale with it
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parse::duration)]
    interval: Duration,

    /// Persist state, then kill and restart the whole cluster as a final step
    #[arg(long)]
    store: bool,

    #[command(flatten)]
    output: Output,
}

const DEMO_JSON_HELP: &str = "\
With --json, each line has t (seconds since the start), time (RFC 3339, UTC) and event.
Events are those of gossip agent, with observer naming the node that emitted them, and:
  phi      observer, name, phi (null if not observed), status, votes
  step     step, asked, limit_s, took_s (null unless ok), result (ok, failed or not_run)
  summary  ok";

fn nodes(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(nodes @ 4..=50) => Ok(nodes),
        _ => Err("expected a number from 4 to 50, because the demo kills node-4".to_owned()),
    }
}

/// The interval at which the nodes' views are polled while no events arrive.
const VIEW_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The attribute that the demo changes, and its old and new values.
const SCHEMA_ATTRIBUTE: &str = "schema";
const OLD_SCHEMA: &str = "v4";
const NEW_SCHEMA: &str = "v5";

/// The scheduling delay to tolerate on a busy host. With a 1 s interval, the default
/// `acceptable_pause` already covers it.
const TOLERATED_STALL: Duration = Duration::from_millis(500);

/// The number of heartbeats to wait for, so that the failure detectors have interval samples.
const WARM_UP_HEARTBEATS: u64 = 6;

/// The node that is killed and restarted, and the node that leaves.
const CRASHING_NODE: &str = "node-4";
const LEAVING_NODE: &str = "node-3";

/// A step of the demo.
#[derive(Clone, Copy)]
enum DemoStep {
    Meet,
    Schema,
    Listen,
    Kill,
    Restart,
    Leave,
    Survive,
}

impl DemoStep {
    /// All steps in order. The last one runs only with `--store`.
    const ALL: [Self; 7] = [
        Self::Meet,
        Self::Schema,
        Self::Listen,
        Self::Kill,
        Self::Restart,
        Self::Leave,
        Self::Survive,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Meet => "meet",
            Self::Schema => "schema",
            Self::Listen => "listen",
            Self::Kill => "kill",
            Self::Restart => "restart",
            Self::Leave => "leave",
            Self::Survive => "survive",
        }
    }

    fn asked(self, nodes: usize) -> String {
        match self {
            Self::Meet => format!("{nodes} nodes join through three seeds"),
            Self::Schema => {
                format!("node-1 changes schema from {OLD_SCHEMA} to {NEW_SCHEMA}, all agree")
            }
            Self::Listen => {
                format!("every node receives {WARM_UP_HEARTBEATS} heartbeats per neighbour")
            }
            Self::Kill => format!("{CRASHING_NODE} is killed, all others mark it down"),
            Self::Restart => format!("{CRASHING_NODE} restarts with a new generation"),
            Self::Leave => format!("{LEAVING_NODE} leaves, no node marks it down"),
            Self::Survive => "all are killed and restart from disk, without seeds".to_owned(),
        }
    }

    /// The step's time limit, in intervals.
    fn limit(self) -> u32 {
        match self {
            Self::Schema | Self::Leave => 4,
            Self::Meet | Self::Restart | Self::Survive => 6,
            Self::Listen | Self::Kill => 9,
        }
    }
}

/// A message from a node's event thread.
enum NodeMessage {
    Event(Event),
    /// The node saw a newer schema and adopted it.
    Adopted,
}

/// What to display or to guard against while waiting for a step to finish.
#[derive(Clone, Copy)]
enum StepMonitor {
    Nothing,
    Phi(NodeId),
    NeverDown(NodeId),
}

/// A running node.
struct Peer {
    name: String,
    id: NodeId,
    handle: Handle,
}

impl Peer {
    fn status_of(&self, id: NodeId) -> Option<Status> {
        self.handle
            .read(|node| node.member(id).map(|member| member.status()))
    }

    fn generation_of(&self, id: NodeId) -> Option<Generation> {
        self.handle
            .read(|node| node.member(id).map(|member| member.generation()))
    }

    /// Whether this node sees exactly `nodes` members up or suspect, including itself.
    fn knows(&self, nodes: usize) -> bool {
        self.handle.read(|node| {
            let up = |status| matches!(status, Status::Up | Status::Suspect);
            node.members().filter(|m| up(m.status())).count() == nodes
        })
    }

    /// Whether this node has received `WARM_UP_HEARTBEATS` heartbeats from each neighbour.
    fn has_heartbeat_samples(&self) -> bool {
        self.handle.read(|node| {
            let mut heard = node.members().filter_map(|member| member.heartbeat());
            heard.all(|count| count >= WARM_UP_HEARTBEATS)
        })
    }

    /// Whether this node has the new schema and sees that all others have it.
    fn sees_agreement(&self, key: &Key) -> bool {
        self.handle.read(|node| {
            own(node, key) == Some(NEW_SCHEMA.as_bytes()) && node.agreement(key).is_reached()
        })
    }
}

/// The node's own value of an attribute.
fn own<'a>(node: &'a Node, key: &Key) -> Option<&'a [u8]> {
    node.member(node.id())?.attribute(key)
}

struct Demo {
    nodes: usize,
    interval: Duration,
    schema: Key,
    peers: Vec<Peer>,
    /// The generation of the node that was killed.
    killed: Option<Generation>,
    /// The directory of the nodes' stores, with `--store`.
    stores: Option<TempDirectory>,
    story: Story,
    outbox: Sender<(String, NodeMessage)>,
    inbox: Receiver<(String, NodeMessage)>,
}

pub(crate) fn run(options: &Options) -> Result<ExitCode, Failure> {
    let (outbox, inbox) = mpsc::channel();
    let mut demo = Demo {
        nodes: options.nodes,
        interval: options.interval,
        schema: Key::new(SCHEMA_ATTRIBUTE).map_err(|e| Failure::Usage(e.to_string()))?,
        peers: Vec::new(),
        killed: None,
        stores: options.store.then(TempDirectory::new).transpose()?,
        story: Story::new(
            Report::new(options.output.format()),
            options.nodes,
            options.interval,
        ),
        outbox,
        inbox,
    };
    demo.play()?;
    match demo.story.finish()? {
        true => Ok(ExitCode::SUCCESS),
        false => Ok(ExitCode::FAILURE),
    }
}

impl Demo {
    fn play(&mut self) -> Result<(), Failure> {
        let mut go_on = true;
        let has_stores = self.stores.is_some();
        let acts = DemoStep::ALL.into_iter();
        for act in acts.filter(|act| has_stores || !matches!(act, DemoStep::Survive)) {
            let asked = act.asked(self.nodes);
            // With very short intervals, the host's own delays dominate.
            let limit = self
                .interval
                .saturating_mul(act.limit())
                .max(Duration::from_secs(2));
            self.story.begin(act.name(), asked, limit)?;
            if go_on {
                let took = self.perform(act, limit)?;
                self.story.end(took)?;
                go_on = took.is_some();
            }
        }
        Ok(())
    }

    /// Runs a step and waits for its effect. Returns the time taken, or `None` if it failed.
    fn perform(&mut self, act: DemoStep, limit: Duration) -> Result<Option<Duration>, Failure> {
        let begun = Instant::now();
        let (nodes, schema) = (self.nodes, self.schema.clone());
        match act {
            DemoStep::Meet => {
                for number in 1..=nodes {
                    self.start(format!("node-{number}"), None)?;
                }
                self.wait(begun, limit, StepMonitor::Nothing, |peer| peer.knows(nodes))
            }
            DemoStep::Schema => {
                self.story.print_message(
                    Tone::Strong,
                    format!("node-1 sets {SCHEMA_ATTRIBUTE} = {NEW_SCHEMA}"),
                )?;
                if let Some(first) = self.peers.first() {
                    set(&first.handle, &schema, NEW_SCHEMA)?;
                }
                self.wait(begun, limit, StepMonitor::Nothing, |peer| {
                    peer.sees_agreement(&schema)
                })
            }
            DemoStep::Listen => {
                let learning = "the failure detectors sample heartbeat intervals";
                self.story.print_message(Tone::Plain, learning)?;
                self.wait(
                    begun,
                    limit,
                    StepMonitor::Nothing,
                    Peer::has_heartbeat_samples,
                )
            }
            DemoStep::Kill => {
                let victim = self.take(CRASHING_NODE)?;
                self.killed = Some(victim.handle.read(Node::generation));
                victim.handle.shutdown();
                let killed = format!("{CRASHING_NODE} is killed");
                self.story.print_message(Tone::Bad, killed)?;
                self.wait(begun, limit, StepMonitor::Phi(victim.id), |peer| {
                    peer.status_of(victim.id) == Some(Status::Down)
                })
            }
            DemoStep::Restart => {
                let old = self.killed;
                let id = self.start(CRASHING_NODE.to_owned(), None)?;
                self.wait(begun, limit, StepMonitor::Nothing, |peer| {
                    peer.status_of(id) == Some(Status::Up)
                        && peer.generation_of(id) > old
                        && peer.knows(nodes)
                        && peer.sees_agreement(&schema)
                })
            }
            DemoStep::Leave => {
                let leaver = self.take(LEAVING_NODE)?;
                self.story
                    .print_message(Tone::Strong, format!("{LEAVING_NODE} leaves gracefully"))?;
                leaver.handle.leave()?;
                self.wait(begun, limit, StepMonitor::NeverDown(leaver.id), |peer| {
                    peer.status_of(leaver.id) == Some(Status::Left)
                })
            }
            DemoStep::Survive => self.survive(limit),
        }
    }

    /// Writes to the shared map, kills all nodes and restarts them.
    fn survive(&mut self, limit: Duration) -> Result<Option<Duration>, Failure> {
        let illegal = |e: KeyError| Failure::Usage(e.to_string());
        let (kept, deleted) = (
            Key::new("color").map_err(illegal)?,
            Key::new("typo").map_err(illegal)?,
        );
        let value = || Value::new("blue").map_err(|e| Failure::Usage(e.to_string()));
        if let Some(first) = self.peers.first() {
            first.handle.put(kept.clone(), value()?)?;
            first.handle.put(deleted.clone(), value()?)?;
            first.handle.delete(deleted.clone())?;
            let message = "node-1 writes color = blue to the shared map and deletes typo";
            self.story.print_message(Tone::Strong, message)?;
            let flushed = first.handle.flush(limit);
            flushed.map_err(|e| Failure::Runtime(e.to_string()))?;
        }
        let killed = core::mem::take(&mut self.peers);
        let count = killed.len();
        self.story
            .print_message(Tone::Bad, format!("all {count} nodes are killed"))?;
        for peer in &killed {
            peer.handle.shutdown();
        }
        let mut started = Vec::new();
        for peer in killed {
            let address = peer.handle.local_addr();
            peer.handle
                .join()
                .map_err(|e| Failure::Runtime(e.to_string()))?;
            started.push((peer.name, address));
        }
        let begun = Instant::now();
        for (name, address) in started {
            self.start(name, Some(address))?;
        }
        self.wait(begun, limit, StepMonitor::Nothing, |peer| {
            peer.knows(count)
                && peer.handle.get(&kept).is_some()
                && peer.handle.get(&deleted).is_none()
        })
    }

    /// Starts a node on a free port, or restarts it at `former` from its store and without seeds.
    fn start(&mut self, name: String, former: Option<SocketAddr>) -> Result<NodeId, Failure> {
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let mut config = Config::new(&name, former.unwrap_or(any));
        config.node.interval = self.interval;
        // Scheduling delays do not shrink with the interval.
        let hiccup = TOLERATED_STALL.as_secs_f64() / self.interval.as_secs_f64();
        config.node.acceptable_pause = config.node.acceptable_pause.max(hiccup);
        config.node.cluster = "gossip demo".to_owned();
        if former.is_none() {
            let seeds = self.peers.iter().take(3);
            config.node.seeds = seeds.map(|peer| peer.handle.local_addr()).collect();
        }
        let (handle, events) = match &self.stores {
            Some(directory) => restore(config, store::open(&directory.0, &legal(&name)?)?)?,
            None => spawn(config)?,
        };
        if former.is_none() {
            set(&handle, &self.schema, OLD_SCHEMA)?;
        }
        let id = handle.read(Node::id);
        self.story.started(id, &name, handle.local_addr())?;
        listen(
            name.clone(),
            self.schema.clone(),
            handle.clone(),
            events,
            self.outbox.clone(),
        );
        self.peers.push(Peer { name, id, handle });
        Ok(id)
    }

    /// Removes a node from the set that `wait` checks.
    fn take(&mut self, name: &str) -> Result<Peer, Failure> {
        let at = self.peers.iter().position(|peer| peer.name == name);
        at.map(|at| self.peers.remove(at))
            .ok_or_else(|| Failure::Runtime(format!("{name} is not running")))
    }

    /// Prints events until `wanted` holds for every node. Returns the time taken, or `None` on a
    /// timeout or if a node that `watch` requires to stay up is marked down.
    fn wait(
        &mut self,
        begun: Instant,
        limit: Duration,
        watch: StepMonitor,
        wanted: impl Fn(&Peer) -> bool,
    ) -> Result<Option<Duration>, Failure> {
        loop {
            let took = begun.elapsed();
            let done = self.peers.iter().all(&wanted);
            if done || took > limit {
                // Events for the state just observed may still be in the channel.
                while let Ok((observer, inbox)) = self.inbox.recv_timeout(VIEW_POLL_INTERVAL) {
                    self.on_message(&observer, &inbox)?;
                }
                if let StepMonitor::Phi(id) = watch {
                    self.story.last_levels(id, &self.levels(id))?;
                }
                return Ok(done.then_some(took));
            }
            if let Ok((observer, inbox)) = self.inbox.recv_timeout(VIEW_POLL_INTERVAL) {
                self.on_message(&observer, &inbox)?;
                if let (
                    StepMonitor::NeverDown(watched),
                    NodeMessage::Event(Event::MemberDown { id, .. }),
                ) = (watch, inbox)
                    && id == watched
                {
                    return Ok(None);
                }
            }
            if let StepMonitor::Phi(id) = watch
                && self.story.wants_levels()
            {
                let levels = self.levels(id);
                self.story.levels(id, &levels)?;
            }
        }
    }

    fn on_message(&mut self, observer: &str, inbox: &NodeMessage) -> Result<(), Failure> {
        match inbox {
            NodeMessage::Event(event) => self.story.event(observer, event)?,
            NodeMessage::Adopted => self.story.adopted(observer, NEW_SCHEMA)?,
        }
        Ok(())
    }

    /// Each node's view of member `id`.
    fn levels(&self, id: NodeId) -> Vec<Level> {
        let level = |peer: &Peer| {
            peer.handle.read(|node| Level {
                observer: peer.name.clone(),
                phi: node.phi(id),
                status: node.member(id).map(|member| member.status()),
                votes: node.votes(id).count(),
            })
        };
        self.peers.iter().map(level).collect()
    }
}

fn set(handle: &Handle, key: &Key, value: &str) -> Result<(), Failure> {
    let (key, value) = (
        key.clone(),
        Value::new(value).map_err(|e| Failure::Usage(e.to_string()))?,
    );
    Ok(handle.command(Command::Set { key, value })?)
}

fn legal(name: &str) -> Result<Name, Failure> {
    Name::new(name).map_err(|e| Failure::Usage(e.to_string()))
}

/// A temporary directory that is removed on drop.
struct TempDirectory(PathBuf);

impl TempDirectory {
    fn new() -> Result<Self, Failure> {
        let path = env::temp_dir().join(format!("gossip-demo-{}", process::id()));
        fs::create_dir_all(&path)
            .map_err(|e| Failure::Runtime(format!("cannot create {}: {e}", path.display())))?;
        Ok(Self(path))
    }
}

impl Drop for TempDirectory {
    fn drop(&mut self) {
        // A leftover temporary directory is harmless.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Spawns a thread that forwards a node's events and, like an application, adopts any newer schema.
/// It ends when the node stops.
fn listen(
    name: String,
    schema: Key,
    handle: Handle,
    events: Events,
    outbox: Sender<(String, NodeMessage)>,
) {
    thread::spawn(move || {
        for event in events {
            let newer = match &event {
                Event::AttributeChanged {
                    key,
                    value: Some(value),
                    ..
                } if *key == schema => handle
                    .read(|node| own(node, &schema).is_some_and(|mine| value.as_bytes() > mine)),
                _ => false,
            };
            // The receiver is gone once the demo has ended.
            let _ = outbox.send((name.clone(), NodeMessage::Event(event)));
            if newer && set(&handle, &schema, NEW_SCHEMA).is_ok() {
                let _ = outbox.send((name.clone(), NodeMessage::Adopted));
            }
        }
    });
}

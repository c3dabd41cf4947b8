//! `gossip demo`: runs a scripted scenario on a cluster of real nodes on this host.

mod network;
mod partition;
mod peer;
mod step;
mod story;

use std::collections::HashSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{self, ExitCode};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use clap::Args;
use gossip_mio::gossip_core::{Command, Event, Generation, Key, Name, Node, NodeId, Status, Value};
use gossip_mio::{Builder, Config, Events, Handle};

use self::network::Network;
use self::peer::{Peer, own};
use self::step::{CRASHING_NODE, DemoStep, LEAVING_NODE, NEW_SCHEMA, OLD_SCHEMA, SCHEMA_ATTRIBUTE};
use self::story::{Level, Story};
use crate::base::failure::Failure;
use crate::base::parse;
use crate::output::report::{Output, Report, Tone};
use crate::storage::store;

/// Run a small cluster on this host and narrate its events
///
/// Real nodes on free loopback ports join and agree on a schema version. One node crashes and
/// restarts. The cluster splits, takes conflicting writes and merges them. One node misses a delete,
/// and another leaves. The demo takes about 22 intervals. It exits with 0 if every step meets its
/// time limit, and with 1 otherwise.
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

/// The scheduling delay to tolerate on a busy host. With a 1 s interval, the default
/// `acceptable_pause` already covers it.
const TOLERATED_STALL: Duration = Duration::from_millis(500);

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
    /// A partition changes the status of every member, so its events are not printed as text.
    Partition,
}

struct Demo {
    nodes: usize,
    interval: Duration,
    schema: Key,
    network: Network,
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
        schema: key(SCHEMA_ATTRIBUTE)?,
        network: Network::default(),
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
                self.story.introduce(act.name(), act.lesson())?;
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
            DemoStep::Listen => self.wait(
                begun,
                limit,
                StepMonitor::Nothing,
                Peer::has_heartbeat_samples,
            ),
            DemoStep::Kill => self.kill(begun, limit),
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
            DemoStep::Split => self.split(begun, limit),
            DemoStep::Heal => self.merge(begun, limit),
            DemoStep::Delete => self.miss_delete(begun, limit),
            DemoStep::Return => self.return_with_old_value(begun, limit),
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

    fn kill(&mut self, begun: Instant, limit: Duration) -> Result<Option<Duration>, Failure> {
        let victim = self.take(CRASHING_NODE)?;
        self.killed = Some(victim.handle.read(Node::generation));
        let detector = self.peers.iter().find_map(|peer| {
            let heartbeats = peer
                .handle
                .read(|node| node.member(victim.id)?.heartbeats());
            Some((peer.name.clone(), heartbeats?))
        });
        victim.handle.shutdown();
        let killed = format!("{CRASHING_NODE} is killed");
        self.story.print_message(Tone::Bad, killed)?;
        if let Some((observer, heartbeats)) = detector {
            self.story.explain_detector(&observer, heartbeats)?;
        }
        self.wait(begun, limit, StepMonitor::Phi(victim.id), |peer| {
            peer.status_of(victim.id) == Some(Status::Down)
        })
    }

    /// Writes to the shared map, kills all nodes and restarts them.
    fn survive(&mut self, limit: Duration) -> Result<Option<Duration>, Failure> {
        let (kept, deleted) = (key("color")?, key("typo")?);
        if let Some(first) = self.peers.first() {
            first
                .handle
                .command(Command::put(kept.clone(), value("blue")?))?;
            first
                .handle
                .command(Command::put(deleted.clone(), value("blue")?))?;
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
            peer.handle
                .join()
                .map_err(|e| Failure::Runtime(e.to_string()))?;
            started.push((peer.name, peer.address));
        }
        let begun = Instant::now();
        for (name, address) in started {
            self.start(name, Some(address))?;
        }
        self.wait(begun, limit, StepMonitor::Nothing, |peer| {
            peer.knows(count)
                && peer.handle.map().get(&kept).is_some()
                && peer.handle.map().get(&deleted).is_none()
        })
    }

    /// Starts a node on a free port, or restarts it at `former` from its store and without seeds.
    fn start(&mut self, name: String, former: Option<SocketAddr>) -> Result<NodeId, Failure> {
        let (socket, address) = (self.network.attach(former))
            .map_err(|e| Failure::Runtime(format!("cannot open a loopback port: {e}")))?;
        let mut config = Config::new(&name, address);
        config.advertise = Some(address);
        config.node.interval = self.interval;
        // Scheduling delays do not shrink with the interval.
        let hiccup = TOLERATED_STALL.as_secs_f64() / self.interval.as_secs_f64();
        config.node.acceptable_pause = config.node.acceptable_pause.max(hiccup);
        config.node.cluster = "gossip demo".to_owned();
        if former.is_none() {
            let seeds = self.peers.iter().take(3);
            config.node.seeds = seeds.map(|peer| peer.address).collect();
            config.node.bootstrap = self.peers.is_empty();
        }
        let mut builder = Builder::new(config).socket(socket);
        if let Some(directory) = &self.stores {
            builder = builder.store(store::open(&directory.0, &legal(&name)?)?);
        }
        let (handle, events) = builder.spawn()?;
        if former.is_none() {
            set(&handle, &self.schema, OLD_SCHEMA)?;
        }
        let id = handle.read(Node::id);
        self.story.started(id, &name, address)?;
        listen(
            name.clone(),
            self.schema.clone(),
            handle.clone(),
            events,
            self.outbox.clone(),
        );
        self.peers.push(Peer {
            name,
            id,
            address,
            handle,
            marked_down: HashSet::new(),
        });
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
                    self.on_message(&observer, &inbox, watch)?;
                }
                if let StepMonitor::Phi(id) = watch {
                    self.story.last_levels(id, &self.levels(id))?;
                }
                return Ok(done.then_some(took));
            }
            if let Ok((observer, inbox)) = self.inbox.recv_timeout(VIEW_POLL_INTERVAL) {
                self.on_message(&observer, &inbox, watch)?;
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

    fn on_message(
        &mut self,
        observer: &str,
        inbox: &NodeMessage,
        watch: StepMonitor,
    ) -> Result<(), Failure> {
        match inbox {
            NodeMessage::Event(event) => {
                if let Some(peer) = self.peers.iter_mut().find(|peer| peer.name == observer) {
                    peer.on_event(event);
                }
                match watch {
                    StepMonitor::Partition => self.story.record(observer, event)?,
                    _ => self.story.event(observer, event)?,
                }
            }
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

fn set(handle: &Handle, key: &Key, text: &str) -> Result<(), Failure> {
    let (key, value) = (key.clone(), value(text)?);
    Ok(handle.command(Command::Set { key, value })?)
}

fn key(text: &str) -> Result<Key, Failure> {
    Key::new(text).map_err(|e| Failure::Usage(e.to_string()))
}

fn value(text: &str) -> Result<Value, Failure> {
    Value::new(text).map_err(|e| Failure::Usage(e.to_string()))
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

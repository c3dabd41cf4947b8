//! Drives the calls and streams of `Handle`, which the other scenarios do not use, for a trace.

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use clap::Args;
use conformance::scenario::Report;
use conformance::service::{Handle, Simulation, virtual_time};
use conformance::sim::Durability;
use conformance::sim::network::{Effect, Scope};
use futures_lite::{Stream, StreamExt};
use gossip_net::{MemberFilter, NodeId, Targets};
use xxhash_rust::xxh3::xxh3_64;

use super::runs::print_json;

const SECOND: Duration = Duration::from_secs(1);
const TOPIC: &str = "topic";
const KEYS: [&str; 4] = ["ada", "bob", "eve", "kim"];

#[derive(Debug, Args)]
pub(crate) struct HandlesArgs {
    /// Cluster size
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u8).range(3..))]
    nodes: u8,
    /// Seed of the first run
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of runs, with consecutive seeds
    #[arg(long, default_value_t = 1)]
    runs: u64,
    /// Lose a tenth of the datagrams once the cluster has formed
    #[arg(long)]
    lossy: bool,
    /// Give each node a store
    #[arg(long)]
    disks: bool,
    /// Print only the hashes, without the results and items that they cover
    #[arg(long)]
    json: bool,
}

impl HandlesArgs {
    pub(crate) fn run(&self) {
        for run in 0..self.runs {
            let seed = self.seed.wrapping_add(run);
            let log = Log::default();
            let trace = self.play(seed, &log).trace_hash();
            let text = log.0.borrow().join("\n");
            if !self.json {
                println!("{text}");
            }
            let received = format!("{:016x}", xxh3_64(text.as_bytes()));
            let report = Report::default()
                .with("seed", seed)
                .with("trace", trace.to_string())
                .with("received_trace", received);
            print_json(&report, &format!("seed {seed}"));
        }
    }

    fn play(&self, seed: u64, log: &Log) -> Simulation {
        let nodes = usize::from(self.nodes);
        let mut options = Simulation::of(nodes).seed(seed);
        if self.disks {
            options = options.disks(Durability::Synced);
        }
        let mut cluster = options.start(|_| async {});
        for node in 0..nodes {
            consume(&mut cluster, node, log);
        }
        cluster.until(60 * SECOND, Simulation::is_converged);
        if self.lossy {
            cluster.disturb(Scope::Everywhere, Effect::Loss(0.1));
        }
        run_round(&mut cluster, 0, log);

        let (leaver, leave_log) = (cluster.handle(1), log.clone());
        cluster.spawn(1, async move {
            leave_log.add(&leaver, "leave", leaver.leave_and_wait().await);
        });
        run_round(&mut cluster, 1, log);

        cluster.crash(2);
        run_round(&mut cluster, 2, log);

        for node in [1, 2] {
            cluster.restart(node);
            consume(&mut cluster, node, log);
        }
        run_round(&mut cluster, 3, log);

        cluster.heal();
        cluster.until(60 * SECOND, Simulation::is_converged);
        for node in cluster.handles() {
            log.add(&node, "entries", node.map().entries(""));
        }
        cluster
    }
}

/// The results of all calls and the items of all streams, with their times and nodes.
#[derive(Clone, Default)]
struct Log(Rc<RefCell<Vec<String>>>);

impl Log {
    fn add(&self, node: &Handle, label: &str, item: impl fmt::Debug) {
        let line = format!("{:?} {} {label}: {item:?}", virtual_time(), node.name());
        self.0.borrow_mut().push(line);
    }

    /// Spawns a task that logs the items of a stream, and its end.
    fn follow(
        &self,
        cluster: &mut Simulation,
        number: usize,
        label: &'static str,
        stream: impl Stream<Item: fmt::Debug> + 'static,
    ) {
        let (log, node) = (self.clone(), cluster.handle(number));
        cluster.spawn(number, async move {
            stream.for_each(|item| log.add(&node, label, item)).await;
            log.add(&node, label, "ended");
        });
    }
}

fn servers() -> MemberFilter {
    MemberFilter::up().attribute("role", "server")
}

/// Opens every kind of stream on a node, and answers its queries.
fn consume(cluster: &mut Simulation, number: usize, log: &Log) {
    let node = cluster.handle(number);
    log.follow(cluster, number, "map", node.map().watch_prefix("data/"));

    let members = node.watch_members_where(servers());
    let names = members.map(|list| Vec::from_iter(list.iter().map(|it| it.name.to_string())));
    log.follow(cluster, number, "members", names);

    let rings = node.watch_ring(servers());
    let owners = rings.map(|ring| KEYS.map(|key| ring.owner_of(key)));
    log.follow(cluster, number, "ring", owners);

    let updates = node.member_state().watch_prefix("");
    let changes = updates.map(|it| (it.owner.name, it.change));
    log.follow(cluster, number, "state", changes);

    let lists = node.member_state().watch_members(servers(), "");
    let rounds = lists.map(|list| Vec::from_iter(list.iter().map(|it| it.get("round").cloned())));
    log.follow(cluster, number, "states", rounds);

    let messages = node.messages(TOPIC).expect("the topic is valid");
    let payloads = messages.map(|it| (it.from, it.payload));
    log.follow(cluster, number, "message", payloads);

    let broadcasts = node.broadcasts(TOPIC).expect("the topic is valid");
    log.follow(cluster, number, "broadcast", broadcasts);

    let server = node.clone();
    let queries = node.queries(TOPIC).expect("the topic is valid");
    let served = queries.map(move |query| {
        let answered = server.answer(query.token, query.payload.as_bytes());
        (query.from, query.payload, answered)
    });
    log.follow(cluster, number, "served", served);

    log.add(&node, "set", node.set("role", "server"));
}

/// Lets every running node write and then call its successor, which may have stopped.
fn run_round(cluster: &mut Simulation, round: usize, log: &Log) {
    let nodes = cluster.handles();
    let successors = nodes.iter().cycle().skip(1);
    for (number, (node, successor)) in nodes.iter().zip(successors).enumerate() {
        if !node.is_running() {
            continue;
        }
        let (node, peer, log) = (node.clone(), successor.id(), log.clone());
        cluster.spawn(number, async move {
            log.add(&node, "ready", node.wait_ready(5 * SECOND).await);
            let text = format!("{} in round {round}", node.name());
            write(&node, &text, &log);
            call(&node, peer, &text, &log).await;
        });
    }
    cluster.pass(12 * SECOND);
}

fn write(node: &Handle, text: &str, log: &Log) {
    let (map, state) = (node.map(), node.member_state());
    let own = format!("data/{}", node.name());
    log.add(node, "get", map.get("data/shared"));
    log.add(node, "put", map.put("data/shared", text));
    log.add(node, "delete", map.delete(&own));
    log.add(node, "ttl", map.put_with_ttl(own, text, 15 * SECOND));
    log.add(node, "count", map.counter("data/count").increment(1));
    log.add(node, "insert", map.shared_set("set").insert(text));
    log.add(node, "state put", state.put("round", text));
    log.add(node, "state ttl", state.put_with_ttl("lease", text, SECOND));
}

async fn call(node: &Handle, peer: NodeId, text: &str, log: &Log) {
    log.add(node, "broadcast sent", node.broadcast(TOPIC, text));
    log.add(node, "send", node.send(peer, TOPIC, text));
    let acked = node.send_acked(peer, TOPIC, text, SECOND).await;
    log.add(node, "send_acked", acked);

    let ring = node.ring(servers());
    let owners = KEYS.iter().filter_map(|key| ring.owner_of(key));
    for to in owners.chain([peer, node.id()]) {
        log.add(node, "request", node.request(to, TOPIC, text, SECOND).await);
    }
    let unserved = node.request(peer, "unserved", text, SECOND).await;
    log.add(node, "unserved", unserved);

    match node.query(Targets::All, TOPIC, text, SECOND) {
        Ok(mut answers) => {
            while let Some(answer) = StreamExt::next(&mut answers).await {
                log.add(node, "answer", (answer.from, answer.payload));
            }
            log.add(node, "outcome", answers.outcome());
        }
        Err(error) => log.add(node, "query", error),
    }
}

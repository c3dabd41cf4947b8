//! Clusters in which agents of the last release and current agents run side by side.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use std::{fs, thread};

use gossip_mio::gossip_core::{Command, Key, MessageId, Name, NodeId, Status, Value as Payload};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::agent::{Agent, Control, eventually};
use crate::release::{current_agent, released_agent};

/// Acknowledged writes that every agent has to add in each phase of an upgrade.
const WRITES_PER_PHASE: usize = 20;

/// Limits the write rate, so that the map stays small however long the test takes.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

macro_rules! with_and_without_keys {
    ($($test:ident),*) => {$(
        mod $test {
            #[test]
            #[ignore = "needs the agent of a release: run .ci/compat"]
            fn without_keys() {
                super::$test(super::Keys::None);
            }

            #[test]
            #[ignore = "needs the agent of a release: run .ci/compat"]
            fn with_keys() {
                super::$test(super::Keys::Shared);
            }
        }
    )*};
}

with_and_without_keys!(
    replicates_in_both_directions,
    detects_a_crash_of_either_version,
    loses_no_write_in_a_rolling_upgrade,
    auto_uses_udp_with_a_released_agent
);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keys {
    None,
    Shared,
}

/// The settings and the directory that the agents of one test share.
pub(crate) struct Cluster {
    dir: TempDir,
    keys: Keys,
    /// A loopback address of its own, so that no other test takes the port of a stopped agent.
    bind: String,
    /// Further flags for the agents that are started next.
    pub(crate) flags: Vec<&'static str>,
}

impl Cluster {
    pub(crate) fn new(keys: Keys) -> Self {
        static NEXT_SUBNET: AtomicUsize = AtomicUsize::new(1);
        let subnet = NEXT_SUBNET.fetch_add(1, Ordering::Relaxed);
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("keys"), "5a".repeat(32)).unwrap();
        Self {
            dir,
            keys,
            bind: format!("127.0.{subnet}.1:0"),
            flags: Vec::new(),
        }
    }

    pub(crate) fn start(&self, program: &Path, name: &str, seed: Option<&Agent>) -> Agent {
        self.start_on(&self.bind, program, name, seed)
    }

    /// Starts an agent that has ended, with the same name, address and state, and without seeds.
    pub(crate) fn restart(&self, program: &Path, agent: &Agent) -> Agent {
        self.start_on(&agent.address, program, &agent.name, None)
    }

    fn start_on(&self, bind: &str, program: &Path, name: &str, seed: Option<&Agent>) -> Agent {
        let dir = self.dir.path();
        // A unique name keeps concurrent tests apart when the system reuses a port.
        let cluster = dir.file_name().unwrap().to_str().unwrap();
        let mut args = vec!["--cluster", cluster, "--state", "state"];
        args.extend(&self.flags);
        if let Some(seed) = seed {
            args.extend(["--seed", &seed.address]);
        }
        if self.keys == Keys::Shared {
            args.extend(["--key-file", "keys"]);
        }
        let agent = Agent::start_on(bind, program, dir, name, &args);
        let is_encrypted = agent.control.get("/v1/status")["encryption"] == "require";
        assert_eq!(is_encrypted, self.keys == Keys::Shared);
        agent
    }
}

fn wait_until_all_are_up(agents: &[Agent]) {
    for observer in agents {
        for agent in agents {
            observer.wait_for_member(&agent.name, "up");
        }
    }
}

pub(crate) fn wait_until_ready(agents: &[Agent]) {
    wait_until_all_are_up(agents);
    for agent in agents {
        eventually("the agent to be ready", || {
            (agent.control.get("/v1/status")["ready"] == true).then_some(())
        });
    }
}

pub(crate) fn map_of(agent: &Agent) -> BTreeMap<String, Value> {
    let entries = agent.control.entries("").into_iter();
    entries
        .map(|entry| {
            (
                entry["key"].as_str().unwrap().to_owned(),
                entry["value"].clone(),
            )
        })
        .collect()
}

/// Uses two agents, so that no data can take a path that stays within one version.
fn replicates_in_both_directions(keys: Keys) {
    let (old, new) = (released_agent(), current_agent());
    for (first, second) in [(&old, &new), (&new, &old)] {
        let cluster = Cluster::new(keys);
        let writer = cluster.start(first, "writer", None);
        let mut expected = BTreeMap::new();
        let mut put = |key: &str, value: Value, ttl: Option<u64>| {
            let put = json!({ "key": key, "value": value, "lifetime_s": ttl });
            writer.control.post("/v1/put", &put);
            expected.insert(key.to_owned(), value);
        };

        // A late joiner catches up through anti-entropy, with a delta of many datagrams.
        for n in 0..50 {
            put(&format!("early/{n}"), json!(format!("{n:0500}")), None);
        }
        put("early/ttl", json!("lease"), Some(3600));
        let reader = cluster.start(second, "reader", Some(&writer));
        reader.wait_for_event("map_synced", |_| true);
        writer.wait_for_member("reader", "up");
        reader.wait_for_member("writer", "up");

        // Later writes are pushed.
        put("binary", json!({ "hex": "00ff80" }), None);
        put("ttl", json!("lease"), Some(3600));
        put("early/0", json!("replaced"), None);
        writer
            .control
            .post("/v1/delete", &json!({ "key": "early/1" }));
        expected.remove("early/1");
        eventually("the reader to have the writer's map", || {
            (map_of(&reader) == expected).then_some(())
        });

        // Each version overwrites and deletes what the other one wrote.
        reader
            .control
            .post("/v1/put", &json!({ "key": "early/2", "value": "mine" }));
        reader
            .control
            .post("/v1/delete", &json!({ "key": "early/3" }));
        expected.insert("early/2".to_owned(), json!("mine"));
        expected.remove("early/3");
        eventually("the writer to have the reader's changes", || {
            (map_of(&writer) == expected).then_some(())
        });
        // With different hashes for the same state, anti-entropy would never go idle.
        for hash in ["gossip_map_hash", "gossip_table_hash"] {
            eventually(&format!("equal values of {hash}"), || {
                (writer.control.metric(hash) == reader.control.metric(hash)).then_some(())
            });
        }

        writer
            .control
            .post("/v1/set", &json!({ "key": "role", "value": "db" }));
        reader.wait_for_event("attribute_changed", |event| {
            event["name"] == "writer" && event["key"] == "role" && event["value"] == "db"
        });
        let broadcast = json!({ "topic": "deploy", "payload": "v2" });
        writer.control.post("/v1/broadcast", &broadcast);
        reader.wait_for_event("broadcast", |event| event["payload"] == "v2");
        let query = json!({ "topic": "role", "timeout_s": 30 }).to_string();
        reader
            .control
            .try_request("POST /v1/query", &query)
            .unwrap();
        reader.wait_for_event("answer", |event| event["payload"] == "db");

        for event in [&writer, &reader].into_iter().flat_map(Agent::events) {
            let complaints = ["version_mismatch", "settings_differ", "datagrams_refused"];
            assert!(
                !complaints.iter().any(|kind| event["event"] == *kind),
                "{event}"
            );
        }
    }
}

fn detects_a_crash_of_either_version(keys: Keys) {
    let (old, new) = (released_agent(), current_agent());
    let cluster = Cluster::new(keys);
    let mut agents = vec![cluster.start(&old, "old-1", None)];
    for (program, name) in [(&new, "new-1"), (&old, "old-2"), (&new, "new-2")] {
        let agent = cluster.start(program, name, agents.first());
        agents.push(agent);
    }
    wait_until_all_are_up(&agents);
    // Both versions are among the survivors of each crash.
    for _ in 0..2 {
        let mut crashed = agents.pop().unwrap();
        crashed.kill();
        for survivor in &agents {
            survivor.wait_for_member(&crashed.name, "down");
        }
        wait_until_all_are_up(&agents);
    }
}

fn auto_uses_udp_with_a_released_agent(keys: Keys) {
    let mut cluster = Cluster::new(keys);
    let old = cluster.start(&released_agent(), "old", None);
    cluster.flags = vec!["--transport", "auto"];
    let new = cluster.start(&current_agent(), "new", Some(&old));
    cluster.flags.clear();
    let late = cluster.start(&released_agent(), "late", Some(&new));
    let mut agents = vec![old, new, late];
    let assert_replicate = |agents: &[Agent], round: u8| {
        wait_until_ready(agents);
        for writer in agents {
            let key = format!("{}/{round}", writer.name);
            let put = json!({ "key": key, "value": "x" });
            writer.control.post("/v1/put", &put);
            for reader in agents {
                eventually(&key, || map_of(reader).contains_key(&key).then_some(()));
            }
        }
    };
    assert_replicate(&agents, 1);

    // The silence of a crashed peer makes the agent try TCP, which must not outlast the crash.
    agents[0].kill();
    agents[1].wait_for_member("old", "down");
    agents[0] = cluster.restart(&released_agent(), &agents[0]);
    assert_replicate(&agents, 2);

    assert_eq!(agents[1].control.metric("gossip_fallbacks_total"), 0.0);
    for event in agents.iter().flat_map(Agent::events) {
        let complaints = ["tcp_fallback", "version_mismatch", "datagrams_refused"];
        assert!(
            !complaints.iter().any(|kind| event["event"] == *kind),
            "{event}"
        );
    }
}

/// The commands that an agent acknowledged. One that failed may or may not have taken effect.
#[derive(Default)]
struct Acknowledged {
    present: BTreeMap<String, Value>,
    deleted: BTreeSet<String>,
}

/// Writes new keys through one agent until `stop` is set, and deletes every fourth one again.
fn write(name: &str, control: &Control, count: &AtomicUsize, stop: &AtomicBool) -> Acknowledged {
    let mut acknowledged = Acknowledged::default();
    let post = |request: &str, body: Value| {
        matches!(
            control.try_request(request, &body.to_string()),
            Ok((200, _))
        )
    };
    for n in (0_u64..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        thread::sleep(WRITE_INTERVAL);
        let (key, value) = (format!("{name}/{n}"), json!(format!("value {n}")));
        if !post("POST /v1/put", json!({ "key": key, "value": value })) {
            continue;
        }
        count.fetch_add(1, Ordering::Relaxed);
        if n % 4 != 0 {
            acknowledged.present.insert(key, value);
        } else if post("POST /v1/delete", json!({ "key": key })) {
            acknowledged.deleted.insert(key);
        }
    }
    acknowledged
}

/// Stops the writer threads when dropped, so that a failed assertion does not hang the test.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn loses_no_write_in_a_rolling_upgrade(keys: Keys) {
    let (old, new) = (released_agent(), current_agent());
    let cluster = Cluster::new(keys);
    let mut agents = vec![cluster.start(&old, "a", None)];
    for name in ["b", "c"] {
        let agent = cluster.start(&old, name, agents.first());
        agents.push(agent);
    }
    wait_until_ready(&agents);

    let (counts, stop) = (<[AtomicUsize; 3]>::default(), AtomicBool::new(false));
    let wait_for_writes = || {
        for count in &counts {
            let target = count.load(Ordering::Relaxed) + WRITES_PER_PHASE;
            eventually("an agent to acknowledge writes", || {
                (count.load(Ordering::Relaxed) >= target).then_some(())
            });
        }
    };
    let acknowledged: Vec<Acknowledged> = thread::scope(|scope| {
        let guard = StopOnDrop(&stop);
        let writers = agents.iter().zip(&counts).map(|(agent, count)| {
            let (name, control, stop) = (agent.name.clone(), agent.control.clone(), &stop);
            scope.spawn(move || write(&name, &control, count, stop))
        });
        let writers: Vec<_> = writers.collect();
        wait_for_writes();
        for (at, end) in [Agent::stop, Agent::kill, Agent::stop].iter().enumerate() {
            end(&mut agents[at]);
            agents[at] = cluster.restart(&new, &agents[at]);
            wait_until_all_are_up(&agents);
            wait_for_writes();
        }
        drop(guard);
        writers
            .into_iter()
            .map(|writer| writer.join().unwrap())
            .collect()
    });
    assert!(
        acknowledged
            .iter()
            .all(|one| !one.present.is_empty() && !one.deleted.is_empty())
    );
    assert_all_have(&agents, &acknowledged);

    // After all agents are killed at once, the data can only come from the upgraded stores.
    agents.iter_mut().for_each(Agent::kill);
    let agents: Vec<_> = agents
        .iter()
        .map(|agent| cluster.restart(&new, agent))
        .collect();
    wait_until_all_are_up(&agents);
    assert_all_have(&agents, &acknowledged);
}

fn assert_all_have(agents: &[Agent], acknowledged: &[Acknowledged]) {
    for agent in agents {
        let mut reported = (0, 0);
        eventually(
            &format!("every acknowledged write on {}", agent.name),
            || {
                let map = map_of(agent);
                let present = acknowledged.iter().flat_map(|one| &one.present);
                let lost = present.filter(|(key, value)| map.get(*key) != Some(value));
                let deleted = acknowledged.iter().flat_map(|one| &one.deleted);
                let resurrected = deleted.filter(|key| map.contains_key(*key));
                let wrong = (lost.count(), resurrected.count());
                if wrong != reported {
                    eprintln!(
                        "{}: {} missing, {} not deleted",
                        agent.name, wrong.0, wrong.1
                    );
                    reported = wrong;
                }
                (wrong == (0, 0)).then_some(())
            },
        );
    }
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn a_message_reaches_a_released_agent_before_and_after_its_upgrade() {
    let cluster = Cluster::new(Keys::None);
    let mut old = cluster.start(&released_agent(), "old", None);
    let mut config = gossip_mio::Config::new("sender", "127.0.0.1:0".parse().unwrap());
    let name = cluster.dir.path().file_name().unwrap();
    config.node.cluster = name.to_str().unwrap().to_owned();
    config.seeds = vec![old.address.clone()];
    let (node, _events) = gossip_mio::spawn(config).unwrap();
    let to = NodeId::of(&Name::new("old").unwrap());
    let send = |id| {
        let (topic, payload) = (Key::new("job").unwrap(), Payload::new("run").unwrap());
        let timeout = Duration::from_secs(30);
        node.command(Command::send_acked(
            MessageId(id),
            to,
            topic,
            payload,
            timeout,
        ))
    };
    let is_up = || node.read(|node| node.member(to).is_some_and(|it| it.status() == Status::Up));
    eventually("the released agent is up", || is_up().then_some(()));
    send(1).unwrap();
    old.wait_for_event("message", |event| event["payload"] == "run");

    old.stop();
    let new = cluster.restart(&current_agent(), &old);
    eventually("a send is accepted", || send(2).ok());
    new.wait_for_event("message", |event| event["payload"] == "run");
}

//! The rolling restart, upgrade and rollback of `docs/operations/nodes.md`.
//!
//! The links are so slow that the map takes seconds to cross them, and each step starts as soon as
//! the commands of the manual allow it.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{env, fs};

use serde_json::Value;

use crate::agent::{Agent, GOSSIP, until_within};
use crate::network::Host;

const MANUAL: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../docs/operations/nodes.md"
);

/// The commands of the manual.
const LEAVE: &str = "leave --timeout 2m";
const WAIT: &str = "wait --members 3 --synced --timeout 2m";
const HASH: &str = "metrics --prometheus";
const HASH_METRIC: &str = "gossip_map_hash";

/// Only a failing test reaches this. A released agent is built without optimisation.
const TRANSFER_TIMEOUT: Duration = Duration::from_mins(4);

/// The map starts with 40 MiB.
const KEYS: usize = 40;
const VALUE_BYTES: usize = 1 << 20;

const LINK_RATE: &str = "100mbit";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Storage {
    Memory,
    Disk,
}

/// Three agents as the README starts them: with default settings, and the first without seeds.
struct Cluster {
    hosts: Vec<Host>,
    agents: Vec<Agent>,
    storage: Storage,
    /// The acknowledged writes.
    expected: BTreeMap<String, String>,
}

impl Cluster {
    fn start(program: &str, storage: Storage) -> Self {
        let manual = fs::read_to_string(MANUAL).unwrap();
        for command in [LEAVE, WAIT, &format!("{HASH} | grep ^{HASH_METRIC}")] {
            let line = format!("gossip {command}");
            assert!(manual.contains(&line), "the manual lacks `{line}`");
        }
        let mut cluster = Self {
            hosts: Host::shaped_network(3, LINK_RATE),
            agents: Vec::new(),
            storage,
            expected: BTreeMap::new(),
        };
        (0..3).for_each(|n| cluster.start_agent(n, program));
        cluster.agents.iter().for_each(|agent| agent.run(WAIT));
        cluster.write(0, "first", KEYS);
        cluster.await_equal_hashes();
        cluster
    }

    fn start_agent(&mut self, n: usize, program: &str) {
        // The prefix matches no key, which keeps the values out of the log.
        let mut flags = format!("--interval 1s --watch-map none/ --bind 10.0.{n}.2:7946");
        if n > 0 {
            flags += " --seed 10.0.0.2:7946";
        }
        if self.storage == Storage::Disk {
            flags += &format!(" --state /run/state{n}");
        }
        let agent = Agent::start_program(program, &self.hosts[n], &format!("n{n}"), &flags);
        self.agents.insert(n, agent);
    }

    fn write(&mut self, n: usize, prefix: &str, keys: usize) {
        for index in 0..keys {
            let key = format!("{prefix}/{index}");
            let pattern = format!("{key};");
            let mut value = pattern.repeat(VALUE_BYTES.div_ceil(pattern.len()));
            value.truncate(VALUE_BYTES);
            // Large values bypass JSON, which is slow without optimisation.
            self.agents[n].request(&format!("POST /v1/raw/{key}"), &value);
            self.expected.insert(key, value);
        }
    }

    /// The hash check of the manual.
    fn await_equal_hashes(&self) {
        until_within(TRANSFER_TIMEOUT, "the maps have equal hashes", || {
            let first = hash(&self.agents[0]);
            self.agents[1..].iter().all(|other| hash(other) == first)
        });
    }

    /// Replaces each agent in turn, right after it has accepted writes that take a while to send.
    fn roll(&mut self, label: &str, program: &str) {
        for n in 0..self.agents.len() {
            self.write(n, &format!("{label}{n}"), KEYS / 20);
            self.stop(n);
            self.start_agent(n, program);
            self.agents[n].run(WAIT);
            self.assert_has_every_key(n);
        }
    }

    fn stop(&mut self, n: usize) {
        let mut agent = self.agents.remove(n);
        agent.run(LEAVE);
        agent.wait_for_exit();
    }

    /// Skips the values, so that the check delays the next step very little.
    #[track_caller]
    fn assert_has_every_key(&self, n: usize) {
        let map = previews(&self.agents[n]);
        let lost = self.expected.keys().filter(|key| !map.contains_key(*key));
        assert_eq!(
            lost.count(),
            0,
            "keys that n{n} lacks, of {}",
            self.expected.len()
        );
    }

    #[track_caller]
    fn assert_nothing_is_lost(&self) {
        self.await_equal_hashes();
        for agent in &self.agents {
            assert!(agent.stdout(HASH).contains(&hash(agent)));
            let mut map = previews(agent);
            for (key, value) in &mut map {
                *value = agent.request(&format!("GET /v1/raw/{key}"), "");
            }
            assert!(map == self.expected, "the map has changed");
        }
    }
}

/// The line that the manual's command prints. A request is cheaper to poll than a process.
pub(crate) fn hash(agent: &Agent) -> String {
    let metrics = agent.request("GET /metrics", "");
    let line = metrics.lines().find(|line| line.starts_with(HASH_METRIC));
    line.unwrap().to_owned()
}

/// The map, with large values cut short.
pub(crate) fn previews(agent: &Agent) -> BTreeMap<String, String> {
    let mut map = BTreeMap::<String, String>::new();
    loop {
        let after = map.last_key_value().map_or("", |(key, _)| key);
        let page = agent.request(&format!("GET /v1/map?preview&after={after}"), "");
        let page: Vec<Value> = serde_json::from_str(&page).unwrap();
        if page.is_empty() {
            return map;
        }
        for entry in page {
            let [key, value] = ["key", "value"].map(|it| entry[it].as_str().unwrap().to_owned());
            map.insert(key, value);
        }
    }
}

/// The agent of the last release, which `.ci/compat` builds.
pub(crate) fn released_agent() -> Option<String> {
    env::var("COMPAT_AGENT").ok()
}

pub(crate) fn restart(storage: Storage) {
    let mut cluster = Cluster::start(GOSSIP, storage);
    cluster.roll("restart", GOSSIP);
    cluster.assert_nothing_is_lost();
}

pub(crate) fn upgrade_and_rollback(storage: Storage) {
    let old = released_agent().unwrap();
    let mut cluster = Cluster::start(&old, storage);
    cluster.roll("upgrade", GOSSIP);
    cluster.roll("rollback", &old);
    cluster.assert_nothing_is_lost();
}

//! Pods on slow links that are killed for good and replaced under fresh names, without an operator.
//!
//! `GOSSIP_KILLS=200 cargo test -p gossip-agent --test namespaces fleet`

use std::collections::{BTreeMap, VecDeque};
use std::env;

use serde_json::{Value, json};

use crate::agent::{Agent, until};
use crate::network::Host;
use crate::procedures::{hash, previews};

const DEFAULT_KILLS: usize = 6;
const REPLICAS: usize = 3;

/// The number of addresses. As in a pod network, a new pod may get that of a dead one.
const HOSTS: usize = 8;

const RATE: &str = "20mbit";
/// The uplink of a pod that is about to be killed. A large value needs seconds to cross it.
const VICTIM_RATE: &str = "1mbit";

const LARGE_VALUE_BYTES: usize = 200_000;

struct Pod {
    agent: Agent,
    name: String,
    host: usize,
}

impl Pod {
    fn put(&self, key: &str, value: &str) {
        self.agent.request(&format!("POST /v1/raw/{key}"), value);
    }

    fn put_state(&self, key: &str, value: &str) {
        let update = json!({ "operations": [{ "operation": "put", "key": key, "value": value }] });
        (self.agent).request("POST /v1/update_state", &update.to_string());
    }

    /// Whether it reads the member state that `owner` wrote at its start.
    fn has_state_of(&self, owner: &Self) -> bool {
        let request = format!(
            "GET /v1/state?prefix=started&allow_unsynced&member={}",
            owner.name
        );
        self.agent
            .request(&request, "")
            .contains(&owner.first_state())
    }

    fn first_state(&self) -> String {
        format!("state of {}", self.name)
    }

    fn is_ready(&self) -> bool {
        let status = self.agent.request("GET /v1/status", "");
        serde_json::from_str::<Value>(&status).unwrap()["readiness"] == "ready"
    }
}

struct Fleet {
    hosts: Vec<Host>,
    free_hosts: VecDeque<usize>,
    /// The running pods, oldest first.
    pods: Vec<Pod>,
    kills: usize,
    background_writes: usize,
    /// The writes that a second pod has confirmed.
    confirmed: BTreeMap<String, String>,
}

impl Fleet {
    fn new() -> Self {
        Self {
            hosts: Host::shaped_network(HOSTS, RATE),
            free_hosts: (0..HOSTS).collect(),
            pods: Vec::new(),
            kills: 0,
            background_writes: 0,
            confirmed: BTreeMap::new(),
        }
    }

    /// Starts a pod with the running ones as its seeds. It writes member state at once.
    fn start(&mut self) {
        let name = format!("pod{}", self.kills + self.pods.len());
        let host = self.free_hosts.pop_front().unwrap();
        // The prefix matches no key, which keeps the values out of the log.
        let mut flags = format!("--watch-map none/ --bind 10.0.{host}.2:7946");
        for pod in &self.pods {
            flags += &format!(" --seed 10.0.{}.2:7946", pod.host);
        }
        let agent = Agent::start(&self.hosts[host], &name, &flags);
        let pod = Pod { agent, name, host };
        pod.put_state("started", &pod.first_state());
        assert!(pod.has_state_of(&pod), "{} lacks its own state", pod.name);
        self.pods.push(pod);
    }

    fn kill(&mut self, index: usize) {
        self.free_hosts.push_back(self.pods.remove(index).host);
        self.kills += 1;
    }

    /// Kills a pod that has just written, while its replacement is joining. The periods of the
    /// variations are coprime, so a long run has every combination.
    fn replace(&mut self, round: usize) {
        let victim = round % REPLICAS;
        let large = format!("{round:07};").repeat(LARGE_VALUE_BYTES / 8);
        self.write_confirmed(victim, &format!("round/{round}"), &round.to_string());
        if matches!(round % 7, 0 | 3) {
            self.write_confirmed(victim, "large", &large);
        }
        let host = self.pods[victim].host;
        let (link, is_slow) = (format!("eth{host}"), matches!(round % 5, 0 | 2));
        if is_slow {
            self.hosts[host].throttle(&link, VICTIM_RATE);
        }
        self.pods[victim].put("in-transit", &large);
        self.pods[victim].put_state("in-transit", &large[..2000]);
        self.start();
        if is_slow {
            // The newcomer receives the start of a value whose end dies with the victim.
            self.pods[REPLICAS].agent.await_rounds(4);
        }
        self.kill(victim);
        self.hosts[host].shape(&link, RATE);
        if round % 2 == 1 {
            self.kill(REPLICAS - 1);
            self.start();
        }
        self.await_newcomer();
    }

    fn write_confirmed(&mut self, index: usize, key: &str, value: &str) {
        let pod = &self.pods[index];
        pod.put(key, value);
        let wait = json!({ "peers": 1, "timeout_s": 50 });
        (pod.agent).request("POST /v1/wait_replicated", &wait.to_string());
        self.confirmed.insert(key.to_owned(), value.to_owned());
    }

    /// Waits until the newest pod is ready, while the others keep writing. It must then have every
    /// confirmed write, and accept a large value.
    fn await_newcomer(&mut self) {
        let (newcomer, others) = self.pods.split_last().unwrap();
        until(&format!("{} is ready", newcomer.name), || {
            self.background_writes += 1;
            if let Some(pod) = others.get(self.background_writes % (REPLICAS - 1)) {
                pod.put("load", &self.background_writes.to_string());
                pod.put_state("load", &self.background_writes.to_string());
            }
            newcomer.is_ready()
        });
        newcomer.put("newcomer", &"x".repeat(2000));
        self.assert_has_confirmed_writes(newcomer);
        for pod in others {
            until(&format!("{} is ready", pod.name), || pod.is_ready());
        }
    }

    #[track_caller]
    fn assert_has_confirmed_writes(&self, pod: &Pod) {
        let mut map = previews(&pod.agent);
        if let Some(value) = map.get_mut("large") {
            *value = pod.agent.request("GET /v1/raw/large", "");
        }
        for (key, value) in &self.confirmed {
            assert!(map.get(key) == Some(value), "{} lacks {key}", pod.name);
        }
    }

    fn assert_converges(&self) {
        until("the maps have equal hashes", || {
            let first = hash(&self.pods[0].agent);
            self.pods.iter().all(|pod| hash(&pod.agent) == first)
        });
        for pod in &self.pods {
            self.assert_has_confirmed_writes(pod);
            for owner in &self.pods {
                pod.agent.await_status(&owner.name, "up");
                until("member state spreads", || pod.has_state_of(owner));
            }
        }
    }
}

pub(crate) fn kills() {
    let kills = env::var("GOSSIP_KILLS").map_or(DEFAULT_KILLS, |text| {
        text.parse().expect("GOSSIP_KILLS is a number")
    });
    let mut fleet = Fleet::new();
    for _ in 0..REPLICAS {
        fleet.start();
        fleet.await_newcomer();
    }
    let mut round = 0;
    while fleet.kills < kills {
        fleet.replace(round);
        round += 1;
    }
    fleet.assert_converges();
}

//! Mirrors of `config/` through every interface, and a pool, under a seeded sequence of faults.
//!
//! `MIRROR_SEED` selects another sequence.

mod published;
mod relay;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, fs, process, thread};

use gossip_mio::gossip_core::Command::SetAddress;
use gossip_mio::{Config, Handle};
use serde_json::{Value, json};
use tempfile::TempDir;

use self::published::{ANCHOR, Samples};
use self::relay::Relay;
use crate::agent::{Agent, LIMIT, cluster, gossip, output};
use crate::harness::{GOSSIP, until};
use crate::map::{run, succeeded};

type Keys = BTreeMap<String, String>;

const WRITER: usize = 0;
const FOLLOWED: usize = 1;
const EMBEDDED: usize = 2;

/// A prefix, and a number of keys to write under it.
type Burst = (&'static str, usize);

/// More changes than a watch holds.
const MIRRORED: Burst = ("config/bulk/", 4200);

/// More changes than the followed agent's event queue holds.
const UNRELATED: Burst = ("unrelated/", 1200);
const SETTINGS: &str = "protocol.event_queue = 64";

#[derive(Clone, Copy, Debug)]
enum Fault {
    Import,
    Expiry,
    Partition,
    SlowReaders,
    Restart,
    /// The followed agent restarts with `--bootstrap`, before its network works.
    BootstrapRestart,
    Move,
    /// A move, while the pool's program fails.
    FailingReload,
}

/// How long a restarted agent stays cut off: enough for every reader to reconnect.
const OUTAGE: Duration = Duration::from_secs(2);

struct World {
    readers: Vec<Child>,
    writer: Agent,
    followed: Option<Agent>,
    embedded: Handle,
    relay: Arc<Relay>,
    folder: TempDir,
    http: String,
    expected: Keys,
    /// The socket of the relay that the embedded node advertises.
    embedded_at: usize,
    seed: u64,
    draws: u64,
}

impl Drop for World {
    fn drop(&mut self) {
        for reader in &mut self.readers {
            let _ = reader.kill();
            let _ = reader.wait();
        }
        self.embedded.shutdown();
    }
}

impl World {
    /// The followed agent's HTTP port must stay free while it restarts, so each test and process
    /// has its own loopback address.
    fn start(test: u8, rules: &str) -> Self {
        let relay = Relay::start();
        let seed = relay.address(WRITER).to_string();
        let writer = crate::map::ready("writer", &["--advertise", &seed, "--set", "role=web"]);
        run(&writer, &format!("put {ANCHOR} 0 --timeout 40s"));
        relay.attach(WRITER, writer.address.parse().unwrap());
        let mut config = Config::new("embedded", "127.0.0.1:0".parse().unwrap());
        (config.advertise, config.seeds) = (Some(relay.address(EMBEDDED)), vec![seed]);
        (config.node.cluster, config.node.interval) = (cluster(), Duration::from_millis(100));
        let (embedded, _) = gossip_mio::spawn(config).unwrap();
        embedded.set("role", "web").unwrap();
        relay.attach(EMBEDDED, embedded.local_addr());
        let [.., high, low] = process::id().to_be_bytes();
        let mut world = Self {
            readers: Vec::new(),
            writer,
            followed: None,
            embedded,
            relay,
            folder: tempfile::tempdir().unwrap(),
            http: format!("127.{test}.{high}.{low}:0"),
            expected: Keys::from([(ANCHOR.into(), "0".into())]),
            embedded_at: EMBEDDED,
            seed: env::var("MIRROR_SEED").map_or(3, |seed| seed.parse().unwrap()),
            draws: 0,
        };
        fs::write(world.path("rules.toml"), format!("{SETTINGS}\n{rules}")).unwrap();
        world.start_followed(&[WRITER]);
        world
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).to_str().unwrap().to_owned()
    }

    fn start_followed(&mut self, seeds: &[usize]) {
        let own = self.relay.address(FOLLOWED).to_string();
        let bootstrap = format!("--bootstrap={}", seeds.contains(&FOLLOWED));
        let seeds: Vec<_> = seeds
            .iter()
            .map(|node| format!("--seed={}", self.relay.address(*node)))
            .collect();
        let (rules, socket) = (self.path("rules.toml"), self.path("socket"));
        let mut network = vec![
            "--dev",
            &bootstrap,
            "--advertise",
            &own,
            "--http",
            &self.http,
        ];
        network.extend(seeds.iter().map(String::as_str));
        let flags = [&network[..], &["--config", &rules, "--socket", &socket]].concat();
        let mut command = Command::new(GOSSIP);
        command
            .current_dir(&self.folder)
            .env("GOSSIP_CLUSTER", cluster());
        let agent = Agent::spawn(command, "100ms", "followed", &flags);
        self.relay.attach(FOLLOWED, agent.address.parse().unwrap());
        let status = output(&["status", "--json", "--timeout", "40s", "--socket", &socket]);
        let status: Value = succeeded(&status).parse().unwrap();
        self.http = status["http"].as_str().unwrap().to_owned();
        self.followed = Some(agent);
    }

    fn python(&mut self, script: &str, target: &str, file: &str) {
        let script = format!("{}/{script}", env!("CARGO_MANIFEST_DIR"));
        let arguments = [
            script,
            format!("http://{}{target}", self.http),
            self.path(file),
        ];
        let reader = Command::new("python3")
            .args(arguments)
            .env("no_proxy", "*")
            .spawn();
        self.readers.push(reader.unwrap());
    }

    fn draw(&mut self, bound: usize) -> usize {
        self.draws += 1;
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((self.seed, self.draws));
        usize::try_from(hash >> 32).unwrap() % bound
    }

    /// Deletes a mirrored key, and then imports a few, followed by `count` keys under `bulk`.
    fn write(&mut self, (bulk, count): Burst) {
        let victim = self.draw(3);
        if let Some(key) = self
            .expected
            .keys()
            .nth(victim)
            .filter(|key| *key != ANCHOR)
            .cloned()
        {
            run(&self.writer, &format!("delete {key} --timeout 40s"));
            self.expected.remove(&key);
        }
        let mut keys: Vec<_> = (0..4)
            .map(|n| format!("config/{}.{n}", self.draw(9)))
            .collect();
        keys.extend((0..count).map(|n| format!("{bulk}{n}")));
        let value = self.draws.to_string();
        let records: Vec<_> = keys
            .iter()
            .map(|key| json!({ "key": key, "value": value }).to_string())
            .collect();
        succeeded(
            &self
                .writer
                .piped(&["import", "-"], records.join("\n").as_bytes()),
        );
        keys.retain(|key| key.starts_with("config/"));
        self.expected
            .extend(keys.into_iter().map(|key| (key, value.clone())));
    }

    fn move_embedded(&mut self) {
        self.embedded_at += 1;
        self.relay
            .attach(self.embedded_at, self.embedded.local_addr());
        let address = self.relay.address(self.embedded_at);
        self.embedded.command(SetAddress { address }).unwrap();
    }

    fn signal_readers(&self, signal: &str) {
        let ids = self.readers.iter().map(|reader| reader.id().to_string());
        assert!(
            Command::new("kill")
                .arg(signal)
                .args(ids)
                .status()
                .unwrap()
                .success()
        );
    }

    fn inject(&mut self, fault: Fault, burst: Burst) {
        match fault {
            Fault::Import => self.write(UNRELATED),
            Fault::Expiry => {
                let (key, _) = self.expected.pop_first().unwrap();
                run(
                    &self.writer,
                    &format!("put {key} brief --ttl 1s --timeout 40s"),
                );
            }
            Fault::Partition => {
                self.relay.isolate(Some(FOLLOWED));
                self.write(burst);
                self.followed
                    .as_ref()
                    .unwrap()
                    .wait_for("member_down", |_| true);
                self.relay.isolate(None);
            }
            Fault::SlowReaders => {
                self.signal_readers("-STOP");
                self.write(burst);
                self.await_equal("while the readers are stopped", &["node"]);
                self.signal_readers("-CONT");
            }
            Fault::Restart => {
                self.followed = None;
                self.write(("", 0));
                self.start_followed(&[WRITER]);
            }
            Fault::BootstrapRestart => {
                self.followed = None;
                self.relay.isolate(Some(FOLLOWED));
                self.start_followed(&[FOLLOWED, WRITER]);
                self.followed.as_ref().unwrap().wait_for("ready", |_| true);
                self.write(("", 0));
                thread::sleep(OUTAGE);
                self.relay.isolate(None);
            }
            Fault::Move => self.move_embedded(),
            Fault::FailingReload => {
                fs::write(self.path("broken"), "").unwrap();
                self.move_embedded();
                let address = self.relay.address(self.embedded_at).to_string();
                until("a reload with the new address fails", || {
                    fs::read_to_string(self.path("broken"))
                        .unwrap()
                        .contains(&address)
                });
                fs::rename(self.path("broken"), self.path("repaired")).unwrap();
            }
        }
    }

    /// The keys of the followed node, or of a file with an object or the output of `gossip ls`.
    fn read(&self, copy: &str) -> Option<Keys> {
        let json = match copy {
            "node" => output(&["ls", "config/", "--json", "--socket", &self.path("socket")]).stdout,
            file => fs::read(self.path(file)).ok()?,
        };
        let pair = |it: &Value| Some((it["key"].as_str()?.into(), it["value"].as_str()?.into()));
        match serde_json::from_slice(&json).ok()? {
            Value::Array(entries) => entries.iter().map(pair).collect(),
            object => serde_json::from_value(object).ok(),
        }
    }

    fn await_equal(&self, when: &str, copies: &[&str]) {
        let (mut stale, deadline) = (copies.to_vec(), Instant::now() + 2 * LIMIT);
        while !stale.is_empty() {
            assert!(
                Instant::now() < deadline,
                "seed {}: {stale:?} differ {when}",
                self.seed
            );
            thread::sleep(Duration::from_millis(200));
            stale.retain(|copy| self.read(copy).as_ref() != Some(&self.expected));
        }
    }

    fn survive_faults(
        &mut self,
        burst: Burst,
        mirrors: &[&str],
        more: &[Fault],
        check: impl Fn(&Self, &str),
    ) {
        use Fault::{Expiry, Import, Partition, Restart, SlowReaders};
        self.write(("", 0));
        self.await_equal("at the start", mirrors);
        let mut faults = vec![Import, Expiry, Partition, SlowReaders, Restart];
        faults.extend(more);
        check(self, "at the start");
        while !faults.is_empty() {
            let fault = faults.swap_remove(self.draw(faults.len()));
            self.inject(fault, burst);
            for copies in [&["node"], mirrors] {
                self.await_equal(&format!("after {fault:?}"), copies);
            }
            check(self, &format!("after {fault:?}"));
        }
    }
}

#[test]
#[ignore = "long"]
fn mirrors_on_watches_equal_their_node_after_every_fault() {
    let mut world = World::start(1, &published::rules());
    world.python(
        "../examples/mirror.py",
        "/v1/watch_map?prefix=config/",
        "http",
    );
    let (file, socket) = (world.path("cli"), world.path("socket"));
    let cli = gossip(&[
        "mirror",
        "config/",
        &file,
        "--timeout",
        "40s",
        "--socket",
        &socket,
    ])
    .spawn();
    world.readers.push(cli.unwrap());
    let (updates, file) = (
        world.embedded.map().watch_prefix("config/"),
        world.path("library"),
    );
    thread::spawn(move || {
        let mut copy = BTreeMap::new();
        for update in updates {
            update.apply_to(&mut copy);
            // The folder is gone once the test has ended.
            let _ = fs::write(&file, serde_json::to_vec(&copy).unwrap());
        }
    });
    let samples = ["http", "cli"].map(|file| Samples::start(world.path(file)));
    let more = [Fault::BootstrapRestart, Fault::Move, Fault::FailingReload];
    world.survive_faults(
        MIRRORED,
        &["http", "cli", "handler", "library"],
        &more,
        |world, when| {
            published::check(world, &samples, &format!("seed {}, {when}", world.seed));
        },
    );
}

#[test]
#[ignore = "long"]
fn mirrors_on_filtered_events_equal_their_node_after_every_fault() {
    let list = format!(
        "'{}' ls config/ --json --timeout 40s > handler",
        env!("CARGO_BIN_EXE_gossip")
    );
    let rule = |keys| {
        format!("[[on]]\n{keys}\ntimeout = '1m'\nrun = ['flock', 'lock', 'sh', '-c', {list:?}]\n")
    };
    let rules = [
        "event = 'map_changed'\nwhere.key = 'config/*'",
        "event = 'ready'",
    ]
    .map(rule);
    let mut world = World::start(2, &rules.concat());
    world.python("tests/cli/mirrors/events.py", "", "http");
    world.survive_faults(UNRELATED, &["http", "handler"], &[], |_, _| ());
}

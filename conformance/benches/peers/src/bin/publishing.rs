//! Measures a cluster in which every node rewrites one key once a second, with gossip and with
//! chitchat. Each node has a thread.
//!
//! `cargo run --release --bin publishing -- [NODES [RUNS [SECONDS [PAYLOADS [SIDES]]]]]` in this
//! directory. The last two are `all`, or comma-separated names from [`PAYLOADS`] and [`SIDES`]. The
//! defaults are `100 3 10 status all`.
//!
//! It needs Linux, `unshare` and `ip`: the nodes use the loopback device of a network namespace of
//! their own, whose MTU is 1,500 and whose counters give the traffic.

use std::net::{SocketAddr, UdpSocket};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chitchat::transport::UdpTransport;
use chitchat::{ChitchatConfig, ChitchatHandle, ChitchatId, ProtocolVersion, spawn_chitchat};
use cpu_time::ProcessTime;
use gossip_core::{Compression, NodeId, SecretKey};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::runtime::{Builder, Runtime};

const KEY: &str = "status";
const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_mins(1);
const POLL_PERIOD: Duration = Duration::from_millis(1);
/// The seconds of writes before the measurement, and those whose lag is measured after it.
const LEAD_SECONDS: u32 = 5;
const LAG_SECONDS: u32 = 3;
const SANDBOX: &str = "PUBLISHING_SANDBOX";

/// Draws a value for the node with this number.
type Payload = fn(&mut ChaCha8Rng, usize) -> String;

const PAYLOADS: [(&str, Payload); 8] = [
    ("status", status),
    ("json-100", json::<100>),
    ("json-500", json::<500>),
    ("json-700", json::<700>),
    ("json-1000", json::<1000>),
    ("metrics", metrics),
    ("hex", hex),
    ("random", random),
];

#[derive(Clone, Copy, PartialEq)]
enum Side {
    Plaintext(Compression),
    Encrypted(Compression),
    Chitchat,
}

const SIDES: [(&str, Side); 5] = [
    ("gossip", Side::Plaintext(Compression::Auto)),
    ("uncompressed", Side::Plaintext(Compression::Off)),
    ("encrypted", Side::Encrypted(Compression::Auto)),
    ("encrypted-compressed", Side::Encrypted(Compression::On)),
    ("chitchat", Side::Chitchat),
];

/// A JSON document of 300 bytes, in which five numbers change.
fn status(rng: &mut ChaCha8Rng, node: usize) -> String {
    let [cpu, memory, connections, app, edge] =
        [4000_u64, 8 << 30, 1000, 5000, 5000].map(|max| rng.next_u64() % max);
    let zone = ["a", "b", "c"][node % 3];
    let (subnet, host, first, second) = (node % 16, node % 251, 2 * node, 2 * node + 1);
    format!(
        r#"{{"service":"indexer","version":"2.14.3","zone":"eu-west-1{zone}","grpc":"10.4.{subnet}.{host}:7281","status":"serving","cpu_millis":{cpu},"memory_bytes":{memory},"open_connections":{connections},"shards":[{{"index":"logs-app","id":{first},"state":"open","rate":{app}}},{{"index":"logs-edge","id":{second},"state":"open","rate":{edge}}}]}}"#
    )
}

/// A [`status`] with more shards, cut to this length.
fn json<const BYTES: usize>(rng: &mut ChaCha8Rng, node: usize) -> String {
    let mut text = status(rng, node);
    text.truncate(text.len() - 2);
    for (n, index) in ["audit", "traces", "billing", "search"]
        .repeat(4)
        .iter()
        .enumerate()
    {
        let (id, rate) = (16 * node + n, rng.next_u32() % 5000);
        text += &format!(r#",{{"index":"logs-{index}","id":{id},"state":"open","rate":{rate}}}"#);
    }
    // The first 100 bytes never change.
    text[60..60 + BYTES].into()
}

/// Six samples in the Prometheus text format, about 400 bytes, all of which change.
fn metrics(rng: &mut ChaCha8Rng, node: usize) -> String {
    let names = [
        "http_requests_total",
        "http_response_bytes_total",
        "process_cpu_seconds_total",
        "process_resident_memory_bytes",
        "cache_hits_total",
        "queue_wait_seconds_sum",
    ];
    let sample = |name: &str| {
        let value = rng.next_u32();
        format!("{name}{{job=\"api\",instance=\"web-{node}\"}} {value}\n")
    };
    names.map(sample).concat()
}

/// 100 random hexadecimal digits.
fn hex(rng: &mut ChaCha8Rng, _node: usize) -> String {
    (0..100)
        .map(|_| char::from(b"0123456789abcdef"[rng.next_u32() as usize % 16]))
        .collect()
}

/// 300 random ASCII characters, because chitchat takes only strings. LZ4 cannot shrink them, and an
/// entropy coder saves at most an eighth.
fn random(rng: &mut ChaCha8Rng, _node: usize) -> String {
    (0..300)
        .map(|_| char::from(rng.next_u32() as u8 & 0x7f))
        .collect()
}

/// The choices that a comma-separated list names.
fn select<T: Copy>(list: &str, choices: &[(&'static str, T)]) -> Result<Vec<(&'static str, T)>> {
    if list == "all" {
        return Ok(choices.to_vec());
    }
    let names: Vec<&str> = choices.iter().map(|it| it.0).collect();
    list.split(',')
        .map(|name| {
            let found = choices.iter().find(|it| it.0 == name).copied();
            found
                .with_context(|| format!("unknown name {name:?}: use all, or {}", names.join(", ")))
        })
        .collect()
}

trait Publisher {
    fn publish(&self, value: String) -> Result<()>;
    fn read(&self, owner: &Self) -> Option<String>;
}

struct Gossip(gossip_mio::Handle, NodeId);

impl Gossip {
    fn start(
        name: String,
        seeds: Vec<String>,
        keys: Vec<SecretKey>,
        compression: Compression,
    ) -> Result<(Self, SocketAddr)> {
        let mut config = gossip_mio::Config::new(name, "127.0.0.1:0".parse()?);
        (config.seeds, config.node.keys) = (seeds, keys);
        config.node.compression = compression;
        let (node, _) = gossip_mio::spawn(config)?;
        let (id, address) = (node.read(|node| node.id()), node.local_addr());
        Ok((Self(node, id), address))
    }
}

impl Publisher for Gossip {
    fn publish(&self, value: String) -> Result<()> {
        Ok(self.0.member_state().put(KEY, value)?)
    }

    fn read(&self, owner: &Self) -> Option<String> {
        let value = self.0.member_state().get(owner.1, KEY)?;
        String::from_utf8(value.as_bytes().to_vec()).ok()
    }
}

struct Chitchat {
    node: ChitchatHandle,
    _runtime: Runtime,
}

impl Chitchat {
    fn start(name: String, seed_nodes: Vec<String>) -> Result<(Self, SocketAddr)> {
        // chitchat needs its address before it binds.
        let address = UdpSocket::bind("127.0.0.1:0")?.local_addr()?;
        let config = ChitchatConfig {
            chitchat_id: ChitchatId::new(name, 0, address),
            cluster_id: "publishing".into(),
            gossip_interval: SECOND,
            listen_addr: address,
            seed_nodes,
            failure_detector_config: Default::default(),
            marked_for_deletion_grace_period: Duration::from_mins(15),
            catchup_callback: None,
            extra_liveness_predicate: None,
            protocol_version: ProtocolVersion::V1,
        };
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;
        let node = runtime.block_on(spawn_chitchat(config, Vec::new(), &UdpTransport))?;
        Ok((
            Self {
                node,
                _runtime: runtime,
            },
            address,
        ))
    }
}

impl Publisher for Chitchat {
    fn publish(&self, value: String) -> Result<()> {
        self.node
            .chitchat()
            .blocking_lock()
            .self_node_state()
            .set(KEY, value);
        Ok(())
    }

    fn read(&self, owner: &Self) -> Option<String> {
        let state = self.node.chitchat();
        let state = state.blocking_lock();
        Some(
            state
                .node_state(owner.node.chitchat_id())?
                .get(KEY)?
                .to_owned(),
        )
    }
}

/// The nodes take turns to write.
struct Load<N> {
    nodes: Vec<N>,
    payload: Payload,
    rng: ChaCha8Rng,
    writes: usize,
    next: Instant,
}

impl<N: Publisher> Load<N> {
    /// Makes the next write when it is due.
    fn write(&mut self) -> Result<(usize, String)> {
        std::thread::sleep(self.next.saturating_duration_since(Instant::now()));
        self.next += SECOND / self.nodes.len() as u32;
        self.writes += 1;
        let writer = self.writes % self.nodes.len();
        let value = (self.payload)(&mut self.rng, writer);
        self.nodes[writer].publish(value.clone())?;
        Ok((writer, value))
    }

    fn run(&mut self, seconds: u32) -> Result<()> {
        (0..seconds as usize * self.nodes.len()).try_for_each(|_| self.write().map(drop))
    }

    /// The mean milliseconds until a random other node reads a write or a later one.
    fn lag(&mut self) -> Result<f64> {
        let (count, began) = (self.nodes.len(), Instant::now());
        let samples = LAG_SECONDS as usize * count;
        let (mut unread, mut lags) = (Vec::new(), Vec::new());
        let mut written: Vec<Vec<String>> = vec![Vec::new(); count];
        while lags.len() < samples {
            ensure!(began.elapsed() < TIMEOUT, "some writes did not arrive");
            while self.next <= Instant::now() {
                let (writer, value) = self.write()?;
                let reader = (writer + 1 + self.rng.next_u32() as usize % (count - 1)) % count;
                if lags.len() + unread.len() < samples {
                    unread.push((reader, writer, written[writer].len(), Instant::now()));
                }
                written[writer].push(value);
            }
            let read = unread.extract_if(.., |(reader, writer, number, _)| {
                self.nodes[*reader]
                    .read(&self.nodes[*writer])
                    .is_some_and(|it| written[*writer][*number..].contains(&it))
            });
            lags.extend(read.map(|(.., at)| at.elapsed().as_secs_f64()));
            std::thread::sleep(POLL_PERIOD);
        }
        Ok(1e3 * lags.iter().sum::<f64>() / samples as f64)
    }
}

/// The microseconds of CPU time of this process, and the bytes and packets on the loopback device.
fn counters() -> Result<[f64; 3]> {
    let devices = std::fs::read_to_string("/proc/net/dev")?;
    let (_, loopback) = devices.split_once("lo:").context("no loopback device")?;
    let mut fields = loopback.split_whitespace().map(str::parse);
    let mut next = || -> Result<f64> { Ok(fields.next().context("a counter is missing")??) };
    Ok([
        1e6 * ProcessTime::now().as_duration().as_secs_f64(),
        next()?,
        next()?,
    ])
}

/// The rates of the [`counters`] per node, and the mean lag.
fn measure<N: Publisher>(
    count: u32,
    seconds: u32,
    payload: Payload,
    start: impl Fn(String, Vec<String>) -> Result<(N, SocketAddr)>,
) -> Result<[f64; 4]> {
    let (mut nodes, mut seeds) = (Vec::new(), Vec::new());
    for number in 0..count {
        let (node, address) = start(format!("n{number}"), seeds.clone())?;
        nodes.push(node);
        seeds.extend((number < 3).then(|| address.to_string()));
        // Real nodes do not begin their rounds together.
        std::thread::sleep(SECOND / count);
    }
    let (rng, began) = (ChaCha8Rng::seed_from_u64(1), Instant::now());
    let mut load = Load {
        nodes,
        payload,
        rng,
        writes: 0,
        next: began,
    };
    while !(load.nodes.iter()).all(|node| load.nodes.iter().all(|it| node.read(it).is_some())) {
        ensure!(began.elapsed() < TIMEOUT, "the nodes did not converge");
        load.run(1)?;
    }
    load.run(LEAD_SECONDS)?;
    let before = counters()?;
    load.run(seconds)?;
    let after = counters()?;
    let [cpu, bytes, packets] =
        [0, 1, 2].map(|at| (after[at] - before[at]) / f64::from(count * seconds));
    Ok([cpu, bytes, packets, load.lag()?])
}

fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let mut number = |name: &str, default: u32, min: u32| {
        let given = arguments.next().map_or(Some(default), |it| it.parse().ok());
        (given.filter(|it| (min..=1000).contains(it)))
            .with_context(|| format!("{name} must be a number from {min} to 1000"))
    };
    let (nodes, runs) = (number("NODES", 100, 2)?, number("RUNS", 3, 1)?);
    let seconds = number("SECONDS", 10, 1)?;
    let payloads = select(arguments.next().as_deref().unwrap_or("status"), &PAYLOADS)?;
    let sides = select(arguments.next().as_deref().unwrap_or("all"), &SIDES)?;
    if std::env::var_os(SANDBOX).is_none() {
        // Without segmentation offload, the counters see each packet.
        let setup = r#"ip link set lo mtu 1500 gso_max_segs 1 up && exec "$0" "$@""#;
        let error = Command::new("unshare")
            .args(["--map-root-user", "--net", "sh", "-c", setup])
            .args(std::env::args_os())
            .env(SANDBOX, "1")
            .exec();
        return Err(error).context("cannot run unshare: install util-linux");
    }
    for (name, payload) in payloads {
        let gossip = |keys: &[SecretKey], compression: Compression| {
            measure(nodes, seconds, payload, |name, seeds| {
                Gossip::start(name, seeds, keys.to_vec(), compression)
            })
        };
        let mut results: Vec<Vec<[f64; 4]>> = vec![Vec::new(); sides.len()];
        for _ in 0..runs {
            for ((_, side), figures) in sides.iter().zip(&mut results) {
                figures.push(match *side {
                    Side::Plaintext(compression) => gossip(&[], compression)?,
                    Side::Encrypted(compression) => {
                        gossip(&[SecretKey::new([7; 32])], compression)?
                    }
                    Side::Chitchat => measure(nodes, seconds, payload, Chitchat::start)?,
                });
            }
        }
        print_table(
            &format!("Per node, {nodes} nodes, {name}"),
            &sides,
            &results,
        );
    }
    Ok(())
}

/// Prints the median of each side's runs, and its ratio to chitchat's if that was measured.
fn print_table(title: &str, sides: &[(&str, Side)], results: &[Vec<[f64; 4]>]) {
    let names: Vec<&str> = sides.iter().map(|it| it.0).collect();
    println!("| {title} | {} |", names.join(" | "));
    println!("|---|{}", "---|".repeat(sides.len()));
    let chitchat = sides.iter().position(|it| it.1 == Side::Chitchat);
    let rows = ["CPU (µs/s)", "Bytes/s", "Packets/s", "Mean lag (ms)"];
    for (row, name) in rows.iter().enumerate() {
        let median = |side: usize| {
            let mut figures: Vec<f64> = results[side].iter().map(|run| run[row]).collect();
            figures.sort_by(f64::total_cmp);
            figures[figures.len() / 2]
        };
        print!("| {name} |");
        for side in 0..sides.len() {
            let figure = median(side);
            match chitchat.filter(|it| *it != side) {
                Some(theirs) => print!(" {figure:.1} ({:.2}×) |", figure / median(theirs)),
                None => print!(" {figure:.1} |"),
            }
        }
        println!();
    }
    println!();
}

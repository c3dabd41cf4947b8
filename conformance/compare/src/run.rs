//! Runs a situation, and measures what a user would see.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use fastrand::Rng;
use gossip_core::{
    AtomicBatch, Command, Config, Dissection, Event, Identity, Instant, Key, Name, Node, SecretKey,
    UnixTime, Value,
};
use serde::Serialize;

use crate::link::Link;
use crate::situation::{Download, Failure, LOAD_FROM, Layout, Situation, Stress, WRITE_OVERHEAD};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const LAN_LATENCY: f64 = 0.0003;
const UDP_HEADERS: usize = 28;
/// Not a divisor of the gossip interval, so that samples cover all of it.
const SAMPLE_PERIOD: f64 = 0.37;
/// The time after an outage in which a down verdict still counts as its result.
const OUTAGE_AFTERMATH: f64 = 10.0;

#[derive(Debug, Serialize)]
pub struct Outcome {
    /// The p95 of the age of the oldest write that a replica shows neither itself nor replaced.
    staleness: Option<f64>,
    /// The bytes that reach the far side per byte written.
    copies: Option<f64>,
    /// The time until all healthy nodes have marked the victim down, or else until the run ends.
    detection: Option<f64>,
    /// The down verdicts of working nodes about each other.
    false_verdicts: usize,
}

enum Input {
    Datagram {
        from: usize,
        to: usize,
        bytes: Vec<u8>,
    },
    Write(usize),
    Sample,
    GrowAttributes(usize),
}

struct Process {
    node: Node,
    /// Where it is in its cycle of pauses, from 0 to 1.
    phase: f64,
    wakes_at: u64,
    first_missing_write: usize,
    detected_at: Option<f64>,
}

pub struct Run<'a> {
    /// Whether to print the events, the samples and the datagrams that cross the bottleneck.
    pub is_traced: bool,
    it: &'a Situation,
    rng: Rng,
    processes: Vec<Process>,
    /// Towards the near side, and towards the far side.
    links: [Link<'a>; 2],
    /// By time in nanoseconds, then in the order of scheduling.
    inputs: BTreeMap<(u64, u64), Input>,
    scheduled: u64,
    ages: Vec<f64>,
    crossed: usize,
    false_verdicts: usize,
}

fn nanos(seconds: f64) -> u64 {
    (seconds * 1e9).ceil() as u64
}

fn seconds(nanos: u64) -> f64 {
    nanos as f64 / 1e9
}

fn address(node: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, node as u8 + 1], node as u16 + 1))
}

fn start(it: &Situation, at: usize, rng: &mut Rng) -> Result<Process> {
    let (site, first) = if at < it.near {
        ("near", 0)
    } else {
        ("far", it.near)
    };
    let mut config = Config::lan();
    config.seeds = vec![address(0), address(it.near.min(it.nodes - 1))];
    if matches!(it.layout, Layout::FarSite | Layout::Gateways) {
        config.datacenter = Some(Name::new(site)?);
    }
    if it.layout == Layout::Gateways {
        config.bridge = at < first + 2;
        if !config.bridge {
            config.seeds = vec![address(first), address(first + 1)];
        }
    }
    if it.is_encrypted {
        config.keys = vec![SecretKey::new([7; 32])];
    }
    if it.stress == Some(Stress::LargeAttributes) && it.stressed.contains(&at) {
        config.max_state *= 2;
    }
    let identity = Identity::new(&format!("n{at}-{}", rng.u16(..)), address(at))?;
    let (seed, wall) = (
        [(); 32].map(|()| rng.u8(..)),
        UnixTime::from_millis(1_800_000_000_000),
    );
    Ok(Process {
        node: Node::new(config, identity, seed, Instant::from_nanos(0), wall)?,
        phase: rng.f64(),
        wakes_at: 0,
        first_missing_write: 0,
        detected_at: None,
    })
}

impl<'a> Run<'a> {
    pub fn new(it: &'a Situation, mut rng: Rng) -> Result<Self> {
        let mut links = [(); 2].map(|()| Link::new(it, rng.fork()));
        if let Some(download) = it.download {
            links[usize::from(download == Download::WithWrites)].start_download();
        }
        Ok(Self {
            is_traced: false,
            it,
            processes: (0..it.nodes)
                .map(|at| start(it, at, &mut rng))
                .collect::<Result<_>>()?,
            rng,
            links,
            inputs: BTreeMap::new(),
            scheduled: 0,
            ages: Vec::new(),
            crossed: 0,
            false_verdicts: 0,
        })
    }

    pub fn finish(mut self) -> Result<Outcome> {
        if self.it.writers > 0 {
            self.schedule(nanos(LOAD_FROM), Input::Write(0));
            self.schedule(nanos(self.it.judged.start), Input::Sample);
        }
        if self.it.stress == Some(Stress::LargeAttributes) {
            for node in self.it.stressed.clone() {
                self.schedule(nanos(LOAD_FROM), Input::GrowAttributes(node));
            }
        }
        let mut now = 0;
        while now < nanos(self.it.judged.end) {
            let timers = self.processes.iter().map(|it| it.wakes_at).zip(0..);
            let (due, node) = timers.min().ok_or("a situation has nodes")?;
            let Some(input) = self.inputs.first_entry().filter(|it| it.key().0 < due) else {
                now = due;
                self.processes[node]
                    .node
                    .handle_timeout(Instant::from_nanos(now));
                self.drain(now, node);
                continue;
            };
            now = input.key().0;
            match input.remove() {
                Input::Datagram { from, to, bytes } => {
                    let node = &mut self.processes[to].node;
                    node.handle_datagram(Instant::from_nanos(now), address(from), &bytes);
                    self.drain(now, to);
                }
                Input::Write(write) => self.write(now, write)?,
                Input::GrowAttributes(node) => self.grow_attributes(now, node)?,
                Input::Sample => self.sample(seconds(now)),
            }
        }
        Ok(self.outcome())
    }

    fn schedule(&mut self, at: u64, input: Input) {
        self.scheduled += 1;
        self.inputs.insert((at, self.scheduled), input);
    }

    fn stress(&self, now: f64, node: usize) -> Option<Stress> {
        self.it
            .stress
            .filter(|_| now >= LOAD_FROM && self.it.stressed.contains(&node))
    }

    fn failure(&self, now: f64, node: usize) -> Option<Failure> {
        let (failure, victim, at) = self.it.failure?;
        (node == victim && at <= now).then_some(failure)
    }

    /// The first time from `at` on at which a process runs.
    fn runs_at(&self, at: u64, node: usize) -> u64 {
        if self.failure(seconds(at), node) == Some(Failure::Crash) {
            return u64::MAX;
        }
        let Some(Stress::Pauses(stopped, running)) = self.stress(seconds(at), node) else {
            return at;
        };
        let cycle = stopped + running;
        let offset = (at + nanos(self.processes[node].phase * cycle)) % nanos(cycle);
        at + nanos(stopped).saturating_sub(offset)
    }

    /// Returns when a datagram arrives, unless it is lost.
    fn route(&mut self, now: f64, from: usize, to: usize, size: usize) -> Option<f64> {
        let loss = [from, to]
            .into_iter()
            .find_map(|node| match self.stress(now, node) {
                Some(Stress::Loss(loss)) => Some(loss),
                _ => None,
            });
        if self.failure(now, from) == Some(Failure::CannotSend)
            || self.failure(now, to) == Some(Failure::CannotReceive)
            || loss.is_some_and(|loss| self.rng.f64() < loss)
        {
            return None;
        }
        let is_outward = from < self.it.near;
        if is_outward == (to < self.it.near) {
            return Some(now + LAN_LATENCY);
        }
        let arrival = self.links[usize::from(is_outward)].send(now, size)?;
        if is_outward && now >= LOAD_FROM {
            self.crossed += size;
        }
        Some(arrival)
    }

    /// Takes the datagrams, the events and the next deadline of a node.
    fn drain(&mut self, at: u64, from: usize) {
        let (now, instant, mut buffer) = (seconds(at), Instant::from_nanos(at), [0; 1400]);
        while let Some(datagram) = self.processes[from]
            .node
            .poll_transmit(instant, &mut buffer)
        {
            let (to, bytes) = (
                usize::from(datagram.to.port() - 1),
                datagram.payload.to_vec(),
            );
            let arrival = self.route(now, from, to, bytes.len() + UDP_HEADERS);
            if self.is_traced && (from < self.it.near) != (to < self.it.near) {
                let text = Dissection::of(&bytes).map(|it| it.to_string().replace('\n', " "));
                let (len, text) = (bytes.len(), text.unwrap_or_default());
                eprintln!("{now:.3} n{from}>n{to} {len} {arrival:.3?} {text}");
            }
            if let Some(arrival) = arrival {
                self.schedule(
                    self.runs_at(nanos(arrival), to),
                    Input::Datagram { from, to, bytes },
                );
            }
        }
        while let Some(event) = self.processes[from].node.poll_event() {
            self.on_event(now, from, &event);
        }
        let due = self.processes[from].node.poll_timeout();
        self.processes[from].wakes_at =
            due.map_or(u64::MAX, |due| self.runs_at(due.as_nanos().max(at), from));
    }

    fn on_event(&mut self, now: f64, observer: usize, event: &Event) {
        let (id, is_down) = match event {
            Event::MemberDown { id, .. } => (*id, true),
            Event::MemberUp { id, .. } => (*id, false),
            _ => return,
        };
        if self.is_traced {
            eprintln!("{now:.3} n{observer} {event}");
        }
        let Some(subject) = self.processes.iter().position(|it| it.node.id() == id) else {
            return;
        };
        if self
            .it
            .failure
            .is_some_and(|(_, victim, _)| victim == subject)
        {
            self.processes[observer].detected_at = is_down.then_some(now);
        }
        let outage = &self.it.outage;
        let is_excused = self
            .failure(now, observer)
            .or(self.failure(now, subject))
            .is_some()
            || !outage.is_empty() && (outage.start..outage.end + OUTAGE_AFTERMATH).contains(&now);
        self.false_verdicts += usize::from(is_down && !is_excused);
    }

    /// Sets more attributes than the default `max_state` allows.
    fn grow_attributes(&mut self, now: u64, node: usize) -> Result<()> {
        for key in 0..16 {
            let (key, value) = (Key::new(&format!("a{key}"))?, Value::new(vec![0; 900])?);
            self.processes[node]
                .node
                .handle_command(Instant::from_nanos(now), Command::Set { key, value })?;
        }
        self.drain(now, node);
        Ok(())
    }

    fn key(&self, write: usize) -> String {
        format!("key/{:08}", write % self.it.keys.unwrap_or(usize::MAX))
    }

    fn time_of(&self, write: usize) -> f64 {
        LOAD_FROM + write as f64 / self.it.writes_per_second
    }

    /// Writes a value that starts with its number, and does not compress.
    fn write(&mut self, now: u64, write: usize) -> Result<()> {
        let mut value = vec![0; self.it.value];
        self.rng.fill(&mut value);
        value[..size_of::<usize>()].copy_from_slice(&write.to_le_bytes());
        let (key, value) = (Key::new(&self.key(write))?, Value::new(value)?);
        let command = match self.it.is_member_state {
            true => Command::update_state(AtomicBatch::new().put(key, value)),
            false => Command::put(key, value),
        };
        let writer = write % self.it.writers;
        self.processes[writer]
            .node
            .handle_command(Instant::from_nanos(now), command)?;
        self.drain(now, writer);
        self.schedule(nanos(self.time_of(write + 1)), Input::Write(write + 1));
        Ok(())
    }

    /// The number of the write that a node shows for the key of `write`.
    fn read(&self, node: usize, write: usize) -> Option<usize> {
        let (node, key) = (&self.processes[node].node, self.key(write));
        let writer = self.processes[write % self.it.writers].node.id();
        let reading = match self.it.is_member_state {
            true => node.member(writer)?.state(&key),
            false => node.get(&Key::new(&key).ok()?),
        };
        Some(usize::from_le_bytes(*reading?.value.first_chunk()?))
    }

    fn is_healthy(&self, node: usize) -> bool {
        self.failure(f64::INFINITY, node).is_none() && !self.it.stressed.contains(&node)
    }

    fn sample(&mut self, now: f64) {
        let mut ages = Vec::new();
        for node in 0..self.it.nodes {
            let mut missing = self.processes[node].first_missing_write;
            while self.read(node, missing) >= Some(missing) {
                missing += 1;
            }
            self.processes[node].first_missing_write = missing;
            if self.failure(now, node).is_none() {
                ages.push((now - self.time_of(missing)).max(0.0));
            }
        }
        if self.is_traced {
            eprintln!("{now:.3} staleness {ages:.1?}");
        }
        self.ages.push(ages.into_iter().fold(0.0, f64::max));
        self.schedule(nanos(now + SAMPLE_PERIOD), Input::Sample);
    }

    fn outcome(mut self) -> Outcome {
        let (it, end) = (self.it, self.it.judged.end);
        self.ages.sort_by(f64::total_cmp);
        let written = (end - LOAD_FROM) * it.writes_per_second * (it.value + WRITE_OVERHEAD) as f64;
        let healthy = (0..it.nodes).filter(|node| self.is_healthy(*node));
        let detected = healthy.map(|node| self.processes[node].detected_at.unwrap_or(end));
        Outcome {
            staleness: self.ages.get(self.ages.len() * 95 / 100).copied(),
            copies: (it.writers > 0).then(|| self.crossed as f64 / written),
            detection: it.failure.map(|(.., at)| detected.fold(at, f64::max) - at),
            false_verdicts: self.false_verdicts,
        }
    }
}

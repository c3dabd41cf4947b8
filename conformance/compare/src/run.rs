//! Runs a situation, and measures what a user would see.

use std::collections::BTreeMap;

use fastrand::Rng;
use gossip_core::{Command, Dissection, Event, Instant, Key, Node, Value};
use serde::Serialize;

use crate::Result;
use crate::cut_off::CutOff;
use crate::latency::Arrivals;
use crate::network::{LAN_LATENCY, LinkId, Network};
use crate::nodes::{address, create, far_names};
use crate::situation::{Cause, Failure, LOAD_FROM, Situation, Stress};
use crate::spread::{Figures, Spread};
use crate::workload::Workload;

const UDP_HEADERS: usize = 28;
/// Not a divisor of the gossip interval, so that samples cover all of it.
const SAMPLE_PERIOD: f64 = 0.37;
/// The time between the leave of a node and its restart.
const DOWNTIME: f64 = 2.0;
/// The time after an outage in which a down verdict still counts as its result.
const OUTAGE_AFTERMATH: f64 = 10.0;
/// The minimum time for which the staleness of a sustained load is sampled after a backlog.
const MIN_SAMPLING_TIME: f64 = 10.0;

#[derive(Debug, Serialize)]
pub struct Outcome {
    /// The p95 of the age of the oldest write that a replica shows neither itself nor replaced.
    /// If a node that starts late takes longer to sync, it is that time.
    staleness: Option<f64>,
    /// The same, as a multiple of each node's bound. The situation is in bound up to 1.
    share_of_bound: Option<f64>,
    staleness_by_node: Vec<Option<f64>>,
    /// The time until the node was synced, or else until it stopped, for each of the starts.
    sync_times: Vec<f64>,
    /// The bytes that reach the far side, or else the average slow member, per byte written.
    /// With a backlog, the bytes that leave the busiest node while it spreads.
    copies: Option<f64>,
    /// The time until all nodes have the backlog, or else until the run ends.
    spread_time: Option<f64>,
    spread: Option<Figures>,
    /// The p90 of the milliseconds in which a small write reaches a healthy member, while some node
    /// lacks bulk writes.
    during_ms: Option<f64>,
    /// The same, shortly after all nodes have them.
    after_ms: Option<f64>,
    /// The time until all healthy nodes have marked the victim down, or else until the run ends.
    detection: Option<f64>,
    /// The time until a host behind a lasting cut is isolated.
    isolation: Option<f64>,
    /// The time until all nodes behind a lasting cut are advised to stop.
    advice: Option<f64>,
    #[serde(flatten)]
    verdicts: FalseVerdicts,
}

#[derive(Debug, Default, Serialize)]
struct FalseVerdicts {
    /// The down verdicts of working nodes about each other.
    false_verdicts: usize,
    /// Those that involve no degraded node.
    among_healthy: usize,
    /// Those of degraded nodes about the others.
    by_degraded: usize,
}

enum Input {
    Datagram {
        from: usize,
        to: usize,
        bytes: Vec<u8>,
    },
    /// A datagram reaches the link with this position on its path.
    Hop {
        hop: usize,
        from: usize,
        to: usize,
        bytes: Vec<u8>,
    },
    Write {
        stream: usize,
        write: usize,
    },
    /// A write that has waited for the next turn of its node.
    LateWrite {
        stream: usize,
        write: usize,
    },
    Leave(usize),
    /// The position in the situation's starts.
    Start(usize),
    Sample,
    /// Traces the staleness before it is judged.
    Preview,
    GrowAttributes(usize),
}

struct Process {
    node: Node,
    name: String,
    is_running: bool,
    /// The start after which it has not synced yet.
    syncing: Option<usize>,
    ages: Vec<f64>,
    /// Where it is in its cycle of pauses, from 0 to 1.
    phase: f64,
    wakes_at: u64,
    /// For each stream.
    first_missing_writes: Vec<usize>,
    detected_at: Option<f64>,
    cut_off: CutOff,
}

pub struct Run<'a> {
    /// Whether to print the events, the samples and the datagrams on slow links.
    pub is_traced: bool,
    it: &'a Situation,
    rng: Rng,
    processes: Vec<Process>,
    network: Network<'a>,
    workload: Workload<'a>,
    /// By time in nanoseconds, then in the order of scheduling.
    inputs: BTreeMap<(u64, u64), Input>,
    scheduled: u64,
    ages: Vec<f64>,
    shares_of_bound: Vec<f64>,
    sync_times: Vec<f64>,
    verdicts: FalseVerdicts,
    spread: Option<Spread<'a>>,
    arrivals: Option<Arrivals>,
}

fn nanos(seconds: f64) -> u64 {
    (seconds * 1e9).ceil() as u64
}

fn seconds(nanos: u64) -> f64 {
    nanos as f64 / 1e9
}

fn p95(samples: &mut [f64]) -> Option<f64> {
    samples.sort_by(f64::total_cmp);
    samples.get(samples.len() * 95 / 100).copied()
}

impl<'a> Run<'a> {
    pub fn new(it: &'a Situation, mut rng: Rng) -> Result<Self> {
        let network = Network::new(it, &mut rng);
        let workload = Workload::new(it);
        let far_names = far_names(it, &mut rng)?;
        let mut processes = Vec::new();
        for at in 0..it.nodes {
            let name = match at.checked_sub(it.near).and_then(|far| far_names.get(far)) {
                Some(name) => name.clone(),
                None => format!("n{at}-{}", rng.u16(..)),
            };
            let is_running = it.starts.iter().all(|it| it.node != at || it.is_restart);
            processes.push(Process {
                node: create(it, at, &name, 0, &mut rng)?,
                name,
                is_running,
                syncing: None,
                ages: Vec::new(),
                phase: rng.f64(),
                wakes_at: if is_running { 0 } else { u64::MAX },
                first_missing_writes: vec![0; workload.streams()],
                detected_at: None,
                cut_off: CutOff::new(),
            });
        }
        Ok(Self {
            is_traced: false,
            it,
            rng,
            processes,
            network,
            arrivals: Arrivals::new(it, &workload),
            workload,
            inputs: BTreeMap::new(),
            scheduled: 0,
            ages: Vec::new(),
            shares_of_bound: Vec::new(),
            sync_times: it
                .starts
                .iter()
                .map(|start| it.judged.end - start.at)
                .collect(),
            verdicts: FalseVerdicts::default(),
            spread: it
                .backlog
                .as_ref()
                .map(|backlog| Spread::new(backlog, it.nodes)),
        })
    }

    pub fn finish(mut self) -> Result<Outcome> {
        for stream in 0..self.workload.streams() {
            self.schedule_write(stream, 0);
        }
        if self.workload.streams() > 0 {
            if self.is_traced {
                for second in LOAD_FROM as u64..self.it.judged.start as u64 {
                    self.schedule(nanos(second as f64), Input::Preview);
                }
            }
            self.schedule(nanos(self.it.judged.start), Input::Sample);
        }
        for (index, start) in self.it.starts.iter().enumerate() {
            if start.is_restart {
                self.schedule(nanos(start.at - DOWNTIME), Input::Leave(start.node));
            }
            self.schedule(nanos(start.at), Input::Start(index));
        }
        if self.it.stress == Some(Stress::LargeAttributes) {
            for node in self.it.stressed.clone() {
                self.schedule(nanos(LOAD_FROM), Input::GrowAttributes(node));
            }
        }
        let mut now = 0;
        while now < nanos(self.it.judged.end) && !self.is_backlog_judged(seconds(now)) {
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
                Input::Datagram { to, .. } if !self.processes[to].is_running => {}
                Input::Datagram { from, to, bytes } => {
                    let node = &mut self.processes[to].node;
                    node.handle_datagram(Instant::from_nanos(now), address(from), &bytes);
                    self.drain(now, to);
                }
                Input::Hop {
                    hop,
                    from,
                    to,
                    bytes,
                } => self.forward(seconds(now), hop, from, to, bytes),
                Input::Write { stream, write } => {
                    match self.next_turn(now, write % self.it.writers) {
                        turn if turn == now => self.write(now, stream, write)?,
                        turn => self.schedule(turn, Input::LateWrite { stream, write }),
                    }
                    self.schedule_write(stream, write + 1);
                }
                Input::LateWrite { stream, write } => self.write(now, stream, write)?,
                Input::Leave(node) => self.leave(now, node)?,
                Input::Start(start) => self.start(now, start)?,
                Input::Preview => drop(self.measure(seconds(now))),
                Input::GrowAttributes(node) => self.grow_attributes(now, node)?,
                Input::Sample => self.sample(seconds(now)),
            }
        }
        Ok(self.outcome())
    }

    /// Whether the situation has a backlog, and the rest of the run would change no figure of it.
    fn is_backlog_judged(&self, now: f64) -> bool {
        let needs_samples = self.it.load > 0.0 && now < self.it.judged.start + MIN_SAMPLING_TIME;
        self.spread.as_ref().is_some_and(Spread::is_finished)
            && !needs_samples
            && self.processes.iter().all(|it| it.syncing.is_none())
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

    /// The period of a node's loop in nanoseconds, unless it is prompt.
    fn turn_period(&self, node: usize) -> Option<u64> {
        let period = self.it.turn_periods.get(node).copied().map(nanos);
        period.filter(|it| *it > 0)
    }

    /// The first turn of a node's loop from `at` on. Loops of one rate are not in phase.
    fn next_turn(&self, at: u64, node: usize) -> u64 {
        self.turn_period(node).map_or(at, |period| {
            let phase = (self.processes[node].phase * period as f64) as u64;
            let turn = |number: u64| match self.it.has_irregular_turns {
                true => number * period + Rng::with_seed(phase ^ number).u64(..period),
                false => number * period,
            };
            let (at, first) = (at + phase, (at + phase) / period);
            let this = Some(turn(first)).filter(|it| *it >= at);
            this.unwrap_or_else(|| turn(first + 1)) - phase
        })
    }

    /// The first time from `at` on at which a process runs.
    fn runs_at(&self, at: u64, node: usize) -> u64 {
        let at = self.next_turn(at, node);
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

    /// Whether stress or a failure at either end loses a datagram.
    fn is_lost(&mut self, now: f64, from: usize, to: usize) -> bool {
        let loss = [from, to]
            .into_iter()
            .find_map(|node| match self.stress(now, node) {
                Some(Stress::Loss(loss)) => Some(loss),
                _ => None,
            });
        self.failure(now, from) == Some(Failure::CannotSend)
            || self.failure(now, to) == Some(Failure::CannotReceive)
            || self.it.stalls.iter().any(|it| it.drops(now, from, to))
            || loss.is_some_and(|loss| self.rng.f64() < loss)
    }

    /// Sends a datagram over the link with position `hop` on its path.
    fn forward(&mut self, now: f64, hop: usize, from: usize, to: usize, bytes: Vec<u8>) {
        let link = self.network.path(from, to).nth(hop);
        let mut arrival = Some(now + LAN_LATENCY);
        if let Some(link) = link {
            let size = bytes.len() + UDP_HEADERS;
            arrival = self.network.send(now, link, size);
            if let (Some(spread), LinkId::Uplink(_)) = (&mut self.spread, link) {
                spread.handle_packet(now, from, size, arrival);
            }
            if self.is_traced {
                let text = Dissection::of(&bytes).map(|it| it.to_string().replace('\n', " "));
                let (len, text) = (bytes.len(), text.unwrap_or_default());
                let link = self.network.describe(now, link);
                eprintln!("{now:.3} n{from}>n{to} {len} {arrival:.3?} [{link}] {text}");
            }
        }
        let Some(arrival) = arrival.map(nanos) else {
            return;
        };
        let hop = hop + 1;
        if hop < self.network.path(from, to).count() {
            self.schedule(
                arrival,
                Input::Hop {
                    hop,
                    from,
                    to,
                    bytes,
                },
            );
        } else {
            self.schedule(
                self.runs_at(arrival, to),
                Input::Datagram { from, to, bytes },
            );
        }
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
            if !self.is_lost(now, from, to) {
                self.forward(now, 0, from, to, bytes);
            }
        }
        let process = &mut self.processes[from];
        if let Some((_, cut)) = self.it.lasting_cut() {
            process.cut_off.review(instant, now - cut, &process.node);
        }
        if let Some(start) = process.syncing.take_if(|_| process.node.is_map_synced()) {
            self.sync_times[start] = now - self.it.starts[start].at;
            if self.is_traced {
                eprintln!("{now:.3} n{from} is synced");
            }
        }
        while let Some(event) = self.processes[from].node.poll_event() {
            self.on_event(now, from, &event);
        }
        self.review_backlog(now, from);
        self.review_arrivals(now, from);
        let due = self.processes[from].node.poll_timeout();
        let due = due.map_or(u64::MAX, |due| self.runs_at(due.as_nanos().max(at), from));
        // A turn handles its datagrams before its timers.
        self.processes[from].wakes_at = due.saturating_add(self.turn_period(from).is_some().into());
    }

    fn review_backlog(&mut self, now: f64, node: usize) {
        if !self.spread.as_ref().is_some_and(|it| it.awaits(now, node)) {
            return;
        }
        let age = self.age(now, node);
        if let Some(spread) = &mut self.spread {
            let has_backlog = spread.handle_age(now, node, age);
            if has_backlog && self.is_traced {
                eprintln!("{now:.3} n{node} has the backlog");
            }
        }
    }

    fn review_arrivals(&mut self, now: f64, node: usize) {
        if self.arrivals.is_some() {
            self.skip_shown_writes(node);
        }
        if let Some(arrivals) = &mut self.arrivals {
            arrivals.handle_progress(now, node, &self.processes[node].first_missing_writes);
        }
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
            || [observer, subject]
                .iter()
                .any(|node| !self.processes[*node].is_running)
            || self.it.lasting_cut().is_some_and(|(rack, cut)| {
                now >= cut && rack.contains(&observer) != rack.contains(&subject)
            })
            || self.it.backlog.as_ref().is_some_and(|it| {
                it.cause == Cause::Outage
                    && now < it.from + OUTAGE_AFTERMATH
                    && (observer < it.holders) != (subject < it.holders)
            })
            || !outage.is_empty() && (outage.start..outage.end + OUTAGE_AFTERMATH).contains(&now);
        if is_down && !is_excused {
            self.verdicts.false_verdicts += 1;
            match [observer, subject].map(|node| self.it.is_degraded(node)) {
                [false, false] => self.verdicts.among_healthy += 1,
                [true, false] => self.verdicts.by_degraded += 1,
                [_, true] => {}
            }
        }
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

    /// Lets a node announce its departure. It then hears nothing until it starts again.
    fn leave(&mut self, now: u64, node: usize) -> Result<()> {
        let process = &mut self.processes[node];
        if let Some(start) = process.syncing.take() {
            self.sync_times[start] = seconds(now) - self.it.starts[start].at;
        }
        process.is_running = false;
        process
            .node
            .handle_command(Instant::from_nanos(now), Command::Leave)?;
        self.drain(now, node);
        Ok(())
    }

    fn start(&mut self, now: u64, start: usize) -> Result<()> {
        let node = self.it.starts[start].node;
        if self.is_traced {
            eprintln!("{:.3} n{node} starts", seconds(now));
        }
        let process = &mut self.processes[node];
        process.node = create(self.it, node, &process.name, now, &mut self.rng)?;
        process.is_running = true;
        process.syncing = Some(start);
        process.first_missing_writes.fill(0);
        self.drain(now, node);
        Ok(())
    }

    fn schedule_write(&mut self, stream: usize, write: usize) {
        if let Some(at) = self.workload.time_of(stream, write) {
            self.schedule(nanos(at), Input::Write { stream, write });
        }
    }

    fn write(&mut self, now: u64, stream: usize, write: usize) -> Result<()> {
        let command = self.workload.command(stream, write, &mut self.rng)?;
        let writer = write % self.it.writers;
        self.processes[writer]
            .node
            .handle_command(Instant::from_nanos(now), command)?;
        self.drain(now, writer);
        Ok(())
    }

    fn is_healthy(&self, node: usize) -> bool {
        self.failure(f64::INFINITY, node).is_none() && !self.it.is_degraded(node)
    }

    /// Updates a node's `first_missing_writes`.
    fn skip_shown_writes(&mut self, node: usize) {
        for stream in 0..self.workload.streams() {
            let mut missing = self.processes[node].first_missing_writes[stream];
            let read = |write: usize| {
                let writer = self.processes[write % self.it.writers].node.id();
                self.workload
                    .read(&self.processes[node].node, writer, stream, write)
            };
            while read(missing) >= Some(missing) {
                missing += 1;
            }
            self.processes[node].first_missing_writes[stream] = missing;
        }
    }

    /// The age of the oldest write that a node shows neither itself nor replaced.
    fn age(&mut self, now: f64, node: usize) -> f64 {
        self.skip_shown_writes(node);
        let mut age = 0.0;
        for (stream, &missing) in self.processes[node].first_missing_writes.iter().enumerate() {
            age = f64::max(
                age,
                now - self.workload.time_of(stream, missing).unwrap_or(now),
            );
        }
        age
    }

    /// The age of each node that is judged.
    fn measure(&mut self, now: f64) -> Vec<(usize, f64)> {
        let mut ages = Vec::new();
        for node in 0..self.it.nodes {
            let process = &self.processes[node];
            if process.is_running && process.syncing.is_none() && self.failure(now, node).is_none()
            {
                ages.push((node, self.age(now, node)));
            }
        }
        if self.is_traced {
            let ages: Vec<_> = ages
                .iter()
                .map(|(node, age)| format!("n{node}={age:.1}"))
                .collect();
            eprintln!("{now:.3} staleness {}", ages.join(" "));
        }
        ages
    }

    fn sample(&mut self, now: f64) {
        let (mut max_age, mut max_share) = (0.0, 0.0);
        for (node, age) in self.measure(now) {
            self.processes[node].ages.push(age);
            max_age = age.max(max_age);
            max_share = (age / self.it.bound_of(node)).max(max_share);
        }
        self.ages.push(max_age);
        self.shares_of_bound.push(max_share);
        self.schedule(nanos(now + SAMPLE_PERIOD), Input::Sample);
    }

    fn outcome(mut self) -> Outcome {
        let (it, end) = (self.it, self.it.judged.end);
        let healthy = (0..it.nodes).filter(|node| self.is_healthy(*node));
        let detected = healthy.map(|node| self.processes[node].detected_at.unwrap_or(end));
        let detection = it.failure.map(|(.., at)| detected.fold(at, f64::max) - at);
        let syncs = || self.sync_times.iter().copied();
        let sync_shares = syncs()
            .zip(&it.starts)
            .map(|(time, start)| time / start.bound);
        let written = self.workload.bytes();
        let cut_off = &self.processes[it.lasting_cut().map_or(0..0, |(rack, _)| rack)];
        let advice = cut_off
            .iter()
            .map(|it| it.cut_off.advised_after)
            .reduce(f64::max);
        let isolation = (cut_off.len() == 1).then(|| cut_off[0].cut_off.isolated_after);
        let latencies = self
            .arrivals
            .map(|arrivals| arrivals.latencies(it, &self.workload));
        let latencies = latencies.unwrap_or_default();
        let mut outcome = Outcome {
            staleness: p95(&mut self.ages).map(|age| syncs().fold(age, f64::max)),
            share_of_bound: p95(&mut self.shares_of_bound).map(|it| sync_shares.fold(it, f64::max)),
            staleness_by_node: self
                .processes
                .iter_mut()
                .map(|it| p95(&mut it.ages))
                .collect(),
            sync_times: self.sync_times,
            copies: (written > 0.0).then(|| self.network.crossed() / written),
            spread_time: None,
            spread: None,
            during_ms: latencies.during,
            after_ms: latencies.after,
            detection,
            isolation,
            advice,
            verdicts: self.verdicts,
        };
        if let Some(spread) = self.spread {
            let figures = spread.figures(it);
            // Without a sustained load, the staleness would only repeat the spread time.
            outcome.staleness = if it.load > 0.0 {
                p95(&mut self.ages)
            } else {
                None
            };
            outcome.share_of_bound = Some(figures.share_of_bound);
            outcome.copies = Some(figures.copies);
            outcome.spread_time = Some(figures.time);
            outcome.spread = Some(figures);
        }
        outcome
    }
}

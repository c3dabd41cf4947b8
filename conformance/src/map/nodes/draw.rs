//! Draws a script from a seed. Every script can have every kind of step.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::script::{Exit, HostSetup, Script, Step, Store};

const SECOND: u64 = 1000;
const HOUR: u64 = 3600 * SECOND;
const DAY: u64 = 24 * HOUR;

/// Two keys that are mostly counters, and one that mostly holds texts.
const KEYS: [&str; 3] = ["hits", "quota", "lease"];

/// The intervals in which a script may spend its long waits.
const WAIT_BUDGET: u64 = 500;

/// A short sequence of steps.
type Episode = fn(&mut Draw);

/// Each episode with its weight, which every script scales at random.
const EPISODES: [(u32, Episode); 14] = [
    (12, Draw::count),
    (4, Draw::raced_removal),
    (2, Draw::removal),
    (4, Draw::lease),
    (3, Draw::await_expiry),
    (6, Draw::short_wait),
    (3, Draw::long_wait),
    (3, Draw::restart),
    (2, Draw::deployments),
    (1, Draw::downtime),
    (3, Draw::partition),
    (2, Draw::recover),
    (1, Draw::flood),
    (3, Draw::restore),
];

struct Draw {
    rng: ChaCha8Rng,
    script: Script,
    /// The usual TTL of each key.
    ttls: [Option<u64>; KEYS.len()],
    has_standby: bool,
    wait_budget: u64,
}

impl Script {
    pub(in crate::map) fn draw(seed: u64) -> Self {
        let mut draw = Draw::new(seed);
        let weights = EPISODES.map(|(weight, _)| weight * draw.one_of(&[0, 1, 1, 1, 3]));
        let mut episodes: Vec<Episode> = vec![Draw::count];
        for (weight, (_, episode)) in weights.into_iter().zip(EPISODES) {
            episodes.extend((0..weight).map(|_| episode));
        }
        for _ in 0..draw.rng.random_range(10..50) {
            let episode = draw.one_of(&episodes);
            episode(&mut draw);
        }
        draw.script
    }
}

impl Draw {
    fn new(seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        // The workload is drawn from stream 1.
        rng.set_stream(2);
        let mut draw = Self {
            rng,
            script: Script {
                interval: 0,
                gc_grace: 0,
                hosts: Vec::new(),
                spare: 0,
                steps: Vec::new(),
            },
            ttls: [None; KEYS.len()],
            has_standby: false,
            wait_budget: WAIT_BUDGET,
        };
        // Long intervals make hours cheap, and a short grace period brings its end within reach.
        draw.script.interval = draw.one_of(&[1, 1, 5, 10, 30]) * SECOND;
        draw.script.gc_grace = draw.one_of(&[12 * HOUR, 10 * DAY]);
        let spread = draw.one_of(&[0, 0, 400, 12_000, 27_000]);
        let usual = draw.store();
        let hosts = draw.one_of(&[2, 3, 3, 3, 4, 4, 5]);
        for _ in 0..hosts {
            let ahead = draw.rng.random_range(-spread..=spread);
            let other = draw.store();
            let store = draw.one_of(&[usual, usual, other]);
            draw.script.hosts.push(HostSetup { ahead, store });
        }
        if draw.rng.random_bool(0.4) {
            draw.script.spare = draw.rng.random_range(1..=hosts / 2);
        }
        draw.ttls = KEYS.map(|_| draw.any_ttl());
        draw
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.random_range(0..choices.len())]
    }

    fn store(&mut self) -> Store {
        self.one_of(&[Store::None, Store::Synced, Store::Synced, Store::Unsynced])
    }

    fn any_ttl(&mut self) -> Option<u64> {
        let interval = self.script.interval;
        let short = self.one_of(&[interval / 3, 4 * interval, 12 * interval, 50 * interval]);
        let long = self.one_of(&[200 * interval, 2 * HOUR, 31 * DAY]);
        self.one_of(&[None, Some(short), Some(long)])
    }

    fn ttl(&mut self, key: usize) -> Option<u64> {
        if self.rng.random_bool(0.85) {
            self.ttls[key]
        } else {
            self.any_ttl()
        }
    }

    /// The number of hosts that have been started.
    const fn hosts(&self) -> usize {
        let unused = if self.has_standby {
            0
        } else {
            self.script.spare
        };
        self.script.hosts.len() - unused
    }

    fn host(&mut self) -> usize {
        self.rng.random_range(0..self.hosts())
    }

    fn counter(&mut self) -> usize {
        self.one_of(&[0, 0, 0, 0, 0, 0, 1, 1, 1, 1, 1, 2])
    }

    fn push(&mut self, step: Step) {
        self.script.steps.push(step);
    }

    fn maybe(&mut self, probability: f64, step: Step) {
        if self.rng.random_bool(probability) {
            self.push(step);
        }
    }

    fn add(&mut self, at: usize, key: usize) {
        let ttl = self.ttl(key);
        self.push(Step::Add(at, KEYS[key].to_owned(), ttl));
    }

    fn remove(&mut self, at: usize, key: usize) {
        let (name, ttl) = (KEYS[key].to_owned(), self.ttl(key));
        let step = match self.rng.random_range(0..10) {
            0 => Step::PutText(at, name, ttl),
            1 | 2 => Step::PutNumber(at, name, ttl),
            _ => Step::Delete(at, name),
        };
        self.push(step);
    }

    /// Waits for about as long as a write takes to arrive, or not at all.
    fn moment(&mut self) {
        let longest = self.one_of(&[5, 30, 300]);
        let time = self.rng.random_range(1..=longest);
        self.maybe(0.6, Step::Pass(time));
    }

    fn count(&mut self) {
        let key = self.counter();
        for _ in 0..self.rng.random_range(1..4) {
            let at = self.host();
            self.add(at, key);
            self.moment();
        }
    }

    fn removal(&mut self) {
        let (at, key) = (self.host(), self.counter());
        self.remove(at, key);
    }

    fn raced_removal(&mut self) {
        let (writer, key) = (self.host(), self.counter());
        self.add(writer, key);
        self.short_wait();
        for _ in 0..self.one_of(&[1, 1, 2]) {
            let at = self.host();
            self.remove(at, key);
        }
        for _ in 0..self.rng.random_range(1..4) {
            let other = self.host();
            let at = self.one_of(&[writer, writer, other]);
            self.add(at, key);
            self.moment();
        }
    }

    fn lease(&mut self) {
        for _ in 0..self.one_of(&[1, 1, 2]) {
            let (at, ttl) = (self.host(), self.ttl(2));
            let name = KEYS[2].to_owned();
            if self.rng.random_bool(0.85) {
                self.push(Step::PutText(at, name, ttl));
            } else {
                self.push(Step::Delete(at, name));
            }
            self.moment();
        }
    }

    fn await_expiry(&mut self) {
        let (at, name) = (self.host(), self.one_of(&KEYS));
        self.push(Step::AwaitExpiry(at, name.to_owned()));
    }

    fn short_wait(&mut self) {
        let time = self.rng.random_range(1..3 * self.script.interval);
        self.push(Step::Pass(time));
    }

    fn long_wait(&mut self) {
        let intervals = self.one_of(&[15, 70, 130, 320]).min(self.wait_budget);
        self.wait_budget -= intervals;
        self.push(Step::Pass(intervals * self.script.interval));
    }

    fn stop(&mut self, at: usize) {
        let exit = self.one_of(&[Exit::Leave, Exit::Crash]);
        self.push(Step::Stop(at, exit));
    }

    fn restart(&mut self) {
        let at = self.host();
        self.stop(at);
        if self.rng.random_bool(0.25) {
            return;
        }
        self.push(Step::Start(at));
        // The node is not synced yet.
        if self.rng.random_bool(0.3) {
            let key = self.counter();
            self.moment();
            self.remove(at, key);
        }
    }

    /// Runs enough short-lived processes for a fold.
    fn deployments(&mut self) {
        let (job, key) = (self.host(), self.counter());
        let is_rolling = self.rng.random_bool(0.5);
        for turn in 0..self.one_of(&[3, 9, 12, 26]) {
            let at = if is_rolling { turn % self.hosts() } else { job };
            self.stop(at);
            self.push(Step::Start(at));
            self.maybe(0.8, Step::AwaitSync(at));
            self.add(at, key);
            self.moment();
        }
        if self.rng.random_bool(0.5) {
            let intervals = self.rng.random_range(30..100);
            self.push(Step::Pass(intervals * self.script.interval));
        }
    }

    /// Stops all hosts, which lets hours pass at no cost.
    fn downtime(&mut self) {
        self.maybe(0.7, Step::Settle);
        (0..self.hosts()).for_each(|at| self.stop(at));
        let longest = self.one_of(&[2 * HOUR, self.script.gc_grace / 5]);
        let time = self.rng.random_range(longest / 3..longest);
        self.push(Step::Pass(time));
        (0..self.hosts()).for_each(|at| self.push(Step::Start(at)));
        self.maybe(0.7, Step::Settle);
    }

    fn partition(&mut self) {
        let mut hosts = vec![self.host()];
        if self.rng.random_bool(0.3) {
            hosts.push(self.host());
        }
        self.push(Step::Cut(hosts));
    }

    fn recover(&mut self) {
        self.push(Step::Heal);
        self.maybe(0.6, Step::Settle);
    }

    fn flood(&mut self) {
        for _ in 0..self.rng.random_range(1..4) {
            let at = self.host();
            self.push(Step::Flood(at));
        }
    }

    fn restore(&mut self) {
        let first = self.script.hosts.len() - self.script.spare;
        let source = self.rng.random_range(0..first);
        self.maybe(0.7, Step::Export(source));
        if self.rng.random_bool(0.3) {
            return;
        }
        let mut target = self.host();
        if self.script.spare > 0 {
            target = self.rng.random_range(first..self.script.hosts.len());
            self.push(Step::StartStandby);
            self.has_standby = true;
        }
        for _ in 0..self.one_of(&[0, 0, 0, 2, 25]) {
            self.push(Step::Import(target));
            self.add(source, 1);
            self.push(Step::Export(source));
        }
        self.maybe(0.3, Step::LoseCluster);
        self.push(Step::Import(target));
        self.maybe(0.15, Step::Reunite);
    }
}

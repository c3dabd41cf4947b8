//! Schedules driven by fuzzer input instead of a random number generator.
//!
//! Replicas cache recent write batches here. Besides the actions of a random schedule, a script can
//! forge frontiers, range requests, and write batches that can never be applied.

use gossip_core::Key;
use gossip_core::replica::{Wanted, write_wanted};

use super::replica::{Datagram, origin};
use super::{Feature, Flaw, Flight, Missing, Replicas, Schedule};
use crate::bytes::Bytes;
use crate::forge::{Body, Known};
use crate::report::{self, Kind};
use crate::sim::Time;

/// The maximum number of steps read from one input.
const MAX_STEPS: usize = 200;
/// The maximum number of datagrams in flight.
const MAX_IN_FLIGHT: usize = 256;
/// The upper bits of the seed, whose lowest byte is the first of the input.
const SEED_BASE: u64 = 1 << 40;
/// The bit of the first byte that lets deltas end at checkpoints.
const CHECKPOINTS_BIT: u64 = 0x80;
/// The generation of an origin that does not exist.
const UNKNOWN_GENERATION: u64 = 3 << 16;

/// Runs the schedule that the bytes encode. The first byte selects the replicas.
#[must_use]
pub(crate) fn play_script(bytes: &[u8]) -> Option<Flaw> {
    play(bytes, Replicas::step_of)
}

/// Like [`play_script`], with a further byte before each step that may select one of member state.
pub(crate) fn play_state_script(bytes: &[u8]) -> Option<Flaw> {
    play(bytes, |world, bytes| {
        match bytes.below(32) {
            kind @ 0..10 => {
                let (at, choice) = (bytes.below(world.replicas.len()), bytes.below(256));
                let keys = world.draw_keys(1 + choice % 3);
                world.record(
                    Some(at),
                    format_args!("member state step {kind} on {keys:?}"),
                );
                world.state_step(at, kind, keys, choice);
            }
            _ => world.step_of(bytes),
        }
        world.keep_states_published();
    })
}

fn start(seed: u64) -> Replicas {
    let schedule = Schedule {
        seed,
        features: [Feature::Repair].into(),
        max_context: match seed % 3 {
            0 => Some(0),
            1 => Some(2),
            _ => None,
        },
        ..Schedule::default()
    };
    Replicas::new(&schedule, Missing::Nothing)
}

fn play(bytes: &[u8], step: fn(&mut Replicas, &mut Bytes<'_>)) -> Option<Flaw> {
    let mut bytes = Bytes(bytes);
    let seed = SEED_BASE | u64::from(bytes.byte());
    let mut world = start(seed);
    if seed & CHECKPOINTS_BIT != 0 {
        let coverage = world.checkpoints.insert(std::rc::Rc::default());
        for (replica, seed) in world.replicas.iter_mut().zip(seed..) {
            replica.enable_checkpoints(seed, coverage);
        }
    }
    for _ in 0..MAX_STEPS {
        if bytes.is_empty() {
            break;
        }
        report::begin_step(bytes.0);
        step(&mut world, &mut bytes);
        let excess = world.flying.len().saturating_sub(MAX_IN_FLIGHT);
        world.flying.drain(..excess);
    }
    world.finish()
}

/// What each kind of step does, for the timeline.
const STEPS: [&str; 17] = [
    "writes",
    "writes",
    "deletes",
    "collects tombstones",
    "time passes",
    "pushes",
    "the oldest datagrams arrive",
    "the oldest datagrams arrive",
    "a datagram arrives out of order",
    "a datagram is lost",
    "a datagram is duplicated",
    "learns a peer's frontiers",
    "requests missing writes",
    "begins a round",
    "gets forged input",
    "pulls",
    "partition, restart, dropped delta or pruning",
];

impl Replicas {
    /// Adds a step to the timeline, where a tick is shown as a second.
    fn record(&self, replica: Option<usize>, text: impl core::fmt::Display) {
        report::record(Time::from_secs(self.time), replica, Kind::Fault, text);
    }

    fn step_of(&mut self, bytes: &mut Bytes<'_>) {
        let act = bytes.below(STEPS.len());
        let at = bytes.below(self.replicas.len());
        self.record((!matches!(act, 4 | 6..=10)).then_some(at), STEPS[act]);
        match act {
            0 | 1 => {
                self.values += 1;
                self.write_of(at, Some(self.values), bytes);
            }
            2 => self.write_of(at, None, bytes),
            3 => {
                self.replicas[at].collect(self.time, self.grace, &mut self.truth);
            }
            4 => self.time += u64::from(bytes.byte() % 32),
            5 => {
                let (datagrams, reached) = (self.replicas[at].push(self.max_bytes), bytes.byte());
                let others = (0..self.replicas.len()).filter(|to| reached >> to & 1 == 1);
                for to in others.filter(|to| *to != at).collect::<Vec<_>>() {
                    self.fly(at, to, datagrams.clone());
                }
            }
            6 | 7 => {
                for _ in 0..bytes.below(8).saturating_add(1) {
                    self.arrive_at(0);
                }
            }
            8 => self.arrive_at(bytes.below(self.flying.len().max(1))),
            9 if !self.flying.is_empty() => {
                let lost = bytes.below(self.flying.len());
                self.flying.remove(lost);
            }
            10 if !self.flying.is_empty() => {
                let twice = bytes.below(self.flying.len());
                self.flying.push(self.flying[twice].clone());
            }
            11 => self.advertise(bytes.below(self.replicas.len()), at),
            12 => {
                let wanted = self.replicas[at].want(self.max_bytes);
                self.fly(at, bytes.below(self.replicas.len()), wanted);
            }
            13 => self.replicas[at].begin_round(&mut self.truth),
            14 => self.lie(at, bytes),
            15 => {
                let pull = self.pull_of(at, bytes);
                self.fly(at, pull.0, pull.1);
            }
            _ => self.inject_fault(at, bytes),
        }
    }

    fn write_of(&mut self, at: usize, value: Option<u64>, bytes: &mut Bytes<'_>) {
        if let Ok(key) = Key::new(bytes.pick::<&str>(&["a", "b"])) {
            self.replicas[at].write(self.time, &key, value, &mut self.truth);
        }
    }

    fn pull_of(&self, at: usize, bytes: &mut Bytes<'_>) -> (usize, Vec<Datagram>) {
        let other = bytes.below(self.replicas.len());
        let it = self.replicas[other].id();
        let whole = bytes.below(4) > 0;
        (other, self.replicas[at].pull(it, whole, self.max_bytes))
    }

    /// Injects a fault: a partition, a restart, a discarded delta or a pruning.
    fn inject_fault(&mut self, at: usize, bytes: &mut Bytes<'_>) {
        match bytes.below(4) {
            0 => {
                let side = bytes.byte();
                for (at, group) in self.groups.iter_mut().enumerate() {
                    *group = u32::from(side >> at & 1);
                }
            }
            1 => {
                self.heard.join(self.replicas[at].heard);
                self.replicas[at] = self.new_replica(at);
            }
            2 => self.replicas[at].drop_staged(),
            _ if self.forgets.is_some() => self.forget(at),
            _ => {}
        }
    }

    /// Gives a replica a forged frontier, range request or write batch.
    fn lie(&mut self, at: usize, bytes: &mut Bytes<'_>) {
        let kind = bytes.below(3);
        let whose = match bytes.below(self.replicas.len() + 2) {
            number if number < self.replicas.len() => self.replicas[number].id(),
            number => origin(crate::num::count(number), UNKNOWN_GENERATION),
        };
        let known = self.replicas[at].map.frontier(whose);
        let after = version(known, bytes);
        let upto = version(after, bytes).max(after.saturating_add(1));
        match kind {
            0 => self.replicas[at].on_advertised([(whose, upto)].into_iter()),
            1 => {
                let wanted = Wanted {
                    origin: whose,
                    after: after.min(upto.saturating_sub(1)),
                    upto,
                };
                let mut buffer = vec![0; self.max_bytes];
                let length = write_wanted(&[wanted], &mut buffer);
                buffer.truncate(length);
                self.fly(
                    bytes.below(self.replicas.len()),
                    at,
                    vec![Datagram::Want(buffer)],
                );
            }
            _ => {
                let run = forged_run(at, bytes);
                self.fly(bytes.below(self.replicas.len()), at, vec![run]);
            }
        }
    }

    /// Puts datagrams in flight.
    pub(super) fn fly(&mut self, from: usize, to: usize, datagrams: Vec<Datagram>) {
        let sender = self.replicas[from].id();
        let flights = datagrams.into_iter().filter(|_| from != to);
        self.flying.extend(flights.map(|datagram| Flight {
            from,
            sender,
            to,
            datagram,
        }));
    }

    fn arrive_at(&mut self, index: usize) {
        if index < self.flying.len() {
            let flight = self.flying.remove(index);
            if !self.is_cut(&flight) {
                self.arrive(flight);
            }
        }
    }
}

/// A version just above `known`, near `u64::MAX`, or a power of two.
fn version(known: u64, bytes: &mut Bytes<'_>) -> u64 {
    let far = u64::from(bytes.byte());
    match far {
        0..128 => known.saturating_add(far & 7),
        128..192 => u64::MAX - (far & 3),
        _ => 1 << (far & 63),
    }
}

/// A well-formed write batch that can never be applied, because it depends on a write of an origin
/// that does not exist.
fn forged_run(at: usize, bytes: &mut Bytes<'_>) -> Datagram {
    let unknown = |number: usize| Known {
        origin: crate::num::count(number + 100),
        generation: UNKNOWN_GENERATION,
        frontier: 1,
    };
    let follows = bytes.below(2) == 0;
    let after = if follows {
        version(1, bytes).clamp(1, u64::MAX - 1)
    } else {
        0
    };
    let whose = Known {
        frontier: after + 1,
        ..unknown(at)
    };
    let context = Known {
        frontier: version(1, bytes),
        ..unknown(at + 50)
    };
    let key = *bytes.pick(&[b"a", b"b"]);
    let value = vec![b'f'; usize::from(bytes.byte())];
    let write = Body::default().write_after(whose, key, Some(&value), &[context]);
    Datagram::Run {
        origin: origin(whose.origin, whose.generation),
        after,
        upto: whose.frontier,
        writes: Body::default().bytes(&write.0).0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn world(replicas: usize) -> Replicas {
        let seeds = (0..).map(|seed| start(SEED_BASE | seed));
        let mut fitting = seeds.filter(|world| world.replicas.len() == replicas);
        fitting.next().expect("some seed has this many replicas")
    }

    fn play(world: &mut Replicas, steps: &[u8]) {
        let mut bytes = Bytes(steps);
        while !bytes.is_empty() {
            world.step_of(&mut bytes);
        }
    }

    #[test]
    fn a_replica_repairs_the_gap_that_an_early_batch_reveals() {
        let mut world = world(2);
        // The first write is pushed to no replica. The second reaches replica 1, which cannot apply
        // it yet.
        play(&mut world, &[0, 0, 0, 5, 0, 0, 0, 0, 1, 5, 0, 2, 6, 0, 0]);
        let writer = world.replicas[0].id();
        assert_eq!(world.replicas[1].map.frontier(writer), 0);
        // Replica 1 requests the missing write and receives it.
        play(&mut world, &[12, 1, 0, 6, 0, 7]);
        assert_eq!(world.replicas[1].map.frontier(writer), 2);
    }

    #[test]
    fn a_replica_requests_the_writes_below_an_advertised_frontier() {
        let mut world = world(2);
        play(&mut world, &[0, 0, 0, 5, 0, 0, 11, 1, 0, 12, 1, 0, 6, 0, 7]);
        let writer = world.replicas[0].id();
        assert_eq!(world.replicas[1].map.frontier(writer), 1);
    }

    #[test]
    fn forged_input_is_processed_but_never_applied() {
        let mut world = world(2);
        // Forge frontiers, ranges and batches near `u64::MAX`, for real and unknown origins.
        let lies: [&[u8]; 3] = [&[], &[0], &[0, 128, 129, 0, 3, 0]];
        for (kind, rest) in (0..).zip(lies) {
            for whose in 0..4 {
                let lie = [14, 1, kind, whose, 128, 129];
                play(&mut world, &[&lie, rest, &[6, 0, 7]].concat());
            }
        }
        assert!(
            !world.replicas[1].want(400).is_empty(),
            "it requests the forged versions"
        );
        assert_eq!(world.replicas[1].map.writes(), 0);
        assert_eq!(world.finish(), None);
    }
}

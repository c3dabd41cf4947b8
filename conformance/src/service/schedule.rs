//! The encoding of a fault schedule in bytes. Users keep corpora, so it must not change.

use core::time::Duration;

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::options::Options;
use crate::bytes::Bytes;
use crate::report::begin_step;
use crate::sim::network::{Delay, Effect, Scope};
use crate::sim::{chance, pick};
use crate::testkit::hosts;

/// The bytes that choose the size of the cluster and its seed.
const HEADER_BYTES: usize = 3;

/// The most bytes that one step takes.
const MAX_STEP_BYTES: usize = 4;

/// The steps that one input may take. The rest of it is ignored.
const MAX_STEPS: usize = 64;

/// The times that a step lets pass: from part of a round trip to more than failure detection takes.
const PAUSES_MS: [u64; 8] = [1, 5, 20, 100, 500, 2_000, 6_000, 15_000];

/// The offsets of a wall clock. They stay within the default tolerance between nodes.
const CLOCK_OFFSETS_MS: [i64; 5] = [0, 50, -50, 10_000, -10_000];

pub(super) struct Schedule {
    pub(super) nodes: usize,
    pub(super) seed: u64,
    pub(super) steps: Vec<Step>,
}

pub(super) enum Step {
    Client(usize, u8),
    Pass(Duration),
    Disturb(Scope, Effect),
    Heal,
    Restart(usize),
    Crash(usize),
    /// A crash, unless [`Options::kills`] is set.
    Kill(usize),
    Pause(usize),
    Resume(usize),
    Leave(usize),
    SetClock(usize, i64),
}

impl Schedule {
    pub(super) fn read(input: &[u8], options: &Options) -> Self {
        let max_nodes = options.configs.len();
        let input = &mut Bytes(input);
        let chosen = 2 + input.below(max_nodes.saturating_sub(1));
        let nodes = (chosen..max_nodes)
            .find(|it| options.can_form(*it))
            .unwrap_or(max_nodes);
        let seed = u16::from_le_bytes([input.byte(), input.byte()]).into();
        let mut steps = Vec::new();
        while !input.is_empty() && nodes > 0 && steps.len() < MAX_STEPS {
            begin_step(input.0);
            steps.push(Step::read(input, nodes));
        }
        Self { nodes, seed, steps }
    }
}

impl Step {
    /// The number of bytes that it reads does not depend on `nodes`.
    fn read(input: &mut Bytes<'_>, nodes: usize) -> Self {
        match input.below(8) {
            0..=2 => Self::Client(input.below(nodes), input.byte()),
            3..=5 => Self::Pass(Duration::from_millis(*input.pick(&PAUSES_MS))),
            6 => Self::read_network_fault(input, nodes),
            _ => match (input.below(nodes), input.below(12)) {
                (node, 0 | 6) => Self::Restart(node),
                (node, 1) => Self::Crash(node),
                (node, 7) => Self::Kill(node),
                (node, 2 | 8) => Self::Pause(node),
                (node, 3 | 9) => Self::Resume(node),
                (node, 4 | 10) => Self::Leave(node),
                (node, _) => Self::SetClock(node, *input.pick(&CLOCK_OFFSETS_MS)),
            },
        }
    }

    fn read_network_fault(input: &mut Bytes<'_>, nodes: usize) -> Self {
        let (kind, mask) = (input.below(8), input.byte());
        let side = hosts((0..nodes).filter(|node| mask >> (node % 8) & 1 == 1));
        let by = Delay::uniform(Duration::ZERO, Duration::from_millis(300));
        match kind {
            0 | 1 => Self::Disturb(Scope::Across(side), Effect::Cut),
            2 => Self::Disturb(Scope::From(side), Effect::Cut),
            3 => Self::Disturb(Scope::Around(side), Effect::Loss(0.3)),
            4 => Self::Disturb(Scope::Around(side), Effect::Duplicate(0.3)),
            5 => Self::Disturb(Scope::Around(side), Effect::Reorder { share: 0.3, by }),
            _ => Self::Heal,
        }
    }
}

/// Splits off the bytes of the first step.
fn take_step(input: &mut Bytes<'_>) -> Vec<u8> {
    let mut step = input.0.to_vec();
    Step::read(input, 1);
    step.truncate(step.len() - input.0.len());
    step
}

fn random_step(rng: &mut ChaCha8Rng) -> Vec<u8> {
    let mut bytes = [0; MAX_STEP_BYTES];
    rng.fill_bytes(&mut bytes);
    take_step(&mut Bytes(&bytes))
}

/// Draws an input. Lengths vary, because a later step often repairs what an earlier one broke.
pub(super) fn random_input(seed: u64) -> Vec<u8> {
    let rng = &mut ChaCha8Rng::seed_from_u64(seed);
    let mut input = vec![0; HEADER_BYTES];
    rng.fill_bytes(&mut input);
    input.extend((0..=pick(rng, MAX_STEPS)).flat_map(|_| random_step(rng)));
    input
}

/// A mutator for libFuzzer's `fuzz_mutator!` that knows the steps of [`fuzz`](super::fuzz). It
/// changes the first `size` bytes of `data`, and returns the new size, at most `max_size`.
///
/// Half of its results insert, replace or delete whole steps. The others are new random schedules,
/// because most coverage comes from the library and says little about the service.
pub fn mutate(data: &mut [u8], size: usize, max_size: usize, seed: u32) -> usize {
    let rng = &mut ChaCha8Rng::seed_from_u64(seed.into());
    let parts = data
        .get(..size)
        .and_then(|it| it.split_at_checked(HEADER_BYTES));
    let input = match parts.filter(|_| chance(rng, 0.5)) {
        None => random_input(rng.next_u64()),
        Some((header, rest)) => {
            let (rest, mut steps) = (&mut Bytes(rest), Vec::new());
            while !rest.is_empty() && steps.len() < MAX_STEPS {
                steps.push(take_step(rest));
            }
            for _ in 0..=pick(rng, 4) {
                let start = pick(rng, steps.len() + 1);
                let end = steps.len().min(start + pick(rng, 3));
                steps.splice(start..end, (0..pick(rng, 3)).map(|_| random_step(rng)));
            }
            [header, &steps.concat()].concat()
        }
    };
    let size = input.len().min(max_size).min(data.len());
    (data.iter_mut().zip(input).take(size)).for_each(|(place, byte)| *place = byte);
    size
}

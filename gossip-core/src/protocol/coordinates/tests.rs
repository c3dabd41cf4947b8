use core::time::Duration;
use std::vec::Vec;

use proptest::prelude::*;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::*;
use crate::api::coordinate::MAX_COMPONENT_MICROS;
use crate::context::Outgoing;
use crate::protocol::testing::{Context, OWN, at, context, generation};

const MS: Duration = Duration::from_millis(1);

fn on_axis(axis: usize, micros: i32) -> Coordinate {
    let mut position = [0; 8];
    position[axis] = micros;
    Coordinate::from_micros(position, 10).unwrap()
}

fn assert_close(estimate: Duration, rtt: Duration) {
    assert!(estimate.abs_diff(rtt) < rtt / 10, "{estimate:?}, {rtt:?}");
}

/// A node and one peer at the origin.
struct Pair {
    cx: Context,
    coordinates: Coordinates,
    peer: Origin,
    rounds: u64,
}

impl Pair {
    fn new() -> Self {
        let mut cx = context(|config| config.coordinates = true);
        let id = cx.learn(2);
        let bytes = on_axis(0, 0).to_bytes();
        (cx.members.table).change_log(id, |log| log.write(0, COORDINATE, Some(&bytes)));
        let generation = generation();
        Self {
            cx,
            coordinates: Coordinates::default(),
            peer: Origin { id, generation },
            rounds: 0,
        }
    }

    /// Runs a round, and returns the token of its ping, if any.
    fn round(&mut self) -> Option<u32> {
        self.rounds += 1;
        let cx = &mut self.cx;
        cx.env.now = cx.env.now.max(at(1000 * self.rounds));
        (self.coordinates).on_round(&cx.env, &mut cx.members, &mut cx.effects);
        self.ping()
    }

    fn ping(&mut self) -> Option<u32> {
        match self.cx.effects.drain_messages().collect::<Vec<_>>()[..] {
            [] => None,
            [Outgoing::Ping { token, .. }] => Some(token),
            ref other => panic!("{other:?}"),
        }
    }

    fn respond(&mut self, token: u32, after: Duration) {
        let cx = &mut self.cx;
        cx.env.now += after;
        (self.coordinates).on_response(&cx.env, &mut cx.effects, self.peer, token);
    }

    fn run(&mut self, rounds: u64, mut rtt: impl FnMut(u64) -> Duration) {
        for _ in 0..rounds {
            let mut ping = self.round();
            while let Some(token) = ping {
                self.respond(token, rtt(self.rounds));
                ping = self.ping();
            }
        }
    }

    fn estimate(&self) -> Option<Duration> {
        let own = coordinate_of(self.cx.members.table.get(OWN)?)?;
        Some(own.distance_to(&on_axis(0, 0)))
    }

    fn version(&self) -> u64 {
        self.cx.members.known(OWN).1
    }
}

#[test]
fn isolated_delayed_responses_do_not_move_the_coordinate() {
    let mut pair = Pair::new();
    let (before, mut samples) = (pair.version(), 0);
    pair.run(1000, |_| {
        samples += 1;
        if samples % 4 == 1 { 900 * MS } else { 20 * MS }
    });
    assert_close(pair.estimate().unwrap(), 20 * MS);
    assert_eq!(pair.version(), before + 1);
}

#[test]
fn a_slow_first_response_of_every_round_is_not_a_sample() {
    let (mut pair, mut connected) = (Pair::new(), 0);
    pair.run(500, |round| {
        match core::mem::replace(&mut connected, round) == round {
            true => 20 * MS,
            false => 80 * MS,
        }
    });
    assert_close(pair.estimate().unwrap(), 20 * MS);
}

#[test]
fn the_coordinate_follows_a_route_change() {
    let mut pair = Pair::new();
    pair.run(30, |_| 20 * MS);
    assert_close(pair.estimate().unwrap(), 20 * MS);
    pair.run(90, |_| 60 * MS);
    assert_close(pair.estimate().unwrap(), 60 * MS);
}

#[test]
fn wrong_tokens_and_responses_after_a_pause_are_not_samples() {
    let mut pair = Pair::new();
    for _ in 0..60 {
        let token = pair.round().unwrap();
        pair.respond(token ^ 2, MS);
        pair.coordinates.on_pause();
        pair.respond(token, MS);
    }
    assert_eq!(pair.estimate(), None);
}

#[test]
#[ignore = "long"]
fn an_unstable_network_cannot_exceed_the_publication_budget() {
    let mut pair = Pair::new();
    for number in 3..51 {
        pair.cx.learn(number);
    }
    let (before, period) = (pair.version(), 50 * 32);
    pair.run(5 * period + 100, |round| match round / 100 % 2 {
        0 => 20 * MS,
        _ => 200 * MS,
    });
    assert_eq!(pair.version() - before, u64::from(PUBLICATION_BURST) + 5);
}

#[test]
fn a_few_false_peer_coordinates_do_not_move_the_local_one() {
    let truth = on_axis(0, 5000);
    let honest: Vec<_> = (0..10).map(|n| on_axis(n % 8, -9000)).collect();
    let mut springs = Springs::default();
    for peer in &honest {
        let spring = Spring::new(peer, truth.distance_to(peer), Duration::ZERO);
        springs.local.push(spring).unwrap();
    }
    for axis in 0..2 {
        let liar = Spring::new(&on_axis(axis, MAX_COMPONENT_MICROS), MS, Duration::ZERO);
        springs.local.push(liar).unwrap();
    }
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    assert_eq!(springs.improve(&truth, rng), None);
    let placed = springs.place(rng).unwrap();
    let placed = springs.improve(&placed, rng).unwrap_or(placed);
    for peer in &honest {
        assert!(placed.distance_to(peer) < 2 * truth.distance_to(peer));
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 48,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_rtt_samples_give_a_valid_coordinate(
        inputs in prop::collection::vec((0..8_usize, -1..=1_i32, 0..24_u32, 0..34_u32, any::<bool>()), 1..=24),
    ) {
        let mut springs = Springs::default();
        for (axis, sign, distance, rtt, is_local) in inputs {
            let peer = on_axis(axis, sign * (MAX_COMPONENT_MICROS >> distance));
            let rtt = Duration::from_nanos(5_000_000_000_u64 >> rtt);
            let group = if is_local { &mut springs.local } else { &mut springs.remote };
            group.push(Spring::new(&peer, rtt, Duration::ZERO)).unwrap();
        }
        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        let placed = springs.place(rng).unwrap();
        for coordinate in springs.improve(&on_axis(0, 0), rng).into_iter().chain([placed]) {
            // A NaN would round to a height of zero.
            prop_assert!(coordinate.height() >= Duration::from_micros(10));
            prop_assert_eq!(Coordinate::from_bytes(&coordinate.to_bytes()), Some(coordinate));
        }
    }
}

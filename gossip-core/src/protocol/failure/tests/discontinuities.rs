//! Tests of pauses of this process, and of members whose generation goes back.

use super::*;
use crate::model::member_log::attribute::Declared;
use crate::protocol::testing::log_of;

#[test]
fn a_pause_does_not_count_as_time_that_an_unreported_member_had_to_answer() {
    let (mut failure, mut context) = machine(|_| ());
    let Context {
        env,
        members,
        effects,
        ..
    } = &mut context;
    let log = log_of(generation(), 2, Declared::Up);
    members.table.apply(id(2), at(0), &log.delta_after(0));
    env.now = at(10_100);
    failure.on_pause(env, members, effects, Duration::from_secs(10));
    assert_eq!(members.table.get(id(2)).unwrap().since(), at(10_000));
}

#[test]
fn a_member_that_is_learned_again_under_an_earlier_generation_is_observed_in_that_one() {
    let (mut failure, mut context) = machine(|_| ());
    let member = context.learn(2);
    let Context {
        env,
        members,
        effects,
        ..
    } = &mut context;
    failure.refresh_neighbours(env, members, effects);
    let earlier = Generation::new(Stamp::from_bits(1));
    // A table without the member stands for one that has forgotten it.
    *members = machine(|_| ()).1.members;
    let log = log_of(earlier, 2, Declared::Up);
    members.table.apply(member, at(0), &log.delta_after(0));
    failure.refresh_neighbours(env, members, effects);
    let observed = failure.observations.iter().map(|it| it.generation);
    assert!(observed.eq([earlier]));
}

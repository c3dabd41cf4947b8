//! Interactions between votes and member removal.

use super::*;
use crate::protocol::failure::own_votes::EARLY_REMOVAL_INTERVALS;

#[test]
fn the_votes_of_a_removed_member_are_dropped_without_reviving_their_subjects() {
    let (mut failure, mut context) = machine(|_| {});
    context.learn(5);
    let vote = vote_against(&context, 5);
    hear_votes(&mut failure, &mut context, 7, &[vote], LogChange::Continued);
    context
        .members
        .table
        .set_state(id(7), at(1), MemberState::Down);
    failure.withdraw_all_votes_of(&context.env, &context.members, id(7));
    assert_eq!(failure.votes.subjects().count(), 0);
    assert!(failure.revivable.is_empty());
}

/// A member that does not respond is considered dead.
#[test]
fn removal_of_a_live_member_is_accepted_once_it_is_silent() {
    let (mut failure, mut context) = machine(|_| {});
    context.learn(1);
    assert!(!failure.accepts_removal(
        &context.env,
        &mut context.members,
        &mut context.effects,
        id(1)
    ));
    assert!(failure.probing.probes.awaits(id(1)));
    failure.probing.probes.infer_silence(id(1), context.env.now);
    assert!(failure.accepts_removal(
        &context.env,
        &mut context.members,
        &mut context.effects,
        id(1)
    ));
    assert_eq!(context.members.table.state(id(1)), Some(MemberState::Down));
    assert!(failure.accepts_removal(
        &context.env,
        &mut context.members,
        &mut context.effects,
        id(1)
    ));
}

#[test]
fn a_vote_lapses_once_its_author_has_removed_the_subject() {
    let (mut failure, mut context) = machine(|_| {});
    fall_silent(&mut failure, &mut context, 1..=1);
    failure.publish_votes(&context.env, &mut context.members, &mut context.effects);
    context
        .members
        .table
        .set_state(id(1), context.env.now, MemberState::Removed);
    failure.refresh_neighbours(&context.env, &context.members, &mut context.effects);
    failure.publish_votes(&context.env, &mut context.members, &mut context.effects);
    assert_eq!(published(&context), [id(1)], "others may not know yet");
    context.env.now = context.env.in_intervals(FIRST_VOTE_INTERVALS);
    failure.publish_votes(&context.env, &mut context.members, &mut context.effects);
    assert_eq!(published(&context), []);
}

#[test]
fn a_crowded_list_of_votes_shortens_how_long_a_member_is_kept() {
    for (silent, is_shorter) in [(23, false), (24, true)] {
        let (mut failure, mut context) = machine(|_| {});
        fall_silent(&mut failure, &mut context, 1..=silent);
        context.env.now = at(1_000_000);
        failure.publish_votes(&context.env, &mut context.members, &mut context.effects);
        let record = context.members.table.get(id(1)).unwrap();
        let retention = failure.removal_delay(&context.env, &context.members, record);
        let expected = if is_shorter {
            context.env.intervals(EARLY_REMOVAL_INTERVALS)
        } else {
            context.env.config.remove_after
        };
        assert_eq!(retention, expected, "{silent}");
    }
}

#[test]
fn a_crowded_vote_list_does_not_remove_a_member_that_has_refuted_the_vote() {
    let (mut failure, mut context) = machine(|_| {});
    fall_silent(&mut failure, &mut context, 1..=24);
    context.env.now = at(1_000_000);
    failure.publish_votes(&context.env, &mut context.members, &mut context.effects);
    context
        .members
        .table
        .change_log(id(1), |log| log.write(0, b"alive", Some(b"yes")));
    let retention = |member| {
        let record = context.members.table.get(id(member)).unwrap();
        failure.removal_delay(&context.env, &context.members, record)
    };
    assert_eq!(retention(1), context.env.config.remove_after, "it is live");
    assert_eq!(retention(2), context.env.intervals(EARLY_REMOVAL_INTERVALS));
}

/// Each renewal (rule F16) makes the vote valid until its refutation arrives.
#[test]
fn a_crowded_vote_list_does_not_remove_a_member_that_has_written_lately() {
    let (mut failure, mut context) = machine(|_| {});
    fall_silent(&mut failure, &mut context, 1..=24);
    context.env.now = at(1_000_000);
    let table = &mut context.members.table;
    table.change_log(id(1), |log| log.write(980_000, b"alive", Some(b"yes")));
    failure.publish_votes(&context.env, &mut context.members, &mut context.effects);
    let record = context.members.table.get(id(1)).unwrap();
    let retention = failure.removal_delay(&context.env, &context.members, record);
    assert_eq!(retention, context.env.config.remove_after);
}

/// Observations are updated from the table only at the end of an input.
#[test]
fn a_neighbour_that_has_just_been_pruned_is_not_live() {
    let (mut failure, mut context) = machine(|_| {});
    let (id, generation) = (context.learn(1), generation());
    let sender = Origin { id, generation };
    failure.refresh_neighbours(&context.env, &context.members, &mut context.effects);
    assert!(failure.is_live(&context.members, &context.effects, sender));
    crate::protocol::removal::Removal::default().remove(
        &context.env,
        &mut context.members,
        &mut context.effects,
        id,
    );
    context.members.table.prune(|_| true);
    assert!(!failure.is_live(&context.members, &context.effects, sender));
}

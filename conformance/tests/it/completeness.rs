//! Failures are detected while observers cannot vote, or their votes cannot arrive.

use std::time::Duration;

use conformance::sim::network::{Effect, Scope};
use conformance::testkit::{Cluster, MILLI, Options, SECOND, hosts};
use gossip_core::{Config, Event, Status};

const JUDGE: usize = 0;
const VICTIM: usize = 1;

fn members(count: usize) -> Options {
    Cluster::of(count).warm_up(30 * SECOND)
}

fn is_detected(cluster: &Cluster) -> bool {
    cluster.status(JUDGE, VICTIM) == Some(Status::Down)
}

#[track_caller]
fn assert_no_other_down(cluster: &Cluster) {
    let is_right = |(by, about): &(usize, usize)| *by == VICTIM || *about == VICTIM;
    assert!(
        cluster.downs().iter().all(is_right),
        "{:?}",
        cluster.downs()
    );
}

/// Pauses all but the judge and the victim for 2 s, and then lets them run.
fn pause_others(cluster: &mut Cluster, running: Duration) {
    cluster.numbers().skip(2).for_each(|it| cluster.pause(it));
    cluster.pass(2 * SECOND);
    cluster.numbers().skip(2).for_each(|it| cluster.resume(it));
    cluster.pass(running);
}

#[test]
fn silence_adds_up_across_the_pauses_of_an_observer() {
    let mut cluster = members(7).form();
    (0..3).for_each(|_| pause_others(&mut cluster, 1500 * MILLI));
    cluster.crash(VICTIM);
    (0..2).for_each(|_| pause_others(&mut cluster, 1500 * MILLI));
    cluster.pass(1500 * MILLI);
    assert!(is_detected(&cluster));
    assert_no_other_down(&cluster);
}

#[test]
fn observers_that_never_vote_keep_only_a_running_member_up() {
    for has_crashed in [true, false] {
        let options = members(6).each(|number, config| {
            if number > VICTIM {
                config.acceptable_pause = 60.0;
            }
        });
        let mut cluster = options.form();
        match has_crashed {
            true => cluster.crash(VICTIM),
            false => cluster.break_link(JUDGE, VICTIM),
        }
        cluster.pass(20 * SECOND);
        assert_eq!(is_detected(&cluster), has_crashed);
        assert_eq!(cluster.downs().is_empty(), !has_crashed);
    }
}

/// A cluster in which all members have outgrown the judge's `max_state`.
fn with_oversized_logs(count: usize) -> Cluster {
    let options = members(count).each(|number, config| {
        config.max_state = if number == JUDGE { 256 } else { 8192 };
    });
    let mut cluster = options.form();
    for number in VICTIM..count {
        (0..4).for_each(|it| cluster.set(number, &format!("a{it}"), [0; 900]));
    }
    cluster.pass(20 * SECOND);
    assert_eq!(cluster.downs(), [].into());
    cluster
}

#[test]
#[ignore = "long"]
fn a_node_sees_crashes_and_leaves_of_members_whose_logs_it_refuses() {
    for count in [4, 24] {
        let mut cluster = with_oversized_logs(count);
        // In the larger cluster, the judge observes neither of these.
        let mut ring = cluster.ring();
        let judge = ring.iter().position(|it| *it == JUDGE).unwrap();
        ring.rotate_left(judge);
        let (crashed, left) = (ring[count / 2], ring[count / 2 + 1]);
        cluster.crash(crashed);
        cluster.until(15 * SECOND, |it| {
            it.status(JUDGE, crashed) == Some(Status::Down)
        });
        cluster.leave(left);
        cluster.pass(40 * SECOND);
        assert_eq!(cluster.status(JUDGE, left), Some(Status::Left));
        assert!(cluster.has_emitted(JUDGE, |it| matches!(it, Event::MemberLeft { .. })));
        assert!(cluster.downs().iter().all(|(_, about)| *about == crashed));
    }
}

#[test]
#[ignore = "long"]
fn a_node_refutes_a_vote_in_a_log_that_it_refuses() {
    let mut cluster = with_oversized_logs(4);
    // The judge votes first, so that this write does not void the vote against it.
    cluster.disturb(Scope::Between(hosts([VICTIM]), hosts([JUDGE])), Effect::Cut);
    cluster.pass(2 * SECOND);
    cluster.break_link(JUDGE, VICTIM);
    cluster.pass(30 * SECOND);
    assert!(cluster.node(JUDGE).metrics().refutations > 0);
    assert_eq!(cluster.status(VICTIM, JUDGE), Some(Status::Suspect));
}

#[test]
#[ignore = "long"]
fn a_member_that_cannot_receive_is_down_soon_and_alarms_no_other() {
    for count in [2, 3, 4, 5, 7, 12, 40] {
        let mut cluster = members(count).form();
        cluster.disturb(Scope::To(hosts([VICTIM])), Effect::Cut);
        let others = || (0..count).filter(|it| *it != VICTIM);
        cluster.until(15 * SECOND, |it| {
            others().all(|by| it.status(by, VICTIM) == Some(Status::Down))
        });
        cluster.pass(10 * SECOND);
        cluster.heal();
        cluster.pass(10 * SECOND);
        assert_no_other_down(&cluster);
        // One of two members cannot know which is at fault.
        let is_alarmed = |by| cluster.has_emitted(by, |it| matches!(it, Event::ReportedDown));
        assert!(count == 2 || !others().any(is_alarmed), "{count} members");
    }
}

#[test]
fn a_member_that_cannot_send_learns_that_it_is_down() {
    for count in [5, 10] {
        let mut cluster = members(count).form();
        cluster.disturb(Scope::From(hosts([VICTIM])), Effect::Cut);
        cluster.until(10 * SECOND, is_detected);
        cluster.heal();
        cluster.pass(5 * SECOND);
        let is_alarmed = cluster.has_emitted(VICTIM, |it| matches!(it, Event::ReportedDown));
        assert!(is_alarmed, "{count} members");
    }
}

/// The deciding vote is published after the verdict, so it is no longer pushed to its subject. The
/// limit is the margin that `docs/operations/tuning.md` advises, which follows the pause tolerance.
#[test]
fn one_of_up_to_three_members_that_cannot_send_is_alarmed_within_the_documented_margin() {
    let default = Config::lan().acceptable_pause;
    for (count, pause, margin) in [(2, default, 9), (3, default, 9), (2, 1.4, 6), (3, 1.4, 6)] {
        let options = members(count).config(|it| it.acceptable_pause = pause);
        let mut cluster = options.form();
        cluster.disturb(Scope::From(hosts([VICTIM])), Effect::Cut);
        cluster.until(10 * SECOND, is_detected);
        let is_alarm = |it: &Event| matches!(it, Event::ReportedDown | Event::Isolated);
        cluster.until(margin * SECOND, |it| it.has_emitted(VICTIM, is_alarm));
    }
}

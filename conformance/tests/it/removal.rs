//! Members that leave, are removed and are forgotten, and what is left of them.

use std::collections::BTreeSet;
use std::ops::Range;

use super::receive;
use conformance::sim::Action;
use conformance::testkit::{Cluster, MINUTE, SECOND, host};
use gossip_core::{Command, Config, Mode, Status};

/// Nodes at rest that remove a member once it has been down for 20 s.
fn formed(nodes: usize, max_tombstones: u32, mode: Mode) -> Cluster {
    let options = Cluster::of(nodes).seeds([0, 3]).config(|config| {
        config.remove_after = 20 * SECOND;
        config.max_tombstones = max_tombstones;
        config.mode = mode;
    });
    options.form()
}

/// Forty nodes come and go, each under a name of its own. All forget them together, but for a few.
#[test]
#[ignore = "long"]
fn a_few_traces_are_kept_of_members_that_came_and_went() {
    let mut cluster = formed(5, 8, Mode::PushPull);
    for guest in 0_u32..40 {
        let number = cluster.add(&format!("guest{guest}"));
        cluster.start(number);
        cluster.at((guest * 3 + 23) * SECOND);
        if guest % 2 == 0 {
            cluster.crash(number);
        } else {
            cluster.leave(number);
        }
    }
    let held = |cluster: &Cluster, number| cluster.node(number).metrics().members;
    cluster.at(160 * SECOND);
    assert!(held(&cluster, 0) > 5 + 8, "young ghosts linger");
    cluster.at(300 * SECOND);
    for number in 0..5 {
        let held = held(&cluster, number);
        assert!(held <= 5 + 8, "n{number}: {held}");
    }
    cluster.assert_at_rest();
    // A node that begins now is told of no more than that.
    cluster.restart(4);
    cluster.at(310 * SECOND);
    assert!(held(&cluster, 4) <= 5 + 8);
    cluster.assert_at_rest();
}

/// One of eighteen is suspended, another dies for good, and by the time the first goes on all others have
/// removed both, and their votes have ended. It shows the dead one neither up nor for ever, and revives
/// nobody.
fn sleeper_meets_the_removal_of(dies: u32, sleeps: u32, wakes: u32) {
    let pairs = [(4, 5), (5, 4), (2, 9), (9, 2), (1, 17), (17, 1)];
    let modes = [Mode::PushPull, Mode::Pull, Mode::Push];
    for ((sleeper, dead), mode) in pairs
        .iter()
        .flat_map(|pair| modes.map(|mode| (*pair, mode)))
    {
        println!("{sleeper} slept, {dead} died, {mode:?}");
        let mut cluster = formed(18, 1024, mode);
        let mut script = [
            (dies, Action::Crash(host(dead))),
            (sleeps, Action::Pause(host(sleeper))),
            // So that they look at their votes again.
            (wakes - 10, Action::Crash(host(11))),
            (wakes, Action::Resume(host(sleeper))),
        ];
        script.sort_by_key(|(at, _)| *at);
        for (at, action) in script {
            cluster.at(at * SECOND);
            cluster.act(action);
        }
        cluster.at((wakes + 60) * SECOND);
        cluster.assert_at_rest();
        assert_eq!(cluster.node(sleeper).metrics().flaps, 0);
    }
}

#[test]
#[ignore = "long"]
fn a_node_that_sleeps_through_the_end_of_votes_revives_nobody() {
    sleeper_meets_the_removal_of(25, 40, 90);
}

#[test]
#[ignore = "long"]
fn a_node_that_sleeps_through_a_whole_death_learns_of_it() {
    sleeper_meets_the_removal_of(45, 40, 120);
}

/// Of a member that died meanwhile others still keep a trace, but no longer of the one that slept.
#[test]
#[ignore = "long"]
fn a_node_that_slept_until_it_was_forgotten_learns_of_the_dead() {
    let forgets = |config: &mut Config| {
        config.remove_after = MINUTE;
        config.max_tombstones = 8;
    };
    for (sleeper, dead) in [(4, 5), (5, 4), (1, 17)] {
        println!("{sleeper} slept, {dead} died");
        let mut cluster = Cluster::of(19).seeds([0, 1]).config(forgets).form();
        cluster.leave(18);
        cluster.pass(80 * SECOND);
        cluster.pause(sleeper);
        cluster.pass(50 * SECOND);
        cluster.crash(dead);
        cluster.pass(80 * SECOND);
        receive(&mut cluster, 6, Cluster::leave);
        cluster.pass(100 * SECOND);
        cluster.resume(sleeper);
        cluster.pass(200 * SECOND);
        cluster.assert_at_rest();
    }
}

/// So many of twenty are suspended for twice as long as others keep them. They return, and nobody else is held down or has
/// to begin another generation.
fn suspended_for_long_return(suspended: usize, seeds: Range<u64>) {
    const NODES: usize = 20;
    let remembers = |config: &mut Config| config.remove_after = MINUTE;
    for seed in seeds {
        let options = Cluster::of(NODES).seeds([0, 1]).seed(seed);
        let mut cluster = options.config(remembers).form();
        let first = usize::try_from(seed).unwrap();
        let asleep: BTreeSet<usize> = (first..first + suspended).map(|n| n * 7 % NODES).collect();
        let awake: Vec<usize> = cluster.numbers().filter(|n| !asleep.contains(n)).collect();
        asleep.iter().for_each(|number| cluster.pause(*number));
        cluster.pass(2 * MINUTE);
        for (by, gone) in awake
            .iter()
            .flat_map(|by| asleep.iter().map(move |gone| (*by, *gone)))
        {
            assert_eq!(
                cluster.status(by, gone),
                None,
                "seed {seed}: n{gone} is forgotten at n{by}"
            );
        }
        asleep.iter().for_each(|number| cluster.resume(*number));
        cluster.pass(2 * MINUTE);
        assert_eq!(cluster.world.check_quiescence(), [], "seed {seed}");
        let fell = cluster
            .downs()
            .into_iter()
            .find(|(_, gone)| awake.contains(gone));
        assert_eq!(
            fell, None,
            "seed {seed}: who found whom down that was awake"
        );
        for number in awake {
            let outlived = cluster.node(number).metrics().outlived;
            assert_eq!(
                outlived, 0,
                "seed {seed}: generations that n{number} had to raise"
            );
        }
    }
}

#[test]
#[ignore = "long"]
fn whoever_was_suspended_for_long_returns_and_troubles_nobody() {
    for suspended in [1, 5, 10] {
        suspended_for_long_return(suspended, 0..1);
    }
}

#[test]
#[ignore = "minutes: cargo test --release -p gossip-conformance --test it suspended_for_long -- --ignored"]
fn one_that_was_suspended_for_long_returns_and_troubles_nobody() {
    suspended_for_long_return(1, 1..100);
}

#[test]
#[ignore = "minutes: cargo test --release -p gossip-conformance --test it suspended_for_long -- --ignored"]
fn a_quarter_that_was_suspended_for_long_returns_and_troubles_nobody() {
    suspended_for_long_return(5, 1..100);
}

#[test]
#[ignore = "minutes: cargo test --release -p gossip-conformance --test it suspended_for_long -- --ignored"]
fn a_half_that_was_suspended_for_long_returns_and_troubles_nobody() {
    suspended_for_long_return(10, 1..100);
}

/// It was cut off for so long that it has removed all others. They live, and go on to hold one another up.
#[test]
#[ignore = "long"]
fn who_has_removed_all_others_returns_and_troubles_nobody() {
    let remembers = |config: &mut Config| config.remove_after = MINUTE;
    let mut cluster = Cluster::of(12).config(remembers).form();
    let all: Vec<usize> = cluster.numbers().collect();
    let others: Vec<usize> = all.iter().copied().filter(|n| *n != 5).collect();
    cluster.cut_off([5]);
    cluster.pass(4 * MINUTE);
    assert!(
        others
            .iter()
            .all(|other| cluster.status(5, *other).is_none())
    );
    cluster.mend();
    for _ in 0..300 {
        cluster.pass(SECOND / 20);
        let pairs = others
            .iter()
            .flat_map(|one| others.iter().map(move |other| (*one, *other)));
        let is_lost = |pair: &(usize, usize)| cluster.status(pair.0, pair.1) != Some(Status::Up);
        assert_eq!(pairs.filter(is_lost).collect::<Vec<_>>(), []);
    }
    assert!(cluster.is_whole(&all));
    assert!(all.iter().all(|n| cluster.node(*n).metrics().outlived == 0));
}

#[test]
fn leaving_forgetting_and_removal_are_told_apart_from_failure() {
    let remembers = |config: &mut Config| config.remove_after = MINUTE;
    let mut cluster = Cluster::of(6).config(remembers).form();
    cluster.leave(4);
    cluster.pass(10 * SECOND);
    assert_eq!(cluster.status(1, 4), Some(Status::Left));
    assert_eq!(cluster.downs(), BTreeSet::new());
    cluster.crash(5);
    cluster.pass(10 * SECOND);
    assert_eq!(cluster.status(1, 5), Some(Status::Down));
    let id = cluster.id(5);
    cluster.command(1, Command::Forget { id });
    assert_eq!(cluster.status(1, 5), None, "forgotten at once");
    assert_eq!(
        cluster.status(2, 5),
        Some(Status::Down),
        "by this one alone"
    );
    cluster.pass(10 * SECOND);
    let knows = cluster
        .numbers()
        .filter(|n| *n < 4 && cluster.status(*n, 5).is_some());
    assert_eq!(knows.collect::<Vec<_>>(), [0_usize; 0], "soon by all");
    cluster.pass(80 * SECOND);
    for (viewer, gone) in [(1, 4), (2, 4), (2, 5), (0, 5)] {
        assert_eq!(cluster.status(viewer, gone), None);
    }
    // The same node comes back under a newer generation.
    cluster.start(5);
    cluster.pass(5 * SECOND);
    assert_eq!(cluster.status(1, 5), Some(Status::Up));
}

/// Others had removed it, and hear so late that it lives and leaves.
#[test]
fn a_node_that_leaves_as_it_returns_is_told_to_have_left() {
    let remembers = |config: &mut Config| config.remove_after = 20 * SECOND;
    let mut cluster = Cluster::of(6).config(remembers).form();
    cluster.cut_off([5]);
    cluster.pass(80 * SECOND);
    cluster.leave(5);
    cluster.pass(SECOND / 4);
    cluster.take_told();
    cluster.mend();
    cluster.pass(15 * SECOND);
    let downs = cluster.downs();
    assert!(downs.iter().all(|(_, gone)| *gone != 5), "{downs:?}");
}

/// A vote that stands has all nodes meet random peers, and takes a place in its list.
#[test]
#[ignore = "long"]
fn the_votes_against_a_removed_member_end_though_nothing_else_happens() {
    let mut cluster = formed(12, 8, Mode::PushPull);
    let datagrams_in_a_minute = |cluster: &mut Cluster| {
        cluster.pass(3 * MINUTE);
        let before = cluster.traffic().datagrams_out;
        cluster.pass(MINUTE);
        cluster.traffic().datagrams_out - before
    };
    let of_twelve = datagrams_in_a_minute(&mut cluster);
    cluster.crash(5);
    let of_eleven = datagrams_in_a_minute(&mut cluster);
    // Beside the heartbeats, one SYN an interval looks for the member that was removed.
    assert!(of_eleven < of_twelve, "{of_eleven} against {of_twelve}");
}

//! The cluster keeps working when vote lists or the member table reach their limits.

use super::receive;
use conformance::testkit::{Cluster, MINUTE, SECOND};
use gossip_core::{Config, Event};

/// A vote against each crashed member would be kept for a day, but a vote list holds only 32.
#[test]
#[ignore = "long"]
fn a_crash_is_detected_however_many_members_crashed_before() {
    for (stay, guests) in [(5, 36), (9, 50)] {
        println!("{stay} permanent members");
        let mut cluster = Cluster::of(stay).seeds([0, 1]).form();
        receive(&mut cluster, guests, Cluster::crash);
        cluster.crash(stay - 1);
        cluster.pass(10 * MINUTE);
        cluster.assert_converged();
    }
}

/// Departed members occupy slots in the member table, but must not fill it.
#[test]
#[ignore = "long"]
fn members_that_left_make_room_for_newcomers() {
    let goes: [fn(&mut Cluster, usize); 2] = [Cluster::crash, Cluster::leave];
    for go in goes {
        let few = |config: &mut Config| {
            config.max_members = 30;
            config.remove_after = 20 * SECOND;
        };
        let mut cluster = Cluster::of(5).seeds([0, 1]).config(few).spare(1).form();
        receive(&mut cluster, 40, go);
        cluster.pass(5 * MINUTE);
        cluster.start(5);
        cluster.pass(MINUTE);
        cluster.assert_converged();
    }
}

/// A vote list is a single log entry, so it must fit a datagram. Otherwise its author's later
/// writes could never be replicated.
#[test]
#[ignore = "long"]
fn writes_replicate_however_many_members_crash_at_once() {
    let many = |config: &mut Config| {
        config.max_datagram = 512;
        config.neighbours = 16;
    };
    let mut cluster = Cluster::of(40).seeds([0, 1]).config(many).form();
    for wave in [30..40, 20..30, 10..20] {
        wave.for_each(|number| cluster.crash(number));
        cluster.pass(MINUTE);
    }
    for number in 0..10 {
        cluster.set(number, "k", "after");
    }
    cluster.pass(MINUTE);
    for (one, other) in (0..10).flat_map(|one| (0..10).map(move |other| (one, other))) {
        let shown = cluster.attribute(one, other, "k");
        assert_eq!(shown.as_deref(), Some("after"), "n{other} at n{one}");
    }
    cluster.pass(10 * MINUTE);
    cluster.assert_converged();
}

/// If a voter's list has no room to mark all its votes as removals, peers must not treat the
/// dropped votes as withdrawn.
#[test]
#[ignore = "long"]
fn crashed_members_stay_down_when_removals_exceed_the_vote_list() {
    let few = |config: &mut Config| config.max_datagram = 512;
    let mut cluster = Cluster::of(40).seeds([0, 1]).seed(2).config(few).form();
    (15..40).for_each(|number| cluster.crash(number));
    cluster.pass(MINUTE);
    cluster.take_events();
    cluster.pass(11 * MINUTE);
    let ups = cluster.count_events(|event| matches!(event, Event::MemberUp { .. }));
    assert_eq!(ups, 0);
    cluster.assert_converged();
}

/// The votes against many members must fit a datagram, and must remain valid after their authors
/// crash.
#[test]
#[ignore = "half an hour: cargo test --release -p gossip-conformance --test it after_mass_crashes -- \
 --ignored"]
fn after_mass_crashes_no_crashed_member_stays_up() {
    let histories: [(usize, u8, &[usize]); 3] = [
        (40, 16, &[10, 10, 10]),
        (40, 8, &[25]),
        (60, 8, &[14, 14, 14, 14]),
    ];
    for seed in 0..100 {
        for (nodes, neighbours, waves) in histories {
            for max_datagram in [512, 1400] {
                let change = |config: &mut Config| {
                    config.neighbours = neighbours;
                    config.max_datagram = max_datagram;
                };
                let mut cluster = Cluster::of(nodes)
                    .seeds([0, 1])
                    .seed(seed)
                    .config(change)
                    .form();
                let mut left = nodes;
                for wave in waves {
                    (left - wave..left).for_each(|number| cluster.crash(number));
                    left -= wave;
                    cluster.pass(MINUTE);
                }
                cluster.pass(10 * MINUTE);
                let wrong = cluster.world.check_quiescence();
                assert!(
                    wrong.is_empty(),
                    "seed {seed}, {nodes} nodes, waves of {waves:?}, {max_datagram} bytes: {wrong:?}"
                );
            }
        }
    }
}

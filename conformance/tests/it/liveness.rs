//! Failure detection: crashed, paused and lossy members, and false votes against healthy ones.

use core::time::Duration;
use std::collections::BTreeSet;

use conformance::forge::{Body, Known};
use conformance::scenario::{Loss, Scenario, Setup, Soak, Whose};
use conformance::sim::Action;
use conformance::sim::network::{Delay, Effect, Scope};
use conformance::testkit::{Cluster, Loopback, MILLI, RecordedEvent, SECOND, forger, host, hosts};
use gossip_core::{DownReason, Event, Node, Status, SuspicionReason, UpCause};

use super::{figure, play, short_pause};

#[test]
#[ignore = "long"]
fn a_lossy_node_gets_no_other_member_marked_down() {
    let mut cluster = Cluster::of(20).form();
    cluster.disturb(Scope::Around(hosts([5])), Effect::Loss(0.8));
    cluster.pass(180 * SECOND);
    let wrong: BTreeSet<_> = cluster
        .downs()
        .into_iter()
        .filter(|(_, s)| *s != 5)
        .collect();
    assert_eq!(wrong, BTreeSet::new());
}

/// With these seeds, the lossy node's probes are lost by chance or it underestimates its own loss
/// rate. Neither may make it mark healthy members down.
#[test]
#[ignore = "long"]
fn a_lossy_node_does_not_mistake_its_own_loss_for_crashes() {
    for seed in [7, 36, 51, 62, 63] {
        let loss = Loss {
            warm_up: 70 * SECOND,
            share: 0.8,
            whose: Whose::Sick(1),
            lasts: 40 * SECOND,
            limit: 20 * SECOND,
        };
        let setup = Setup {
            seed,
            ..Setup::default()
        };
        let outcome = play(Scenario::Loss(loss), &setup);
        assert_eq!(
            figure(&outcome, "wrong_down_about_others"),
            0.0,
            "seed {seed}"
        );
    }
}

#[test]
#[ignore = "long"]
fn a_node_that_cannot_receive_marks_others_down_only_in_its_own_view() {
    let mut cluster = Cluster::of(20).form();
    cluster.disturb(Scope::To(hosts([5])), Effect::Cut);
    cluster.pass(60 * SECOND);
    let wrong: BTreeSet<_> = cluster
        .downs()
        .into_iter()
        .filter(|(by, about)| *by != 5 && *about != 5)
        .collect();
    assert_eq!(wrong, BTreeSet::new());
    assert!(cluster.has_emitted(5, |event| *event == Event::Isolated));
    cluster.heal();
    let all: Vec<usize> = cluster.numbers().collect();
    cluster.until(3 * SECOND, |cluster| cluster.is_whole(&all));
}

#[test]
#[ignore = "long"]
fn a_node_that_cannot_send_is_the_only_one_that_the_others_mark_down() {
    let mut cluster = Cluster::of(20).form();
    cluster.disturb(Scope::From(hosts([5])), Effect::Cut);
    cluster.pass(60 * SECOND);
    let expected: BTreeSet<_> = cluster
        .numbers()
        .filter(|n| *n != 5)
        .map(|n| (n, 5))
        .collect();
    let others = cluster.downs().into_iter().filter(|(by, _)| *by != 5);
    assert_eq!(others.collect::<BTreeSet<_>>(), expected);
}

#[test]
#[ignore = "long"]
fn half_of_the_cluster_may_crash_at_once() {
    let mut cluster = Cluster::of(40).form();
    for dead in 0..20 {
        cluster.crash(2 * dead);
    }
    let survivors: Vec<usize> = (0..20).map(|n| 2 * n + 1).collect();
    cluster.until(10 * SECOND, |cluster| cluster.is_whole(&survivors));
    let wrong = |(_, about): &(usize, usize)| about % 2 == 1;
    assert!(!cluster.downs().iter().any(wrong));
}

/// Two nodes with a broken link stay up, because the third vouches for both. So the suspicion never
/// becomes a verdict.
#[test]
fn a_suspicion_without_a_verdict_ends_with_suspicion_cleared() {
    let mut cluster = Cluster::of(3).form();
    cluster.disturb(Scope::Between(hosts([0]), hosts([1])), Effect::Cut);
    cluster.disturb(Scope::Between(hosts([1]), hosts([0])), Effect::Cut);
    cluster.pass(45 * SECOND);
    cluster.heal();
    cluster.pass(10 * SECOND);
    assert_eq!(cluster.downs(), BTreeSet::new());
    for (by, about) in [(0, 1), (1, 0)] {
        let about = cluster.id(about);
        let emitted = cluster.events().iter().filter(|emitted| emitted.by == by);
        let transitions: Vec<bool> = emitted
            .filter_map(|emitted| match emitted.event {
                Event::MemberSuspected { id, .. } if id == about => Some(true),
                Event::SuspicionCleared { id, .. } if id == about => Some(false),
                _ => None,
            })
            .collect();
        let begins = transitions.iter().filter(|begins| **begins).count();
        assert!(
            begins > 0 && transitions.len() == 2 * begins,
            "{transitions:?}"
        );
        assert!(
            transitions.chunks(2).all(|pair| pair == [true, false]),
            "{transitions:?}"
        );
    }
}

/// The survivors' vote lists are full. An observer without space for a vote must not count as
/// vouching.
#[test]
#[ignore = "long"]
fn a_crash_is_detected_in_time_after_most_of_the_cluster_has_crashed() {
    for (nodes, left) in [(100, 5), (100, 6), (40, 3), (60, 8)] {
        let mut cluster = Cluster::of(nodes)
            .config(short_pause)
            .seed(u64::try_from(nodes + left).unwrap())
            .form();
        (left..nodes).for_each(|number| cluster.crash(number));
        cluster.pass(120 * SECOND);
        cluster.crash(0);
        let survivors: Vec<usize> = (1..left).collect();
        cluster.until(5 * SECOND, |cluster| cluster.is_whole(&survivors));
    }
}

#[test]
#[ignore = "long"]
fn a_crash_is_detected_when_all_its_observers_crash_too() {
    let mut cluster = Cluster::of(40).form();
    let dead: BTreeSet<usize> = cluster.ring()[10..19].iter().copied().collect();
    for dead in &dead {
        cluster.crash(*dead);
    }
    let survivors: Vec<usize> = cluster.numbers().filter(|n| !dead.contains(n)).collect();
    cluster.until(10 * SECOND, |cluster| cluster.is_whole(&survivors));
    assert!(
        cluster
            .downs()
            .iter()
            .all(|(_, about)| dead.contains(about))
    );
}

#[test]
#[ignore = "long"]
fn a_paused_node_marks_no_member_down_when_it_resumes() {
    let mut cluster = Cluster::of(12).form();
    cluster.pause(3);
    cluster.pass(30 * SECOND);
    cluster.resume(3);
    cluster.pass(30 * SECOND);
    let by_it = |(by, _): &(usize, usize)| *by == 3;
    assert!(!cluster.downs().iter().any(by_it));
    let all: Vec<usize> = cluster.numbers().collect();
    assert!(cluster.is_whole(&all));
}

#[test]
#[ignore = "long"]
fn wall_clock_jumps_do_not_affect_failure_detection() {
    let mut cluster = Cluster::of(8).config(short_pause).form();
    for (host, ahead_ms) in [(1, 86_400_000), (2, -86_400_000), (3, 3_600_000)] {
        cluster.set_clock(host, ahead_ms);
        cluster.pass(20 * SECOND);
    }
    assert_eq!(cluster.downs(), BTreeSet::new());
    // A crash is still detected.
    cluster.crash(5);
    let rest = [0, 1, 2, 3, 4, 6, 7];
    cluster.until(6 * SECOND, |cluster| cluster.is_whole(&rest));
}

#[test]
#[ignore = "long"]
fn a_node_that_lags_by_three_seconds_gets_no_other_member_marked_down() {
    let mut cluster = Cluster::of(20).form();
    cluster.act(Action::Slow(host(6), 3 * SECOND));
    cluster.pass(120 * SECOND);
    assert!(cluster.downs().iter().all(|(_, about)| *about == 6));
}

#[test]
#[ignore = "long"]
fn a_flooded_node_marks_no_member_down() {
    let mut cluster = Cluster::of(12).form();
    // The loss models a full socket buffer. The node also has to process the garbage.
    cluster.disturb(Scope::To(hosts([2])), Effect::Loss(0.6));
    for _ in 0..300 {
        for n in 0..100_u8 {
            let garbage = vec![n; usize::from(n) * 10];
            cluster.act(Action::Forge(host(2), garbage));
        }
        cluster.pass(100 * MILLI);
    }
    assert_eq!(cluster.downs(), BTreeSet::new());
}

/// Applications therefore need no rate limit of their own. Damping ends at 10.5 s, so each longer
/// pause is reported.
#[test]
#[ignore = "long"]
fn a_flapping_member_is_reported_down_at_most_five_times_a_minute() {
    for (away, back) in [(3, 1), (5, 1), (8, 2), (10, 1), (12, 1), (15, 1)] {
        let mut cluster = Cluster::of(8).form();
        let mut downs = 0;
        for _ in 0..600 / (away + back) {
            cluster.pause(6);
            cluster.pass(away * SECOND);
            cluster.resume(6);
            cluster.pass(back * SECOND);
            let is_down =
                |emitted: &&RecordedEvent| matches!(emitted.event, Event::MemberDown { .. });
            let emitted = cluster.events().iter().filter(is_down);
            downs += emitted.filter(|emitted| emitted.by == 1).count();
            cluster.take_events();
        }
        let pattern = format!("paused for {away} s, running for {back} s");
        assert!(downs <= 50, "{downs} in ten minutes: {pattern}");
    }
}

#[test]
#[ignore = "long"]
fn a_flapping_member_is_marked_down_more_slowly_and_its_flaps_are_counted() {
    let mut cluster = Cluster::of(8).config(short_pause).form();
    let pauses = |cluster: &mut Cluster, times| {
        cluster.take_events();
        for _ in 0..times {
            cluster.pause(6);
            cluster.pass(5 * SECOND);
            cluster.resume(6);
            cluster.pass(15 * SECOND);
        }
        let is_down = |emitted: &&RecordedEvent| matches!(emitted.event, Event::MemberDown { .. });
        let emitted = cluster.events().iter().filter(is_down);
        emitted.filter(|emitted| emitted.by == 1).count()
    };
    assert_eq!(pauses(&mut cluster, 2), 2);
    assert_eq!(pauses(&mut cluster, 3), 0, "its timeout has grown");
    let viewer = cluster.node(1);
    let member = viewer.member(cluster.id(6)).unwrap();
    assert_eq!(member.flaps(), 2);
    assert_eq!(viewer.metrics().flaps, 2);
    // A crash is still detected, because the backoff is bounded.
    cluster.crash(6);
    cluster.until(15 * SECOND, |cluster| {
        cluster.is_whole(&[0, 1, 2, 3, 4, 5, 7])
    });
    // The backoff is reset after a long stable period.
    cluster.start(6);
    cluster.pass(320 * SECOND);
    cluster.crash(6);
    cluster.until(4 * SECOND, |cluster| {
        cluster.is_whole(&[0, 1, 2, 3, 4, 5, 7])
    });
}

#[test]
#[ignore = "long"]
fn suspicion_and_down_events_carry_their_reason() {
    let mut cluster = Cluster::of(20).form();
    cluster.crash(6);
    cluster.pass(10 * SECOND);
    let id = cluster.id(6);
    let suspected = cluster
        .events()
        .iter()
        .filter_map(|emitted| match emitted.event {
            Event::MemberSuspected {
                id: about,
                phi,
                reason,
                ..
            } if about == id => Some((emitted.by, phi, reason)),
            _ => None,
        });
    let suspected: Vec<_> = suspected.collect();
    // All eight observers suspect it, except those that received the verdict first.
    assert!((5..=8).contains(&suspected.len()));
    for (by, phi, reason) in suspected {
        let reached = phi >= 5.99;
        assert_eq!(reason == SuspicionReason::Phi, reached, "{by}: {phi}");
    }
    let down = |cluster: &Cluster, wanted: DownReason| {
        cluster.count_events(|event| {
            matches!(event, Event::MemberDown { reason, votes, .. }
                if *reason == wanted && (*votes > 0 || wanted == DownReason::Silence))
        })
    };
    assert_eq!(down(&cluster, DownReason::Votes), 19);
    // An isolated node receives no votes, so its verdicts rest on silence alone.
    cluster.take_events();
    cluster.isolate([4]);
    cluster.pass(15 * SECOND);
    let by_itself = cluster.events().iter().filter(|emitted| {
        let silence = DownReason::Silence;
        emitted.by == 4
            && matches!(emitted.event, Event::MemberDown { reason, .. } if reason == silence)
    });
    assert_eq!(by_itself.count(), 18);
    cluster.heal();
    cluster.pass(5 * SECOND);
    assert!(cluster.events().iter().any(|emitted| {
        emitted.by != 4
            && matches!(emitted.event, Event::MemberUp { cause: UpCause::Recovered, phi, .. }
            if phi.is_some_and(|phi| phi < 1.0))
    }));
}

/// With these seeds, a process pauses for up to two seconds just after losing heartbeats. Its
/// observers must not mistake the combined silence for a crash.
#[test]
#[ignore = "long"]
fn a_pause_right_after_lost_heartbeats_is_not_mistaken_for_a_crash() {
    for (seed, seconds) in [(1034, 130), (2228, 200), (2242, 200)] {
        let soak = Soak {
            warm_up: 20 * SECOND,
            lasts: seconds * SECOND,
            loss: 0.3,
            delay: Duration::from_millis(100),
            pause: 2 * SECOND,
        };
        let setup = Setup {
            nodes: 100,
            seed,
            ..Setup::default()
        };
        let outcome = play(Scenario::Soak(soak), &setup);
        assert_eq!(figure(&outcome, "wrong_down"), 0.0, "seed {seed}");
    }
}

#[test]
#[ignore = "long"]
fn the_votes_against_a_member_list_its_observers() {
    let mut cluster = Cluster::of(20).form();
    cluster.crash(6);
    cluster.pass(10 * SECOND);
    let ring = cluster.ring();
    let at = ring.iter().position(|n| *n == 6).unwrap();
    let observers = (1..=4).flat_map(|by| [ring[(at + by) % 20], ring[(at + 20 - by) % 20]]);
    let observers: BTreeSet<usize> = observers.collect();
    let id = cluster.id(6);
    for number in cluster.numbers().filter(|number| *number != 6) {
        let node = cluster.node(number);
        let votes = node.votes(id).map(|vote| cluster.number(vote.observer));
        assert_eq!(votes.collect::<BTreeSet<_>>(), observers);
        let observes = observers.contains(&number);
        assert_eq!(node.phi(id).is_some_and(|phi| phi >= 8.0), observes);
    }
}

#[test]
fn a_forged_maximum_heartbeat_counter_marks_no_member_down() {
    let mut cluster = Loopback::formed(3, |_| {});
    let sender = Known::of(cluster.node(1), 0);
    for counter in [u64::MAX, u64::MAX - 1, 0, u64::MAX] {
        cluster.forge(&Body::from(sender.origin, sender.generation).heartbeat(counter));
        cluster.pass(20 * SECOND);
    }
    assert!(cluster.is_converged());
    let down = |event: &Event| matches!(event, Event::MemberDown { .. });
    assert_eq!(cluster.count_events(down), 0);
}

#[test]
#[ignore = "long"]
fn a_crash_is_detected_after_a_forged_maximum_heartbeat_counter() {
    // If the genuine counters that follow were treated as duplicates, every later heartbeat would
    // count as lost. The loss estimate would then be too high for any silence to indicate a crash.
    let mut cluster = Loopback::formed(60, |_| {});
    let phi_of = |cluster: &Loopback, n: usize| cluster.node(0).phi(cluster.node(n).id());
    let observed: Vec<_> = (1..60).filter(|n| phi_of(&cluster, *n).is_some()).collect();
    for n in &observed {
        let sender = Known::of(cluster.node(*n), 0);
        cluster.forge(&Body::from(sender.origin, sender.generation).heartbeat(u64::MAX));
    }
    cluster.pass(60 * SECOND);
    assert!(cluster.is_converged());
    // Few nodes survive. The crashed members' observers crash too, so each must be probed.
    let dead: Vec<_> = (1..60).filter(|n| !observed.contains(n)).collect();
    let ids: Vec<_> = dead.iter().map(|n| cluster.node(*n).id()).collect();
    for n in dead {
        cluster.stop(n);
    }
    cluster.pass(40 * SECOND);
    for id in ids {
        let member = cluster.node(0).member(id).unwrap();
        assert_eq!(member.status(), Status::Down);
    }
}

#[test]
fn forged_votes_of_one_member_mark_no_member_down() {
    let mut cluster = Loopback::formed(5, |_| {});
    let frontier = |node: &Node, id| node.member(id).unwrap().frontier();
    for round in 0..10 {
        let author = cluster.node(1).id();
        let mut votes = Body::default();
        for subject in cluster.nodes().skip(2) {
            let known = Known::of(subject, frontier(cluster.node(0), subject.id()) + round % 2);
            votes = votes.ballot(known, 30_000);
        }
        let next = frontier(cluster.node(0), author) + 1;
        let known = Known::of(cluster.node(1), next);
        let log = Body::default().entry(next, 30_000, &[4], Some(&votes.0));
        let forged = forger()
            .exchange(2, 7)
            .delta(known, next - 1, next, 0, &log.0);
        cluster.forge(&forged);
        cluster.pass(3 * SECOND);
    }
    cluster.pass(30 * SECOND);
    let down = |event: &Event| matches!(event, Event::MemberDown { .. });
    assert_eq!(cluster.count_events(down), 0);
    assert!(cluster.is_converged());
}

#[test]
#[ignore = "long"]
fn overtaken_encrypted_heartbeats_do_not_count_as_lost() {
    let mut cluster = Cluster::of(3)
        .config(short_pause)
        .config(|config| config.keys = vec![gossip_core::SecretKey::new([7; 32])])
        .delay(Delay::uniform(MILLI, 100 * MILLI))
        .form();
    for write in 0..1000 {
        cluster.put(1, "k", write.to_string());
        cluster.pass(30 * MILLI);
    }
    let writer = cluster.node(0).member(host(1).node_id()).unwrap();
    let heartbeats = writer.heartbeats().unwrap();
    assert!(heartbeats.suspect_after < 4 * SECOND, "{heartbeats:?}");
}

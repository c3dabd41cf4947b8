//! Application helpers built on a node's view: the oldest member, split-brain advice and an agreed
//! hash ring.

use core::time::Duration;

use conformance::testkit::{Cluster, MILLI, MINUTE, SECOND, key};
use gossip_core::placement::{AgreedRing, Ring};
use gossip_core::split::{Advice, Split, Strategy, oldest};
use gossip_core::{Event, Instant, NodeId, Status};

use super::draws::each_draw;

/// The oldest member in each node's view.
fn oldest_for_all(cluster: &Cluster) -> Vec<Option<NodeId>> {
    let view = |number| oldest(cluster.node(number).members()).map(|member| member.id());
    cluster.numbers().map(view).collect()
}

/// A restarted node whose clock is 30 s behind appears, by that clock, to have started first.
#[test]
#[ignore = "long"]
fn all_agree_on_the_oldest_member_despite_clock_skew() {
    // The draws decide how many clock samples the node has when it comes up.
    each_draw(10, restart_with_a_late_clock).for_each(drop);
}

fn restart_with_a_late_clock() {
    let mut cluster = Cluster::of(6).form();
    cluster.crash(5);
    cluster.pass(10 * SECOND);
    cluster.set_clock(5, -30_000);
    cluster.restart(5);
    let all: Vec<usize> = cluster.numbers().collect();
    cluster.until(30 * SECOND, |cluster| cluster.is_whole(&all));
    cluster.pass(5 * SECOND);
    let first = oldest_for_all(&cluster);
    assert!(first.iter().all(|id| id.is_some() && *id == first[0]));
    assert_ne!(first[0], Some(cluster.id(5)), "it started last");
}

/// A node that the others have removed returns with the same generation.
#[test]
#[ignore = "long"]
fn a_member_keeps_its_age_after_isolation_and_removal() {
    let mut cluster = Cluster::of(6)
        .config(|config| config.remove_after = MINUTE)
        .form();
    cluster.pass(5 * SECOND);
    let first = oldest_for_all(&cluster)[0].expect("all are up");
    let number = cluster.number(first);
    let began = cluster.node(number).generation();
    cluster.isolate([number]);
    cluster.pass(4 * MINUTE);
    cluster.heal();
    let all: Vec<usize> = cluster.numbers().collect();
    cluster.until(2 * MINUTE, |cluster| cluster.is_whole(&all));
    cluster.pass(5 * SECOND);
    assert_eq!(cluster.node(number).generation(), began);
    assert_eq!(oldest_for_all(&cluster), [Some(first); 6]);
}

#[test]
fn the_minority_side_of_a_partition_is_advised_to_stop() {
    let mut cluster = Cluster::of(5).form();
    cluster.pass(5 * SECOND);
    let split = Split::new(Strategy::KeepMajority, 10 * SECOND);
    let mut splits = [(); 5].map(|()| split.clone());
    let mut review = |cluster: &Cluster| {
        let now = Instant::from_origin(cluster.now());
        let mut number = 0..;
        splits.each_mut().map(|split| {
            let number = number.next().unwrap_or_default();
            split.review(now, cluster.node(number))
        })
    };
    assert_eq!(review(&cluster), [Advice::GoOn; 5]);
    cluster.cut_off([0, 1]);
    let mut advice = [Advice::GoOn; 5];
    let mut waited = Duration::ZERO;
    for _ in 0..20 {
        cluster.pass(Duration::from_secs(1));
        let next = review(&cluster);
        assert!(!next[2..].contains(&Advice::Stop), "{next:?}");
        waited += Duration::from_secs(next.contains(&Advice::Wait).into());
        advice = next;
    }
    assert!(
        waited >= 9 * SECOND,
        "the view must be stable first: {waited:?}"
    );
    let (stop, go_on) = (Advice::Stop, Advice::GoOn);
    assert_eq!(advice, [stop, stop, go_on, go_on, go_on]);
    cluster.heal();
    cluster.pass(10 * SECOND);
    assert_eq!(review(&cluster), [Advice::GoOn; 5]);
}

/// Members start one after another, and one crashes. Whenever a node adopts a new ring, all members
/// in its view advertise that ring.
#[test]
fn a_ring_is_adopted_only_when_all_members_advertise_it() {
    let ring = key("ring");
    let mut cluster = Cluster::of(6).start();
    let mut agreed: Vec<AgreedRing> = vec![AgreedRing::new(ring.clone()); 6];
    let mut settled = 0;
    for second in 0..40 {
        if second == 20 {
            cluster.crash(5);
        }
        for _ in 0..100 {
            cluster.pass(10 * MILLI);
            for emitted in cluster.take_events() {
                let (node, agreed) = (cluster.node(emitted.by), &mut agreed[emitted.by]);
                if agreed.settle(node).is_some() {
                    settled += 1;
                    let digest = agreed.ring().digest().to_le_bytes();
                    let mut up = node
                        .members()
                        .filter(|member| member.status() == Status::Up);
                    assert!(up.all(|member| member.attribute(&ring) == Some(&digest[..])));
                }
                let commands = match emitted.event {
                    Event::Joined { .. } | Event::MemberUp { .. } | Event::MemberDown { .. } => {
                        agreed.show(Ring::of(node))
                    }
                    _ => Vec::new(),
                };
                for command in commands {
                    cluster.command(emitted.by, command);
                }
            }
        }
    }
    assert!(
        settled >= 11,
        "six members settle, and five settle again: {settled}"
    );
    assert!(agreed[..5].iter().all(|agreed| agreed.ring().len() == 5));
}

/// Proposes the current ring on each node, and returns what node 0 then replaces.
fn propose(cluster: &mut Cluster, agreed: &mut [AgreedRing]) -> Option<Ring> {
    for (number, agreed) in agreed.iter_mut().enumerate() {
        for command in agreed.show(Ring::of(cluster.node(number))) {
            cluster.command(number, command);
        }
    }
    cluster.pass(10 * SECOND);
    agreed[0].settle(cluster.node(0))
}

#[test]
fn an_agreed_ring_reports_a_restart_that_leaves_its_digest_unchanged() {
    let mut cluster = Cluster::of(3).start();
    let mut agreed = vec![AgreedRing::new(key("ring")); 3];
    cluster.pass(20 * SECOND);
    assert!(propose(&mut cluster, &mut agreed).is_some());

    cluster.restart(2);
    agreed[2] = AgreedRing::new(key("ring"));
    cluster.pass(20 * SECOND);
    let early = propose(&mut cluster, &mut agreed[..2]);
    assert!(early.is_none(), "the new process advertises no ring yet");
    let old = propose(&mut cluster, &mut agreed).unwrap();
    let new = agreed[0].ring();
    assert_eq!(old.digest(), new.digest());
    assert_eq!(old.moved(new, "key", 3), [cluster.node(2).id()]);
    assert!(propose(&mut cluster, &mut agreed).is_none());
}

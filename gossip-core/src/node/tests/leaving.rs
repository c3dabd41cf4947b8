//! How a node leaves, and how it forgets those that have.

use super::*;
use crate::node::Standing;

#[test]
fn a_node_that_has_left_refuses_writes_and_has_no_timers() {
    let mut node = node();
    events(&mut node);
    node.handle_command(at(1), Command::Leave).unwrap();
    assert_eq!(node.standing(), Standing::Leaving);
    assert_eq!(set(&mut node, "k", b"v"), Err(CommandError::Left));
    while let Some(due) = node.poll_timeout() {
        assert!(due < at(1_100), "leaving takes one interval");
        node.handle_timeout(due);
    }
    assert_eq!(node.standing(), Standing::Left);
    assert_eq!(events(&mut node), [Event::LeaveCompleted]);
    node.handle_command(at(2_000), Command::Leave).unwrap();
    node.handle_timeout(at(3_000));
    assert_eq!(node.poll_timeout(), None);
}

#[test]
fn only_a_member_that_is_gone_can_be_forgotten() {
    let mut node = node();
    let mut forget = |id| node.handle_command(at(1), Command::Forget { id });
    let nobody = NodeId::from_u64(1);
    assert_eq!(forget(nobody), Err(CommandError::UnknownMember(nobody)));
    let own = Identity::new("a", address(1)).unwrap().id();
    assert_eq!(forget(own), Err(CommandError::MemberAlive(own)));
}

/// This must hold whatever else is due at the moment when the node stops.
#[test]
fn a_node_that_has_left_has_no_deadline_and_sends_nothing() {
    for phase in 0..40 {
        let mut node = node();
        for member in 2..6 {
            let entries = entries_at(member);
            let log = delta(member.into(), generation_after(0), &entries);
            push(&mut node, at(1), log);
        }
        let mut now = 3_000 + 50 * phase;
        for millis in (0..now).step_by(250) {
            node.handle_timeout(at(millis));
            sent(&mut node, at(millis));
        }
        node.handle_command(at(now), Command::Leave).unwrap();
        while node.standing() != Standing::Left {
            now += 250;
            node.handle_timeout(at(now));
        }
        assert_eq!(node.poll_timeout(), None, "phase {phase}");
        sent(&mut node, at(now));
        events(&mut node);
        node.handle_timeout(at(now + 10_000));
        assert!(sent(&mut node, at(now + 10_000)).is_empty());
        assert_eq!(events(&mut node), []);
    }
}

/// Hand-overs and replication waits between nodes with a map.
#[cfg(feature = "map")]
mod confirmations {
    use super::*;
    use crate::api::command::MAX_REPLICATION_WAITS;
    use crate::api::hand_over::HandOver;
    use crate::model::member_log::attribute::CAPABILITIES;

    /// When [`trio`] has formed, in milliseconds.
    const FORMED: u64 = 4000;

    fn trio() -> [Node; 3] {
        let mut nodes = [node(), node_with_seed("b", 2, 1), node_with_seed("c", 3, 1)];
        play(&mut nodes, 0, FORMED);
        nodes
    }

    fn put(node: &mut Node, now: u64, size: usize) {
        let value = Value::new(std::vec![b'v'; size]).unwrap();
        let put = Command::put(Key::new("k").unwrap(), value);
        node.handle_command(at(now), put).unwrap();
    }

    #[test]
    fn a_replication_wait_counts_the_members_that_hold_the_writes() {
        for size in [1, 100_000] {
            let mut nodes = trio();
            put(&mut nodes[0], FORMED, size);
            let wait = nodes[0].begin_replication_wait(at(FORMED), 2).unwrap();
            assert_eq!(nodes[0].replicas(&wait), 0);
            play(&mut nodes[..2], FORMED, FORMED + 100);
            assert_eq!(nodes[0].replicas(&wait), 1, "the third is unreachable");
            play(&mut nodes, FORMED + 100, FORMED + 600);
            assert_eq!(nodes[0].replicas(&wait), 2);

            put(&mut nodes[0], FORMED + 600, size);
            let later = (nodes[0].begin_replication_wait(at(FORMED + 600), 2)).unwrap();
            assert_eq!([&wait, &later].map(|it| nodes[0].replicas(it)), [2, 0]);
            (nodes[2].handle_command(at(FORMED + 600), Command::Leave)).unwrap();
            play(&mut nodes, FORMED + 600, FORMED + 700);
            assert_eq!([&wait, &later].map(|it| nodes[0].replicas(it)), [1, 1]);
        }
    }

    #[test]
    fn a_replication_wait_that_is_met_or_has_ended_sends_nothing() {
        let mut nodes = trio();
        put(&mut nodes[0], FORMED, 1);
        let wait = nodes[0].begin_replication_wait(at(FORMED), 2).unwrap();
        play(&mut nodes, FORMED, FORMED + 100);
        nodes[0].on_confirm_due();
        assert_eq!(nodes[0].effects.drain_messages().count(), 0);
        nodes[0].end_replication_wait(wait);
        play(&mut nodes, FORMED + 100, FORMED + 400);
        assert_eq!(
            nodes[0].effects.timers.get(crate::context::Timer::Confirm),
            None
        );
    }

    #[test]
    fn the_request_of_a_leaving_peer_confirms_nothing_even_if_its_status_is_lost() {
        use crate::context::{MapOutgoing, Outgoing, Receiver};

        for (peer_leaves, expected) in [(false, Some(HandOver::Complete)), (true, None)] {
            let (mut nodes, now) = (trio(), FORMED + 100);
            put(&mut nodes[0], FORMED, 1);
            play(&mut nodes[..2], FORMED, now);
            let [node, peer, _] = &mut nodes;
            node.handle_command(at(now), Command::Leave).unwrap();
            if peer_leaves {
                peer.handle_command(at(now), Command::Leave).unwrap();
            }
            sent(peer, at(now));
            let (to, after, ask) = (Receiver::Member(node.id()), None, false);
            peer.outbox.push(Outgoing::Map(MapOutgoing::Vector {
                to,
                scope: crate::model::replica::VectorScope::Whole,
                after,
                ask,
            }));
            let (_, request) = next(peer, at(now)).unwrap();
            node.handle_datagram(at(now), address(2), &request);
            play(&mut nodes[..1], now, now + 600);
            assert_eq!(nodes[0].hand_over(), expected);
        }
    }

    #[test]
    fn replication_waits_are_limited() {
        let mut node = node();
        let begin = |node: &mut Node| node.begin_replication_wait(at(1), 1);
        let mut waits: Vec<_> = core::iter::from_fn(|| begin(&mut node).ok()).collect();
        assert_eq!(waits.len(), MAX_REPLICATION_WAITS);
        assert_eq!(begin(&mut node).unwrap_err(), CommandError::TooManyWaits);
        node.end_replication_wait(waits.pop().unwrap());
        assert!(begin(&mut node).is_ok());
        node.handle_command(at(1), Command::Leave).unwrap();
        assert_eq!(begin(&mut node).unwrap_err(), CommandError::Left);
    }

    #[test]
    fn a_leave_does_not_wait_for_members_without_a_map() {
        let mut nodes = trio();
        for other in &mut nodes[1..] {
            (other.effects).publish(
                &other.env,
                &mut other.members,
                CAPABILITIES,
                Some(&[0x20, 0, 1]),
            );
        }
        play(&mut nodes, FORMED, FORMED + 100);
        put(&mut nodes[0], FORMED + 100, 1);
        (nodes[0].handle_command(at(FORMED + 100), Command::Leave)).unwrap();
        play(&mut nodes[..1], FORMED + 100, FORMED + 400);
        assert_eq!(nodes[0].hand_over(), Some(HandOver::NoPeer));
    }
}

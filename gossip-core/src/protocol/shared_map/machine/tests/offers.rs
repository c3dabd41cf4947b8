//! Writes that are offered instead of pushed.

use core::assert_matches;

use super::*;
use crate::base::capability::Capability;
use crate::model::member_log::attribute::CAPABILITIES;
use crate::model::membership::MemberState;
use crate::model::replica::{Ask, Cursor, Pull};
use crate::wire::message::OFFER_TREE;

/// Two nodes. The first has written a large value and offered it to the second.
fn offered() -> (Side, Side) {
    let (mut a, mut b) = pair(|_| ());
    for side in [&mut a, &mut b] {
        let members = &mut side.context.members;
        members.is_learned = true;
        let set = Capability::own_set();
        for id in [OWN, NodeId::from_u64(PEER_NUMBER.into())] {
            (members.table).change_log(id, |log| log.write(0, CAPABILITIES, Some(&set)));
        }
    }
    a.put("large", &"v".repeat(100_000));
    a.flush();
    let [(_, offer)] = &a.datagrams()[..] else {
        panic!("one offer")
    };
    let message = Datagram::decode(offer).unwrap().message;
    assert_matches!(message, Message::Push(head) if head.tree == OFFER_TREE);
    b.take(a.peer(), offer);
    (a, b)
}

/// Delivers the queued datagrams in one direction.
fn send(from: &mut Side, to: &mut Side) {
    for (_, body) in from.datagrams() {
        to.take(from.peer(), &body);
    }
}

#[test]
fn an_offered_write_is_requested_again_if_the_first_chunk_is_lost() {
    let (mut a, mut b) = offered();
    send(&mut b, &mut a);
    for (_, chunk) in &a.datagrams()[1..] {
        b.take(a.peer(), chunk);
    }
    assert!(b.messages().is_empty());
    b.wait(60);
    b.flush();
    deliver(&mut a, &mut b);
    assert_eq!(b.get("large").unwrap().len(), 100_000);
}

#[test]
fn offered_versions_are_not_requested_as_batches_until_the_source_has_failed() {
    let (mut a, mut b) = offered();
    b.map.map.set_basis();
    a.put("small", "follows");
    a.flush();
    send(&mut a, &mut b);
    let mut pulls = 0;
    for _ in 0..1000 {
        let messages = b.messages();
        let is_pull = |message: &&MapOutgoing| matches!(message, MapOutgoing::Pull { .. });
        pulls += messages.iter().filter(is_pull).count();
        if (messages.iter()).any(|message| matches!(message, MapOutgoing::Want { .. })) {
            return assert_eq!(pulls, 4);
        }
        b.wait(20);
        b.flush();
        b.map
            .on_repair_due(&b.context.env, &b.context.members, &mut b.context.effects);
    }
    panic!("no batch is ever requested");
}

#[test]
fn a_silent_source_is_not_the_only_member_asked_and_a_new_offer_revives_the_requests() {
    let (a, mut b) = offered();
    let other = b.context.learn(3);
    let mut asked = Vec::new();
    for _ in 0..500 {
        asked.extend(b.messages().iter().map(|it| it.receiver().id()));
        b.wait(20);
        b.flush();
    }
    assert_eq!((asked.len(), &asked[..3]), (12, &[OWN; 3][..]));
    assert!(asked.contains(&other), "{asked:?}");
    let last = b.context.learn(4);
    let offer = (a.peer().origin, 1);
    b.map
        .offers
        .record(&b.context.env, offer, last, Segment::ALL);
    b.flush();
    let asked = b.messages();
    assert!(asked.iter().map(|it| it.receiver().id()).eq([last]));
}

#[test]
fn a_late_chunk_does_not_start_a_second_transfer_of_a_large_write() {
    let (mut a, mut b) = offered();
    send(&mut b, &mut a);
    let chunks = a.datagrams();
    for (_, chunk) in &chunks {
        b.take(a.peer(), chunk);
    }
    deliver(&mut a, &mut b);
    assert!(b.get("large").is_some());
    b.take(a.peer(), &chunks[0].1);
    assert!(!b.map.receiving.is_busy());
}

#[test]
fn a_peer_with_unknown_capabilities_gets_one_chunk_per_request() {
    let (mut a, mut b) = offered();
    let [(_, request)] = &b.datagrams()[..] else {
        panic!("one request")
    };
    let (mut unknown, mut restarted) = (b.peer(), b.peer());
    unknown.origin.id = NodeId::from_u64(10);
    restarted.origin.generation = Generation::new(Stamp::from_bits(u64::MAX));
    for (peer, chunks) in [(b.peer(), 16), (unknown, 1), (restarted, 1)] {
        a.take(peer, request);
        assert_eq!(a.datagrams().len(), chunks);
    }
}

#[test]
fn a_sender_with_six_large_transfers_starts_only_initial_syncs() {
    let (mut a, mut b) = offered();
    let [(_, request)] = &b.datagrams()[..] else {
        panic!("one request")
    };
    for id in 10..16 {
        let mut peer = b.peer();
        peer.origin.id = a.context.learn(id);
        a.take(peer, request);
        assert_eq!(a.datagrams().len(), 16);
    }
    let mut admitted = |millis, ask, session| {
        let pull = Pull {
            session,
            cursor: Cursor::default(),
            hash: [0; 16],
            prune_stamp: Generation::ZERO,
            ask,
        };
        a.map.sending.admit(at(millis), pull).ask == ask
    };
    assert!(!admitted(0, Ask::News, 0));
    assert!(admitted(0, Ask::Delta, 0) && admitted(0, Ask::News, 1));
    assert!(admitted(500, Ask::News, 0), "the transfers have stalled");
}

#[test]
fn a_contended_link_sends_one_copy_to_another_datacenter() {
    let (mut a, mut b) = offered();
    let [(_, request)] = &b.datagrams()[..] else {
        panic!("one request")
    };
    let mut is_served = |id, is_local, has_served_neighbour| {
        let mut peer = Peer {
            is_known: true,
            is_local,
            has_served_neighbour,
            ..b.peer()
        };
        peer.origin.id = a.context.learn(id);
        a.take(peer, request);
        let messages = a.messages();
        (messages.iter()).any(|it| matches!(it, MapOutgoing::Chunks { left: 2.., .. }))
    };
    assert!(is_served(10, false, true), "the link is idle");
    assert!((11..20).any(|id| !is_served(id, true, false)));
    assert!(!is_served(20, false, true));
    assert!(is_served(21, false, false));
}

#[test]
fn a_source_that_is_down_no_longer_delays_requests_to_others() {
    let (_, mut b) = offered();
    let (other, now) = (b.context.learn(3), b.context.env.now);
    assert!(b.map.offers.awaits_other_than(now, other));
    b.context
        .members
        .table
        .set_state(OWN, now, MemberState::Down);
    b.flush();
    assert!(!b.map.offers.awaits_other_than(now, other));
}

#[test]
fn a_source_that_has_restarted_no_longer_delays_requests_to_others() {
    let (_, mut b) = offered();
    let (other, now) = (b.context.learn(3), b.context.env.now);
    assert_eq!(b.messages().len(), 1);
    assert!(b.map.offers.awaits_other_than(now, other));
    b.map.offers.on_unavailable(OWN);
    for _ in 0..100 {
        assert!(!b.map.offers.awaits_other_than(b.context.env.now, other));
        b.wait(20);
        b.flush();
    }
}

//! Black-box tests of direct messages, capabilities and query overload.

use core::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::string::ToString;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use super::*;
use crate::api::message::{MAX_PENDING_MESSAGES, MessageId, SendFailure};
use crate::base::capability::Capability;
use crate::base::query_id::{QueryId, Targets};
use crate::protocol::capabilities::require;
use crate::protocol::direct::Direct;

/// When [`pair`] has formed, in milliseconds.
const FORMED: u64 = 4000;

fn pair() -> [Node; 2] {
    let mut nodes = [node_with("a", 1, |_| {}), node_with_seed("b", 2, 1)];
    play(&mut nodes, 0, FORMED);
    nodes
}

fn topic() -> Key {
    Key::new("job").unwrap()
}

fn acked(number: u64, to: NodeId) -> Command {
    acked_on(topic(), number, to)
}

fn acked_on(topic: Key, number: u64, to: NodeId) -> Command {
    let payload = Value::new(number.to_le_bytes()).unwrap();
    Command::send_acked(
        MessageId(number),
        to,
        topic,
        payload,
        Duration::from_secs(2),
    )
}

/// The numbers in the payloads of the delivered messages.
fn delivered(events: &[Event]) -> Vec<u64> {
    let numbers = events.iter().filter_map(|event| match event {
        Event::Message { payload, .. } => payload.as_bytes().try_into().ok(),
        _ => None,
    });
    numbers.map(u64::from_le_bytes).collect()
}

fn outcomes(events: &[Event]) -> Vec<(u64, Result<(), SendFailure>)> {
    let outcomes = events.iter().filter_map(|event| match event {
        Event::MessageDelivered { message, .. } => Some((message.0, Ok(()))),
        Event::MessageFailed {
            message, reason, ..
        } => Some((message.0, Err(*reason))),
        _ => None,
    });
    outcomes.collect()
}

/// Delivers everything that one node of a pair has to send, without polling events.
fn relay(nodes: &mut [Node; 2], from: usize, now: u64) {
    let source = own(&nodes[from]).address();
    nodes[from].handle_timeout(at(now));
    for (_, datagram) in sent(&mut nodes[from], at(now)) {
        nodes[1 - from].handle_datagram(at(now), source, &datagram);
    }
}

/// The network loses datagrams and replays any that it has ever carried, the receiver forgets its
/// sessions, and both nodes raise their generations.
#[test]
fn no_replay_or_loss_of_state_delivers_a_message_twice() {
    for seed in 0..3 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut nodes = pair();
        let to = nodes[1].id();
        let (mut recorded, mut emitted) = (Vec::new(), Vec::new());
        for step in 0..1000 {
            let now = at(FORMED + 10 * step);
            if step < 700 {
                nodes[0].handle_command(now, acked(step, to)).unwrap();
            }
            match rng.next_u32() % 200 {
                0..4 => {
                    emitted.extend(events(&mut nodes[1]));
                    *nodes[1].direct = Direct::default();
                }
                4 => nodes[0].raise_generation(),
                5 => nodes[1].raise_generation(),
                _ => {}
            }
            for from in [0, 1] {
                nodes[from].handle_timeout(now);
                let source = own(&nodes[from]).address();
                for (_, datagram) in sent(&mut nodes[from], now) {
                    if rng.next_u32() % 5 > 0 {
                        nodes[1 - from].handle_datagram(now, source, &datagram);
                    }
                    recorded.push((1 - from, source, datagram));
                }
                emitted.extend(events(&mut nodes[from]));
            }
            let index = usize::try_from(rng.next_u32()).unwrap() % recorded.len();
            let (receiver, source, datagram) = &recorded[index];
            nodes[*receiver].handle_datagram(now, *source, datagram);
        }
        let (delivered, outcomes) = (delivered(&emitted), outcomes(&emitted));
        let distinct = BTreeSet::from_iter(delivered.iter().copied());
        assert_eq!(distinct.len(), delivered.len(), "seed {seed}");
        assert_eq!(outcomes.len(), 700);
        let outcomes = BTreeMap::from_iter(outcomes);
        assert_eq!(outcomes.len(), 700);
        let confirmed = outcomes.iter().filter(|(_, outcome)| outcome.is_ok());
        assert!(confirmed.clone().all(|(id, _)| distinct.contains(id)));
        assert!((200..700).contains(&confirmed.count()), "seed {seed}");
    }
}

#[test]
fn a_later_channel_does_not_reuse_the_numbers_of_a_session() {
    let mut nodes = pair();
    let to = nodes[1].id();
    for (number, start) in [(1, FORMED), (2, FORMED + 40_000)] {
        nodes[0]
            .handle_command(at(start), acked(number, to))
            .unwrap();
        let emitted = play(&mut nodes, start, start + 40_000).concat();
        assert_eq!(delivered(&emitted), [number]);
        assert_eq!(outcomes(&emitted), [(number, Ok(()))]);
    }
}

#[test]
fn a_receiver_that_does_not_poll_confirms_only_what_it_can_hold() {
    let mut nodes = pair();
    let to = nodes[1].id();
    for number in 0..1100 {
        nodes[0]
            .handle_command(at(FORMED), acked(number, to))
            .unwrap();
    }
    for now in FORMED..FORMED + 2001 {
        relay(&mut nodes, 0, now);
        relay(&mut nodes, 1, now);
    }
    let outcomes = outcomes(&events(&mut nodes[0]));
    let count = |wanted| outcomes.iter().filter(|(_, it)| *it == wanted).count();
    assert_eq!(
        (count(Ok(())), count(Err(SendFailure::Overloaded))),
        (1024, 76)
    );
    assert_eq!(delivered(&events(&mut nodes[1])).len(), 1024);
    assert!(nodes[1].metrics().messages_refused >= 76);
}

/// Fills the common queue of a node.
fn fill_inbox(node: &mut Node) {
    let filler = Command::send(node.id(), topic(), Value::default());
    for _ in 0..1024 {
        node.handle_command(at(FORMED), filler.clone()).unwrap();
    }
}

fn exchange(nodes: &mut [Node; 2], millis: core::ops::Range<u64>) {
    for now in millis {
        relay(nodes, 0, now);
        relay(nodes, 1, now);
    }
}

#[cfg(feature = "std")]
#[test]
fn a_stalled_topic_blocks_no_other_and_resumes() {
    let mut nodes = pair();
    let (to, other) = (nodes[1].id(), Key::new("other").unwrap());
    fill_inbox(&mut nodes[1]);
    nodes[1].direct.inbox.claim(&other);
    for number in 0..1400 {
        let topic = if number < 400 { topic() } else { other.clone() };
        let command = acked_on(topic, number, to);
        nodes[0].handle_command(at(FORMED), command).unwrap();
    }
    exchange(&mut nodes, FORMED..FORMED + 500);
    let confirmed = |numbers: core::ops::Range<u64>| Vec::from_iter(numbers.map(|n| (n, Ok(()))));
    assert!(outcomes(&events(&mut nodes[0])) == confirmed(400..1400));
    assert!(
        nodes[1].metrics().messages_refused < 410,
        "one probe per backoff"
    );

    events(&mut nodes[1]);
    exchange(&mut nodes, FORMED + 500..FORMED + 1000);
    assert_eq!(outcomes(&events(&mut nodes[0])), confirmed(0..400));
    assert_eq!(delivered(&events(&mut nodes[1])), Vec::from_iter(0..400));
}

#[test]
fn a_late_copy_of_a_refused_message_is_not_delivered() {
    let mut nodes = pair();
    let to = nodes[1].id();
    fill_inbox(&mut nodes[1]);
    nodes[0].handle_command(at(FORMED), acked(1, to)).unwrap();
    exchange(&mut nodes, FORMED..FORMED + 1);
    let (_, copy) = sent(&mut nodes[0], at(FORMED)).pop().unwrap();
    nodes[1].handle_datagram(at(FORMED), address(1), &copy);
    relay(&mut nodes, 1, FORMED);
    events(&mut nodes[1]);
    nodes[1].handle_datagram(at(FORMED), address(1), &copy);
    assert!(delivered(&events(&mut nodes[1])).is_empty());

    // The second message uses a new channel, whose numbers must follow those of the retry.
    let emitted = play(&mut nodes, FORMED, FORMED + 35_000).concat();
    assert_eq!(delivered(&emitted), [1]);
    assert_eq!(outcomes(&emitted), [(1, Ok(()))]);
    let later = FORMED + 35_000;
    nodes[0].handle_command(at(later), acked(2, to)).unwrap();
    assert_eq!(delivered(&play(&mut nodes, later, later + 10)[1]), [2]);
}

#[test]
fn a_message_above_the_path_mtu_fails_with_that_reason() {
    let mut nodes = pair();
    let to = nodes[1].id();
    for (id, size) in [(1, 800), (2, 700)] {
        let payload = Value::new(std::vec![0; size]).unwrap();
        let send = Command::send_acked(MessageId(id), to, topic(), payload, Duration::from_mins(1));
        nodes[0].handle_command(at(FORMED), send).unwrap();
    }
    nodes[0].path_mtu.set_limit(address(2), Some(800));
    assert_eq!(
        outcomes(&play(&mut nodes, FORMED, FORMED + 10)[0]),
        [(1, Err(SendFailure::PathMtuExceeded)), (2, Ok(()))]
    );
}

#[test]
fn messages_and_outcomes_precede_leave_completed() {
    let mut node = node();
    node.handle_command(at(1), acked(7, node.id())).unwrap();
    node.handle_command(at(1), Command::Leave).unwrap();
    while let Some(due) = node.poll_timeout() {
        node.handle_timeout(due);
    }
    let emitted = events(&mut node);
    assert_eq!(emitted.last(), Some(&Event::LeaveCompleted));
    assert_eq!(delivered(&emitted), [7]);
    assert_eq!(outcomes(&emitted), [(7, Ok(()))]);
}

#[test]
fn no_event_queue_starves_another() {
    let mut node = node();
    events(&mut node);
    let mut emitted = Vec::new();
    for number in 0..20 {
        node.events.push(Event::Isolated);
        node.handle_command(at(1), acked(number, node.id()))
            .unwrap();
        emitted.extend(node.poll_event());
    }
    assert_eq!(emitted[0], Event::Isolated);
    assert!(delivered(&emitted).len() > 1 && outcomes(&emitted).len() > 1);
}

#[test]
fn the_capabilities_do_not_count_against_max_state() {
    use crate::model::member_log::attribute::{CAPABILITIES, MEMBERSHIP_SETTINGS};

    let mut node = node_with("a", 1, |config| config.max_state = 500);
    assert!(
        (0..500)
            .rev()
            .any(|len| set(&mut node, "k", &[0; 500][..len]).is_ok())
    );
    let log = node.members.table.get(node.id()).unwrap().log();
    let exempt = [CAPABILITIES, MEMBERSHIP_SETTINGS].map(|key| log.size_of(key));
    assert!(exempt[0] > 0);
    assert_eq!(log.size(), 500 + exempt[0] + exempt[1]);
}

#[test]
fn pending_messages_are_bounded_and_all_fail_when_the_node_leaves() {
    let [mut node, peer] = pair();
    let to = peer.id();
    for number in (0..).take(MAX_PENDING_MESSAGES) {
        node.handle_command(at(FORMED), acked(number, to)).unwrap();
    }
    let refused = node.handle_command(at(FORMED), acked(0, to));
    assert_eq!(refused, Err(CommandError::TooManyMessages));
    node.env.config.leave_timeout = Duration::from_secs(1);
    node.handle_command(at(FORMED), Command::Leave).unwrap();
    node.handle_timeout(at(FORMED + 250));
    assert_eq!(outcomes(&events(&mut node)), [], "half the timeout remains");
    node.handle_timeout(at(FORMED + 500));
    let outcomes = outcomes(&events(&mut node));
    assert_eq!(outcomes.len(), MAX_PENDING_MESSAGES);
    assert!(outcomes.iter().all(|(_, it)| *it == Err(SendFailure::Left)));
}

#[test]
#[ignore = "long"]
fn a_stalled_member_or_topic_leaves_capacity_for_the_others() {
    let mut nodes = [
        node_with("a", 1, |_| {}),
        node_with_seed("b", 2, 1),
        node_with_seed("c", 3, 1),
    ];
    play(&mut nodes, 0, FORMED);
    let [mut node, b, c] = nodes;
    let fill = |node: &mut Node, now, to: &Node, topic| {
        let send = acked_on(Key::new(topic).unwrap(), 0, to.id());
        (0..)
            .take_while(|_| node.handle_command(at(now), send.clone()).is_ok())
            .count()
    };
    let flows = [(&b, "stalled"), (&b, "other"), (&c, "stalled")];
    let accepted = flows.map(|(to, topic)| fill(&mut node, FORMED, to, topic));
    assert_eq!(accepted, [16_384, 4096, 6144]);
    node.handle_timeout(at(FORMED + 2000));
    events(&mut node);
    assert_eq!(fill(&mut node, FORMED + 2000, &b, "stalled"), 16_384);
}

#[test]
fn no_session_response_is_larger_than_its_request() {
    let [mut sender, mut receiver] = pair();
    let (now, elsewhere) = (at(FORMED), address(77));
    let empty = Command::send_acked(
        MessageId(1),
        receiver.id(),
        Key::new("t").unwrap(),
        Value::default(),
        Duration::from_mins(1),
    );
    sender.handle_command(now, empty).unwrap();
    for _request in ["open", "data"] {
        let (_, request) = sent(&mut sender, now).pop().unwrap();
        receiver.handle_datagram(now, elsewhere, &request);
        let [(to, response)] = &sent(&mut receiver, now)[..] else {
            panic!("there is one response");
        };
        assert!(*to == address(1) && response.len() <= request.len());
        sender.handle_datagram(now, address(2), response);
    }
    assert_eq!(outcomes(&events(&mut sender)), [(1, Ok(()))]);
}

#[test]
fn a_message_to_the_node_itself_is_delivered_locally() {
    let mut node = node();
    node.handle_command(at(1), acked(7, node.id())).unwrap();
    let emitted = events(&mut node);
    assert_eq!(delivered(&emitted), [7]);
    assert_eq!(outcomes(&emitted), [(7, Ok(()))]);
}

#[test]
fn a_send_fails_for_a_member_that_is_unknown_incomplete_or_without_messages() {
    let mut node = node();
    let id = NodeId::from_u64;
    let (whole, partial) = (entries_at(5), entries_with_votes(6, &[]));
    push(&mut node, at(1), delta(5, generation_after(0), &whole));
    push(&mut node, at(1), delta(6, generation_after(0), &partial));
    let mut send = |to| node.handle_command(at(2), acked(1, id(to))).unwrap_err();
    assert_eq!(send(4), CommandError::UnknownMember(id(4)));
    assert_eq!(send(6), CommandError::MemberNotUp(id(6)));
    assert_matches!(send(5),
        CommandError::MissingCapability { member, others: 0, .. } if member == id(5));
    let lacking = node.members_without(Capability::Messages).map(|it| it.id());
    assert_eq!(lacking.collect::<Vec<_>>(), [id(5)]);
    let error = require(Capability::Messages, node.members.table.iter()).unwrap_err();
    assert_eq!(
        error.to_string(),
        "member ? does not support direct messages: build it with the `messages` feature (the same holds for 1 more)"
    );
}

fn query(id: u64) -> Command {
    Command::Query {
        id: QueryId(id),
        targets: Targets::All,
        name: topic(),
        payload: Value::default(),
        timeout: Duration::from_mins(1),
    }
}

#[test]
fn consecutive_queries_are_answered_beyond_the_number_remembered_in_full() {
    let mut nodes = pair();
    for round in 0..12 {
        let start = FORMED + 10 * round;
        for id in 0..100 {
            nodes[0].handle_command(at(start), query(id)).unwrap();
        }
        for now in start..start + 10 {
            relay(&mut nodes, 0, now);
            for event in events(&mut nodes[1]) {
                if let Event::Query { token, payload, .. } = event {
                    let answer = Command::Answer { token, payload };
                    nodes[1].handle_command(at(now), answer).unwrap();
                }
            }
            relay(&mut nodes, 1, now);
        }
        let emitted = events(&mut nodes[0]).into_iter();
        let answers = emitted.filter(|event| matches!(event, Event::Answer { .. }));
        assert_eq!(answers.count(), 100, "round {round}");
    }
}

#[test]
fn an_overloaded_responder_refuses_a_query() {
    let mut nodes = pair();
    let responder = nodes[1].id();
    let sender = nodes[0].env.sender();
    let request = |number: u16| {
        let [a, b] = number.to_le_bytes();
        let mut body = Vec::new();
        crate::base::codec::append(&mut body, &sender);
        body.extend([11, a, b, 0, 0, 0, 0, 100, 3, b'j', b'o', b'b']);
        framed(&body)
    };
    for number in 0..1024 {
        nodes[1].handle_datagram(at(FORMED), address(1), &request(number));
    }
    nodes[0].handle_command(at(FORMED), query(1)).unwrap();
    let query = QueryId(1);
    let expected = [
        Event::QueryRefused {
            query,
            from: responder,
        },
        Event::QueryDone {
            query,
            answered: 0,
            missing: [responder].into(),
        },
    ];
    assert_eq!(play(&mut nodes, FORMED, FORMED + 2)[0], expected);
    assert_eq!(nodes[1].metrics().questions_refused, 1);
}

/// Starts 100 queries, which the second node answers with 1,000 bytes each before it transmits.
fn answer_a_burst(nodes: &mut [Node; 2]) {
    for id in 0..100 {
        nodes[0].handle_command(at(FORMED), query(id)).unwrap();
    }
    (FORMED..FORMED + 10).for_each(|now| relay(nodes, 0, now));
    for event in events(&mut nodes[1]) {
        if let Event::Query { token, .. } = event {
            let payload = Value::new([7; 1000]).unwrap();
            let answer = Command::Answer { token, payload };
            nodes[1].handle_command(at(FORMED + 10), answer).unwrap();
        }
    }
}

/// The numbers of answers and of refusals.
fn responses(events: &[Event]) -> (usize, usize) {
    let count = |is_match: fn(&&Event) -> bool| events.iter().filter(is_match).count();
    (
        count(|event| matches!(event, Event::Answer { .. })),
        count(|event| matches!(event, Event::QueryRefused { .. })),
    )
}

#[test]
fn every_accepted_answer_is_sent() {
    let mut nodes = pair();
    answer_a_burst(&mut nodes);
    let emitted = play(&mut nodes, FORMED + 10, FORMED + 20);
    assert_eq!(responses(&emitted[0]), (100, 0));
}

#[test]
fn every_lost_answer_is_sent_again() {
    let mut nodes = pair();
    answer_a_burst(&mut nodes);
    let lost = sent(&mut nodes[1], at(FORMED + 10));
    assert!(lost.len() >= 100);
    let emitted = play(&mut nodes, FORMED + 10, FORMED + 2000);
    assert_eq!(responses(&emitted[0]), (100, 0));
}

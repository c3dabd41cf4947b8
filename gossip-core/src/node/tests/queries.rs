//! Black-box tests of queries.

use super::*;
use crate::base::query_id::{QueryId, Targets};

fn query(targets: Targets) -> Command {
    Command::Query {
        id: QueryId(1),
        targets,
        name: Key::new("who").unwrap(),
        payload: Value::default(),
        timeout: Duration::from_secs(2),
    }
}

/// An encoded request, and a response that consists of only a ticket.
const QUESTION: &[u8] = b"\x0b\x01\x02\x03\x04\x05\x06\x01\x03who";
const SHORT_ANSWER: &[u8] = &[1, 2, 3, 4, 5, 6];

/// The body of a request from the member at port 5.
fn question() -> Vec<u8> {
    let mut body = NodeId::from_u64(5).as_u64().to_le_bytes().to_vec();
    body.extend(generation_after(0).stamp().to_bits().to_le_bytes());
    body.extend(QUESTION);
    body
}

fn node_with_a_member() -> Node {
    let mut node = node();
    learn_supported(&mut node, 5, 5);
    sent(&mut node, at(1));
    events(&mut node);
    node
}

#[cfg(feature = "queries")]
#[test]
fn large_query_response_requires_a_validated_member() {
    for (port, expected) in [(5, 1), (6, 0)] {
        let mut node = node_with_a_member();
        node.handle_datagram(at(2), address(port), &framed(&question()));
        let emitted = events(&mut node);
        let tokens = emitted.iter().filter_map(|event| match event {
            Event::Query { token, .. } => Some(*token),
            _ => None,
        });
        let tokens: Vec<_> = tokens.collect();
        assert_eq!(tokens.len(), expected, "from port {port}");
        for token in tokens {
            sent(&mut node, at(2));
            let payload = Value::new([7; 500]).unwrap();
            let answer = Command::Answer { token, payload };
            node.handle_command(at(2), answer.clone()).unwrap();
            let challenge = sent(&mut node, at(2));
            assert_eq!(challenge.len(), 1);
            assert!(challenge[0].1.len() <= framed(&question()).len());
            let again = node.handle_command(at(2), answer);
            assert_eq!(again, Err(CommandError::QuestionOver));
            // A pong is encoded like a ping, with the next message kind.
            let mut pong = question()[..16].to_vec();
            pong.extend(&challenge[0].1[22..challenge[0].1.len() - 4]);
            pong[16] = 2;
            node.handle_datagram(at(3), address(port), &framed(&pong));
            let answers = sent(&mut node, at(3));
            let lengths: Vec<usize> = answers.iter().map(|(_, bytes)| bytes.len()).collect();
            assert_eq!(lengths, [10 + 16 + 7 + 500]);
        }
    }
}

#[cfg(not(feature = "queries"))]
#[test]
fn a_node_without_queries_refuses_them_and_drops_those_of_others() {
    let mut node = node_with_a_member();
    let refused = node.handle_command(at(2), query(Targets::All));
    assert_eq!(refused, Err(CommandError::NoQueries));
    let before = node.metrics().dropped;
    node.handle_datagram(at(2), address(5), &framed(&question()));
    node.handle_datagram(at(2), address(5), &framed(SHORT_ANSWER));
    let after = node.metrics().dropped;
    assert_eq!(after.unknown, before.unknown + 1);
    assert_eq!(after.malformed, before.malformed + 1);
    assert!(events(&mut node).is_empty() && sent(&mut node, at(2)).is_empty());
}

#[cfg(feature = "queries")]
#[test]
fn query_without_targets_completes_at_once() {
    let mut node = node();
    sent(&mut node, at(1));
    events(&mut node);
    node.handle_command(at(1), query(Targets::All)).unwrap();
    let done = Event::QueryDone {
        query: QueryId(1),
        answered: 0,
        missing: Vec::new(),
    };
    assert_eq!(events(&mut node), [done]);
    let before = node.metrics().dropped.unrecognised;
    node.handle_datagram(at(1), address(5), &framed(SHORT_ANSWER));
    assert_eq!(node.metrics().dropped.unrecognised, before + 1);
}

//! Address spoofing: an address receives no more bytes than it has sent until it is validated.

use conformance::attack::reflection::{self, Liar, Victim};
use conformance::forge::{self, Body, Known};
use conformance::invariant::View;
use conformance::testkit::{
    FORGER_ADDRESS, Loopback, MINUTE, SECOND, address, echo, forger, stamp,
};
use gossip_core::{Command, Event, Key, QueryId, Targets, Value};

#[test]
fn an_unknown_address_gets_no_more_bytes_than_it_sends_until_it_echoes_a_token() {
    let mut cluster = Loopback::formed(3, |_| {});
    let known = |origin| Known {
        origin,
        generation: stamp(1),
        frontier: 1,
    };
    let ahead = |origin| Known {
        frontier: 9,
        ..known(origin)
    };
    let own = cluster.node(0).id().as_u64();
    // Recent map writes give the node a lot that it could send.
    for number in 0..3 {
        cluster.put(number, "key", "value");
    }
    cluster.pass(1 * SECOND);
    assert_eq!(cluster.node(0).map().logs(), 3);
    let receiver = Known::of(cluster.node(0), 0);
    let entry = Body::default().entry(1, 0, b"k", None);
    let gaps = (20..60).fold(forger().push(), |body, origin| {
        body.delta(ahead(origin), 5, 9, 0, &[])
    });
    let namesake = || Body::from(own, stamp(9));
    let member = Known::of(cluster.node(1), 0);
    let syn = Body::from(member.origin, member.generation);
    let syn = syn.exchange(1, cluster.node(0).table_hash());
    let as_member = || Body::from(member.origin, member.generation);
    let part = |body: Body| body.request_part([2; 6], receiver, 1 << 20, 0, "t");
    let forgeries = [
        ("a SYN", forger().exchange(1, 7)),
        (
            "a SYN that lists no members",
            forger().exchange(1, 7).complete(0, 0),
        ),
        (
            "an unsolicited reply",
            forger().exchange(2, 7).complete(0, 0),
        ),
        (
            "a step of an unknown exchange",
            forger().exchange(7, 7).complete(0, 0),
        ),
        (
            "a gap",
            forger().exchange(2, 7).delta(ahead(9), 5, 9, 0, &[]),
        ),
        ("a ping", forger().ping(u32::MAX)),
        ("a heartbeat", forger().heartbeat(1)),
        ("a push", forger().push().delta(known(8), 0, 1, 0, &entry.0)),
        ("a push with a gap", gaps),
        ("a map write batch", forger().push().run(known(6), 0, b"k")),
        (
            "a map write batch with a gap",
            forger().push().run(ahead(6), 5, b"k"),
        ),
        ("a map request", forger().map_pull()),
        ("a request for missing writes", forger().map_want(known(6))),
        (
            "unsolicited missing writes",
            forger().map_runs().run(ahead(6), 5, b"k"),
        ),
        ("a chunk of the map", forger().map_chunk(receiver)),
        ("a query", forger().ask([1; 6], "who")),
        (
            "a member's query from another address",
            Body::from(member.origin, member.generation).ask([1; 6], "who"),
        ),
        ("a request", forger().request([1; 6], receiver, 2, "t")),
        (
            "a member's request from another address",
            as_member().request([1; 6], receiver, 2, "t"),
        ),
        (
            "a member's request for another generation",
            as_member().request([3; 6], member, 2, "t"),
        ),
        ("a part of a request", part(forger().flow(1)).byte(7)),
        (
            "a member's part from elsewhere",
            part(as_member().flow(1)).byte(7),
        ),
        ("a member's poll from elsewhere", part(as_member())),
        (
            "a part of an answer to an unknown query",
            forger().flow(1).answer_part([1; 6], 1 << 20, 0).byte(7),
        ),
        (
            "a member's part of an answer from elsewhere",
            as_member().flow(1).answer_part([1; 6], 1 << 20, 0).byte(7),
        ),
        (
            "a notice of missing parts",
            as_member().query_progress([1; 6], 0),
        ),
        ("a receipt", as_member().query_progress([1; 6], 1)),
        (
            "an answer to an unknown query",
            forger().answer([1; 6]).bytes(&[7; 100]),
        ),
        ("a short answer to an unknown query", Body(vec![1; 6])),
        (
            "a request for broadcasts",
            forger().broadcast_request(member),
        ),
        (
            "a member's request for broadcasts from elsewhere",
            Body::from(member.origin, member.generation).broadcast_request(member),
        ),
        (
            "an advertised broadcast",
            forger().broadcast_push().stream(member, 9),
        ),
        ("a session request", forger().direct_open()),
        (
            "a member's session request from elsewhere",
            Body::from(member.origin, member.generation).direct_open(),
        ),
        (
            "a direct message without a session",
            forger().direct_data(1, 0),
        ),
        (
            "a member's direct message with a guessed session",
            Body::from(member.origin, member.generation).direct_data(1, u64::MAX),
        ),
        ("its own name", namesake().heartbeat(1)),
        ("its own name in a SYN", namesake().exchange(1, 7)),
        ("a claim", namesake().claim(u64::MAX)),
        (
            "a member's SYN that matches the member table but not the map",
            syn,
        ),
    ];
    for (what, forgery) in &forgeries {
        for _ in 0..50 {
            let received = forgery.0.len() + forge::HEADER + forge::TRAILER;
            let malformed = cluster.node(0).metrics().dropped.malformed;
            let sent = cluster.forge_unproven(forgery);
            assert_eq!(
                cluster.node(0).metrics().dropped.malformed,
                malformed,
                "{what}"
            );
            let answered: usize = sent.iter().map(|(_, bytes)| bytes.len()).sum();
            assert!(
                answered <= received,
                "{what}: {answered} bytes for {received}"
            );
        }
    }
    assert!(cluster.node(0).metrics().challenges >= 100);
}

/// The forger has seen the request, so it knows the ticket.
#[test]
fn a_large_request_or_answer_is_not_redirected_to_an_unvalidated_address() {
    let mut cluster = Loopback::formed(2, |_| {});
    let [own, member] = [0, 1].map(|number| Known::of(cluster.node(number), 0));
    let as_member = || Body::from(member.origin, member.generation);
    let large = Value::new(vec![7; 100_000]).unwrap();
    let query = Command::Query {
        id: QueryId(1),
        targets: Targets::Members(vec![cluster.node(1).id()]),
        name: Key::new("t").unwrap(),
        payload: large.clone(),
        timeout: MINUTE,
    };
    cluster.command(0, query);
    cluster.heard.clear();
    cluster.pass(1 * SECOND);
    // The ticket follows the header of the flow and the kind of the part.
    let mut datagrams = cluster.heard.iter().map(|it| &it.bytes);
    let part = datagrams.find(|it| forge::kind(it) == Some(forge::message::FLOW));
    let ticket = forge::body(part.unwrap())[forge::SENDER + 8..][..6].try_into();
    let incomplete = as_member().query_progress(ticket.unwrap(), 0);

    let request = as_member().request([1; 6], own, 1, "t");
    let datagram = cluster.framed(&request);
    cluster.deliver(0, address(1), &datagram);
    let event = cluster.give(0, |node, _| node.poll_event()).flatten();
    let Some(Event::Query { token, .. }) = event else {
        panic!("{event:?}");
    };
    let payload = large;
    cluster.command(0, Command::Answer { token, payload });

    for forgery in [request, incomplete] {
        cluster.heard.clear();
        cluster.forge_unproven(&forgery);
        cluster.pass(1 * SECOND);
        let heard = cluster.heard.iter();
        let reflected = heard.filter(|it| it.to == FORGER_ADDRESS.into());
        let reflected: usize = reflected.map(|it| it.bytes.len()).sum();
        assert!(reflected <= cluster.framed(&forgery).len(), "{reflected}");
    }
}

#[test]
fn an_address_that_echoes_its_token_gets_the_whole_member_table() {
    let mut cluster = Loopback::formed(3, |_| {});
    let syn = forger().exchange(1, 7).complete(0, 0);
    let sent = cluster.forge_unproven(&syn);
    cluster.forge_unproven(&forger().pong().byte(7));
    assert_eq!(cluster.forge_unproven(&syn).len(), 1, "a wrong token");
    cluster.forge_unproven(&echo(&sent[0].1));
    let answer = cluster.forge_unproven(&syn);
    let bytes: usize = answer.iter().map(|(_, bytes)| bytes.len()).sum();
    assert!(bytes > 200, "three logs: {bytes}");
}

#[test]
fn a_matching_syn_from_an_unvalidated_address_gets_no_reply() {
    // The address needs no validation, because nothing is sent to it. Whether genuine, replayed or
    // forged, the SYN only says that the member tables match.
    let mut cluster = Loopback::formed(3, |_| {});
    let member = Known::of(cluster.node(1), 0);
    let before = View::of(cluster.node(0));
    let agreed = cluster.node(0).metrics().exchanges_in_agreement;
    let syn = |hash| Body::from(member.origin, member.generation).exchange(1, hash);
    let hash = cluster.node(0).table_hash();
    for _ in 0..20 {
        assert!(cluster.forge_unproven(&syn(hash)).is_empty());
    }
    assert_eq!(View::of(cluster.node(0)), before);
    let agrees = cluster.node(0).metrics().exchanges_in_agreement - agreed;
    assert_eq!(agrees, 20);
    // If the tables differ, the address is challenged like any unknown one.
    let challenges = cluster.node(0).metrics().challenges;
    let sent = cluster.forge_unproven(&syn(hash ^ 1));
    assert_eq!(sent.len(), 1);
    let kind = forge::kind(&sent[0].1);
    assert_eq!(kind, Some(forge::message::PING), "a challenge is a ping");
    assert_eq!(cluster.node(0).metrics().challenges, challenges + 1);
    cluster.pass(10 * SECOND);
    assert!(cluster.is_converged());
}

/// A node cannot distinguish a liveness probe from an address challenge, because both are pings.
#[test]
fn a_syn_resent_after_mistaking_a_ping_for_a_challenge_is_not_answered_twice() {
    let mut cluster = Loopback::formed(3, |_| {});
    let member = Known::of(cluster.node(1), 0);
    let hash = cluster.node(0).table_hash() ^ 1;
    let sends = |cluster: &mut Loopback, generation, token: &[u8]| {
        let before = cluster.node(0).metrics().datagrams_out;
        let mut syn = Body::from(member.origin, generation).exchange(1, hash);
        syn.0.extend_from_slice(token);
        let datagram = cluster.framed(&syn);
        cluster.deliver(0, address(1), &datagram);
        cluster.settle();
        cluster.node(0).metrics().datagrams_out > before
    };
    let again = [10, 5];
    assert!(sends(&mut cluster, member.generation, &[]));
    assert!(!sends(&mut cluster, member.generation, &again));
    // With a new generation, the sender is unknown again.
    assert!(sends(&mut cluster, member.generation + 1, &again));
}

#[test]
fn a_syn_from_an_unvalidated_address_is_not_answered_with_the_map() {
    let mut cluster = Loopback::formed(3, |_| {});
    cluster.put(2, "key", [7; 1000]);
    cluster.pass(2 * SECOND);
    let member = Known::of(cluster.node(1), 0);
    let hash = cluster.node(0).table_hash();
    // The SYN has no map digest, as if its sender's map were empty.
    let syn = Body::from(member.origin, member.generation).exchange(1, hash);
    let sent = cluster.forge_unproven(&syn);
    let bytes: usize = sent.iter().map(|(_, bytes)| bytes.len()).sum();
    assert!(
        bytes <= syn.0.len() + forge::HEADER + forge::TRAILER,
        "{bytes}"
    );
}

#[test]
#[ignore = "long"]
fn replies_to_a_spoofed_address_never_exceed_the_requests() {
    for seed in 0..60 {
        for victim in [Victim::Stranger, Victim::Member] {
            let beyond = reflection::answered(victim, seed);
            assert_eq!(beyond, 0, "seed {seed}, {victim:?}: excess bytes");
        }
    }
}

#[test]
#[ignore = "long"]
fn a_spoofed_push_cannot_add_a_member_at_the_victims_address() {
    for nodes in [2, 5, 20] {
        let tally = reflection::advertised(Liar::Blind, nodes, 60 * MINUTE);
        assert_eq!(tally.datagrams, 1, "{tally:?}: only the challenge is sent");
        assert!(tally.reflected < tally.forged, "{tally:?}");
    }
}

#[test]
#[ignore = "long"]
fn traffic_to_a_member_that_never_answers_backs_off() {
    let [first, later] =
        [10, 60].map(|minutes| reflection::advertised(Liar::Proven, 5, minutes * MINUTE));
    assert!(
        first.datagrams > 10,
        "{first:?}: the member is contacted at first"
    );
    let further = later.datagrams - first.datagrams;
    // Without backoff, some node would contact it in each of the 3,000 intervals.
    assert!(further <= 100, "{first:?}, {later:?}");
}

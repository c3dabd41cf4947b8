//! Queries between two hosts, for topics with and without a consumer.

use std::assert_matches;

use gossip_core::{Event, Targets};

use super::*;

struct Pair {
    client: Owner,
    server: Owner,
    drivers: [Driver; 2],
    is_client_deaf: bool,
}

impl Pair {
    /// Returns the pair, and the server's events.
    fn new() -> (Self, EventStream) {
        let [(client, _, first), (server, events, second)] =
            [("a", 1), ("b", 2)].map(|(name, n)| {
                let mut config = Config::new(name, SocketAddr::from(([10, 0, 0, n], 7946)));
                config.node.seeds = vec!["10.0.0.1:7946".parse().unwrap()];
                config.node.bootstrap = n == 1;
                let (clock, network) = (Arc::new(CLOCK), Box::new(NoNames));
                start(&config, config.bind, [n; 32], clock, network, None).unwrap()
            });
        let mut pair = Self {
            client,
            server,
            drivers: [first, second],
            is_client_deaf: false,
        };
        pair.run(Duration::from_secs(5));
        (pair, events)
    }

    fn run(&mut self, duration: Duration) {
        let end = ELAPSED.get() + duration;
        while ELAPSED.get() < end {
            ELAPSED.set(ELAPSED.get() + Duration::from_millis(20));
            for [from, to] in [[0, 1], [1, 0]] {
                let (sender, mut datagrams) = (&mut self.drivers[from], Datagrams::new());
                sender.begin_turn();
                sender.poll_transmit(&mut datagrams);
                sender.end_turn();
                if self.is_client_deaf && to == 0 {
                    continue;
                }
                let source = sender.host.identity.local;
                let mut receiver = self.drivers[to].host.lock();
                let now = receiver.now();
                for (_, datagram) in datagrams.iter() {
                    receiver.node.handle_datagram(now, source, datagram);
                }
            }
        }
    }

    fn ask(&mut self, topic: &str) -> Answers {
        let timeout = Duration::from_mins(1);
        let answers = handle(&self.client).query(Targets::All, topic, vec![], timeout);
        self.run(Duration::from_millis(200));
        answers.unwrap()
    }
}

fn is_refused(answers: &mut Answers) -> bool {
    answers.poll_with(Waker::noop()) == Poll::Ready(None)
        && answers.outcome().unwrap().overloaded.len() == 1
}

#[test]
fn a_query_is_refused_only_while_its_topic_has_no_consumer() {
    let (mut pair, events) = Pair::new();
    assert!(is_refused(&mut pair.ask("new")));
    let events = once_read(events);
    assert!(pair.ask("new").poll_with(Waker::noop()).is_pending());
    drop(events);
    let _others = (
        handle(&pair.server).queries("old"),
        handle(&pair.server).broadcasts("new"),
    );
    assert!(is_refused(&mut pair.ask("new")));

    let mut subscription = handle(&pair.server).subscribe();
    assert!(is_refused(&mut pair.ask("new")), "nothing reads it yet");
    while subscription.poll_with(Waker::noop()).is_ready() {}
    assert!(pair.ask("new").poll_with(Waker::noop()).is_pending());
    let event = subscription.poll_with(Waker::noop());
    assert_matches!(event, Poll::Ready(Some(Event::Query { .. })));
    drop(subscription);
    assert!(is_refused(&mut pair.ask("new")));
}

#[test]
fn a_dropped_server_refuses_its_unread_queries_and_can_answer_the_others() {
    let (mut pair, _) = Pair::new();
    let mut queries = handle(&pair.server).queries("load").unwrap();
    let (mut read, mut unread) = (pair.ask("load"), pair.ask("load"));
    let Poll::Ready(Some(query)) = queries.poll_with(Waker::noop()) else {
        panic!("the query has arrived");
    };
    drop(queries);
    pair.run(Duration::from_secs(2));
    assert!(is_refused(&mut unread));
    handle(&pair.server).answer(query.token, vec![]).unwrap();
    pair.run(Duration::from_millis(100));
    assert_matches!(read.poll_with(Waker::noop()), Poll::Ready(Some(_)));
}

#[test]
fn a_leave_waits_for_an_answer_and_for_a_first_message() {
    let (mut pair, _) = Pair::new();
    let mut queries = handle(&pair.server).queries("load").unwrap();
    let mut messages = handle(&pair.client).messages("bye").unwrap();
    let mut answers = pair.ask("load");
    let client = pair.client.read(Node::id);
    handle(&pair.server).send(client, "bye", vec![]).unwrap();
    pair.server.command(Command::Leave).unwrap();
    pair.run(Duration::from_secs(2));
    let Poll::Ready(Some(query)) = queries.poll_with(Waker::noop()) else {
        panic!("the query has arrived");
    };
    handle(&pair.server).answer(query.token, vec![]).unwrap();
    pair.run(Duration::from_millis(100));
    assert_matches!(answers.poll_with(Waker::noop()), Poll::Ready(Some(_)));
    assert_matches!(messages.poll_with(Waker::noop()), Poll::Ready(Some(_)));
}

#[test]
fn a_short_leave_lasts_while_a_caller_has_not_learned_of_it() {
    let (mut pair, _) = Pair::new();
    let mut queries = handle(&pair.server).queries("load").unwrap();
    let _first = pair.ask("load");
    assert_matches!(queries.poll_with(Waker::noop()), Poll::Ready(Some(_)));
    pair.is_client_deaf = true;
    pair.server.lock().leave_within(Duration::from_millis(1800));
    let _later = [(); 4].map(|()| pair.ask("load"));
    assert_eq!(pair.server.read(Node::hand_over), None);
    pair.run(Duration::from_millis(200));
    assert!(pair.server.read(Node::hand_over).is_some());
}

#[test]
fn an_exit_right_after_a_first_write_and_a_leave_is_no_crash() {
    let (mut pair, _) = Pair::new();
    pair.run(Duration::from_secs(5));
    pair.server.command(put()).unwrap();
    pair.server.command(Command::Leave).unwrap();
    pair.server.lock().leave_within(Duration::ZERO);
    pair.run(Duration::from_secs(1));
    let server = pair.server.read(Node::id);
    let status = pair
        .client
        .read(|node| node.member(server).map(|it| it.status()));
    assert_eq!(status, Some(gossip_core::Status::Left));
}

#[test]
fn a_first_message_arrives_although_the_node_declares_its_leave_at_once() {
    let (mut pair, _) = Pair::new();
    let mut messages = handle(&pair.client).messages("bye").unwrap();
    let client = pair.client.read(Node::id);
    handle(&pair.server).send(client, "bye", vec![]).unwrap();
    pair.server.command(Command::Leave).unwrap();
    pair.run(Duration::from_secs(2));
    assert_matches!(messages.poll_with(Waker::noop()), Poll::Ready(Some(_)));
}

#[test]
fn every_consumer_rejects_a_topic_that_cannot_be_sent() {
    let (host, _events, _driver) = joining(None);
    for (length, is_valid) in [(64, true), (65, false)] {
        let topic = "t".repeat(length);
        assert_eq!(handle(&host).broadcasts(&topic).is_ok(), is_valid);
        assert_eq!(handle(&host).messages(&topic).is_ok(), is_valid);
        assert_eq!(handle(&host).queries(&topic).is_ok(), is_valid);
    }
}

//! Unit tests of the answering side of queries.

use core::time::Duration;
use std::vec::Vec;

use super::{key, value};
use crate::api::command::CommandError;
use crate::api::event::Event;
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use crate::base::query_id::{AnswerToken, Ticket};
use crate::protocol::query::finished::Outcome;
use crate::protocol::query::incoming::{Access, Handled, QueryRequest, Reply};
use crate::protocol::query::responder::Responder;
use crate::protocol::query::sizes::Path;
use crate::protocol::testing::{Context, address, at, context, generation};
use crate::protocol::trust::Source;
use crate::wire::message::FailureCause;
use crate::wire::request::{GenerationTag, Progress, Span, Wanted};

const FORGOTTEN: Outcome = Outcome::Failed(FailureCause::Forgotten);

/// A request with a timeout of two seconds.
#[derive(Clone, Copy)]
struct Request<'a> {
    member: u64,
    generation: Generation,
    number: u16,
    topic: &'a str,
    payload: &'a str,
    waited: Duration,
    target: Option<GenerationTag>,
    span: Option<Span>,
}

fn request(number: u16) -> Request<'static> {
    Request {
        member: 5,
        generation: generation(),
        number,
        topic: "who",
        payload: "",
        waited: Duration::ZERO,
        target: None,
        span: None,
    }
}

struct Server {
    context: Context,
    responder: Responder,
}

impl Server {
    fn new() -> Self {
        Self {
            context: context(|_| ()),
            responder: Responder::default(),
        }
    }

    fn ask(&mut self, request: Request<'_>) -> Handled {
        let source = Source {
            address: address(5),
            sender: Origin {
                id: NodeId::from_u64(request.member),
                generation: request.generation,
            },
        };
        let [a, b] = request.number.to_le_bytes();
        let request = QueryRequest {
            ticket: Ticket([0, 0, a, b, 0, 0]),
            left: 2000,
            waited: request.waited,
            target: request.target,
            wanted: Wanted::ReceiptAndAnswer,
            name: key(request.topic),
            span: request.span,
            payload: request.payload.as_bytes(),
        };
        let Context { env, effects, .. } = &mut self.context;
        self.responder
            .on_request(env, effects, source, Access::Granted, request)
    }

    /// Delivers a request, and returns its token if it is emitted.
    fn offer(&mut self, request: Request<'_>) -> Option<AnswerToken> {
        let handled = self.ask(request);
        let token = self
            .context
            .effects
            .drain_events()
            .next()
            .map(|it| match it {
                Event::Query { token, .. } => token,
                other => panic!("{other:?}"),
            });
        assert_eq!(token.is_some(), handled == Handled::Opened);
        token
    }

    /// Delivers a request that is not new, and returns the response.
    fn repeat(&mut self, request: Request<'_>) -> Outcome {
        match self.ask(request) {
            Handled::Repeated(reply) | Handled::Refused(Some(reply)) => reply.outcome,
            other => panic!("{other:?}"),
        }
    }

    fn answer(&mut self, token: AnswerToken, text: &str) -> Result<Reply, CommandError> {
        self.responder
            .answer(&self.context.env, token, value(text), Path::Wide)
    }

    fn round_at(&mut self, millis: u64) {
        self.context.env.now = at(millis);
        self.responder.on_round(&self.context.env);
    }
}

#[test]
fn a_request_is_emitted_once_and_its_answer_cached() {
    let mut server = Server::new();
    let token = server.offer(request(1)).unwrap();
    assert_eq!(server.ask(request(1)), Handled::Ignored);
    let reply = server.answer(token, "me").unwrap();
    let Outcome::Answered { number, .. } = reply.outcome else {
        panic!("{reply:?}");
    };
    assert_eq!(server.responder.cached(number), Some(&value("me")));
    assert_eq!(server.answer(token, "you"), Err(CommandError::QuestionOver));
    server.round_at(1999);
    assert_eq!(server.ask(request(1)), Handled::Repeated(reply));
    server.round_at(2000);
    assert_eq!(server.responder.cached(number), None);
    assert_eq!(server.repeat(request(1)), FORGOTTEN, "it is a late copy");
    server.round_at(12_000);
    assert!(
        server.offer(request(1)).is_some(),
        "nothing is kept for ever"
    );
}

#[test]
fn a_long_answer_waits_for_address_validation() {
    let mut server = Server::new();
    // Five bytes are asked: a name of three and a payload of two.
    let [short, long] = [(1, "12345"), (2, "123456")].map(|(number, answer)| {
        let token = server.offer(Request {
            payload: "12",
            ..request(number)
        });
        server.answer(token.unwrap(), answer).unwrap()
    });
    assert!(short.is_short() && !long.is_short());
    server.responder.hold(long);
    let elsewhere = Source {
        address: address(6),
        ..long.to
    };
    assert_eq!(server.responder.release(elsewhere), []);
    assert_eq!(server.responder.release(long.to), [long]);
    assert_eq!(server.responder.release(long.to), []);
}

#[test]
fn a_refused_request_is_never_emitted_and_an_emitted_one_never_refused() {
    let mut server = Server::new();
    let tokens: Vec<_> = (0..).map_while(|it| server.offer(request(it))).collect();
    assert_eq!(tokens.len(), 1024);
    server.answer(tokens[0], "").unwrap();
    assert_eq!(server.repeat(request(1024)), Outcome::Refused);
    assert!(server.offer(request(1025)).is_some());

    server.context.env.now = at(2000);
    let refilled = (2000..).map_while(|it| server.offer(request(it)));
    assert_eq!(refilled.count(), 1024, "expired requests take no slot");
    assert_eq!(server.repeat(request(1)), FORGOTTEN);
    assert_eq!(server.repeat(request(1024)), Outcome::Refused);
}

#[test]
fn another_request_with_a_known_ticket_never_gets_its_answer() {
    let mut server = Server::new();
    let other_payload = Request {
        payload: "other",
        ..request(1)
    };
    let restarted = Request {
        generation: Generation::ZERO,
        ..request(1)
    };
    let token = server.offer(request(1)).unwrap();
    assert_eq!(server.repeat(other_payload), Outcome::Refused);
    server.answer(token, "me").unwrap();
    assert_eq!(server.repeat(other_payload), Outcome::Refused);
    assert_eq!(server.repeat(restarted), Outcome::Refused);
}

#[test]
fn similar_requests_with_one_ticket_are_told_apart() {
    let pairs = [
        // These two have the same `Fingerprint`.
        [
            ("ratelimit/10.0.5.104/count", ""),
            ("ratelimit/10.0.9.108/count", ""),
        ],
        [("who", "ami"), ("whoa", "mi")],
    ];
    for pair in pairs {
        let [first, second] = pair.map(|(topic, payload)| Request {
            topic,
            payload,
            ..request(1)
        });
        let mut server = Server::new();
        let token = server.offer(first).unwrap();
        server.answer(token, "me").unwrap();
        assert_eq!(server.repeat(second), Outcome::Refused, "{pair:?}");
    }
}

#[test]
fn a_request_that_has_expired_in_the_socket_is_left_to_its_retransmission() {
    let mut server = Server::new();
    let waited = |millis| Request {
        waited: Duration::from_millis(millis),
        ..request(1)
    };
    assert_eq!(server.ask(waited(2000)), Handled::Ignored);
    assert!(server.offer(waited(1999)).is_some());
}

#[test]
fn one_topic_or_requester_cannot_block_the_others() {
    // The numbers of requesters and of topics in the flood, and the request that follows it.
    for (members, topics, member, topic) in [
        (4, 1, 0, "health"),
        (1024, 1, 0, "health"),
        (1, 1, 9, "t0"),
        (1, 1024, 9, "health"),
    ] {
        let mut server = Server::new();
        let flood = (0..4000).filter_map(|number: u16| {
            server.offer(Request {
                member: (number % members).into(),
                topic: &std::format!("t{}", number % topics),
                ..request(number)
            })
        });
        let mut tokens: Vec<_> = flood.collect();
        assert!((1024..=1536).contains(&tokens.len()), "{}", tokens.len());
        let next = Request {
            member,
            topic,
            ..request(5000)
        };
        tokens.push(server.offer(next).unwrap());
        assert!(tokens.into_iter().all(|it| server.answer(it, "").is_ok()));
    }
}

#[test]
fn a_request_for_another_generation_is_neither_emitted_nor_refused() {
    let mut server = Server::new();
    let addressed_to = |generation| Request {
        target: Some(GenerationTag::of(generation)),
        ..request(1)
    };
    assert_eq!(server.repeat(addressed_to(Generation::ZERO)), FORGOTTEN);
    let own = server.context.env.generation;
    assert!(server.offer(addressed_to(own)).is_some());
}

#[test]
fn a_taken_request_frees_its_slot_and_its_retransmission_gets_the_receipt() {
    let mut server = Server::new();
    for number in 0..5000 {
        let token = server.offer(request(number)).unwrap();
        assert!(server.responder.on_taken(token).is_some());
    }
    assert_eq!(server.repeat(request(0)), Outcome::Pending(Progress::Taken));
}

fn part(number: u16, size: u32, offset: u32, payload: &str) -> Request<'_> {
    Request {
        span: Some(Span { size, offset }),
        payload,
        ..request(number)
    }
}

#[test]
fn a_large_request_is_emitted_once_with_its_last_part() {
    let mut server = Server::new();
    let incomplete = Outcome::Pending(Progress::Incomplete);
    assert_eq!(server.repeat(part(1, 4, 0, "")), incomplete);
    assert!(server.offer(part(1, 4, 2, "cd")).is_none());
    assert_eq!(server.repeat(part(1, 4, 0, "")), incomplete);
    assert!(server.offer(part(1, 4, 0, "ab")).is_some());
    for copy in [part(1, 4, 0, "ab"), part(1, 4, 2, "cd"), part(1, 4, 0, "")] {
        assert_eq!(server.ask(copy), Handled::Ignored);
    }
}

#[test]
fn unfinished_uploads_keep_a_third_of_the_limit_until_they_are_refused() {
    let mut server = Server::new();
    server.responder.topics.claim(&key("who"));
    let first_part = |number| part(number, 1 << 20, 0, "x");
    let admitted = (0..100).filter(|it| server.ask(first_part(*it)) == Handled::Ignored);
    assert_eq!(admitted.count(), 22);
    assert_eq!(server.ask(request(100)), Handled::Opened, "small ones pass");
    let of_another_member = Request {
        member: 6,
        ..first_part(101)
    };
    assert_eq!(server.ask(of_another_member), Handled::Ignored);

    let Context { env, effects, .. } = &mut server.context;
    let refusals = server.responder.refuse_unread(env, effects, at(1500));
    assert_eq!(refusals.len(), 24);
    assert_eq!(server.repeat(first_part(0)), Outcome::Refused);
    assert_eq!(server.ask(first_part(102)), Handled::Ignored);
}

#[test]
fn the_large_requests_of_a_topic_that_become_events_fit_a_subscription() {
    let mut server = Server::new();
    let first_part = |number| Request {
        member: u64::from(number) + 1,
        ..part(number, 1 << 20, 0, "x")
    };
    let admitted = (0..100).filter(|it| server.ask(first_part(*it)) == Handled::Ignored);
    assert_eq!(admitted.count(), 8);
}

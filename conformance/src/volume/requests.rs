//! Queries to one member.
//!
//! - An answer is that of its own request.
//! - A request is served at most once, by all processes of its target together.
//! - A request is never both served and refused, in either order.
//! - A request ends exactly once, and with an answer if the cluster is healthy.

use std::collections::VecDeque;

use gossip_core::{AnswerToken, Command, Event, Key, NodeId, QueryId, Targets, Value};

use super::checker::Checker;
use super::cluster::Cluster;
use super::host::Host;
use super::ledger::{Ledger, TIMEOUT, route};
use super::payload::{Payload, Purpose, derive, number_of, topic};

/// The number of consecutive requests whose sizes are drawn in the same way.
const REQUESTS_PER_BLOCK: u64 = 20_000;

/// The time that a slow handler takes. It exceeds the first retransmission timeout.
const SLOW_ANSWER_MS: u64 = 120;

/// One request in this many has a slow handler.
const SLOW_ANSWER_PERIOD: u64 = 500;

const SERVED_AND_REFUSED: &str = "a request was both served and refused";

#[derive(Debug, Default)]
struct Request {
    is_served: bool,
    is_answered: bool,
    is_refused: bool,
}

#[derive(Debug)]
struct SlowAnswer {
    due_ms: u64,
    host: Host,
    token: AnswerToken,
    number: u64,
}

#[derive(Debug)]
pub(super) struct Requests {
    topic: Key,
    ledger: Ledger<Request>,
    slow_answers: VecDeque<SlowAnswer>,
    served: u64,
    answered: u64,
    refused: u64,
    unanswered: u64,
}

/// The payload of a request. The second of every four blocks has all sizes.
fn request(number: u64) -> Payload {
    match number / REQUESTS_PER_BLOCK % 4 {
        1 => Payload::sized(number, Purpose::Payload),
        _ => Payload::mixed(number),
    }
}

/// The answer to a request. The second of every four blocks has all sizes, and the last 1,000 bytes.
fn answer_to(number: u64) -> Payload {
    let answer = Payload::small(number, Purpose::Answer);
    match number / REQUESTS_PER_BLOCK % 4 {
        1 => Payload::sized(number, Purpose::Answer),
        3 => answer.enlarged(),
        _ => answer,
    }
}

fn send_answer(cluster: &mut Cluster, host: Host, token: AnswerToken, number: u64) {
    let payload = answer_to(number).to_value();
    // This fails if the request has expired or the process has stopped. The requester's outcome is
    // what counts.
    let _ = cluster.command(host, Command::Answer { token, payload });
}

impl Requests {
    pub(super) fn new() -> Self {
        Self {
            topic: topic(),
            ledger: Ledger::default(),
            slow_answers: VecDeque::new(),
            served: 0,
            answered: 0,
            refused: 0,
            unanswered: 0,
        }
    }

    fn on_request(
        &mut self,
        cluster: &mut Cluster,
        host: Host,
        from: NodeId,
        token: AnswerToken,
        payload: &Value,
    ) {
        let bytes = payload.as_bytes();
        let number = number_of(bytes).filter(|number| request(*number).matches(bytes));
        let entry = self.ledger.arrived(cluster, host, from, number);
        let (Some(number), Some(entry)) = (number, entry) else {
            return;
        };
        self.served += 1;
        if entry.state.is_served {
            let what = "a host served a request twice";
            cluster.report(what, format_args!("request {number}"));
        }
        if entry.state.is_refused {
            let details = format_args!("request {number} was served after its refusal");
            cluster.report(SERVED_AND_REFUSED, details);
        }
        entry.state.is_served = true;
        if derive(number, Purpose::Delay).is_multiple_of(SLOW_ANSWER_PERIOD) {
            self.slow_answers.push_back(SlowAnswer {
                due_ms: cluster.now_ms + SLOW_ANSWER_MS,
                host,
                token,
                number,
            });
        } else {
            send_answer(cluster, host, token, number);
        }
    }

    fn on_answer(
        &mut self,
        cluster: &mut Cluster,
        host: Host,
        number: u64,
        from: NodeId,
        payload: &Value,
    ) {
        let Some(entry) = self.ledger.open(cluster, host, number) else {
            return;
        };
        self.answered += 1;
        if from != cluster.id(entry.to) || !answer_to(number).matches(payload.as_bytes()) {
            let named = number_of(payload.as_bytes());
            let details = format_args!("request {number} got the answer to {named:?}");
            cluster.report("a request got a wrong answer", details);
        }
        if entry.state.is_answered {
            let what = "a request got two answers";
            cluster.report(what, format_args!("request {number}"));
        }
        entry.state.is_answered = true;
    }

    fn on_refusal(&mut self, cluster: &mut Cluster, host: Host, number: u64) {
        let Some(entry) = self.ledger.open(cluster, host, number) else {
            return;
        };
        self.refused += 1;
        entry.state.is_refused = true;
        if entry.state.is_served {
            let details = format_args!("request {number} was refused after it was served");
            cluster.report(SERVED_AND_REFUSED, details);
        }
    }

    fn on_done(
        &mut self,
        cluster: &mut Cluster,
        host: Host,
        number: u64,
        answered: usize,
        missing: &[NodeId],
    ) {
        let Some(entry) = self.ledger.end(cluster, host, number) else {
            return;
        };
        let request = &entry.state;
        let is_consistent = if request.is_answered {
            answered == 1 && missing.is_empty()
        } else {
            answered == 0 && missing == [cluster.id(entry.to)]
        };
        if !is_consistent {
            let details = format_args!("request {number}: {answered} answered, {request:?}");
            cluster.report("the end of a request contradicts its events", details);
        }
        if request.is_answered {
            return;
        }
        self.unanswered += 1;
        if cluster.is_healthy_since(entry.started_ms) {
            let details = format_args!("request {number}: {request:?}");
            cluster.report("a request failed in a healthy cluster", details);
        }
    }
}

impl Checker for Requests {
    fn issue(&mut self, cluster: &mut Cluster, number: u64) -> bool {
        let (from, to) = route(number);
        let query = Command::Query {
            id: QueryId(number),
            targets: Targets::Members(vec![cluster.id(to)]),
            name: self.topic.clone(),
            payload: request(number).to_value(),
            timeout: TIMEOUT,
        };
        let is_accepted = cluster.offer(from, query);
        self.ledger.push(cluster.now_ms, is_accepted);
        is_accepted
    }

    fn on_event(&mut self, cluster: &mut Cluster, host: Host, event: Event) {
        match event {
            Event::Query {
                from,
                token,
                payload,
                ..
            } => self.on_request(cluster, host, from, token, &payload),
            Event::Answer {
                query,
                from,
                payload,
            } => self.on_answer(cluster, host, query.0, from, &payload),
            Event::QueryRefused { query, .. } => self.on_refusal(cluster, host, query.0),
            Event::QueryDone {
                query,
                answered,
                missing,
            } => self.on_done(cluster, host, query.0, answered, &missing),
            _ => {}
        }
    }

    fn on_tick(&mut self, cluster: &mut Cluster) {
        self.ledger.expire(cluster);
        while let Some(slow) = self.slow_answers.front()
            && slow.due_ms <= cluster.now_ms
        {
            send_answer(cluster, slow.host, slow.token, slow.number);
            self.slow_answers.pop_front();
        }
    }

    fn on_start(&mut self, _cluster: &Cluster, host: Host) {
        self.slow_answers.retain(|slow| slow.host != host);
    }

    fn on_crash(&mut self, host: Host) {
        self.ledger.abandon(host);
    }

    fn outstanding(&self, _cluster: &Cluster) -> Option<String> {
        self.ledger.outstanding()
    }

    fn counts(&self) -> Vec<(&'static str, u64)> {
        vec![
            ("served", self.served),
            ("answered", self.answered),
            ("unanswered", self.unanswered),
            ("refused", self.refused),
        ]
    }
}

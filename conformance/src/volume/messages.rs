//! Acknowledged messages.
//!
//! - A message is delivered at most once, also across restarts, and only to its receiver.
//! - It is confirmed only after its delivery, and is never delivered if it fails as overloaded.
//! - It has exactly one outcome, which is a confirmation if the cluster is healthy.

use gossip_core::{Command, Event, Key, MessageId, NodeId, SendFailure, Value};

use super::checker::Checker;
use super::cluster::Cluster;
use super::host::Host;
use super::ledger::{Ledger, TIMEOUT, route};
use super::payload::{Payload, topic, verified_number};

const DELIVERED_AND_REFUSED: &str = "a message that failed as overloaded was delivered";

#[derive(Debug, Default)]
struct Message {
    is_delivered: bool,
    is_refused: bool,
}

#[derive(Debug)]
pub(super) struct Messages {
    topic: Key,
    ledger: Ledger<Message>,
    delivered: u64,
    confirmed: u64,
    failed: u64,
}

impl Messages {
    pub(super) fn new() -> Self {
        Self {
            topic: topic(),
            ledger: Ledger::default(),
            delivered: 0,
            confirmed: 0,
            failed: 0,
        }
    }

    fn on_message(&mut self, cluster: &mut Cluster, host: Host, from: NodeId, payload: &Value) {
        let number = verified_number(payload.as_bytes());
        let entry = self.ledger.arrived(cluster, host, from, number);
        let (Some(number), Some(entry)) = (number, entry) else {
            return;
        };
        self.delivered += 1;
        if entry.state.is_delivered {
            let what = "a message was delivered twice";
            cluster.report(what, format_args!("message {number}"));
        }
        if entry.state.is_refused {
            cluster.report(DELIVERED_AND_REFUSED, format_args!("message {number}"));
        }
        entry.state.is_delivered = true;
    }

    fn on_confirmation(&mut self, cluster: &mut Cluster, host: Host, number: u64, to: NodeId) {
        let Some(entry) = self.ledger.end(cluster, host, number) else {
            return;
        };
        self.confirmed += 1;
        if !entry.state.is_delivered || to != cluster.id(entry.to) {
            let what = "a message was confirmed without its delivery";
            cluster.report(what, format_args!("message {number}"));
        }
    }

    fn on_failure(&mut self, cluster: &mut Cluster, host: Host, number: u64, reason: SendFailure) {
        let Some(entry) = self.ledger.end(cluster, host, number) else {
            return;
        };
        self.failed += 1;
        entry.state.is_refused = reason == SendFailure::Overloaded;
        if entry.state.is_refused && entry.state.is_delivered {
            cluster.report(DELIVERED_AND_REFUSED, format_args!("message {number}"));
        }
        if cluster.is_healthy_since(entry.started_ms) {
            let what = "a message failed in a healthy cluster";
            cluster.report(what, format_args!("message {number}: {reason}"));
        }
    }
}

impl Checker for Messages {
    fn issue(&mut self, cluster: &mut Cluster, number: u64) -> bool {
        let (from, to) = route(number);
        let command = Command::send_acked(
            MessageId(number),
            cluster.id(to),
            self.topic.clone(),
            Payload::mixed(number).to_value(),
            TIMEOUT,
        );
        let is_accepted = cluster.offer(from, command);
        self.ledger.push(cluster.now_ms, is_accepted);
        is_accepted
    }

    fn on_event(&mut self, cluster: &mut Cluster, host: Host, event: Event) {
        match event {
            Event::Message { from, payload, .. } => self.on_message(cluster, host, from, &payload),
            Event::MessageDelivered { message, to, .. } => {
                self.on_confirmation(cluster, host, message.0, to);
            }
            Event::MessageFailed {
                message, reason, ..
            } => self.on_failure(cluster, host, message.0, reason),
            _ => {}
        }
    }

    fn on_tick(&mut self, cluster: &mut Cluster) {
        self.ledger.expire(cluster);
    }

    fn on_crash(&mut self, host: Host) {
        self.ledger.abandon(host);
    }

    fn outstanding(&self, _cluster: &Cluster) -> Option<String> {
        self.ledger.outstanding()
    }

    fn counts(&self) -> Vec<(&'static str, u64)> {
        vec![
            ("delivered", self.delivered),
            ("confirmed", self.confirmed),
            ("failed", self.failed),
        ]
    }
}

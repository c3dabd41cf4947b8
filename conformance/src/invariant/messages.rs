//! Invariants of direct messages.

use core::time::Duration;
use std::collections::BTreeMap;

use gossip_core::{Command, Event, MessageId, NodeId, QueryId};

use super::Violation;
use super::queries::QueryViolation;

/// How long after its deadline a message may finish without counting as late.
const SLACK: Duration = Duration::from_secs(1);

/// The sender, receiver, topic and payload of a message.
type Content = (NodeId, NodeId, String, Vec<u8>);

/// An acknowledged message without an outcome, with its deadline unless it is excused.
type Open = (Content, Option<Duration>);

/// Tracks all direct messages, across restarts of their senders and receivers.
///
/// Messages are identified by their contents, so the checks are strictest if those are unique.
/// Violations are reported like those of queries, with the message's id as the query's and its
/// receipt as the answer.
#[derive(Debug, Default)]
pub struct Messages {
    counts: BTreeMap<Content, Counts>,
    open: BTreeMap<(NodeId, MessageId), Vec<Open>>,
}

#[derive(Debug, Default)]
struct Counts {
    sent: usize,
    delivered: usize,
}

impl Messages {
    /// Records a command that a node accepted at `now`. Ignores those that send no message.
    pub(crate) fn sent(&mut self, from: NodeId, command: &Command, now: Duration) {
        let (Command::Send {
            to, topic, payload, ..
        }
        | Command::SendAcked {
            to, topic, payload, ..
        }) = command
        else {
            return;
        };
        let content = (
            from,
            *to,
            topic.as_str().to_owned(),
            payload.as_bytes().to_vec(),
        );
        self.counts.entry(content.clone()).or_default().sent += 1;
        if let Command::SendAcked { id, timeout, .. } = command {
            let open = self.open.entry((from, *id)).or_default();
            open.push((content, now.checked_add(*timeout)));
        }
    }

    /// Records the end of a process and of its pending messages.
    pub(crate) fn end(&mut self, node: NodeId) {
        self.open.retain(|(from, _), _| *from != node);
    }

    /// Allows the pending messages of a delayed process to finish late.
    pub(crate) fn excuse(&mut self, node: NodeId) {
        let open = self.open.iter_mut().filter(|((from, _), _)| *from == node);
        for (_, until) in open.flat_map(|(_, open)| open) {
            *until = None;
        }
    }

    /// Checks an event: a message is delivered at most once, has one outcome, and is confirmed only
    /// after its delivery.
    pub(crate) fn observe(&mut self, node: NodeId, event: &Event) -> Option<Violation> {
        let wrong = match event {
            Event::Message {
                from,
                topic,
                payload,
                ..
            } => {
                let content = (
                    *from,
                    node,
                    topic.as_str().to_owned(),
                    payload.as_bytes().to_vec(),
                );
                let counts = self.counts.entry(content).or_default();
                counts.delivered += 1;
                (counts.delivered > counts.sent)
                    .then_some(QueryViolation::ToldAgain { asker: *from })
            }
            Event::MessageDelivered { message, to, .. }
            | Event::MessageFailed { message, to, .. } => {
                // The outcome of a local message is polled before the message.
                let is_receipt = matches!(event, Event::MessageDelivered { .. }) && *to != node;
                let query = QueryId(message.0);
                match self.open.get_mut(&(node, *message)).and_then(Vec::pop) {
                    None => Some(QueryViolation::DoneInVain { query }),
                    Some((content, _)) => {
                        let is_lost = self.counts.get(&content).is_none_or(|it| it.delivered == 0);
                        (is_receipt && is_lost)
                            .then_some(QueryViolation::AnswerInVain { query, from: *to })
                    }
                }
            }
            _ => None,
        };
        wrong.map(Violation::Query)
    }

    /// Checks that a process has no overdue message.
    #[must_use]
    pub(crate) fn late(&self, node: NodeId, now: Duration) -> Option<Violation> {
        let mut own = self.open.iter().filter(|((from, _), _)| *from == node);
        own.find_map(|((_, id), open)| {
            let deadline = open.iter().filter_map(|(_, until)| *until).min()?;
            let (query, by) = (QueryId(id.0), now.saturating_sub(deadline));
            (by > SLACK).then_some(Violation::Query(QueryViolation::Late { query, by }))
        })
    }
}

//! Invariants of direct messages.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;

use gossip_core::{Command, Event, MessageId, NodeId};

use super::Violation;

/// How long after its deadline a message may finish without counting as late.
const SLACK: Duration = Duration::from_secs(1);

/// The sender, receiver, topic and payload of a message.
type Content = (NodeId, NodeId, String, Vec<u8>);

/// An acknowledged message without an outcome, with its deadline unless it is excused.
type Open = (Content, Option<Duration>);

/// Tracks all direct messages, across restarts of their senders and receivers.
///
/// Messages are identified by their contents, so the checks are strictest if those are unique.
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

/// A violated invariant of direct messages.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MessageViolation {
    /// A message from this member was delivered more often than it was sent.
    Duplicate(NodeId),
    /// A message was confirmed but not delivered.
    FalseReceipt(MessageId),
    /// A message that is not pending had an outcome.
    ExtraOutcome(MessageId),
    /// A message has no outcome after its timeout.
    Late(MessageId),
}

impl Messages {
    /// Records a command that a node accepted at `now`. Ignores those that send no message.
    pub fn sent(&mut self, from: NodeId, command: &Command, now: Duration) {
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
    pub fn end(&mut self, node: NodeId) {
        self.open.retain(|(from, _), _| *from != node);
    }

    /// Allows the pending messages of a delayed process to finish late.
    pub fn excuse(&mut self, node: NodeId) {
        let open = self.open.iter_mut().filter(|((from, _), _)| *from == node);
        for (_, until) in open.flat_map(|(_, open)| open) {
            *until = None;
        }
    }

    /// Checks an event: a message is delivered at most once, has one outcome, and is confirmed only
    /// after its delivery.
    pub fn observe(&mut self, node: NodeId, event: &Event) -> Option<Violation> {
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
                (counts.delivered > counts.sent).then_some(MessageViolation::Duplicate(*from))
            }
            Event::MessageDelivered { message, to, .. }
            | Event::MessageFailed { message, to, .. } => {
                // The outcome of a local message is polled before the message.
                let is_receipt = matches!(event, Event::MessageDelivered { .. }) && *to != node;
                match self.open.get_mut(&(node, *message)).and_then(Vec::pop) {
                    None => Some(MessageViolation::ExtraOutcome(*message)),
                    Some((content, _)) => {
                        let is_lost = self.counts.get(&content).is_none_or(|it| it.delivered == 0);
                        (is_receipt && is_lost).then_some(MessageViolation::FalseReceipt(*message))
                    }
                }
            }
            _ => None,
        };
        wrong.map(Violation::Message)
    }

    /// Checks that a process has no overdue message.
    #[must_use]
    pub fn late(&self, node: NodeId, now: Duration) -> Option<Violation> {
        let is_late = |until: Duration| now.saturating_sub(until) > SLACK;
        let ((_, id), _) = self.open.iter().find(|((from, _), open)| {
            *from == node && open.iter().any(|(_, until)| until.is_some_and(is_late))
        })?;
        Some(Violation::Message(MessageViolation::Late(*id)))
    }
}

impl fmt::Display for MessageViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Duplicate(from) => write!(
                f,
                "a message from {from} was delivered more often than sent"
            ),
            Self::FalseReceipt(id) => write!(f, "message {} was confirmed but not delivered", id.0),
            Self::ExtraOutcome(id) => {
                write!(f, "message {} has an outcome but is not pending", id.0)
            }
            Self::Late(id) => write!(f, "message {} has no outcome after its timeout", id.0),
        }
    }
}

//! A decoded request, and the response to it.

use core::hash::Hasher;
use core::time::Duration;

use siphasher::sip::SipHasher13;

use super::finished::Outcome;
use crate::base::key_value::Key;
use crate::base::query_id::{AnswerToken, MAX_QUERY_TIMEOUT, Ticket};
use crate::protocol::trust::Source;
use crate::wire::datagram::read_query;
use crate::wire::message::Message;
use crate::wire::request::{GenerationTag, Span, Wanted, read_part};

/// A request, or a part of one.
#[derive(Debug)]
pub(crate) struct QueryRequest<'a> {
    pub(crate) ticket: Ticket,
    /// The milliseconds that were left for the answer when it was sent.
    pub(crate) left: u16,
    /// How long it may have waited in the socket.
    pub(crate) waited: Duration,
    /// The generation that it is meant for. An `Ask` names none.
    pub(crate) target: Option<GenerationTag>,
    pub(crate) wanted: Wanted,
    pub(crate) name: Key,
    /// Where `payload` belongs, if it is only a part.
    pub(crate) span: Option<Span>,
    pub(crate) payload: &'a [u8],
}

impl<'a> QueryRequest<'a> {
    /// `None` if the message is no request.
    pub(super) fn read(message: Message, body: &'a [u8], waited: Duration) -> Option<Self> {
        let (ticket, left, target) = match message {
            Message::Ask { ticket, left } => (ticket, left, None),
            Message::Request { head, .. }
            | Message::GroupRequest { head }
            | Message::RequestPart { head, .. } => (head.ticket, head.left, Some(head.target)),
            _ => return None,
        };
        let (wanted, span) = match message {
            Message::Request { wanted, .. } => (wanted, None),
            Message::RequestPart { span, .. } => (Wanted::ReceiptAndAnswer, Some(span)),
            _ => (Wanted::SmallAnswer, None),
        };
        let (name, payload) = match span {
            Some(span) => read_part(span, body)?,
            None => read_query(body)?,
        };
        Some(Self {
            ticket,
            left,
            waited,
            target,
            wanted,
            name,
            span,
            payload,
        })
    }

    pub(super) fn timeout(&self) -> Duration {
        Duration::from_millis(self.left.into()).min(MAX_QUERY_TIMEOUT)
    }

    /// Whether it only asks for the state of a large request.
    pub(super) const fn is_poll(&self) -> bool {
        self.span.is_some() && self.payload.is_empty()
    }

    /// The hash of the topic, and of the payload or a large one's size. It never leaves this node.
    pub(super) fn digest(&self) -> u32 {
        let mut hasher = SipHasher13::new();
        hasher.write(self.name.as_str().as_bytes());
        // No text has these bytes, so they separate the two.
        if let Some(span) = self.span {
            hasher.write_u8(0xfe);
            hasher.write_u32(span.size);
        } else {
            hasher.write_u8(0xff);
            hasher.write(self.payload);
        }
        let [a, b, c, d, ..] = hasher.finish().to_le_bytes();
        u32::from_le_bytes([a, b, c, d])
    }
}

/// Whether a request from a source may be delivered to the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Granted,
    /// The source address is not known to belong to the member.
    Unauthorised,
    /// This node is leaving, or the request has expired. A new one is refused, so that the requester
    /// can turn elsewhere, but answers are repeated.
    Closed,
    /// This node is not up yet. It ignores the request, which is retransmitted.
    Unavailable,
}

impl Access {
    /// Whether the datagram comes from the member, and is processed.
    pub(crate) const fn is_trusted(self) -> bool {
        matches!(self, Self::Granted | Self::Closed)
    }
}

/// A response that is ready to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) to: Source,
    pub(crate) ticket: Ticket,
    pub(super) outcome: Outcome,
}

impl Reply {
    /// Whether it is no longer than the request, so that it may go to an unvalidated address.
    pub(crate) const fn is_short(&self) -> bool {
        match self.outcome {
            Outcome::Answered { is_short, .. } => is_short,
            Outcome::AnsweredInParts => false,
            Outcome::Refused | Outcome::Failed(_) | Outcome::Pending(_) => true,
        }
    }

    pub(super) const fn token(&self) -> AnswerToken {
        AnswerToken {
            asker: self.to.sender.id,
            ticket: self.ticket,
        }
    }
}

/// What has become of an incoming request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Handled {
    /// It is new and complete, and has gone to its consumer unless it is a diagnostic.
    Opened,
    /// It is new, and has been refused. There is no response if the refusal cannot be remembered.
    Refused(Option<Reply>),
    /// It may have arrived before, and this is its state.
    Repeated(Reply),
    /// It needs no response yet, or its requester no longer waits.
    Ignored,
}

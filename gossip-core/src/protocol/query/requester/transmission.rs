//! What a request's datagram says at the moment when it is encoded.

use super::{Form, Report, Requester, TargetState};
use crate::base::capability::knows_requests;
use crate::base::key_value::{Key, Value};
use crate::base::query_id::Ticket;
use crate::base::time::{Instant, part};
use crate::context::Env;
use crate::model::membership::{Record, Table};
use crate::protocol::query::finished::linger;
#[cfg(feature = "unstable-hosting")]
use crate::protocol::query::targets::has_stopped_serving;
use crate::wire::message::Message;
use crate::wire::request::{GenerationTag, RequestHead, Span, Wanted};

/// A request that may be sent now.
#[derive(Debug)]
pub(in super::super) struct Transmission<'a> {
    pub(in super::super) head: RequestHead,
    pub(in super::super) topic: &'a Key,
    pub(in super::super) payload: &'a Value,
    form: Form,
    wanted: Wanted,
    target: &'a Record,
}

impl<'a> Transmission<'a> {
    /// The message, and the bytes that follow its topic. A large request only asks for its state.
    pub(in super::super) fn message(&self) -> Option<(Message, &'a [u8])> {
        let head = self.head;
        let message = match self.form {
            Form::Large => {
                let size = u32::try_from(self.payload.len()).ok()?;
                let span = Span { size, offset: 0 };
                return Some((Message::RequestPart { head, span }, &[]));
            }
            _ if !self.target.advertised().is_some_and(knows_requests) => Message::Ask {
                ticket: head.ticket,
                left: head.left,
            },
            Form::Group => Message::GroupRequest { head },
            Form::Single => Message::Request {
                head,
                wanted: self.wanted,
            },
        };
        Some((message, self.payload.as_bytes()))
    }
}

impl Requester {
    /// A ticket's request. `None` if it is no longer awaited, or may not be sent.
    pub(in super::super) fn request<'a>(
        &'a self,
        now: Instant,
        env: &Env,
        table: &'a Table,
        ticket: Ticket,
    ) -> Option<Transmission<'a>> {
        let (_, query, target) = self.find(ticket)?;
        let TargetState::Awaited(attempt) = target.state else {
            return None;
        };
        let record = target.live_record(table)?;
        if query.generation != env.generation {
            return None;
        }
        // Half of the time for which the target keeps the ticket allows for small clock steps, and
        // the other half for the request's delay.
        let slept = self.slept.saturating_sub(query.slept);
        let is_remembered = now + slept < query.until + part(linger(env), 2);
        let is_repeated = attempt.times > 1;
        let may_be_served = is_repeated || (query.form == Form::Large && query.is_sent);
        if may_be_served && !is_remembered {
            return None;
        }
        // The target may be gone before it can refuse, whereas an unsent request is safe to retry.
        #[cfg(feature = "unstable-hosting")]
        if query.report != Report::Events
            && !query.is_sent
            && (has_stopped_serving(record) || self.doubt.covers(now, target.id))
        {
            return None;
        }
        let left = u16::try_from((query.until - now).as_millis()).ok()?;
        // Most requests are answered before their slots are missed, and need no receipt.
        let slots = query.slots.as_ref();
        let is_scarce = slots.is_some_and(|it| self.open.budgets.is_scarce(it));
        let needs_slot = is_scarce && query.report != Report::Events;
        let wanted = if needs_slot || is_repeated {
            Wanted::ReceiptAndAnswer
        } else if query.is_probed {
            Wanted::EarlyReceiptAndAnswer
        } else {
            Wanted::AnyAnswer
        };
        (left > 0).then_some(Transmission {
            head: RequestHead {
                ticket,
                left,
                target: GenerationTag::of(record.log().generation()),
            },
            topic: &query.name,
            payload: &query.payload,
            form: query.form,
            wanted,
            target: record,
        })
    }

    /// Records that a small request or the last part of a large one has left, so that its target may
    /// serve it.
    pub(in super::super) fn on_sent(&mut self, ticket: Ticket) {
        if let Some((position, ..)) = self.find(ticket)
            && let Some(query) = self.open.queries.get_mut(&position.query)
        {
            query.is_sent = true;
        }
    }
}

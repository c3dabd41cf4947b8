//! Encodes the parts of large requests and answers, which flows deliver (rule Q11).

use super::Queries;
use crate::base::codec::Writer;
use crate::base::key_value::{Key, Value};
use crate::base::origin::Origin;
use crate::base::query_id::{AnswerToken, PayloadId, TICKET_BYTES};
use crate::base::time::Instant;
use crate::context::{Env, Members};
use crate::protocol::flow::{Call, Part};
use crate::wire::datagram::SENDER_BYTES;
use crate::wire::message::Message;

/// The bytes of a body before the part of an answer: the sender, the kind, the ticket and the span.
const ANSWER_PART_HEADER_BYTES: usize = SENDER_BYTES + 1 + TICKET_BYTES + 8;
/// The same for a request, without the text of its topic. It adds the time that is left, the target
/// and the topic's length.
const REQUEST_PART_HEADER_BYTES: usize = ANSWER_PART_HEADER_BYTES + 2 + 3 + 1;

impl Queries {
    /// Describes a payload to its flow. `None` if it is no longer to be sent.
    pub(crate) fn call(
        &self,
        now: Instant,
        env: &Env,
        members: &Members,
        peer: Origin,
        id: PayloadId,
    ) -> Option<Call> {
        let (payload, header_bytes) = match id {
            PayloadId::Request(ticket) => {
                let request = self.requester.request(now, env, &members.table, ticket)?;
                let topic_bytes = request.topic.as_str().len();
                let header_bytes = REQUEST_PART_HEADER_BYTES.saturating_add(topic_bytes);
                (request.payload, header_bytes)
            }
            PayloadId::Answer(ticket) => {
                let answer = self.responder.large_answer(peer, ticket)?;
                (answer, ANSWER_PART_HEADER_BYTES)
            }
        };
        Some(Call::new(id, payload.len().try_into().ok()?, header_bytes))
    }

    /// Encodes a part's message, which follows the header of its flow. `None` if the payload is no
    /// longer to be sent, or the part no longer fits.
    pub(crate) fn write_part(
        &mut self,
        now: Instant,
        env: &Env,
        members: &Members,
        peer: Origin,
        part: Part,
        buffer: &mut [u8],
    ) -> Option<usize> {
        let span = part.span;
        match part.id {
            PayloadId::Request(ticket) => {
                let request = self.requester.request(now, env, &members.table, ticket)?;
                let head = request.head;
                let message = Message::RequestPart { head, span };
                let len = write(buffer, message, Some(request.topic), request.payload, part)?;
                if span.offset.saturating_add(part.len) == span.size {
                    self.requester.on_sent(ticket);
                }
                Some(len)
            }
            PayloadId::Answer(ticket) => {
                let answer = self.responder.large_answer(peer, ticket)?;
                let message = Message::AnswerPart { ticket, span };
                write(buffer, message, None, answer, part)
            }
        }
    }

    /// Frees an answer of which the requester has acknowledged every part.
    pub(crate) fn on_delivered(&mut self, peer: Origin, id: PayloadId) {
        if let PayloadId::Answer(ticket) = id {
            let asker = peer.id;
            self.responder
                .drop_large_answer(AnswerToken { asker, ticket });
        }
    }
}

fn write(
    buffer: &mut [u8],
    message: Message,
    topic: Option<&Key>,
    payload: &Value,
    part: Part,
) -> Option<usize> {
    let (_, range) = part.span.locate(part.len.try_into().ok()?)?;
    let mut writer = Writer::new(buffer);
    let fits = writer.put(&message)
        && topic.is_none_or(|topic| writer.put(&topic.as_str()))
        && writer.append(payload.as_bytes().get(range)?);
    fits.then(|| writer.len())
}

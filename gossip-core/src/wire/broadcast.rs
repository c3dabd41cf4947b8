//! The messages of the broadcast channel: a header, followed by [`BroadcastPart`]s.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::message::PushHead;
use crate::base::codec;
use crate::base::key_value::{Key, MAX_VALUE};
use crate::base::origin::Origin;
use crate::model::member_log::broadcast::MAX_BROADCAST_TTL_MILLIS;

/// What a message of the broadcast channel is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum BroadcastHead {
    /// Broadcasts on their way down a push tree.
    Push(PushHead),
    /// The latest numbers of some streams, or their latest broadcasts.
    Advertisement,
    /// A request for missing broadcasts.
    Request,
    /// The response to a request.
    Response,
}

/// One element of a message. The parts after a `Stream` continue its numbering.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum BroadcastPart<'a> {
    /// Selects a stream, by its sender and incarnation start, and a position in it.
    Stream { origin: Origin, after: u64 },
    /// The next broadcast, which expires in `left` milliseconds.
    Event {
        left: u32,
        #[serde(serialize_with = "codec::bytes")]
        content: &'a [u8],
    },
    /// A request for the next `count` broadcasts.
    Want { count: u64 },
    /// The end of a stream whose sender is gone. The broadcasts up to the position have expired,
    /// and `count` more follow, the last of which expires in `left` milliseconds. The sender was
    /// last seen to send `idle` milliseconds ago.
    End { count: u64, left: u32, idle: u64 },
}

/// What a node knows about the end of a stream whose sender is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StreamEnd {
    /// The number up to which the broadcasts have expired. At most `last`.
    pub(crate) expired: u64,
    /// The number of the last known broadcast.
    pub(crate) last: u64,
    /// The time until that one expires.
    pub(crate) left: Duration,
    /// The time since the sender was last seen to send.
    pub(crate) idle: Duration,
}

/// A [`BroadcastPart`] together with its stream and numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Numbered<'a> {
    /// A position. Outside a request, it states that the stream has reached it.
    Position { origin: Origin, number: u64 },
    /// A broadcast.
    Event {
        origin: Origin,
        number: u64,
        left: Duration,
        content: &'a [u8],
    },
    /// A request for the broadcasts in `(after, upto]`.
    Want {
        origin: Origin,
        after: u64,
        upto: u64,
    },
    /// The end of a stream.
    End { origin: Origin, end: StreamEnd },
}

/// The parts of a message. Iteration ends at the first invalid one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Parts<'a> {
    rest: &'a [u8],
    position: Option<(Origin, u64)>,
}

impl<'a> Parts<'a> {
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self {
            rest: bytes,
            position: None,
        }
    }

    /// Whether these are the valid parts of a message. An empty one is invalid, because it is
    /// shorter than the challenge that it could cause.
    pub(crate) fn are_valid(mut self, head: BroadcastHead) -> bool {
        let is_request = head == BroadcastHead::Request;
        let is_allowed = |part| match part {
            Numbered::Position { .. } => true,
            Numbered::Event { content, .. } => !is_request && read_content(content).is_some(),
            Numbered::Want { .. } => is_request,
            Numbered::End { .. } => !is_request,
        };
        !self.rest.is_empty() && self.all(is_allowed) && self.rest.is_empty()
    }
}

impl<'a> Iterator for Parts<'a> {
    type Item = Numbered<'a>;

    fn next(&mut self) -> Option<Numbered<'a>> {
        let (part, rest) = codec::take(self.rest)?;
        let (origin, number, numbered) = match part {
            BroadcastPart::Stream { origin, after } => {
                let number = after;
                (origin, number, Numbered::Position { origin, number })
            }
            BroadcastPart::Event { left, content } => {
                let (origin, after) = self.position.filter(|_| left <= MAX_BROADCAST_TTL_MILLIS)?;
                let number = after.checked_add(1)?;
                let event = Numbered::Event {
                    origin,
                    number,
                    left: Duration::from_millis(left.into()),
                    content,
                };
                (origin, number, event)
            }
            BroadcastPart::Want { count } => {
                let (origin, after) = self.position.filter(|_| count > 0)?;
                let upto = after.checked_add(count)?;
                let want = Numbered::Want {
                    origin,
                    after,
                    upto,
                };
                (origin, upto, want)
            }
            BroadcastPart::End { count, left, idle } => {
                let (origin, after) = self.position.filter(|_| left <= MAX_BROADCAST_TTL_MILLIS)?;
                let end = StreamEnd {
                    expired: after,
                    last: after.checked_add(count)?,
                    left: Duration::from_millis(left.into()),
                    idle: Duration::from_millis(idle),
                };
                (origin, end.last, Numbered::End { origin, end })
            }
        };
        (self.rest, self.position) = (rest, Some((origin, number)));
        Some(numbered)
    }
}

/// Decodes the topic and payload of a broadcast.
pub(crate) fn read_content(content: &[u8]) -> Option<(&str, &[u8])> {
    let (topic, payload): (&str, _) = codec::take(content)?;
    (Key::short(topic).is_some() && payload.len() <= MAX_VALUE).then_some((topic, payload))
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::base::identity::{Generation, NodeId};

    #[test]
    fn invalid_parts_invalidate_the_message() {
        let origin = Origin {
            id: NodeId::from_u64(1),
            generation: Generation::ZERO,
        };
        let stream = |after| BroadcastPart::Stream { origin, after };
        let event = |left, content| BroadcastPart::Event { left, content };
        let want = |count| BroadcastPart::Want { count };
        let end = |count, left| BroadcastPart::End {
            count,
            left,
            idle: u64::MAX,
        };
        let is_valid = |head, parts: &[BroadcastPart<'_>]| {
            let mut bytes = Vec::new();
            for part in parts {
                codec::append(&mut bytes, part);
            }
            Parts::new(&bytes).are_valid(head)
        };
        let (request, response) = (BroadcastHead::Request, BroadcastHead::Response);
        let (good, oversized) = (&b"\x01tx"[..], [&b"\x01t"[..], &[0; 1025]].concat());
        assert!(is_valid(response, &[stream(0), event(1, good)]));
        assert!(is_valid(request, &[stream(0), want(u64::MAX)]));
        assert!(is_valid(response, &[stream(0), end(0, 0)]));
        for parts in [
            &[][..],
            &[end(1, 0)],
            &[stream(1), end(u64::MAX, 0)],
            &[stream(0), end(1, MAX_BROADCAST_TTL_MILLIS + 1)],
            &[event(1, good)],
            &[stream(u64::MAX), event(1, good)],
            &[stream(0), event(MAX_BROADCAST_TTL_MILLIS + 1, good)],
            &[stream(0), event(1, b"\x00")],
            &[stream(0), event(1, &oversized)],
            &[stream(0), want(1)],
        ] {
            assert!(!is_valid(response, parts), "{parts:?}");
        }
        for parts in [
            &[want(1)][..],
            &[stream(0), want(0)],
            &[stream(0), end(1, 0)],
            &[stream(1), want(u64::MAX)],
            &[stream(0), event(1, good)],
        ] {
            assert!(!is_valid(request, parts), "{parts:?}");
        }
    }
}

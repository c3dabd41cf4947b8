//! The channel's part of a graceful leave: how far a staying member has received this node's
//! broadcasts (rule B16).

use alloc::sync::Arc;

use super::output::transmit;
use super::stream::Stream;
use super::streams::Streams;
use crate::base::capability::Capability;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::context::{BroadcastItem, Effects, Env, Members, Receiver};
use crate::model::membership::{Audience, Record};
use crate::protocol::local::departure::{Holding, PEERS_PER_REQUEST, sample_staying};
use crate::wire::broadcast::{BroadcastHead, Numbered, Parts};

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Confirmation {
    /// The number of this node's last broadcast on the channel.
    sent: u64,
    /// The number up to which this node's broadcasts need no confirmation any more.
    confirmed: u64,
}

fn has_channel(record: &Record) -> bool {
    record.has_capability(Capability::BroadcastChannel)
}

impl Confirmation {
    /// Records a broadcast on the channel. Those in the log before it are confirmed with the log.
    pub(super) const fn on_sent(&mut self, number: u64) {
        if self.confirmed >= self.sent {
            self.confirmed = number.saturating_sub(1);
        }
        self.sent = number;
    }

    /// The request for the retained broadcasts that are unconfirmed, as `(after, upto]`.
    fn range(&self, own: &Stream) -> Option<(u64, u64)> {
        let (first, _) = own.after(self.confirmed).next()?;
        (first <= self.sent).then_some((first.saturating_sub(1), self.sent))
    }

    /// What the hand-over still waits for, if anything.
    pub(super) fn unconfirmed(&self, own: &Stream) -> Option<Holding<'static>> {
        self.range(own).map(|_| Holding {
            is_new: true,
            accepts: has_channel,
            copies: &[],
        })
    }

    /// Requests this node's own unconfirmed broadcasts from some members.
    pub(super) fn request(
        &self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        own: &Stream,
    ) {
        let Some((after, upto)) = self.range(own) else {
            return;
        };
        let origin = origin_of(env.own_id, own);
        let items: Arc<[_]> = Arc::new([BroadcastItem::Want {
            origin,
            after,
            upto,
        }]);
        for peer in sample_staying(
            env,
            members,
            effects,
            Audience::Channel,
            PEERS_PER_REQUEST,
            has_channel,
        ) {
            let (to, items) = (Receiver::Member(peer), Arc::clone(&items));
            transmit(effects, to, BroadcastHead::Request, items);
        }
    }

    /// Handles a staying member's message. An advertisement states its position. Returns whether
    /// more are confirmed now.
    pub(super) fn on_message(
        &mut self,
        env: &Env,
        own: &Stream,
        head: BroadcastHead,
        parts: Parts<'_>,
    ) -> bool {
        let (before, own_origin) = (self.confirmed, origin_of(env.own_id, own));
        for part in parts {
            let Some((_, upto)) = self.range(own) else {
                break;
            };
            let (
                BroadcastHead::Advertisement,
                Numbered::Position { origin, number } | Numbered::Event { origin, number, .. },
            ) = (head, part)
            else {
                continue;
            };
            if origin == own_origin {
                self.confirmed = self.confirmed.max(number.min(upto));
            }
        }
        self.confirmed > before
    }
}

/// Answers a sender's request for its own broadcasts with this node's position in its stream.
/// Returns whether it is such a request.
pub(super) fn confirm(
    effects: &mut Effects,
    streams: &Streams,
    (to, requester): (Receiver, NodeId),
    mut parts: Parts<'_>,
) -> bool {
    let own = parts.find_map(|part| match part {
        Numbered::Want { origin, .. } if origin.id == requester => Some(origin),
        _ => None,
    });
    if let Some(origin) = own
        && let Some(stream) = streams.get(origin)
    {
        let number = stream.position();
        let items = Arc::new([BroadcastItem::Position { origin, number }]);
        transmit(effects, to, BroadcastHead::Advertisement, items);
    }
    own.is_some()
}

const fn origin_of(id: NodeId, stream: &Stream) -> Origin {
    let generation = stream.incarnation_start;
    Origin { id, generation }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::base::codec;
    use crate::base::identity::Generation;
    use crate::protocol::testing::{at, context};
    use crate::wire::broadcast::BroadcastPart;

    #[test]
    fn a_peer_confirms_broadcasts_only_up_to_the_first_one_that_it_lacks() {
        let context = context(|_| ());
        let (content, mut confirmation) = (b"\x01tx", Confirmation::default());
        let mut own = Stream::new(at(0), Generation::ZERO, 0);
        for number in 1..=4 {
            own.append(number, content, at(60_000));
            confirmation.on_sent(number);
        }
        let origin = origin_of(context.env.own_id, &own);
        let mut receive = |head, after| {
            let mut bytes = Vec::new();
            codec::append(&mut bytes, &BroadcastPart::Stream { origin, after });
            confirmation.on_message(&context.env, &own, head, Parts::new(&bytes));
            confirmation.range(&own)
        };
        assert_eq!(receive(BroadcastHead::Response, 4), Some((0, 4)));
        assert_eq!(receive(BroadcastHead::Advertisement, 1), Some((1, 4)));
        assert_eq!(receive(BroadcastHead::Advertisement, 4), None);
    }
}

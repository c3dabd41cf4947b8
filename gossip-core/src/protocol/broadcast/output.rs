//! Queues and encodes the messages of the broadcast channel.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::stream::Held;
use crate::base::codec::Writer;
use crate::base::origin::Origin;
use crate::base::time::{Instant, millis};
use crate::context::{BroadcastItem, BroadcastOutgoing, Effects, Env, Outgoing, Receiver};
use crate::model::member_log::broadcast::MAX_BROADCAST_TTL_MILLIS;
use crate::model::membership::Audience;
use crate::model::membership::segment::Delegation;
use crate::protocol::dissemination::relay::Payload;
use crate::wire::broadcast::{BroadcastHead, BroadcastPart};
use crate::wire::datagram::Space;
use crate::wire::message::{Message, PushHead};

/// A held broadcast as an item of a message.
pub(super) fn item(origin: Origin, number: u64, held: &Held) -> BroadcastItem {
    BroadcastItem::Event {
        origin,
        number,
        expires: held.expires,
        content: Arc::clone(&held.content),
    }
}

/// Queues a message, unless it is empty.
pub(super) fn transmit(
    effects: &mut Effects,
    to: Receiver,
    head: BroadcastHead,
    items: Arc<[BroadcastItem]>,
) {
    if !items.is_empty() {
        effects.send(Outgoing::Broadcasts(Box::new(BroadcastOutgoing {
            to,
            head,
            items,
            sent: 0,
        })));
    }
}

impl Payload for BroadcastItem {
    const AUDIENCE: Audience = Audience::Channel;

    type Merged = Vec<Self>;

    fn merge(queued: Vec<Self>) -> Vec<Self> {
        queued
    }

    fn send(
        effects: &mut Effects,
        tree: u8,
        delegations: impl IntoIterator<Item = Delegation>,
        items: &[Self],
    ) {
        let mut shared: Option<Arc<[Self]>> = None;
        for Delegation { to, segment } in delegations {
            let items = Arc::clone(shared.get_or_insert_with(|| items.into()));
            let head = BroadcastHead::Push(PushHead { tree, segment });
            transmit(effects, Receiver::Member(to), head, items);
        }
    }
}

/// Encodes the next items of a message into one datagram, and returns its length. The first item
/// may exceed the target size. One that fits no datagram is skipped.
pub(crate) fn write_broadcasts(
    env: &Env,
    now: Instant,
    message: &mut BroadcastOutgoing,
    space: Space<'_>,
) -> Option<usize> {
    let mut writer = Writer::new(space.buffer);
    if !writer.put(&(env.sender(), Message::Broadcasts(message.head))) {
        return None;
    }
    let head = writer.len();
    let mut position = None;
    while let Some(item) = message.items.get(message.sent) {
        let before = writer.len();
        let (origin, after, upto, part) = parts_of(now, item);
        let continues = position == Some((origin, after));
        let fits = (continues || writer.put(&BroadcastPart::Stream { origin, after }))
            && part.is_none_or(|part| writer.put(&part));
        if fits && (before == head || writer.len() <= space.fill) {
            position = Some((origin, upto));
        } else {
            writer.truncate(before);
            if before > head {
                break;
            }
        }
        message.sent = message.sent.saturating_add(1);
    }
    (writer.len() > head).then_some(writer.len())
}

/// An item's stream, the positions before and after it, and the part that leads from one to the
/// other.
fn parts_of(now: Instant, item: &BroadcastItem) -> (Origin, u64, u64, Option<BroadcastPart<'_>>) {
    match *item {
        BroadcastItem::Position { origin, number } => (origin, number, number, None),
        BroadcastItem::Event {
            origin,
            number,
            expires,
            ref content,
        } => {
            let left = ttl_millis(expires - now);
            let event = BroadcastPart::Event { left, content };
            (origin, number.saturating_sub(1), number, Some(event))
        }
        BroadcastItem::Want {
            origin,
            after,
            upto,
        } => {
            let count = upto.saturating_sub(after);
            (origin, after, upto, Some(BroadcastPart::Want { count }))
        }
        BroadcastItem::End { origin, end } => {
            let part = BroadcastPart::End {
                count: end.last.saturating_sub(end.expired),
                left: ttl_millis(end.left),
                idle: millis(end.idle),
            };
            (origin, end.expired, end.last, Some(part))
        }
    }
}

fn ttl_millis(left: Duration) -> u32 {
    let left = u32::try_from(millis(left)).unwrap_or(u32::MAX);
    left.min(MAX_BROADCAST_TTL_MILLIS)
}

//! Queues and encodes the steps of the direct message protocol.

use alloc::boxed::Box;

use crate::base::codec::Writer;
use crate::base::key_value::{Key, Value};
use crate::context::{DirectOutgoing, Effects, Env, Outgoing, Receiver};
use crate::wire::datagram::{Encoder, Space};
use crate::wire::direct::DirectHead;
use crate::wire::message::Message;

pub(super) fn transmit(
    effects: &mut Effects,
    to: Receiver,
    head: DirectHead,
    content: Option<(Key, Value)>,
) {
    let message = DirectOutgoing { to, head, content };
    effects.send(Outgoing::Direct(Box::new(message)));
}

/// Encodes a step of the protocol. `None` if it does not fit.
pub(crate) fn write_direct(env: &Env, message: &DirectOutgoing, space: Space<'_>) -> Option<usize> {
    let space = Space::all(space.buffer);
    let (head, buffer) = Encoder::split(space, env.sender(), Message::Direct(message.head))?;
    let mut writer = Writer::new(buffer);
    let fits = message.content.as_ref().is_none_or(|(topic, payload)| {
        writer.put(&topic.as_str()) && writer.append(payload.as_bytes())
    });
    fits.then(|| head.saturating_add(writer.len()))
}

//! Routes to the direct message component.

use core::time::Duration;

use super::machine::Node;
use crate::api::command::CommandError;
use crate::api::message::MessageId;
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, Value};
use crate::context::Receiver;
use crate::protocol::direct::NewMessage;
use crate::protocol::local::Standing;
use crate::wire::datagram::Datagram;
use crate::wire::direct::DirectHead;
use crate::wire::message::Message;

impl Node {
    /// Sends a message. `ack` is the id and timeout of an acknowledged one.
    pub(super) fn send_message(
        &mut self,
        to: NodeId,
        topic: Key,
        payload: Value,
        ack: Option<(MessageId, Duration)>,
    ) -> Result<(), CommandError> {
        let message = NewMessage {
            to,
            topic,
            payload,
            ack,
        };
        let (env, members, effects) = (&self.env, &self.members, &mut self.effects);
        let direct = &mut *self.direct;
        direct.sender.send(
            env,
            members,
            &self.path_mtu,
            effects,
            &mut direct.inbox,
            message,
        )
    }

    /// Passes a datagram to the component. A node that is leaving confirms nothing, because its
    /// application may no longer consume events.
    pub(super) fn on_direct(&mut self, to: Receiver, datagram: &Datagram<'_>) {
        let is_incoming = matches!(
            datagram.message,
            Message::Direct(DirectHead::Open { .. } | DirectHead::Data { .. })
        );
        if !is_incoming || matches!(self.local.standing(), Standing::Joining | Standing::Up) {
            let (env, members, effects) = (&self.env, &self.members, &mut self.effects);
            self.direct
                .on_message(env, members, &self.path_mtu, effects, to, datagram);
        }
    }
}

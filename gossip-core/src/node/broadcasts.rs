//! Routes broadcasts to the channel or the member logs.

use super::machine::Node;
use super::view::Member;
use crate::api::command::CommandError;
use crate::base::capability::Capability;
use crate::base::key_value::{Key, Value};
use crate::context::Receiver;
use crate::model::membership::change::MemberChange;
use crate::protocol::broadcast::Network;
use crate::protocol::capabilities::{all_have, require_all};
use crate::protocol::local::Standing;
use crate::protocol::local::broadcast::Broadcast;
use crate::protocol::trust::{Action, Source};
use crate::wire::broadcast::{BroadcastHead, Parts};
use crate::wire::datagram::Datagram;

impl Node {
    /// Sends a broadcast over the channel if all members have it, and otherwise in this node's log
    /// (rule B13).
    pub(super) fn broadcast(&mut self, name: &Key, payload: &Value) -> Result<(), CommandError> {
        let (env, members, effects) = (&self.env, &mut self.members, &mut self.effects);
        let logged = &mut self.local.broadcasts;
        if all_have(members, Capability::BroadcastChannel) {
            return (self.channel).send(env, members, effects, logged, name, payload);
        }
        match logged.write(env, members, &self.clocks, effects, name, payload) {
            Ok(id) => {
                self.channel.on_own_logged(env, effects, id, name, payload);
                Ok(())
            }
            Err(full @ (CommandError::StateFull { .. } | CommandError::TooManyBroadcasts)) => {
                require_all(members, Capability::BroadcastChannel).and(Err(full))
            }
            Err(error) => Err(error),
        }
    }

    /// Handles a message of the channel.
    pub(super) fn on_broadcasts(
        &mut self,
        source: Source,
        to: Receiver,
        datagram: &Datagram<'_>,
        head: BroadcastHead,
    ) {
        let parts = Parts::new(datagram.items.bytes());
        if head != BroadcastHead::Request {
            let is_confirmed = self.members.table.is_staying(source.sender)
                && self.channel.on_confirmation(&self.env, head, parts);
            if is_confirmed && self.local.standing() == Standing::Leaving {
                self.continue_confirming();
            }
            let (env, members, effects) = (&self.env, &self.members, &mut self.effects);
            let (votes, logged) = (self.failure.votes(), &self.local.broadcasts);
            let message = (source.sender.id, head, parts);
            (self.channel).on_message(env, members, effects, votes, logged, message);
            #[cfg(feature = "map")]
            {
                if self.is_response_unfinished(datagram) {
                    self.channel.await_rest(&self.env, parts);
                }
                self.acknowledge(source, to, datagram);
            }
        } else if self.authorize(source, Action::RequestBroadcasts) {
            (self.channel).on_request(&self.env, &mut self.effects, (to, source.sender.id), parts);
        }
    }

    /// Delivers the broadcasts that a change of a member's log brings or releases.
    pub(super) fn deliver_broadcasts(&mut self, change: &MemberChange) {
        let (env, members, effects) = (&self.env, &self.members, &mut self.effects);
        let logged = &mut self.local.broadcasts;
        (self.channel).on_log_change(env, members, &self.clocks, effects, logged, change);
        let events = logged.on_log_change(env, members, &self.clocks, change.id, &change.old);
        self.channel.on_logged(env, effects, change.id, events);
    }

    /// The periodic work of both paths that follows the expiry of this node's log entries.
    pub(super) fn on_broadcasts_round(&mut self) {
        let (env, members, effects) = (&self.env, &mut self.members, &mut self.effects);
        for (id, events) in (self.local.broadcasts).review_undecided(env, members, &self.clocks) {
            self.channel.on_logged(env, effects, id, events);
        }
        self.channel.on_round(env, members, effects);
        // A leaving node pushes only its latest entry, which must remain its status.
        if self.local.standing() != Standing::Leaving {
            self.channel.update_marker(env, members, effects);
        }
    }

    pub(super) fn on_broadcasts_due(&mut self) {
        let network = Network {
            votes: self.failure.votes(),
            is_lossy: !self.failure.measures_no_loss(),
        };
        (self.channel).on_due(&self.env, &self.members, &mut self.effects, network);
    }
}

impl<'a> Member<'a> {
    /// Merges the broadcasts of the member's log with those that the channel retains.
    pub(super) fn with_channel<I: Iterator<Item = Broadcast<'a>>>(
        &self,
        logged: I,
    ) -> impl Iterator<Item = Broadcast<'a>> + use<'a, I> {
        let mut logged = logged.peekable();
        let mut retained = self.node().channel.retained(self.id()).peekable();
        core::iter::from_fn(move || {
            let Some(number) = logged.peek().map(|next| next.number) else {
                return retained.next();
            };
            retained.next_if(|next| next.number < number).or_else(|| {
                retained.next_if(|next| next.number == number);
                logged.next()
            })
        })
    }
}

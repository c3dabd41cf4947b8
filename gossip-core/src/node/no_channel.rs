//! Routes broadcasts to the member logs, in a build without the feature `broadcast-channel`.

use super::machine::Node;
use crate::api::command::CommandError;
use crate::base::key_value::{Key, Value};
use crate::model::membership::change::MemberChange;

impl Node {
    pub(super) fn broadcast(&mut self, name: &Key, payload: &Value) -> Result<(), CommandError> {
        let (env, members, effects) = (&self.env, &mut self.members, &mut self.effects);
        (self.local.broadcasts).write(env, members, &self.clocks, effects, name, payload)?;
        Ok(())
    }

    pub(super) fn deliver_broadcasts(&mut self, change: &MemberChange) {
        let (env, members, logged) = (&self.env, &self.members, &mut self.local.broadcasts);
        for event in logged.on_log_change(env, members, &self.clocks, change.id, &change.old) {
            self.effects.emit(event);
        }
    }

    pub(super) fn on_broadcasts_round(&mut self) {
        let logged = &mut self.local.broadcasts;
        for (_, events) in logged.review_undecided(&self.env, &self.members, &self.clocks) {
            for event in events {
                self.effects.emit(event);
            }
        }
    }
}

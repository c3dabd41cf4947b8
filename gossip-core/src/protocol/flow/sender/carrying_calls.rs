//! How a flow carries [calls](crate::protocol::flow::calls) beside its responses.

use super::{Flow, Lane};
use crate::base::query_id::PayloadId;
use crate::protocol::flow::calls::{Call, Part};

impl Flow {
    /// Whether a payload is being delivered.
    pub(crate) fn carries(&self, id: PayloadId) -> bool {
        self.calls.contains(id)
    }

    pub(in crate::protocol::flow) fn push_call(&mut self, call: Call) {
        self.calls.push(call);
    }

    /// The next part, and the size of its body within `fill`. Calls and responses take turns.
    pub(crate) fn next_part(&mut self, fill: usize) -> Option<(Part, usize)> {
        self.is_turn_of_calls = !self.is_turn_of_calls;
        let has_response = self.has_unsent(Lane::Delta) || !self.repairs.is_empty();
        if has_response && !self.is_turn_of_calls {
            return None;
        }
        self.calls.next_part(fill)
    }

    /// Drops a payload and its datagrams.
    pub(crate) fn stop_call(&mut self, id: PayloadId) {
        self.calls.remove(id);
        self.drop_datagrams(|lane| matches!(lane, Lane::Call(part) if part.id == id));
    }

    /// Takes a payload of which every part has been acknowledged.
    pub(crate) fn pop_delivered_call(&mut self) -> Option<PayloadId> {
        self.calls.pop_delivered()
    }
}

//! The routes of a node without the `map` feature, which ignores map traffic.

use super::machine::Node;
use crate::base::memory_budget::MemoryBudget;
use crate::context::{Receiver, Timer};
use crate::protocol::trust::Source;
use crate::wire::datagram::{Datagram, Encoder};
use crate::wire::flow::FlowAck;

#[allow(clippy::unused_self, reason = "the signatures are those of `map`")]
impl Node {
    pub(super) const fn on_map_message(&self, _: Source, _: &Datagram<'_>, _: &mut MemoryBudget) {}

    pub(super) const fn on_flow_ack(&self, _: &Datagram<'_>, _: FlowAck) {}

    pub(super) const fn on_flows_due(&self) {}

    pub(super) const fn on_map_timer(&self, _: Timer) {}

    pub(super) const fn map_agrees(&self, _: &Datagram<'_>) -> bool {
        true
    }

    pub(super) const fn map_needs_peers(&self) -> bool {
        false
    }

    pub(super) const fn write_map_digest(&self, _: Receiver, _: &mut Encoder<'_>) {}
}

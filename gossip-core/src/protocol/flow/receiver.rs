//! Acknowledgements of the numbered datagrams that this node accepts (rule J2).

use crate::base::bounded::Bounded;
use crate::base::origin::Origin;
use crate::wire::flow::{FlowAck, FlowHead};

/// The number of senders that are tracked. Forgetting one makes its datagrams count as lost, and any
/// number of members may send large requests at once.
const MAX_FLOW_SENDERS: usize = if cfg!(feature = "queries") { 1024 } else { 32 };

/// How far a number may lie behind the highest one. Any other belongs to a new flow.
const MAX_REORDERING: u32 = 4096;

/// The latest accepted numbers of each sender, least recently active first.
#[derive(Debug, Default)]
pub(crate) struct Acknowledgements(Bounded<(Origin, FlowAck), MAX_FLOW_SENDERS>);

impl Acknowledgements {
    /// Whether no later datagram of this sender has been accepted.
    pub(crate) fn is_latest(&self, sender: Origin, head: FlowHead) -> bool {
        let known = self.0.iter().rfind(|(other, _)| *other == sender);
        known.is_none_or(|(_, ack)| ack.number.wrapping_sub(head.number) > MAX_REORDERING)
    }

    /// Records an accepted datagram. Returns an acknowledgement if the sender has asked for one or
    /// the datagram is out of order.
    pub(crate) fn on_accepted(&mut self, sender: Origin, head: FlowHead) -> Option<FlowAck> {
        let number = head.number;
        let alone = FlowAck { number, earlier: 0 };
        let Some((_, before)) = self.0.take_last(|(other, _)| *other == sender) else {
            self.0.push((sender, alone));
            return Some(alone);
        };
        let ahead = number.wrapping_sub(before.number);
        let behind = before.number.wrapping_sub(number);
        let bit = |distance: u32| 1_u64.checked_shl(distance.wrapping_sub(1)).unwrap_or(0);
        let after = match behind <= MAX_REORDERING {
            true => FlowAck {
                number: before.number,
                earlier: before.earlier | bit(behind),
            },
            false => FlowAck {
                number,
                earlier: before.earlier.checked_shl(ahead).unwrap_or(0) | bit(ahead),
            },
        };
        self.0.push((sender, after));
        let ack = if after.covers(number) { after } else { alone };
        (head.wants_ack || ahead != 1).then_some(ack)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::datagram::tests::SENDER;

    fn accept(acks: &mut Acknowledgements, number: u32, wants_ack: bool) -> Option<(u32, u64)> {
        let head = FlowHead {
            number,
            wants_ack,
            has_more: false,
        };
        let ack = acks.on_accepted(SENDER, head)?;
        Some((ack.number, ack.earlier))
    }

    #[test]
    fn datagrams_are_acknowledged_on_request_or_out_of_order() {
        let acks = &mut Acknowledgements::default();
        assert_eq!(accept(acks, u32::MAX, false), Some((u32::MAX, 0)));
        assert_eq!(accept(acks, 0, false), None);
        assert_eq!(accept(acks, 1, true), Some((1, 0b11)));
        assert_eq!(accept(acks, 3, false), Some((3, 0b1110)));
        assert_eq!(accept(acks, 2, false), Some((3, 0b1111)));
        assert_eq!(accept(acks, 3, false), Some((3, 0b1111)));
    }

    #[test]
    fn a_very_late_datagram_is_acknowledged_alone_and_a_new_flow_starts_over() {
        let acks = &mut Acknowledgements::default();
        accept(acks, 100_000, false);
        assert_eq!(accept(acks, 99_000, false), Some((99_000, 0)));
        assert_eq!(accept(acks, 100_001, true), Some((100_001, 1)));
        assert_eq!(accept(acks, 7, false), Some((7, 0)));
        assert_eq!(accept(acks, 8, true), Some((8, 1)));
    }
}

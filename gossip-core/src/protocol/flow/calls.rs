//! The large requests and answers of one flow, and the order of their parts (rule Q11).
//!
//! The flow holds no copy of a payload. Each part is encoded when it is transmitted, so it states the
//! time that is left then, and is not sent at all once its request has ended.
//!
//! The oldest payload and the one with the fewest unsent bytes take turns. A short call thus
//! overtakes a long one, but cannot starve it. Under overload, the newest calls still complete.

#![cfg_attr(
    not(feature = "queries"),
    allow(dead_code, reason = "only queries have calls")
)]

use alloc::vec::Vec;

use crate::base::query_id::PayloadId;
use crate::wire::request::Span;

/// A payload that is being delivered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) id: PayloadId,
    size: u32,
    /// The bytes of each datagram's body that precede the part.
    header_bytes: usize,
    /// The bytes that have been split into parts.
    sent: u32,
    acked: u32,
}

impl Call {
    pub(crate) const fn new(id: PayloadId, size: u32, header_bytes: usize) -> Self {
        Self {
            id,
            size,
            header_bytes,
            sent: 0,
            acked: 0,
        }
    }

    const fn unsent(&self) -> u32 {
        self.size.saturating_sub(self.sent)
    }
}

/// The piece of a payload that one datagram carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) id: PayloadId,
    pub(crate) span: Span,
    pub(crate) len: u32,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Calls {
    /// Oldest first.
    list: Vec<Call>,
    is_turn_of_oldest: bool,
    delivered: Vec<PayloadId>,
}

impl Calls {
    pub(super) const fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub(super) fn contains(&self, id: PayloadId) -> bool {
        self.list.iter().any(|call| call.id == id)
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.list.iter().rev().any(|call| call.unsent() > 0)
    }

    pub(super) fn push(&mut self, call: Call) {
        self.list.push(call);
    }

    pub(super) fn remove(&mut self, id: PayloadId) {
        self.list.retain(|call| call.id != id);
    }

    /// Splits off the next part, for a body of at most `fill` bytes. Returns it with the size of
    /// that body.
    pub(super) fn next_part(&mut self, fill: usize) -> Option<(Part, usize)> {
        let mut unsent = self.list.iter_mut().filter(|call| call.unsent() > 0);
        let call = if self.is_turn_of_oldest {
            unsent.next()?
        } else {
            unsent.rev().min_by_key(|call| call.unsent())?
        };
        self.is_turn_of_oldest = !self.is_turn_of_oldest;
        let capacity = fill.saturating_sub(call.header_bytes).max(1);
        let len = u32::try_from(capacity).ok()?.min(call.unsent());
        let span = Span {
            size: call.size,
            offset: call.sent,
        };
        call.sent = call.sent.saturating_add(len);
        let part = Part {
            id: call.id,
            span,
            len,
        };
        let body_bytes = call.header_bytes.saturating_add(len.try_into().ok()?);
        Some((part, body_bytes))
    }

    /// Counts a part that has been acknowledged for the first time.
    pub(super) fn on_acked(&mut self, part: Part) {
        let Some(call) = self.list.iter_mut().find(|call| call.id == part.id) else {
            return;
        };
        call.acked = call.acked.saturating_add(part.len);
        if call.acked == call.size {
            self.remove(part.id);
            self.delivered.push(part.id);
        }
    }

    /// Takes a payload of which every part has been acknowledged.
    pub(super) fn pop_delivered(&mut self) -> Option<PayloadId> {
        self.delivered.pop()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::query_id::Ticket;

    fn id(number: u8) -> PayloadId {
        PayloadId::Request(Ticket([number; 6]))
    }

    #[test]
    fn a_short_call_overtakes_long_ones_and_the_oldest_keeps_half_of_the_parts() {
        let mut calls = Calls::default();
        for (number, size) in [(1, 1000), (2, 1000), (3, 150)] {
            calls.push(Call::new(id(number), size, 20));
        }
        let parts: Vec<_> = (0..4).map(|_| calls.next_part(120).unwrap().0).collect();
        let sent: Vec<_> = parts.iter().map(|it| (it.id, it.len)).collect();
        assert_eq!(
            sent,
            [(id(3), 100), (id(1), 100), (id(3), 50), (id(1), 100)]
        );
        calls.on_acked(parts[2]);
        assert_eq!(calls.pop_delivered(), None);
        calls.on_acked(parts[0]);
        assert_eq!(calls.pop_delivered(), Some(id(3)));
        assert!(!calls.contains(id(3)));
    }
}

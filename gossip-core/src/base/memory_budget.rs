//! The memory budget of one incoming datagram (rule T13).
//!
//! A few bytes on the wire can make a node allocate many: an unknown member needs a record, and a
//! vote is indexed in addition to its log entry. Each datagram therefore has a budget derived from
//! its length, and the receiver rejects what exceeds it. Senders compute the same budget and split
//! their data accordingly.

/// The budget that every datagram has in addition to its length, in bytes. It lets a new member
/// with a full list of votes fit in one datagram's budget, so nothing is rejected forever.
const DATAGRAM_ALLOWANCE_BYTES: usize = 1024;

/// The remaining memory budget of a datagram, not counting a copy of its own bytes.
#[derive(Debug)]
pub(crate) struct MemoryBudget(usize);

impl MemoryBudget {
    /// The budget of a datagram of this length.
    pub(crate) const fn of(bytes: usize) -> Self {
        Self(bytes.saturating_add(DATAGRAM_ALLOWANCE_BYTES))
    }

    /// The remaining bytes.
    pub(crate) const fn left(&self) -> usize {
        self.0
    }

    /// Spends `bytes` and returns `true` if they are available. Otherwise spends nothing.
    pub(crate) fn take(&mut self, bytes: usize) -> bool {
        let left = self.0.checked_sub(bytes);
        self.0 = left.unwrap_or(self.0);
        left.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::member_log::attribute::HELD_VOTE_BYTES;
    use crate::protocol::anti_entropy::accept::NEW_MEMBER_BYTES;

    #[test]
    fn a_failed_take_spends_nothing() {
        let mut budget = MemoryBudget::of(0);
        assert!(!budget.take(DATAGRAM_ALLOWANCE_BYTES + 1));
        assert!(budget.take(DATAGRAM_ALLOWANCE_BYTES - 1));
        assert!(!budget.take(2));
        assert!(budget.take(1));
        assert!(!budget.take(1));
    }

    #[test]
    fn a_datagrams_memory_budget_covers_a_new_member_with_a_full_vote_list() {
        // Each vote takes at least 19 bytes on the wire: two 8-byte ids and three short numbers.
        let (votes, on_the_wire) = (32, 19);
        assert!(
            MemoryBudget::of(votes * on_the_wire).take(NEW_MEMBER_BYTES + votes * HELD_VOTE_BYTES)
        );
    }
}

//! The capacity of the table (rule N9a).
//!
//! Live and down members share `max_members` slots. Members that left or were removed have as many
//! slots again, and all nodes prune them together (see `protocol::removal`). If members depart
//! faster than that, the excess takes live slots, because the table's size bounds its memory.

use super::{MemberState, Table};
use crate::api::config::Config;
use crate::model::member_log::attribute::{Declared, MEMBER_TOMBSTONE, STATUS};
use crate::model::member_log::entry::Entries;

/// The capacity pool that a member counts against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CapacityPool {
    /// Live or down.
    Living,
    /// Left or removed.
    Gone,
}

impl CapacityPool {
    /// The pool for a member in this state.
    const fn of(state: MemberState) -> Self {
        match state {
            MemberState::Live | MemberState::Down => Self::Living,
            MemberState::Left | MemberState::Removed => Self::Gone,
        }
    }

    /// The pool for a member once `entries` are applied to its log. `is_whole` means that they are
    /// the entire log.
    pub(crate) fn from_entries(entries: &[u8], is_whole: bool) -> Self {
        let mut pool = if is_whole && !entries.is_empty() {
            Self::Living
        } else {
            Self::Gone
        };
        for entry in Entries::new(entries) {
            if entry.key == MEMBER_TOMBSTONE {
                return Self::Gone;
            }
            if entry.key == STATUS {
                pool = match Declared::decode(entry.value.unwrap_or_default()) {
                    Declared::Left => Self::Gone,
                    _ => Self::Living,
                };
            }
        }
        pool
    }
}

impl Table {
    /// The number of live or down members.
    pub(crate) const fn living_len(&self) -> usize {
        self.live_len().saturating_add(self.down_len())
    }

    /// The number of members that left or were removed.
    pub(crate) fn gone_len(&self) -> usize {
        debug_assert!(self.living_len() <= self.len());
        self.len().saturating_sub(self.living_len())
    }

    /// Whether `pool` has capacity for a member. `held` is its current state, if it is known.
    pub(crate) fn has_capacity_for(
        &self,
        config: &Config,
        held: Option<MemberState>,
        pool: CapacityPool,
    ) -> bool {
        let capacity = usize::try_from(config.max_members).unwrap_or(usize::MAX);
        let is_moving = held.map(CapacityPool::of) != Some(pool);
        let is_new = held.is_none();
        match pool {
            // A departing member always keeps its record, and frees a live slot.
            CapacityPool::Gone => !is_new || self.gone_len() < capacity,
            CapacityPool::Living => {
                let is_bounded = !is_new || self.len() < capacity.saturating_mul(2);
                !is_moving || self.living_len() < capacity && is_bounded
            }
        }
    }

    /// Whether there are more down members than free slots for live ones (rule N9c).
    pub(crate) fn is_crowded(&self, config: &Config) -> bool {
        let capacity = usize::try_from(config.max_members).unwrap_or(usize::MAX);
        self.living_len().saturating_add(self.down_len()) > capacity
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::identity::NodeId;
    use crate::protocol::testing::{at, context, generation, log_of};

    #[test]
    fn live_and_departed_members_have_separate_capacity() {
        let mut context = context(|config| config.max_members = 4);
        let has_capacity_for = |context: &crate::protocol::testing::Context, held, pool| {
            context
                .members
                .table
                .has_capacity_for(&context.env.config, held, pool)
        };
        for number in 1..=3 {
            assert!(has_capacity_for(&context, None, CapacityPool::Living));
            context.learn(number);
        }
        assert!(
            !has_capacity_for(&context, None, CapacityPool::Living),
            "four live"
        );
        for number in 1..=3 {
            let id = NodeId::from_u64(number);
            context
                .members
                .table
                .set_state(id, at(0), MemberState::Left);
            assert!(has_capacity_for(&context, None, CapacityPool::Living));
            assert!(has_capacity_for(&context, None, CapacityPool::Gone));
        }
        for number in 4..=6 {
            context.learn(number);
        }
        assert_eq!(
            (
                context.members.table.living_len(),
                context.members.table.gone_len()
            ),
            (4, 3)
        );
        let left = Some(MemberState::Left);
        assert!(
            !has_capacity_for(&context, left, CapacityPool::Living),
            "a member that left cannot return to a full pool"
        );
        assert!(has_capacity_for(
            &context,
            Some(MemberState::Down),
            CapacityPool::Living
        ));
        assert!(has_capacity_for(
            &context,
            Some(MemberState::Live),
            CapacityPool::Gone
        ));
        let id = NodeId::from_u64(4);
        context
            .members
            .table
            .set_state(id, at(0), MemberState::Removed);
        assert!(
            !has_capacity_for(&context, None, CapacityPool::Gone),
            "four are gone"
        );
        assert!(has_capacity_for(&context, left, CapacityPool::Gone));
        context.learn(7);
        for id in [5, 6, 7].map(NodeId::from_u64) {
            context
                .members
                .table
                .set_state(id, at(0), MemberState::Left);
        }
        context.learn(8);
        assert_eq!(context.members.table.len(), 9, "both pools are full");
        assert!(!has_capacity_for(&context, None, CapacityPool::Living));
    }

    #[test]
    fn log_determines_capacity_pool() {
        let pool_of = |log: &crate::model::member_log::log::Log, is_whole| {
            CapacityPool::from_entries(log.entries().rest(), is_whole)
        };
        let mut log = log_of(generation(), 1, Declared::Up);
        assert_eq!(pool_of(&log, true), CapacityPool::Living);
        log.write(0, STATUS, Some(Declared::Left.encode()));
        log.write(0, b"role", None);
        assert_eq!(pool_of(&log, true), CapacityPool::Gone);
        log.make_tombstone(0);
        assert_eq!(pool_of(&log, true), CapacityPool::Gone);
        assert_eq!(
            CapacityPool::from_entries(&[], true),
            CapacityPool::Gone,
            "an empty log"
        );
    }
}

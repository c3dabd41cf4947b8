//! Shared helpers for tests of exchange steps.

use super::*;
use crate::base::hlc::Stamp;
use crate::protocol::testing::{Context, address};

/// The sender of all steps in tests, unknown to every node.
pub(in crate::protocol::anti_entropy) const STRANGER: Origin = Origin {
    id: NodeId::from_u64(77 << 32),
    generation: Generation::new(Stamp::from_bits(1)),
};

/// The header of a step from a sender with this table hash.
pub(in crate::protocol::anti_entropy) fn head(leg: u8, mode: ModeTag, hash: u128) -> ExchangeHead {
    ExchangeHead {
        leg,
        mode,
        extent: Extent::Whole,
        hash: hash.to_le_bytes(),
        prune_time: 0,
    }
}

/// A step from a sender with this table hash.
pub(in crate::protocol::anti_entropy) fn step(
    context: &Context,
    number: u8,
    mode: ModeTag,
    hash: u128,
) -> ExchangeStep {
    ExchangeStep::new(
        &context.members,
        address(9),
        STRANGER,
        head(number, mode, hash),
    )
}

/// The summary of a member's log from a sender with this table hash.
pub(in crate::protocol::anti_entropy) fn summary(
    hash: u128,
    id: NodeId,
    generation: Generation,
    frontier: u64,
) -> Summary {
    Summary {
        prefix: id.prefix(),
        check: Salt::of(&hash.to_le_bytes()).check(id, generation),
        frontier,
    }
}

//! Encodes single items: deltas, summaries, lists and the clock. Pushes use the first two as well.

use super::step::MAX_SUMMARY_BYTES;
use crate::base::identity::{Generation, NodeId};
use crate::context::{Env, Members, Planned};
use crate::model::member_log::log::Log;
use crate::model::member_log::table_hash::Salt;
use crate::model::membership::Region;
use crate::wire::datagram::Encoder;
use crate::wire::message::{Delta, Item, MAX_DELTA_HEADER_BYTES, Summary};

/// Whether a delta that exceeds the space left in a datagram may be split across datagrams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    /// The datagram is empty, so the delta would not fit in the next one either.
    Allowed,
    /// The delta waits for a datagram of its own.
    Refused,
}

impl Cut {
    /// Allows splitting a delta only if the datagram is still empty.
    pub(crate) fn of(encoder: &Encoder<'_>) -> Self {
        if encoder.is_empty() {
            Self::Allowed
        } else {
            Self::Refused
        }
    }
}

/// How much of a planned item was encoded.
pub(crate) enum EncodeProgress {
    /// The whole item was encoded, or there is nothing to write.
    All,
    /// Nothing was encoded, because the item does not fit.
    Nothing,
    /// Part of the item was encoded. Holds the remainder.
    UpTo(Planned),
}

/// Encodes the local wall clock.
pub(super) fn write_clock(env: &Env, encoder: &mut Encoder<'_>) -> bool {
    let wall = env.clock.wall(env.now);
    encoder.item(&Item::Clock(&wall.to_bytes()))
}

/// Whether the summaries of all logs in an id range fit in the datagram.
pub(super) fn list_fits(members: &Members, region: Region, encoder: &Encoder<'_>) -> bool {
    let in_region = members.table.region(region).len();
    in_region
        .saturating_add(1)
        .saturating_mul(MAX_SUMMARY_BYTES)
        <= encoder.remaining()
}

/// Encodes a summary of every log in an id range, and marks the list as complete. The caller has
/// checked that it fits.
pub(super) fn write_list(members: &Members, encoder: &mut Encoder<'_>, region: Region) {
    let salt = salt(members);
    for record in members.table.region(region) {
        let (generation, frontier) = record.log().known();
        let summary = summary(salt, record.id(), generation, frontier);
        let fits = encoder.item(&Item::Summary(summary));
        debug_assert!(fits, "the caller has checked that");
    }
    let fits = encoder.item(&Item::Complete(region));
    debug_assert!(fits, "the caller has checked that");
}

/// Encodes the live entries of a member's log above version `after`, or as many as fit if `cut`
/// allows.
pub(crate) fn write_delta(
    members: &Members,
    encoder: &mut Encoder<'_>,
    origin: NodeId,
    after: u64,
    cut: Cut,
) -> EncodeProgress {
    let held = members.table.get(origin);
    held.map_or(EncodeProgress::All, |record| {
        write_log(encoder, origin, record.log(), after, cut)
    })
}

/// The salt for this datagram's truncated hashes.
pub(super) fn salt(members: &Members) -> Salt {
    Salt::of(&members.table.hash().to_le_bytes())
}

/// The summary of a member's log: an id prefix, a hash of id and generation, and the latest
/// version.
pub(crate) fn summary_of(members: &Members, salt: Salt, origin: NodeId) -> Summary {
    let (generation, frontier) = members.known(origin);
    summary(salt, origin, generation, frontier)
}

/// Builds the abbreviated form, typically eight bytes, of a log's member id, generation and latest
/// version.
pub(super) fn summary(
    salt: Salt,
    origin: NodeId,
    generation: Generation,
    frontier: u64,
) -> Summary {
    Summary {
        prefix: origin.prefix(),
        check: salt.check(origin, generation),
        frontier,
    }
}

/// Encodes a log's live entries above `after`, or as many as fit if `cut` allows.
pub(super) fn write_log(
    encoder: &mut Encoder<'_>,
    origin: NodeId,
    log: &Log,
    after: u64,
    cut: Cut,
) -> EncodeProgress {
    if after >= log.frontier() {
        return EncodeProgress::All;
    }
    let entries = log.after(after);
    let remaining = encoder.remaining().saturating_sub(MAX_DELTA_HEADER_BYTES);
    let max = encoder
        .max_item_bytes()
        .saturating_sub(MAX_DELTA_HEADER_BYTES);
    let (part, upto) = if entries.rest().len() <= remaining {
        (entries.rest(), log.frontier())
    } else if cut == Cut::Refused {
        return EncodeProgress::Nothing;
    } else if let (part, Some(upto)) = entries.fitting(remaining) {
        (part, upto)
    } else if let Some((entry, part)) = entries.with_bytes().next()
        && part.len() <= max
    {
        // A single entry may exceed the regular fill size.
        (part, entry.version)
    } else {
        return EncodeProgress::Nothing;
    };
    let whole = part.len() == entries.rest().len();
    let upto = if whole { log.frontier() } else { upto };
    debug_assert!(after < upto && upto <= log.frontier());
    let delta = Delta {
        origin,
        generation: log.generation(),
        after,
        upto,
        frontier: log.frontier(),
        floor: log.floor(),
        entries: part,
    };
    if !encoder.item(&Item::Delta(delta)) {
        debug_assert!(part.is_empty(), "there is room for the entries");
        return EncodeProgress::Nothing;
    }
    if whole {
        EncodeProgress::All
    } else {
        EncodeProgress::UpTo(Planned::Rest {
            origin,
            after: upto,
        })
    }
}

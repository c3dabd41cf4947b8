//! Bloom filters of the logs that a node holds in a region (rule E6a).
//!
//! If most of a region differs, listing the logs held there costs more than the missing data. A
//! filter (Bloom, *Space/Time Trade-offs in Hash Coding with Allowable Errors*, 1970) takes ten
//! bits per log, with about 1 % false positives. The next filter uses another [`Salt`], and so has
//! different false positives.
//!
//! A log is represented by its origin, generation and frontier. A peer that is ahead finds the
//! sender's frontier by testing earlier ones.

use alloc::vec;
use alloc::vec::Vec;

use crate::base::codec;
use crate::base::identity::{Generation, NodeId};
use crate::model::member_log::table_hash::Salt;
use crate::model::membership::{Region, Table};

/// The number of Bloom filter bits per member log, if space allows.
const FILTER_BITS_PER_LOG: usize = 10;

/// The minimum number of Bloom filter bits per member log, which gives about 2.5 % false positives.
const MIN_FILTER_BITS_PER_LOG: usize = 8;

/// The number of hash functions. `FILTER_BITS_PER_LOG * ln 2` minimises false positives.
const FILTER_HASHES: u32 = 7;

/// The minimum size of a non-empty filter in bytes. A smaller one would saturate with a few logs.
const MIN_FILTER_BYTES: usize = 8;

/// The encoded size of a filter besides its bits: item kind, length and id range.
const FILTER_HEADER_BYTES: usize = 1 + 2 + 9;

/// How many versions below its own latest one a node looks up in a peer's filter, to find how much
/// of a log the peer has. A member writes a few entries while a cluster forms or heals.
const FILTER_EARLIER_FRONTIERS: u64 = 4;

/// A Bloom filter of the member logs that a peer holds in one range of node ids. See the
/// [module](self).
#[derive(Clone, Copy, Debug)]
pub(super) struct Filter<'a> {
    pub(super) region: Region,
    salt: Salt,
    /// The filter's bits. Empty if the peer holds no log in the range.
    bits: &'a [u8],
}

impl<'a> Filter<'a> {
    /// Decodes a filter item from a datagram with this salt.
    pub(super) fn read(bytes: &'a [u8], salt: Salt) -> Option<Self> {
        let (region, bits): (Region, _) = codec::take(bytes)?;
        region.is_valid().then_some(Self { region, salt, bits })
    }

    /// Returns the peer's latest version of a log: the highest that the filter contains among
    /// `frontier` and the `FILTER_EARLIER_FRONTIERS` versions before it, or 0.
    pub(super) fn known(&self, origin: NodeId, generation: Generation, frontier: u64) -> u64 {
        let min = frontier.saturating_sub(FILTER_EARLIER_FRONTIERS).max(1);
        let mut frontiers = (min..=frontier).rev();
        let is_held = |frontier: &u64| self.holds(origin, generation, *frontier);
        frontiers.find(is_held).unwrap_or(0)
    }

    fn holds(&self, origin: NodeId, generation: Generation, frontier: u64) -> bool {
        let mut bit_positions =
            bit_positions(self.salt, (origin, generation, frontier), self.bits.len());
        let is_set = |(byte, bit): (usize, u8)| self.bits.get(byte).is_some_and(|b| b & bit != 0);
        !self.bits.is_empty() && bit_positions.all(is_set)
    }
}

/// What identifies a log's state in a filter: its writer, generation and latest version.
type FilterElement = (NodeId, Generation, u64);

/// Encodes a Bloom filter of the table's logs in an id range, for a datagram with `remaining` bytes
/// left.
pub(crate) fn write(table: &Table, region: Region, salt: Salt, remaining: usize) -> Vec<u8> {
    let records = table.region(region);
    let logs = records.map(|r| (r.id(), r.log().generation(), r.log().frontier()));
    let mut bytes = Vec::new();
    codec::append(&mut bytes, &region);
    bytes.append(&mut bits_of(
        logs,
        salt,
        remaining.saturating_sub(FILTER_HEADER_BYTES),
    ));
    bytes
}

/// The bits of a filter that holds these logs.
pub(crate) fn bits_of(
    logs: impl ExactSizeIterator<Item = FilterElement>,
    salt: Salt,
    max_bytes: usize,
) -> Vec<u8> {
    let len = match logs.len() {
        0 => 0,
        logs => logs
            .saturating_mul(FILTER_BITS_PER_LOG)
            .div_ceil(8)
            .clamp(MIN_FILTER_BYTES, max_bytes.max(MIN_FILTER_BYTES)),
    };
    let mut bits = vec![0; len];
    for log in logs {
        for (byte, bit) in bit_positions(salt, log, len) {
            if let Some(byte) = bits.get_mut(byte) {
                *byte |= bit;
            }
        }
    }
    bits
}

/// Whether a Bloom filter of the table's logs in an id range fits in `max_bytes` bytes.
pub(super) fn fits(table: &Table, region: Region, max_bytes: usize) -> bool {
    let logs = table.region(region).len();
    logs.saturating_mul(MIN_FILTER_BITS_PER_LOG).div_ceil(8) <= max_bytes
}

/// Returns a log's bit positions in a filter of `len` bytes, by double hashing (Kirsch and
/// Mitzenmacher, *Less Hashing, Same Performance*, 2006).
fn bit_positions(
    salt: Salt,
    (origin, generation, frontier): FilterElement,
    len: usize,
) -> impl Iterator<Item = (usize, u8)> {
    let [first, step] = salt.traces(origin, generation, frontier);
    let len = u64::try_from(len).unwrap_or(u64::MAX);
    (0..FILTER_HASHES).map(move |n| {
        let hash = first.wrapping_add(step.wrapping_mul(n));
        // Scales the hash to the number of bits.
        let position = u64::from(hash).saturating_mul(len) >> 29;
        let byte = usize::try_from(position >> 3).unwrap_or(usize::MAX);
        (byte, 1 << (position & 7))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::{context, generation};

    const SALT: [u8; 16] = [7; 16];

    /// Builds a filter of `members` members, and returns the false positives among as many others.
    fn mistaken(members: u16, salt: Salt) -> Vec<u16> {
        let mut context = context(|_| ());
        for number in 0..members {
            context.learn(number * 2);
        }
        let bytes = write(&context.members.table, Region::ALL, salt, usize::MAX);
        let filter = Filter::read(&bytes, salt).unwrap();
        assert!(context.members.table.iter().all(|record| {
            let (generation, frontier) = (record.log().generation(), record.log().frontier());
            filter.known(record.id(), generation, frontier) == frontier
        }));
        let others = (0..members).map(|number| number * 2 + 1);
        let is_held = |number: &u16| {
            let id = NodeId::from_u64(u64::from(*number));
            filter.known(id, generation(), 1) > 0
        };
        others.filter(is_held).collect()
    }

    #[test]
    fn false_positives_are_rare_and_depend_on_the_salt() {
        let first = mistaken(5000, Salt::of(&SALT));
        assert!((10..90).contains(&first.len()), "{}", first.len());
        let second = mistaken(5000, Salt::of(&[8; 16]));
        let both = first.iter().filter(|number| second.contains(number));
        assert!(both.count() < 5);
    }

    #[test]
    fn filter_reveals_recent_frontiers() {
        let mut context = context(|_| ());
        let id = context.learn(1);
        let (generation, frontier) = context.members.known(id);
        let bytes = write(&context.members.table, Region::ALL, Salt::of(&SALT), 500);
        let filter = Filter::read(&bytes, Salt::of(&SALT)).unwrap();
        let known = |later| filter.known(id, generation, frontier + later);
        assert_eq!([0, 1, FILTER_EARLIER_FRONTIERS].map(known), [frontier; 3]);
        assert_eq!(known(FILTER_EARLIER_FRONTIERS + 1), 0);
    }

    #[test]
    fn empty_filter_matches_nothing() {
        let context = context(|_| ());
        let empty = Region::with_prefix(5);
        let bytes = write(&context.members.table, empty, Salt::of(&SALT), 500);
        let filter = Filter::read(&bytes, Salt::of(&SALT)).unwrap();
        assert_eq!((filter.region, filter.bits.len()), (empty, 0));
        assert_eq!(filter.known(context.env.own_id, generation(), 1), 0);
        assert!(Filter::read(&[], Salt::of(&SALT)).is_none());
    }
}

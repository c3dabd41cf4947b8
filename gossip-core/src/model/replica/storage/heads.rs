//! Fixed-size abbreviations of sorted keys, which let a search skip most of the keys themselves.

use alloc::vec::Vec;
use core::ops::Range;

use smallvec::SmallVec;

use crate::base::growth::reserve_more;

/// The first bytes of a string, zero-padded, in a form that sorts like those bytes.
pub(super) trait Head: Copy + Eq {
    fn of(bytes: &[u8]) -> Self;

    /// How many heads of a sorted list are less than this one.
    fn rank(self, list: &[Self]) -> usize;
}

/// The heads that a search of a page skips at once: two cache lines.
const STRIDE: usize = 16;

/// The head of a key in a page.
impl Head for u64 {
    fn of(bytes: &[u8]) -> Self {
        if let Some(head) = bytes.first_chunk() {
            return Self::from_be_bytes(*head);
        }
        let shifts = [56_u32, 48, 40, 32, 24, 16, 8];
        (bytes.iter().zip(shifts)).fold(0, |head, (byte, shift)| head | Self::from(*byte) << shift)
    }

    /// A page is seldom in the cache. Unlike those of a binary search, these reads do not depend on
    /// one another, so their misses overlap.
    fn rank(self, list: &[Self]) -> usize {
        let is_less = |head: &&Self| **head < self;
        let (strides, _) = list.as_chunks::<STRIDE>();
        let strides = strides.iter().map(|[.., last]| last);
        let skipped = strides.filter(is_less).count().saturating_mul(STRIDE);
        let rest = list.get(skipped..).unwrap_or_default();
        let stride = rest.get(..STRIDE).unwrap_or(rest);
        skipped.saturating_add(stride.iter().filter(is_less).count())
    }
}

/// The head of a page's lower bound. It has 32 bytes, because the keys of a whole map seldom share
/// a prefix, while neighbouring pages often share a long one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct WideHead(u128, u128);

impl Head for WideHead {
    fn of(bytes: &[u8]) -> Self {
        let word = |at: usize| u128::from(u64::of(bytes.get(at..).unwrap_or_default()));
        Self(word(0) << 64 | word(8), word(16) << 64 | word(24))
    }

    fn rank(self, list: &[Self]) -> usize {
        // These operators do not branch, and no branch here could be predicted.
        list.partition_point(|other| (other.0 < self.0) | (other.0 == self.0) & (other.1 < self.1))
    }
}

/// The common prefix of sorted keys, and the head of what follows it in each.
#[derive(Clone, Debug, Default)]
pub(super) struct Heads<H> {
    /// Storing it inline saves a cache miss per lookup.
    prefix: SmallVec<u8, 16>,
    pub(super) list: Vec<H>,
}

impl<H: Head> Heads<H> {
    /// Builds the abbreviations of the keys of `items`, which are sorted by key.
    pub(super) fn of<'a, T>(items: &'a [T], key: impl Fn(&'a T) -> &'a [u8]) -> Self {
        let first = items.first().map(&key).unwrap_or_default();
        let last = items.last().map(&key).unwrap_or_default();
        let common = first.iter().zip(last).take_while(|(a, b)| a == b).count();
        let mut heads = Self {
            prefix: first.get(..common).unwrap_or_default().into(),
            list: Vec::new(),
        };
        heads.list = items.iter().map(|item| heads.head(key(item))).collect();
        heads
    }

    pub(super) fn head(&self, key: &[u8]) -> H {
        H::of(key.get(self.prefix.len()..).unwrap_or_default())
    }

    /// The range of keys that have the same abbreviation as `key`. Earlier keys are less, and later
    /// ones greater.
    pub(super) fn same_head(&self, key: &[u8]) -> Range<usize> {
        if !key.starts_with(&self.prefix) {
            let at = if *key < *self.prefix {
                0
            } else {
                self.list.len()
            };
            return at..at;
        }
        let head = self.head(key);
        let start = head.rank(&self.list);
        let rest = self.list.get(start..).unwrap_or_default();
        // Abbreviations are mostly distinct, and a second search would miss the cache again.
        let count = match rest.get(1) == Some(&head) {
            true => rest.partition_point(|other| *other == head),
            false => usize::from(rest.first() == Some(&head)),
        };
        start..start.saturating_add(count)
    }

    /// Inserts a key's abbreviation. Returns `false` if the list is empty or the key lacks the
    /// common prefix, in which case the caller must rebuild the list.
    pub(super) fn insert(&mut self, index: usize, key: &[u8]) -> bool {
        let fits = !self.list.is_empty() && key.starts_with(&self.prefix);
        if fits {
            reserve_more(&mut self.list, 1);
            self.list.insert(index, self.head(key));
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_is_ranked_as_its_bytes_are() {
        fn check<H: Head>(shared_bytes: usize) {
            let key = |n: u8| [alloc::vec![b'k'; shared_bytes], alloc::vec![n]].concat();
            for len in [0, 1, 15, 16, 17, 32, 100] {
                // Every key is there twice, and odd ones are absent.
                let keys: Vec<_> = (0..len).map(|n| key(2 + n / 2 * 2)).collect();
                let heads: Vec<_> = keys.iter().map(|key| H::of(key)).collect();
                for wanted in (1..110).map(key) {
                    let expected = keys.partition_point(|key| *key < wanted);
                    assert_eq!(H::of(&wanted).rank(&heads), expected, "{wanted:?}");
                }
            }
        }
        (0..8).for_each(check::<u64>);
        (0..32).for_each(check::<WideHead>);
    }
}

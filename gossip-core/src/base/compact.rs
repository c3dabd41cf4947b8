//! Sorting and collections that take little flash on bare-metal targets.
//!
//! The standard library's versions add 2 to 5 kB of code for each element type. A microcontroller's
//! tables are too small to gain from their speed, so it gets simpler ones. Other targets keep the
//! standard ones, except in the unit tests without `std`, which stand in for a microcontroller.

#[cfg(any(target_os = "none", test))]
mod sorted_map;

/// An ordered map. Use only the methods that `SortedMap` has.
#[cfg(not(any(target_os = "none", all(test, not(feature = "std")))))]
pub(crate) type Map<K, V> = alloc::collections::BTreeMap<K, V>;
#[cfg(any(target_os = "none", all(test, not(feature = "std"))))]
pub(crate) type Map<K, V> = sorted_map::SortedMap<K, V>;

/// A short list for work that an idle node does not do. Each `SmallVec` type adds about 400 bytes
/// of code, whereas all `Vec` types share most of theirs.
#[cfg(not(any(target_os = "none", all(test, not(feature = "std")))))]
pub(crate) type ShortList<T, const N: usize> = smallvec::SmallVec<T, N>;
#[cfg(any(target_os = "none", all(test, not(feature = "std"))))]
pub(crate) type ShortList<T, const N: usize> = alloc::vec::Vec<T>;

const IS_COMPACT: bool = cfg!(any(target_os = "none", all(test, not(feature = "std"))));

/// Sorts in place, in O(n log n).
pub(crate) fn sort<T: Ord>(items: &mut [T]) {
    if IS_COMPACT {
        heapsort(items, T::lt);
    } else {
        items.sort_unstable();
    }
}

/// Like [`sort`], by a key. The order of items with equal keys depends on the target.
pub(crate) fn sort_by_key<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    if IS_COMPACT {
        heapsort(items, |a, b| key(a) < key(b));
    } else {
        items.sort_unstable_by_key(key);
    }
}

fn heapsort<T>(items: &mut [T], is_less: impl Fn(&T, &T) -> bool) {
    for parent in (0..items.len().div_euclid(2)).rev() {
        sift_down(items, parent, &is_less);
    }
    let mut unsorted = items;
    while let [heap @ .., last] = unsorted
        && let Some(max) = heap.first_mut()
    {
        core::mem::swap(max, last);
        sift_down(heap, 0, &is_less);
        unsorted = heap;
    }
}

/// Moves an item down a max-heap until neither of its children is greater.
fn sift_down<T>(heap: &mut [T], mut parent: usize, is_less: &impl Fn(&T, &T) -> bool) {
    loop {
        let ascends = |a, b| (heap.get(a).zip(heap.get(b))).is_some_and(|(a, b)| is_less(a, b));
        let left = parent.saturating_mul(2).saturating_add(1);
        let right = left.saturating_add(1);
        let child = if ascends(left, right) { right } else { left };
        if !ascends(parent, child) {
            return;
        }
        heap.swap(parent, child);
        parent = child;
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn heapsort_agrees_with_the_standard_sort(mut items in vec(0..40_u8, 0..40)) {
            let mut expected = items.clone();
            expected.sort_unstable();
            heapsort(&mut items, u8::lt);
            prop_assert_eq!(items, expected);
        }
    }
}

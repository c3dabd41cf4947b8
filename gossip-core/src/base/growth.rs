//! The growth policy for vectors that hold data from peers.
//!
//! They grow by an eighth, because the usual doubling would exceed the documented memory bounds.

use alloc::vec::Vec;

/// Ensures capacity for `more` items, growing by at least an eighth if it has to grow.
pub(crate) fn reserve_more<T>(list: &mut Vec<T>, more: usize) {
    let eighth = list.len().div_euclid(8);
    debug_assert!(list.capacity() >= list.len());
    if list.capacity().saturating_sub(list.len()) < more {
        list.reserve_exact(more.max(eighth));
    }
}

/// Ensures capacity for one more item, growing by an eighth or by four items, whichever is more.
pub(crate) fn grow<T>(list: &mut Vec<T>) {
    if list.len() == list.capacity() {
        list.reserve_exact(list.len().div_euclid(8).max(4));
    }
}

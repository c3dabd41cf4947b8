//! A short list that evicts its oldest item when it is full.

use alloc::vec::Vec;
use core::ops::{Deref, DerefMut};

/// At most `MAX` items, oldest first. It allocates nothing until the first push.
///
/// Eviction shifts the remaining items, so it suits lists that are short enough to search linearly.
#[derive(Clone, Debug)]
pub(crate) struct Bounded<T, const MAX: usize>(Vec<T>);

impl<T, const MAX: usize> Default for Bounded<T, MAX> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T, const MAX: usize> Bounded<T, MAX> {
    pub(crate) const fn len(&self) -> usize {
        self.0.len()
    }

    /// The number of items for which memory is allocated.
    #[cfg(test)]
    pub(crate) const fn capacity(&self) -> usize {
        self.0.capacity()
    }

    /// Appends an item, first evicting the oldest if the list is full.
    pub(crate) fn push(&mut self, item: T) {
        const { assert!(MAX > 0) };
        if self.0.len() >= MAX {
            self.0.remove(0);
        }
        self.0.push(item);
    }

    /// Removes and returns the oldest item that matches.
    pub(crate) fn take_first(&mut self, matches: impl FnMut(&T) -> bool) -> Option<T> {
        let at = self.0.iter().position(matches)?;
        Some(self.0.remove(at))
    }

    /// Removes and returns the newest item that matches.
    #[cfg(feature = "map")]
    pub(crate) fn take_last(&mut self, matches: impl FnMut(&T) -> bool) -> Option<T> {
        let at = self.0.iter().rposition(matches)?;
        Some(self.0.remove(at))
    }

    /// Removes the matching items as the iterator yields them, oldest first.
    pub(crate) fn take_all(
        &mut self,
        matches: impl FnMut(&mut T) -> bool,
    ) -> impl Iterator<Item = T> {
        self.0.extract_if(.., matches)
    }

    /// Keeps only the items that satisfy `keep`.
    pub(crate) fn retain(&mut self, keep: impl FnMut(&T) -> bool) {
        self.0.retain(keep);
    }

    /// Removes all items and keeps the capacity.
    #[cfg(feature = "map")]
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    /// Frees the unused capacity.
    pub(crate) fn shrink_to_fit(&mut self) {
        self.0.shrink_to_fit();
    }
}

impl<T, const MAX: usize> Extend<T> for Bounded<T, MAX> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, items: I) {
        items.into_iter().for_each(|item| self.push(item));
    }
}

impl<T, const MAX: usize> Deref for Bounded<T, MAX> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.0
    }
}

impl<T, const MAX: usize> DerefMut for Bounded<T, MAX> {
    fn deref_mut(&mut self) -> &mut [T] {
        &mut self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_list_evicts_its_oldest_item_without_growing() {
        let mut list = Bounded::<u64, 4>::default();
        assert_eq!(list.capacity(), 0);
        list.extend(0..10);
        assert_eq!(*list, [6, 7, 8, 9]);
        assert_eq!(list.capacity(), 4);
    }

    #[test]
    fn removal_keeps_the_order() {
        let mut list = Bounded::<u64, 8>::default();
        list.extend(1..=6);
        assert_eq!(list.take_first(|n| n % 2 == 0), Some(2));
        assert_eq!(list.take_first(|n| *n == 2), None);
        assert!(list.take_all(|n| *n % 3 == 0).eq([3, 6]));
        assert_eq!(*list, [1, 4, 5]);
        list.retain(|_| false);
        list.shrink_to_fit();
        assert_eq!(list.capacity(), 0);
    }
}

//! A queue with random access that grows without moving more than one page of its items.

use alloc::collections::VecDeque;

/// Items per page.
const MAX_PAGE_ITEMS: usize = 4096;

/// A paged queue. No page is empty, and all but the first and the last are full.
#[derive(Clone, Debug)]
pub(crate) struct Paged<T> {
    pages: VecDeque<VecDeque<T>>,
    len: usize,
}

impl<T> Default for Paged<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Paged<T> {
    pub(crate) const fn new() -> Self {
        Self {
            pages: VecDeque::new(),
            len: 0,
        }
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// The page of an index, and the index within that page.
    fn locate(&self, index: usize) -> (usize, usize) {
        count_access();
        let first = self.pages.front().map_or(0, VecDeque::len);
        match index.checked_sub(first) {
            None => (0, index),
            Some(rest) => (
                rest.div_euclid(MAX_PAGE_ITEMS).saturating_add(1),
                rest % MAX_PAGE_ITEMS,
            ),
        }
    }

    pub(crate) fn get(&self, index: usize) -> Option<&T> {
        let (page, index) = self.locate(index);
        self.pages.get(page)?.get(index)
    }

    pub(crate) fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        let (page, index) = self.locate(index);
        self.pages.get_mut(page)?.get_mut(index)
    }

    pub(crate) fn push(&mut self, item: T) {
        count_access();
        if self
            .pages
            .back()
            .is_none_or(|page| page.len() >= MAX_PAGE_ITEMS)
        {
            if self.pages.is_empty() {
                self.pages.reserve_exact(1);
            }
            self.pages.push_back(VecDeque::new());
        }
        let Some(page) = self.pages.back_mut() else {
            return;
        };
        if page.len() == page.capacity() {
            // Growing by an eighth keeps the unused capacity within the documented memory bounds.
            let more = self.len.div_euclid(8).max(1);
            page.reserve_exact(more.min(MAX_PAGE_ITEMS.saturating_sub(page.len())));
        }
        page.push_back(item);
        self.len = self.len.saturating_add(1);
    }

    /// Removes the first item.
    pub(crate) fn pop(&mut self) -> Option<T> {
        count_access();
        let page = self.pages.front_mut()?;
        let item = page.pop_front();
        if page.is_empty() {
            self.pages.pop_front();
        }
        self.len = self.len.saturating_sub(1);
        item
    }

    /// The first items, as far as they share a page.
    pub(crate) fn first_page(&self) -> impl Iterator<Item = &T> {
        self.pages.front().into_iter().flatten()
    }

    /// The items from index `start` on.
    pub(crate) fn iter_from(&self, start: usize) -> impl DoubleEndedIterator<Item = &T> {
        (start..self.len).filter_map(|index| self.get(index))
    }
}

#[cfg(not(test))]
const fn count_access() {}

#[cfg(test)]
fn count_access() {
    ACCESSES.set(ACCESSES.get() + 1);
}

#[cfg(test)]
std::thread_local! {
    static ACCESSES: core::cell::Cell<u64> = const { core::cell::Cell::new(0) };
}

/// How many items of any queue this thread has accessed. Every list that grows with the map is a
/// [`Paged`], so this measures the work of a call independently of the budgets that limit it.
#[cfg(test)]
pub(crate) fn accesses() -> u64 {
    ACCESSES.get()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paged_queue_matches_a_deque_with_bounded_pages() {
        let (mut paged, mut model) = (Paged::new(), VecDeque::new());
        let mut next = 0..;
        for (pushes, pops) in [
            (5, 5),
            (MAX_PAGE_ITEMS, 7),
            (3 * MAX_PAGE_ITEMS, MAX_PAGE_ITEMS + 9),
            (9, 3 * MAX_PAGE_ITEMS),
            (2, 0),
        ] {
            for item in next.by_ref().take(pushes) {
                paged.push(item);
                model.push_back(item);
            }
            for _ in 0..pops {
                assert_eq!(paged.pop(), model.pop_front());
            }
            assert_eq!(paged.len(), model.len());
            assert!(paged.iter_from(0).eq(&model));
            assert_eq!(paged.get(model.len()), None);
            assert!(
                paged
                    .pages
                    .iter()
                    .all(|page| page.capacity() <= MAX_PAGE_ITEMS)
            );
        }
    }
}

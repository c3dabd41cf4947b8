//! A limit that concurrent requests share.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The unclaimed amount of a resource.
pub(crate) struct Quota(AtomicUsize);

/// A share of a [`Quota`], which is returned on drop.
pub(crate) struct Claim<'a> {
    quota: &'a Quota,
    amount: usize,
}

impl Quota {
    pub(crate) const fn new(limit: usize) -> Self {
        Self(AtomicUsize::new(limit))
    }

    pub(crate) fn unclaimed(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// An empty claim.
    pub(crate) const fn claim(&self) -> Claim<'_> {
        Claim {
            quota: self,
            amount: 0,
        }
    }
}

impl Claim<'_> {
    /// Raises the claim to `amount`, and returns whether that much was available.
    pub(crate) fn grow_to(&mut self, amount: usize) -> bool {
        let (free, more) = (&self.quota.0, amount.saturating_sub(self.amount));
        let mut seen = free.load(Ordering::Relaxed);
        while let Some(rest) = seen.checked_sub(more) {
            match free.compare_exchange(seen, rest, Ordering::Relaxed, Ordering::Relaxed) {
                Ok(_) => {
                    self.amount += more;
                    return true;
                }
                Err(current) => seen = current,
            }
        }
        false
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.quota.0.fetch_add(self.amount, Ordering::Relaxed);
    }
}

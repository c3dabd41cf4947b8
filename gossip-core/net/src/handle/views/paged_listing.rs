//! Listing a prefix at one instant, for a reader that may be slow and holds one page at a time.

use std::task::Poll;

use gossip_core::hosting::{HostedMap, ListingPage};

use crate::host::state::Host;
use crate::host::waiters::Interest;
use crate::host::waits::Waiter;

/// A prefix of the shared map as it was at one instant. See [`HostedMap::begin_listing`].
#[derive(Debug)]
pub struct PagedListing(Waiter);

impl PagedListing {
    /// Begins a listing, once no delta is half merged. `None` if the node has stopped in one.
    pub async fn begin(host: &Host, prefix: &str, max_saved_bytes: usize) -> Option<Self> {
        // This hides the values that have expired, even if the event loop is late.
        host.read(|_| ());
        let listing = Self(Waiter::new(host, Interest::Change));
        let id = listing.0.id().0;
        let has_begun = listing.0.until(|state| {
            if state.node.begin_listing(id, prefix, max_saved_bytes) {
                Poll::Ready(true)
            } else if state.has_ended() {
                Poll::Ready(false)
            } else {
                Poll::Pending
            }
        });
        has_begun.await.then_some(listing)
    }

    /// As [`HostedMap::read_listing`].
    pub fn read(&mut self, max_keys: usize, max_bytes: usize) -> Option<ListingPage> {
        let id = self.0.id().0;
        self.0.lock().node.read_listing(id, max_keys, max_bytes)
    }
}

impl Drop for PagedListing {
    fn drop(&mut self) {
        let id = self.0.id().0;
        self.0.host().clean_up(move |state| {
            state.node.end_listing(id);
        });
    }
}

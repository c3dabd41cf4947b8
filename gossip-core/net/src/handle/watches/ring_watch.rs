//! Placement rings that follow the membership.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use gossip_core::placement::Ring;

use super::blocking::{Blocking, iterable};
use super::current::Current;
use crate::host::gate::Need;
use crate::host::waits::{Waiter, poll_item};

/// The placement ring once the node has found its cluster, and then whenever it changes or one of
/// its members restarts. See `Handle::watch_ring`.
///
/// It is a [`Stream`]. In blocking code, use a `for` loop or `into_iter()`. It does not keep the
/// node running, and ends when the node stops. Abandoning a wait for an item loses nothing.
#[derive(Debug)]
pub struct RingWatch {
    pub(in crate::handle) waiter: Waiter,
    pub(in crate::handle) latest: Option<Ring>,
    pub(in crate::handle) previous: Ring,
}

impl RingWatch {
    /// The ring that the watch has yielded before the latest one, or an empty ring. Compare the two
    /// to hand keys over: see [`Ring::moved`].
    #[must_use]
    pub const fn previous(&self) -> &Ring {
        &self.previous
    }

    /// The current ring, for any task or thread to read. It is empty until the node has found its
    /// cluster.
    #[must_use]
    pub fn into_current(self) -> Current<Ring> {
        let ring = self.latest.clone().unwrap_or_else(|| Ring::new([]));
        self.waiter.wake_immediately();
        Current::of_latest(self.waiter.host().clone(), self, ring)
    }
}

impl Blocking<RingWatch> {
    /// As [`RingWatch::into_current`].
    #[must_use]
    pub fn into_current(self) -> Current<Ring> {
        self.into_stream().into_current()
    }
}

impl Stream for RingWatch {
    type Item = Ring;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Ring>> {
        let sites = ready!(poll_item(&self.waiter, cx.waker(), |state| {
            if self.latest.is_none() && !state.gate.is_met(Need::Members) {
                return None;
            }
            state.member_views.refresh(&state.node, &mut state.waiters);
            state.member_views.take_sites(&state.node, self.waiter.id())
        }));
        // Rings are built after unlocking, because that takes longer than listing their sites.
        let ring = sites.map(Ring::new);
        if let Some(previous) = ring.clone().and_then(|ring| self.latest.replace(ring)) {
            self.previous = previous;
        }
        Poll::Ready(ring)
    }
}

iterable!(RingWatch);

impl Drop for RingWatch {
    fn drop(&mut self) {
        let id = self.waiter.id();
        self.waiter.host().clean_up(move |state| {
            state.member_views.remove(id);
        });
    }
}

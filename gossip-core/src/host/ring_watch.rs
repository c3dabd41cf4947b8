//! Placement rings that follow the membership.

use alloc::vec::Vec;
use core::pin::Pin;
use core::task::{Context, Poll, ready};

use futures_core::Stream;

use super::blocking::iterable;
use super::sources::MemberWatch;
use super::state::Host;
use crate::adapter::items::MemberFilter;
use crate::node::{Member, Status};
use crate::placement::{Ring, Site};

/// The placement ring, at once and then whenever it changes. See `Handle::watch_ring`.
///
/// It is a [`Stream`]. In blocking code, use a `for` loop or `into_iter()`. It does not keep the
/// node running, and ends when the node stops. Abandoning a wait for an item loses nothing.
#[derive(Debug)]
pub struct RingWatch {
    members: MemberWatch,
    /// The digest of the ring that was last yielded.
    yielded: Option<u64>,
}

impl Stream for RingWatch {
    type Item = Ring;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Ring>> {
        while let Some(members) = ready!(Pin::new(&mut self.members).poll_next(cx)) {
            let ring = Ring::from_members(&members);
            if self.yielded.replace(ring.digest()) != Some(ring.digest()) {
                return Poll::Ready(Some(ring));
            }
        }
        Poll::Ready(None)
    }
}

iterable!(RingWatch);

impl Host {
    /// The ring of the members that are up and match a filter.
    #[must_use]
    pub fn ring(&self, filter: &MemberFilter) -> Ring {
        let is_site = |member: &Member<'_>| {
            matches!(member.status(), Status::Up | Status::Suspect) && filter.matches(member)
        };
        // The ring is built after unlocking, because that takes longer than listing its sites.
        Ring::new(self.read(|node| {
            let sites = node.members().filter(is_site).map(|it| Site::of(&it));
            sites.collect::<Vec<_>>()
        }))
    }

    /// Adds a watch of [`Host::ring`].
    #[must_use]
    pub fn watch_ring(&self, filter: MemberFilter) -> RingWatch {
        RingWatch {
            members: self.watch_members(filter),
            yielded: None,
        }
    }
}

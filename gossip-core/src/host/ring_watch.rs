//! Placement rings that follow the membership.

use alloc::vec::Vec;
use core::task::{Poll, Waker, ready};

use super::sources::{MemberSource, Source};
use super::state::Host;
use crate::adapter::items::MemberFilter;
use crate::node::{Member, Status};
use crate::placement::{Ring, Site};

/// The source of a `RingWatch`.
#[derive(Debug)]
pub struct RingSource {
    members: MemberSource,
    /// The digest of the ring that was last yielded.
    yielded: Option<u64>,
}

impl Source for RingSource {
    type Item = Ring;

    fn poll_next(&mut self, waker: Option<&Waker>) -> Poll<Option<Ring>> {
        while let Some(members) = ready!(self.members.poll_next(waker)) {
            let ring = Ring::from_members(&members);
            if self.yielded.replace(ring.digest()) != Some(ring.digest()) {
                return Poll::Ready(Some(ring));
            }
        }
        Poll::Ready(None)
    }
}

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
    pub fn watch_ring(&self, filter: MemberFilter) -> RingSource {
        RingSource {
            members: self.watch_members(filter),
            yielded: None,
        }
    }
}

//! The handle methods for members, attributes and placement.

use std::time::Duration;

use gossip_core::placement::Ring;
use gossip_core::{
    Admission, Command, CommandError, Coordinate, Key, MemberSnapshot, NodeId, Value,
};

use super::Handle;
use crate::host::member_views::Selection;
use crate::host::waiters::Interest;
use crate::host::waits::Waiter;
use crate::{MemberFilter, MemberWatch, NoAgreement, Placement, RingWatch, StateView, WriteError};

/// # Members and attributes
impl Handle {
    /// A snapshot of every member, in id order. This includes the node itself and members that
    /// are down or have left, so check [`status`](gossip_core::MemberSnapshot::status).
    ///
    /// The node is locked while all attributes are copied.
    #[must_use]
    pub fn members(&self) -> Vec<MemberSnapshot> {
        self.read(|node| node.members().map(|member| member.snapshot()).collect())
    }

    /// A snapshot of one member, or `None` if it is unknown or was removed.
    /// [`NodeId::of`] gives the id for a name.
    #[must_use]
    pub fn member(&self, id: NodeId) -> Option<MemberSnapshot> {
        self.read(|node| node.member(id).map(|member| member.snapshot()))
    }

    /// Watches all members, including this node and those that are down or have left.
    ///
    /// The watch yields the current list in id order, and the latest list whenever a member is
    /// added or removed, or its status, address, generation or attributes change. A slow
    /// consumer skips intermediate lists. Statistics such as `phi` do not trigger an item.
    #[must_use]
    pub fn watch_members(&self) -> MemberWatch {
        self.watch_members_where(MemberFilter::all())
    }

    /// Like [`Handle::watch_members`], for the members that match a filter, such as
    /// `MemberFilter::up().attribute("role", "db")`. Changes of other members do not wake it.
    ///
    /// With [`MemberFilter::up`], the first list waits until the node
    /// [has found its cluster](crate::Readiness::has_joined).
    #[must_use]
    pub fn watch_members_where(&self, filter: MemberFilter) -> MemberWatch {
        let waiter = Waiter::new(&self.owner, Interest::Item);
        let is_held = filter.is_up_only();
        let state = &mut *self.owner.lock();
        (state.member_views).add(
            &state.node,
            waiter.id(),
            Selection::Members(filter),
            &mut state.waiters,
        );
        MemberWatch { waiter, is_held }
    }

    /// Sets an attribute of this node, such as `set("role", "db")`. It does not write the
    /// shared map: for that, use [`map().put`](crate::MapView::put).
    ///
    /// # Errors
    /// [`WriteError`] for an invalid argument, or as [`Handle::command`].
    #[doc(alias = "set_tag")]
    pub fn set(&self, key: impl AsRef<str>, value: impl Into<Vec<u8>>) -> Result<(), WriteError> {
        let (key, value) = (Key::new(key.as_ref())?, Value::new(value)?);
        Ok(self.command(Command::Set { key, value })?)
    }

    /// Deletes an attribute of this node. Does nothing if it is not set.
    ///
    /// # Errors
    /// As [`Handle::set`].
    pub fn unset(&self, key: impl AsRef<str>) -> Result<(), WriteError> {
        let key = Key::new(key.as_ref())?;
        Ok(self.command(Command::Unset { key })?)
    }

    /// Waits until all live members have the same value for an attribute, and returns it, or
    /// `None` if none of them has the attribute.
    ///
    /// The value can differ from the one that this node set, if it was changed in the meantime.
    /// A node that has not [found its cluster](crate::Readiness::has_joined) reports no agreement.
    ///
    /// # Errors
    /// [`NoAgreement`] holds each member's value if `timeout` elapses, or
    /// the reason why the node cannot wait.
    pub async fn wait_agreement(
        &self,
        key: &Key,
        timeout: Duration,
    ) -> Result<Option<Value>, NoAgreement> {
        let wait = self.owner.begin_agreement(key)?;
        let reached = self.timeout(timeout, wait.reached()).await;
        reached.unwrap_or_else(|| wait.timed_out())
    }

    /// Replaces the admission list, with the effect of a restart with the new list. Call it on
    /// every node. See [`Node::set_admission`](gossip_core::Node::set_admission).
    ///
    /// # Errors
    /// As [`Handle::command`].
    #[doc(alias = "admit", alias = "allowlist")]
    pub fn set_admission(&self, admit: Admission) -> Result<(), CommandError> {
        self.command(Command::set_admission(admit))
    }

    /// The keys that belong to one member and end with it. This node writes its own, as in
    /// `member_state().put("shard/7", "1042")`, and reads or watches those of all members.
    #[must_use]
    #[doc(alias = "node_state")]
    pub fn member_state(&self) -> StateView<'_> {
        StateView::new(&self.owner)
    }
}

/// # Sharding and distance
impl Handle {
    /// The placement ring of the members that are up and match a [`MemberFilter`]. A [`Placement`]
    /// adds zones and weights. [`owner_of`](Ring::owner_of) gives the member that owns a key.
    ///
    /// Each call builds a ring, in O(n log n), from the members that the node knows so far. To look
    /// up many keys, keep `watch_ring(..).into_current()`, which is empty until the node has found
    /// its cluster.
    #[must_use]
    pub fn ring(&self, placement: impl Into<Placement>) -> Ring {
        let placement = placement.into();
        Ring::new(self.read(|node| {
            let sites = node.members().filter_map(|it| placement.site_of(&it));
            sites.collect::<Vec<_>>()
        }))
    }

    /// Watches [`Handle::ring`]: yields the current ring, and then the latest one whenever it
    /// differs or one of its members has restarted. A slow consumer skips intermediate rings, but
    /// still learns of the restart. [`RingWatch::previous`] has the ring before the change, for
    /// [`Ring::moved`]. The first ring waits until the node
    /// [has found its cluster](crate::Readiness::has_joined).
    ///
    /// Nodes learn of a change at different times, so a key can briefly have two owners or
    /// none. See [`placement`](gossip_core::placement).
    #[must_use]
    pub fn watch_ring(&self, placement: impl Into<Placement>) -> RingWatch {
        let waiter = Waiter::new(&self.owner, Interest::Item);
        let previous = Ring::new([]);
        let state = &mut *self.owner.lock();
        let sites = Selection::Sites(placement.into());
        state
            .member_views
            .add(&state.node, waiter.id(), sites, &mut state.waiters);
        RingWatch {
            waiter,
            latest: None,
            previous,
        }
    }

    /// The estimated round-trip time between any two members. `None` if either has no
    /// [coordinate](Handle::coordinate).
    #[must_use]
    #[doc(alias = "latency")]
    pub fn estimate_rtt(&self, from: NodeId, to: NodeId) -> Option<Duration> {
        self.read(|node| node.estimate_rtt(from, to))
    }

    /// The members that are up or suspected, with their estimated RTT from the member `from`,
    /// nearest first. See
    /// [`Node::members_by_distance`](gossip_core::Node::members_by_distance).
    #[must_use]
    #[doc(alias = "nearest")]
    pub fn members_by_distance(&self, from: NodeId) -> Vec<(MemberSnapshot, Option<Duration>)> {
        self.read(|node| {
            let members = node.members_by_distance(from).into_iter();
            members.map(|(it, rtt)| (it.snapshot(), rtt)).collect()
        })
    }

    /// A member's network coordinate. `None` unless that member sets
    /// [`Config::coordinates`](gossip_core::Config::coordinates), and for some intervals after
    /// it starts.
    #[must_use]
    pub fn coordinate(&self, id: NodeId) -> Option<Coordinate> {
        self.read(|node| node.coordinate(id))
    }
}

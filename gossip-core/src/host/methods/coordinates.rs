//! The handle methods for network coordinates.

/// Expands to the coordinate methods of a `Handle`. Not covered by the compatibility promise.
#[doc(hidden)]
#[macro_export]
macro_rules! coordinate_methods {
    () => {
        /// A member's network coordinate. `None` unless that member sets
        /// [`Config::coordinates`](gossip_core::Config::coordinates), and for some intervals after
        /// it starts.
        #[must_use]
        pub fn coordinate(&self, id: $crate::NodeId) -> Option<$crate::Coordinate> {
            self.read(|node| node.coordinate(id))
        }

        /// The estimated round-trip time between any two members. `None` if either has no
        /// [coordinate](Handle::coordinate).
        #[must_use]
        #[doc(alias = "latency")]
        pub fn estimate_rtt(
            &self,
            from: $crate::NodeId,
            to: $crate::NodeId,
        ) -> Option<::std::time::Duration> {
            self.read(|node| node.estimate_rtt(from, to))
        }

        /// The estimated round-trip time from this node to a member. See [`Handle::estimate_rtt`].
        #[must_use]
        pub fn rtt(&self, to: $crate::NodeId) -> Option<::std::time::Duration> {
            self.read(|node| node.estimate_rtt(node.id(), to))
        }

        /// The members that are up or suspected, with their estimated RTT from the member `from`,
        /// nearest first. See
        /// [`Node::members_by_distance`](gossip_core::Node::members_by_distance).
        #[must_use]
        #[doc(alias = "nearest")]
        pub fn members_by_distance(
            &self,
            from: $crate::NodeId,
        ) -> Vec<($crate::MemberSnapshot, Option<::std::time::Duration>)> {
            self.read(|node| {
                let members = node.members_by_distance(from).into_iter();
                members.map(|(it, rtt)| (it.snapshot(), rtt)).collect()
            })
        }
    };
}

//! The readiness view, and the seed list that it depends on.

use super::machine::Node;
use crate::api::command::Command;
use crate::api::seed::SeedList;
use crate::base::time::Instant;
use crate::protocol::local::readiness::{MapSync, Readiness};

/// # Joining and leaving
impl Node {
    /// Whether this node has joined its cluster and has the shared map, or why not. O(1).
    ///
    /// A node whose seeds do not answer still emits [`Event::Joined`](crate::Event::Joined) and
    /// `Event::MapSynced`, but it is ready on its own only if it may start a cluster:
    ///
    /// - it has no seeds, and [none are to come](crate::Config::seeds_to_come);
    /// - it is itself the first listed seed; or
    /// - [`Config::bootstrap`](crate::Config::bootstrap) is set.
    ///
    /// The same applies to a node that was restored from a store. Any other node becomes ready once
    /// it has found a member and caught up with the map.
    ///
    /// A ready node stays ready until it leaves, even while it [is isolated](Self::is_isolated).
    /// The exception is a node that became ready before it found its cluster: it is
    /// [`Syncing`](Readiness::Syncing) again until it has that cluster's map.
    ///
    /// New seeds do not make a node unready. If they arrive after the start, set
    /// [`Config::seeds_to_come`](crate::Config::seeds_to_come).
    ///
    /// The view can change without an event, so read it after each input.
    ///
    /// ```
    /// # use core::time::Duration;
    /// # use gossip_core::{Config, Identity, Instant, Node, Readiness, UnixTime};
    /// let mut config = Config::lan();
    /// config.seeds = vec!["10.0.0.1:7946".parse()?];
    /// let identity = Identity::new("b", "10.0.0.2:7946".parse()?)?;
    /// let wall = UnixTime::from_millis(1_767_225_600_000);
    /// let mut node = Node::new(config, identity, [1; 32], Instant::ORIGIN, wall)?;
    /// assert_eq!(node.readiness(), Readiness::Joining);
    ///
    /// node.handle_timeout(Instant::from_origin(Duration::from_secs(5)));
    /// assert_eq!(node.readiness(), Readiness::NoSeedAnswered);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        self.local
            .readiness(&self.env, &self.members, self.map_sync())
    }

    /// Replaces the seeds with the addresses of a list, like [`Command::SetSeeds`], and records
    /// which seed is listed first. Use it when seeds have names: the addresses alone do not show
    /// whether the first name has resolved, which [`readiness`](Self::readiness) depends on.
    ///
    /// A node that is leaving or has left ignores the list.
    pub fn handle_seeds(&mut self, now: Instant, list: &SeedList) {
        self.set_seed_order(list);
        let seeds = list.addresses();
        // Refused only by a node that is leaving, which needs no seeds.
        let _ = self.handle_command(now, Command::SetSeeds { seeds });
    }

    /// The readiness that this node would have if it had started with its current seeds. `None`
    /// once it has synced with a member, or was declared synced.
    #[cfg(feature = "std")]
    pub(crate) fn lone_readiness(&self) -> Option<Readiness> {
        let is_lone = self.shared_map.has_synced_alone();
        is_lone.then(|| self.local.lone_readiness(&self.env))
    }

    pub(crate) fn set_seed_order(&mut self, list: &SeedList) {
        let first = list.first();
        let has_names = !list.names().is_empty();
        self.env.config.seeds_to_come |= has_names;
        if has_names || !first.is_empty() {
            self.local.set_first_seed(&self.env, first);
        } else if self.local.clear_first_seed() {
            // The names that were to provide the seeds have been withdrawn.
            self.env.config.seeds_to_come = false;
        }
    }

    /// Advances the initial sync and what depends on it, at the end of an input.
    pub(super) fn review_readiness(&mut self) {
        self.review_learned();
        #[cfg(feature = "map")]
        if !self.emulates_no_map() {
            (self.shared_map).review_sync(&self.env, &mut self.members, &mut self.effects);
        }
        self.local
            .review_readiness(&self.env, &self.members, self.map_sync());
        // A timeout or `MarkSynced` can make a node ready without a peer's member table.
        self.review_learned();
    }

    fn review_learned(&mut self) {
        if !self.members.is_learned && self.local.has_learned(&self.env) {
            self.members.is_learned = true;
        }
    }

    #[cfg(feature = "map")]
    fn map_sync(&self) -> MapSync {
        match self.emulates_no_map() {
            true => MapSync::Synced,
            false => self.shared_map.sync_progress(),
        }
    }

    #[cfg(not(feature = "map"))]
    #[expect(clippy::unused_self, reason = "the same signature as with a map")]
    const fn map_sync(&self) -> MapSync {
        MapSync::Synced
    }
}

//! The readiness view, and the seed list that it depends on.

use core::time::Duration;

use super::machine::Node;
use crate::api::command::Command;
use crate::api::seed::{SEED_RETRY_DELAY, SeedList};
use crate::base::time::Instant;
use crate::protocol::local::Standing;
use crate::protocol::local::readiness::{MapSync, Readiness};

/// # Joining and leaving
impl Node {
    /// Whether this node has joined its cluster and has the shared map, or why not. O(1).
    ///
    /// A node is ready once it has found a member that is up, and has caught up with the map. The
    /// first time that a node with a map is ready, it emits `Event::MapSynced`.
    ///
    /// If it finds none, it starts a cluster. It first [waits](Readiness::AwaitingCluster) for three
    /// intervals plus [`acceptable_pause`](crate::Config::acceptable_pause), because it may have
    /// restarted beside a running cluster. It skips that wait with
    /// [`Config::bootstrap`](crate::Config::bootstrap), or if it has restored a synced map.
    ///
    /// A node starts a cluster without any peer only if it has `bootstrap`, or if it has no seed but
    /// itself and [none are to come](crate::Config::seeds_to_come).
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

    /// Replaces the seeds with the addresses of a list, like [`Command::SetSeeds`]. Use it when
    /// seeds have names: the addresses alone do not show whether all names have resolved, which [`readiness`](Self::readiness) depends on.
    ///
    /// A node that is leaving a cluster that it has found, or has left, ignores the list.
    pub fn handle_seeds(&mut self, now: Instant, list: &SeedList) {
        self.record_seed_names(list);
        self.absent_seeds.on_seeds(list);
        let seeds = list.addresses();
        // Refused only by a node that needs no seeds any more.
        let _ = self.handle_command(now, Command::SetSeeds { seeds });
    }

    /// Starts a cluster at once, if this new node has neither seeds nor stored members.
    ///
    /// Such a node otherwise [waits](Readiness::AwaitingCluster), because it may have restarted
    /// while its cluster still runs. Call this only if no member can know its address, as on a port that the
    /// system has just picked. The adapters do so.
    pub fn start_alone(&mut self) {
        let (env, members, effects) = (&self.env, &mut self.members, &mut self.effects);
        self.local.start_alone(env, members, &self.clocks, effects);
        self.settle();
        self.apply_effects();
    }

    /// Lets a new node start a cluster without waiting for a running one, but only where it would
    /// do so after that wait. For the first start of a simulated cluster; exempt from the
    /// compatibility promise.
    #[cfg(feature = "unstable")]
    #[doc(hidden)]
    pub const fn skip_start_wait(&mut self) {
        self.local.skip_start_wait();
    }

    /// The time between lookups of a seed's name, while it is this node's turn to look it up.
    /// Pass the results to [`handle_seeds`](Self::handle_seeds). O(1).
    ///
    /// A name can move to a new, empty node at any time, and a member must call that node before it
    /// [starts a cluster](Readiness::AwaitingCluster). Three or four members per datacenter have the
    /// turn at a time, and so does every node that is still joining. The period is two intervals, or
    /// one while a member misses a seed, and at most 2 s while joining. The view can change with any
    /// timeout.
    #[must_use]
    pub fn seed_lookup_period(&self, name: &str) -> Option<Duration> {
        if self.local.standing() == Standing::Joining {
            Some(self.env.intervals(2).min(SEED_RETRY_DELAY))
        } else if !self.absent_seeds.looks_up(name) {
            None
        } else if self.absent_seeds.addresses().is_empty() {
            Some(self.env.intervals(2))
        } else {
            Some(self.env.intervals(1))
        }
    }

    /// Whether reads of the map show the cluster's data, rather than a map that has not arrived.
    ///
    /// That holds while the node is [ready](Self::readiness), and while it leaves after that. It
    /// also holds from the start if the node has restored a map that was synced. That map may be
    /// stale, as in a partition.
    #[cfg(feature = "map")]
    #[must_use]
    pub fn has_cluster_map(&self) -> bool {
        #[cfg(feature = "store")]
        if self
            .stored
            .as_ref()
            .is_some_and(|it| it.was_restored_synced)
        {
            return true;
        }
        self.is_map_synced()
    }

    pub(crate) fn record_seed_names(&mut self, list: &SeedList) {
        #[cfg(feature = "store")]
        if let Some(stored) = &mut self.stored {
            stored.affiliation.on_seed_names(list);
        }
        self.env.config.seeds_to_come |= !list.names().is_empty();
        if self.local.on_seed_list(list) {
            // The names that were to provide the seeds have been withdrawn.
            self.env.config.seeds_to_come = false;
        }
    }

    /// Advances the wait for a running cluster, at the end of an input.
    pub(super) fn review_join(&mut self) {
        if self.local.standing() != Standing::Joining {
            return;
        }
        #[cfg(feature = "map")]
        if self.has_cluster_map() {
            self.local.skip_start_wait();
        }
        // A leaving member no longer declares itself up, but it hands its basis over.
        #[cfg(feature = "map")]
        if self.shared_map.map().has_basis() {
            self.local.on_cluster_found();
        }
        self.local
            .review_join(&self.env, &self.members, &mut self.effects);
    }

    /// Advances the initial sync and what depends on it, at the end of an input.
    pub(super) fn review_readiness(&mut self) {
        self.local.review_departure(&self.env);
        self.review_learned();
        #[cfg(feature = "map")]
        if !self.emulates_no_map() {
            (self.shared_map).review_sync(&self.env, &mut self.members, &mut self.effects);
            self.review_clock_inquiry();
        }
        let is_first = self
            .local
            .review_readiness(&self.env, &self.members, self.map_sync());
        #[cfg(feature = "map")]
        if is_first && !self.emulates_no_map() {
            self.effects.emit(crate::Event::MapSynced);
        }
        #[cfg(not(feature = "map"))]
        let _ = is_first;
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
        if self.emulates_no_map() {
            return MapSync::Synced;
        }
        // TTLs need the cluster's time as much as its map.
        let lacks_time = self.clocks.awaits_voters() && !self.local.was_ready();
        match self.shared_map.sync_progress() {
            MapSync::Synced if lacks_time => MapSync::Pending,
            progress => progress,
        }
    }

    #[cfg(not(feature = "map"))]
    #[expect(clippy::unused_self, reason = "the same signature as with a map")]
    const fn map_sync(&self) -> MapSync {
        MapSync::Synced
    }
}

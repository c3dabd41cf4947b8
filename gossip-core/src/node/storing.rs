//! Produces store batches, and restores a node from its store. See [`store`](crate::api::store).

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use super::affiliation::{self, Start};
use super::machine::Node;
use super::stored::{Records, Stored, decode_attributes};
use super::stored_search::StoredSearch;
use crate::api::config::Config;
use crate::api::seed::SeedList;
use crate::api::store::{FORMAT, RecordKey, RestoreError, StoreBatch};
use crate::base::codec;
use crate::base::identity::{Identity, NodeId};
#[cfg(feature = "unstable-hosting")]
use crate::base::logging::log;
use crate::base::rng::below;
use crate::base::time::{Instant, UnixTime};
use crate::model::member_log::attribute::{encode_address, user_key};
use crate::model::membership::MemberState;

/// The maximum time between two writes of the clock's latest timestamp to the store.
const STAMP_STORE_PERIOD: Duration = Duration::from_mins(1);

/// Intervals between two scans of the members' addresses.
const ADDRESS_SCAN_INTERVALS: u32 = 10;

/// The store keeps the addresses of this many members that were not seen since the process started,
/// plus one more for each known member.
const MAX_UNSEEN_STORED_MEMBERS: usize = 64;

/// That number while the node searches among them.
const MAX_SOUGHT_STORED_MEMBERS: usize = 1024;

/// The lowest port that Linux, macOS and Windows pick for a socket that is bound to port 0.
const MIN_EPHEMERAL_PORT: u16 = 32_768;

/// The size from which delaying a batch costs memory and saves little.
#[cfg(feature = "map")]
const URGENT_BATCH_BYTES: usize = 4 << 20;

/// The settings of a node that is to be restored.
#[derive(Debug)]
pub(crate) struct Setup {
    pub(crate) config: Config,
    pub(crate) identity: Identity,
    /// The configured address, whose port is 0 if the system picks one.
    pub(crate) bind: SocketAddr,
    /// The seeds with their names, which `config` lacks.
    pub(crate) seeds: SeedList,
}

/// Whether a node has changed its address, apart from a port that the system picks at each start.
fn has_moved(old: SocketAddr, new: SocketAddr, bind: SocketAddr) -> bool {
    let is_port_picked_again = bind.port() == 0 && old.port() >= MIN_EPHEMERAL_PORT;
    let keeps_port = old.port() == new.port() || is_port_picked_again;
    old.ip().to_canonical() != new.ip().to_canonical() || !keeps_port
}

/// # Persistence
impl Node {
    /// Creates a node from the records that an earlier run has stored, given in any order. From
    /// then on, [`poll_store`](Self::poll_store) returns what to store. Without records, the node
    /// starts as with [`new`](Self::new).
    ///
    /// - The stored map is restored, without events.
    /// - The attributes that the application had set are restored, unless the configuration names
    ///   them. [`Event::AttributesNotRestored`](crate::Event::AttributesNotRestored) lists those
    ///   that no longer fit.
    /// - The node contacts the stored addresses of members as well as its seeds.
    /// - The stored map does not make the node [ready](Self::readiness), because the cluster may
    ///   have moved on. It needs another member, unless it may start a cluster. Until then, see
    ///   `Node::has_cluster_map`.
    /// - A store stays with its cluster. If the node last ran with keys, one of those keys or one
    ///   of its seeds must still be configured. See [`RestoreError::OtherCluster`].
    ///
    /// O(n log n) in the number of records.
    ///
    /// # Errors
    /// [`RestoreError`] if the configuration is invalid or the store cannot be used.
    pub fn restore<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        config: Config,
        identity: Identity,
        seed: [u8; 32],
        now: Instant,
        wall: UnixTime,
        records: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, RestoreError> {
        let setup = Setup {
            config,
            bind: identity.address(),
            identity,
            seeds: SeedList::default(),
        };
        Self::restore_with(setup, seed, now, wall, records)
    }

    /// As [`restore`](Self::restore), with what only an adapter knows.
    pub(crate) fn restore_with<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        setup: Setup,
        seed: [u8; 32],
        now: Instant,
        wall: UnixTime,
        records: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, RestoreError> {
        let Setup {
            mut config,
            identity,
            bind,
            seeds,
        } = setup;
        let mut records = Records::read(&config, &identity, records)?;
        let own = identity.address();
        let old = records.stored.addresses.get(&identity.id());
        let has_moved = old.is_some_and(|old| has_moved(*old, own, bind));
        let start = Start::new(&config, &seeds, own, has_moved);
        records.check_cluster(start, config.former_key)?;
        let Records {
            mut stored,
            #[cfg(feature = "map")]
            replica,
            ..
        } = records;
        stored.configured = config
            .attributes
            .iter()
            .map(|(key, _)| key.clone())
            .collect();
        let mut attributes = decode_attributes(&stored.attributes)?;
        attributes.retain(|(key, _)| !stored.configured.contains(key));
        let should_contact = |(id, at): &(NodeId, SocketAddr)| {
            let is_own = *id == identity.id() || *at == identity.address();
            !is_own && config.admit.admits(*id, *at)
        };
        let known = stored.addresses.iter().map(|(id, at)| (*id, *at));
        let mut known: Vec<(NodeId, SocketAddr)> = known.filter(should_contact).collect();
        // While stored members may respond, this node must not assume that it is the first.
        let seeds_to_come = config.seeds_to_come;
        config.seeds_to_come |= !known.is_empty();
        // The clock may have gone back since, so start after the stored stamp, unless that came
        // from a skewed clock (rule K3). Stamps are then corrected as if the process had kept
        // running.
        let next = stored.stamp.time().saturating_add(Duration::from_millis(1));
        let is_credible = next <= wall.saturating_add(config.max_clock_skew);
        let begins = if is_credible { wall.max(next) } else { wall };
        let mut node =
            Self::with_stored_attributes(config, identity, seed, now, begins, attributes)?;
        // Stored members delay the join, but they are not seeds: readiness does not wait for them.
        node.env.config.seeds_to_come = seeds_to_come;
        node.env.clock.set(now, wall);
        node.effects.hlc.resume(stored.stamp);
        // The stamp may have the lead of a peer's clock, by which no value must expire.
        #[cfg(feature = "map")]
        if !known.is_empty() {
            node.shared_map.map_mut().tick(wall);
        }
        #[cfg(feature = "map")]
        node.shared_map.restore(
            replica,
            stored.addresses.keys().copied().collect(),
            stored.peak.restore(stored.addresses.len()),
        )?;
        // The list of addresses is bounded, so shuffle to give each node a different sample.
        for at in 0..known.len() {
            let other = below(&mut node.effects.rng, known.len());
            known.swap(at, other);
        }
        node.local.set_stored_members(&node.env, !known.is_empty());
        for (id, address) in &known {
            node.removal.removed_addresses.record(*id, *address);
        }
        stored.search = StoredSearch::new(known);
        node.stored = Some(Box::new(stored));
        node.review_join();
        #[cfg(feature = "map")]
        {
            node.shared_map.on_clock_changed();
            node.hide_expired();
            node.apply_effects();
        }
        Ok(node)
    }

    /// Forgets the stored members if this node was just restored at another address and has no
    /// seeds (rule K5). `bind` is the configured address.
    ///
    /// The store may be a copy, whose writes must not reach the original cluster. A node that has
    /// really moved looks the same, but its members can still call it, and a seed leads it back.
    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn forget_members_if_moved(&mut self, bind: SocketAddr) {
        let (config, new) = (&self.env.config, self.env.address);
        let Some(stored) = &mut self.stored else {
            return;
        };
        let Some(old) = stored.addresses.get(&self.env.own_id).copied() else {
            return;
        };
        let has_seeds = !config.seeds.is_empty() || config.seeds_to_come;
        if has_moved(old, new, bind) && !has_seeds && stored.addresses.len() > 1 {
            for id in stored.addresses.keys() {
                self.removal.removed_addresses.forget(*id);
            }
            stored.moved_from = Some(old);
            stored.search = StoredSearch::default();
            self.local.set_stored_members(&self.env, false);
            log!(warn, self.effects.logger, "store",
                "the store may be a copy, so its members are not contacted; set seeds to rejoin them"
                as reported, stored_address = %old);
        }
    }

    /// The address in this node's store, if an adapter has started it at another one without seeds.
    ///
    /// The store may then be a copy, so the node has forgotten its members. It rejoins their cluster
    /// only if one of them calls it, or if it gets a seed.
    #[must_use]
    pub fn moved_from(&self) -> Option<SocketAddr> {
        self.stored.as_ref()?.moved_from
    }

    /// Whether this node has started as if its store were empty, because that had no data and
    /// belonged to [another cluster](RestoreError::OtherCluster).
    #[must_use]
    pub fn has_reset_store(&self) -> bool {
        self.stored.as_ref().is_some_and(|stored| stored.is_reset)
    }

    /// Returns the changes to store since the last call. `None` if there are none, or if the node
    /// was not [restored](Self::restore).
    ///
    /// Call it after an input, as often or as rarely as you like. Each batch must be stored
    /// atomically and in order. Writes that are overwritten between two calls cost nothing.
    /// O(changes), plus O(members) once per ten intervals and when the member count changes.
    pub fn poll_store(&mut self) -> Option<StoreBatch> {
        let mut stored = self.stored.take()?;
        stored.polled = self.live_members_if_ready();
        let mut batch = StoreBatch::default();
        for key in core::mem::take(&mut stored.obsolete) {
            batch.remove(key);
        }
        #[cfg(feature = "map")]
        self.shared_map.poll_store(&mut batch);
        self.store_attributes(&mut stored, &mut batch);
        if self.is_scan_due(&mut stored) {
            self.store_addresses(&mut stored, &mut batch);
            stored.affiliation.on_member_scan();
        }
        if stored.affiliation.is_changed() {
            self.store_affiliation(&mut stored, &mut batch);
        }
        #[cfg(feature = "map")]
        {
            let hold = self.shared_map.map().longest_ttl();
            let has_new_peak = stored.peak.update(self.env.now, stored.remaining, hold);
            let is_synced = self.is_map_synced() || stored.was_restored_synced;
            if has_new_peak || stored.is_synced != is_synced {
                stored.is_synced = is_synced;
                self.store_owner(&mut stored, &mut batch);
            }
        }
        let mut stamp = self.effects.hlc.next(&self.env.clock, self.env.now);
        if stored.affiliation.recorded.is_some() {
            stamp = affiliation::mark(stamp);
        }
        let is_late = stamp.time() >= stored.stamp.time().saturating_add(STAMP_STORE_PERIOD);
        if !batch.is_empty() || is_late {
            stored.stamp = stamp;
            batch.put(RecordKey::Stamp, &stamp.to_bits().to_be_bytes());
        }
        if stored.format != Some(FORMAT) && (!batch.is_empty() || stored.format.is_some()) {
            self.store_owner(&mut stored, &mut batch);
        }
        self.stored = Some(stored);
        (!batch.is_empty()).then_some(batch)
    }

    /// Whether a caller that delays [`poll_store`](Self::poll_store) should call it now. O(1).
    ///
    /// That is the case:
    ///
    /// - until the first poll after the node has become [ready](Self::readiness), and while it
    ///   leaves;
    /// - when the number of live members has changed, since this node may now hold the only copy;
    /// - for one interval after a peer's hand-over or replication wait has asked for confirmation;
    /// - when several megabytes of changes are waiting.
    #[must_use]
    pub fn is_store_urgent(&self) -> bool {
        let Some(stored) = &self.stored else {
            return false;
        };
        #[cfg(feature = "map")]
        if self.shared_map.is_confirming(&self.env)
            || self.shared_map.map().unstored_bytes() >= URGENT_BATCH_BYTES
        {
            return true;
        }
        stored.polled.is_none() || stored.polled != self.live_members_if_ready()
    }

    fn live_members_if_ready(&self) -> Option<usize> {
        let live = self.members.table.live_len();
        self.readiness().is_ready().then_some(live)
    }

    /// Writes the `Format` record.
    fn store_owner(&self, stored: &mut Stored, batch: &mut StoreBatch) {
        stored.format = Some(FORMAT);
        let mut owner = alloc::vec![FORMAT];
        let name = self.members.name_of(self.env.own_id);
        codec::append(&mut owner, &(name.as_str(), &*self.env.config.cluster));
        // The length of a list that is no longer used.
        owner.push(0);
        #[cfg(feature = "map")]
        {
            stored.peak.encode(&mut owner);
            owner.push(stored.is_synced.into());
        }
        if let Some(affiliation) = &stored.affiliation.recorded {
            // No peak size, and a map that is not synced.
            #[cfg(not(feature = "map"))]
            owner.extend([0; 4]);
            affiliation.encode(&mut owner);
        }
        batch.put(RecordKey::Format, &owner);
    }

    /// Stores the cluster's keys and seeds if they have changed (rule K6a).
    fn store_affiliation(&self, stored: &mut Stored, batch: &mut StoreBatch) {
        #[cfg(feature = "encryption")]
        let keys = self.framing.keyring.fingerprints().collect();
        #[cfg(not(feature = "encryption"))]
        let keys = Vec::new();
        let (seeds, own) = (&self.env.config.seeds, self.env.address);
        let has_changed = stored.affiliation.update(keys, seeds, own, |seed| {
            seed != own && stored.addresses.values().any(|member| *member == seed)
        });
        if has_changed {
            self.store_owner(stored, batch);
        }
    }

    /// Notes a change of the keys or the seeds for the store.
    pub(super) fn review_affiliation(&mut self) {
        if let Some(stored) = &mut self.stored {
            stored.affiliation.on_change();
        }
    }

    fn store_attributes(&self, stored: &mut Stored, batch: &mut StoreBatch) {
        let Some(log) = self.members.own_log(&self.env) else {
            return;
        };
        if stored.known.replace(log.known()) == Some(log.known()) {
            return;
        }
        let mut attributes = Vec::new();
        for entry in log.entries() {
            if let Some(key) = user_key(entry.key)
                && let Some(value) = entry.value
                && !stored.configured.iter().any(|named| named.as_str() == key)
            {
                codec::append(&mut attributes, &(key, value));
            }
        }
        if attributes != stored.attributes {
            batch.put(RecordKey::Attributes, &attributes);
            stored.attributes = attributes;
        }
    }

    /// Whether to compare the members with the stored ones now.
    fn is_scan_due(&self, stored: &mut Stored) -> bool {
        let (now, table) = (self.env.now, &self.members.table);
        if let Some((at, before)) = stored.scanned {
            // Store new members promptly, because all nodes may be killed just after they have met.
            let wait = match table.len() == before {
                true => ADDRESS_SCAN_INTERVALS,
                false => u32::from(table.is_large()),
            };
            if now - at < self.env.intervals(wait) {
                return false;
            }
        }
        stored.scanned = Some((now, table.len()));
        true
    }

    /// Stores the members' addresses (rule K5). Members that left are kept, since the whole cluster
    /// may have shut down gracefully. So is a limited number not seen since the start, since this
    /// node may be the first one back.
    fn store_addresses(&self, stored: &mut Stored, batch: &mut StoreBatch) {
        let table = &self.members.table;
        let mut unknown = 0_usize;
        // The batch that stores the new address drops the members, or the next start would call them.
        let max = match stored.moved_from {
            Some(_) => 0,
            // Any of them may be the one that still runs.
            None if stored.search.is_active() => {
                table.len().saturating_add(MAX_SOUGHT_STORED_MEMBERS)
            }
            None => table.len().saturating_add(MAX_UNSEEN_STORED_MEMBERS),
        };
        stored.addresses.retain(|id, _| {
            let keep = table.get(*id).map_or_else(
                || {
                    unknown = unknown.saturating_add(1);
                    unknown <= max
                },
                |record| record.state() != MemberState::Removed,
            );
            if !keep {
                batch.remove(RecordKey::Member(*id));
            }
            keep
        });
        for record in table.iter() {
            if record.state() != MemberState::Removed
                && let Some(address) = record.address()
                && stored.addresses.insert(record.id(), address) != Some(address)
            {
                batch.put(RecordKey::Member(record.id()), &encode_address(address));
            }
        }
        #[cfg(feature = "map")]
        {
            let states = stored.addresses.keys().map(|id| table.state(*id));
            stored.remaining = states.filter(|it| *it != Some(MemberState::Left)).count();
        }
    }
}

//! What this node has told its caller to store, and how it begins with what was stored. See [`store`](crate::store).

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use super::Node;
use crate::command::{Key, Value};
use crate::config::Config;
use crate::hlc::Stamp;
use crate::identity::{Generation, Identity, NodeId};
use crate::membership::Condition;
use crate::rng::below;
#[cfg(feature = "map")]
use crate::shared_map::replica::StoredReplica;
use crate::state::attribute::{decode_address, encode_address, user_key};
use crate::store::{Damaged, FORMAT, RecordKey, RestoreError, StoreBatch};
use crate::time::{Instant, UnixTime};
use crate::wire::codec;

/// The latest stamp is stored at least so often.
const STAMP: Duration = Duration::from_secs(60);

/// Intervals between two looks at the addresses of all members.
const ADDRESSES: u32 = 10;

/// So many members stay in the store that this node has not heard of since it started, and as many again as it has.
const UNKNOWN: usize = 64;

/// What the store has, as far as this node tells it apart from the map.
#[derive(Debug, Default)]
pub(super) struct Stored {
    /// The attributes that the configuration names. They are not stored, so that it can drop them.
    configured: Vec<Key>,
    /// Whether the store knows whose it is.
    is_marked: bool,
    stamp: Stamp,
    /// How far the own log was known when the attributes were looked at.
    known: Option<(Generation, u64)>,
    attributes: Vec<u8>,
    addresses: BTreeMap<NodeId, SocketAddr>,
    /// When the addresses of all members were looked at, and how many there were.
    looked: Option<(Instant, usize)>,
}

/// All records of a store.
#[derive(Debug, Default)]
struct Records {
    stored: Stored,
    #[cfg(feature = "map")]
    replica: StoredReplica,
}

impl Records {
    fn read<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        config: &Config,
        identity: &Identity,
        records: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, RestoreError> {
        let mut read = Self::default();
        let mut is_empty = true;
        for (key, value) in records {
            is_empty = false;
            let value = value.as_ref();
            let key = RecordKey::decode(key.as_ref()).ok_or(Damaged)?;
            match key {
                RecordKey::Format => {
                    check_owner(config, identity, value)?;
                    read.stored.is_marked = true;
                }
                RecordKey::Stamp => {
                    let bits = value.try_into().map_err(|_| Damaged)?;
                    read.stored.stamp = Stamp::from_bits(u64::from_be_bytes(bits));
                }
                RecordKey::Attributes => read.stored.attributes = value.to_vec(),
                RecordKey::Member(id) => {
                    let address = decode_address(value).ok_or(Damaged)?;
                    read.stored.addresses.insert(id, address);
                }
                #[cfg(feature = "map")]
                _ => read.replica.read(key, value)?,
                #[cfg(not(feature = "map"))]
                _ => {}
            }
        }
        if !is_empty && !read.stored.is_marked {
            return Err(RestoreError::Damaged);
        }
        Ok(read)
    }
}

/// Whether a store is this node's.
fn check_owner(config: &Config, identity: &Identity, value: &[u8]) -> Result<(), RestoreError> {
    let (format, owner) = value.split_first().ok_or(Damaged)?;
    if *format > FORMAT {
        return Err(RestoreError::Later(*format));
    }
    let (name, cluster): (&str, &str) = postcard::from_bytes(owner).map_err(|_| Damaged)?;
    if name != identity.name().as_str() || cluster != config.cluster {
        return Err(RestoreError::Foreign {
            name: name.to_string(),
            cluster: cluster.to_string(),
        });
    }
    Ok(())
}

impl Node {
    /// A node that begins with what an earlier life of it has stored, in whatever order. From now on
    /// [`poll_store`](Self::poll_store) tells what to store. Without any records it begins as [`new`](Self::new) does.
    ///
    /// - It has the map that was stored. No event tells of it.
    /// - It has the attributes that the application had set. Those that the configuration names begin with the values there.
    ///   [`Event::AttributesNotRestored`](crate::Event::AttributesNotRestored) lists those that no
    ///   longer fit.
    /// - It looks for the cluster at the addresses of all members that it knew, too, and not only at the seeds.
    /// - The stored map does not make it [ready](Self::readiness), because the cluster may have
    ///   moved on. It needs another member, unless it may start a cluster.
    ///
    /// O(n log n) in the number of records.
    ///
    /// # Errors
    /// [`RestoreError`] says what is wrong with the configuration or with the store, and what to do.
    pub fn restore<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        mut config: Config,
        identity: Identity,
        seed: [u8; 32],
        now: Instant,
        wall: UnixTime,
        records: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, RestoreError> {
        let Records {
            mut stored,
            #[cfg(feature = "map")]
            replica,
        } = Records::read(&config, &identity, records)?;
        stored.configured = config
            .attributes
            .iter()
            .map(|(key, _)| key.clone())
            .collect();
        let mut attributes = read_attributes(&stored.attributes)?;
        attributes.retain(|(key, _)| !stored.configured.contains(key));
        let is_sought = |(id, at): &(NodeId, SocketAddr)| {
            let is_own = *id == identity.id() || *at == identity.address();
            !is_own && config.admit.admits_id(*id) && config.admit.admits_address(*at)
        };
        let known = stored.addresses.iter().map(|(id, at)| (*id, *at));
        let mut known: Vec<(NodeId, SocketAddr)> = known.filter(is_sought).collect();
        // While others may answer, this node does not take itself for the first.
        let seeds_to_come = config.seeds_to_come;
        config.seeds_to_come |= !known.is_empty();
        // The clock may have gone back since. If it was wrong before, this life does not begin at what it said then. Its stamps
        // are put right as if the process had gone on.
        let next = stored.stamp.time().saturating_add(Duration::from_millis(1));
        let is_credible = next <= wall.saturating_add(config.max_clock_skew);
        let begins = if is_credible { wall.max(next) } else { wall };
        let mut node =
            Self::with_stored_attributes(config, identity, seed, now, begins, attributes)?;
        // Stored members delay the join, but they are not seeds: readiness does not wait for them.
        node.context.config.seeds_to_come = seeds_to_come;
        node.context.clock.set(now, wall);
        node.context.clock.resume(stored.stamp);
        #[cfg(feature = "map")]
        node.shared_map.restore(replica, stored.addresses.len())?;
        // Not all of them are remembered. So each node begins with others.
        for at in 0..known.len() {
            let other = below(&mut node.context.rng, known.len());
            known.swap(at, other);
        }
        for (id, address) in known {
            node.removal.sought.note(id, address);
        }
        node.stored = Some(Box::new(stored));
        Ok(node)
    }

    /// Tells what to store: what has changed since the last call. `None` if nothing has, and always for a node that was not
    /// [restored](Self::restore).
    ///
    /// Call it after an input, as soon or as late as the application likes. What it returns has to be stored as a whole, or
    /// not at all, and in order. Writes that came and went between two calls cost nothing. O(changes), and O(members)
    /// once in ten intervals and where members have come or gone.
    pub fn poll_store(&mut self) -> Option<StoreBatch> {
        let mut stored = self.stored.take()?;
        let mut batch = StoreBatch::default();
        #[cfg(feature = "map")]
        self.shared_map.poll_store(&mut batch);
        self.store_attributes(&mut stored, &mut batch);
        self.store_addresses(&mut stored, &mut batch);
        let stamp = self.context.clock.next(self.context.now);
        let is_late = stamp.time() >= stored.stamp.time().saturating_add(STAMP);
        if !batch.is_empty() || is_late {
            stored.stamp = stamp;
            batch.put(RecordKey::Stamp, &stamp.to_bits().to_be_bytes());
        }
        if !stored.is_marked && !batch.is_empty() {
            stored.is_marked = true;
            let mut owner = alloc::vec![FORMAT];
            let name = self.context.name_of(self.context.own);
            codec::append(&mut owner, &(name.as_str(), &*self.context.config.cluster));
            batch.put(RecordKey::Format, &owner);
        }
        self.stored = Some(stored);
        (!batch.is_empty()).then_some(batch)
    }

    fn store_attributes(&self, stored: &mut Stored, batch: &mut StoreBatch) {
        let Some(log) = self.context.own_log() else {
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

    /// Members that left stay, since all may have been stopped politely. Those that this node has not heard of since it
    /// started stay, too, as long as they are not many: it may be the first that is back.
    fn store_addresses(&self, stored: &mut Stored, batch: &mut StoreBatch) {
        let (now, table) = (self.context.now, &self.context.table);
        if let Some((at, members)) = stored.looked {
            // All may be killed a moment after they have met, and then need one another's addresses.
            let wait = match table.len() == members {
                true => ADDRESSES,
                false => u32::from(table.is_large()),
            };
            if now.saturating_since(at) < self.context.intervals(wait) {
                return;
            }
        }
        stored.looked = Some((now, table.len()));
        let mut unknown = 0_usize;
        let most = table.len().saturating_add(UNKNOWN);
        stored.addresses.retain(|id, _| {
            let stays = table.get(*id).map_or_else(
                || {
                    unknown = unknown.saturating_add(1);
                    unknown <= most
                },
                |record| record.condition != Condition::Removed,
            );
            if !stays {
                batch.remove(RecordKey::Member(*id));
            }
            stays
        });
        for record in table.iter() {
            if record.condition != Condition::Removed
                && let Some(address) = record.address()
                && stored.addresses.insert(record.id, address) != Some(address)
            {
                batch.put(RecordKey::Member(record.id), &encode_address(address));
            }
        }
    }
}

/// The attributes of a record.
fn read_attributes(mut bytes: &[u8]) -> Result<Vec<(Key, Value)>, Damaged> {
    let mut attributes = Vec::new();
    while !bytes.is_empty() {
        let ((key, value), rest): ((&str, &[u8]), _) =
            postcard::take_from_bytes(bytes).map_err(|_| Damaged)?;
        bytes = rest;
        let key = Key::new(key).map_err(|_| Damaged)?;
        let value = Value::new(value).map_err(|_| Damaged)?;
        attributes.push((key, value));
    }
    Ok(attributes)
}

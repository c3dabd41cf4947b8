//! The contents of a node's store, and how they are read.

use alloc::collections::BTreeMap;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::net::SocketAddr;

use super::affiliation::{Affiliation, Start, Tracker};
#[cfg(feature = "map")]
use super::stored_peak::StoredPeak;
use super::stored_search::StoredSearch;
use crate::api::config::Config;
use crate::api::store::{Damaged, FORMAT, RecordKey, RestoreError};
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, Identity, NodeId};
use crate::base::key_value::{Key, OFFER_PREFIX, Value};
use crate::base::time::Instant;
use crate::model::member_log::attribute::decode_address;
#[cfg(feature = "map")]
use crate::model::replica::{StoredReplica, Write};

/// What the store holds apart from the map, for detecting changes.
#[derive(Debug, Default)]
pub(super) struct Stored {
    /// The configured attributes. They are not stored, so that removing them from the configuration
    /// deletes them (rule K4).
    pub(super) configured: Vec<Key>,
    /// The format in the `Format` record, which also names the owner, once that is written.
    pub(super) format: Option<u8>,
    /// The cluster's keys and seeds, which are part of the `Format` record.
    pub(super) affiliation: Tracker,
    /// Whether the store was another cluster's and had no data, so that the node has ignored it.
    pub(super) is_reset: bool,
    /// The records of such a store, until a batch has removed them.
    pub(super) obsolete: Vec<RecordKey>,
    /// The former size of the cluster, which is part of the `Format` record.
    #[cfg(feature = "map")]
    pub(super) peak: StoredPeak,
    /// Whether the stored map has been synced with its cluster's, according to the `Format` record.
    #[cfg(feature = "map")]
    pub(super) is_synced: bool,
    /// Whether that was so when the node started.
    #[cfg(feature = "map")]
    pub(super) was_restored_synced: bool,
    /// The number of stored members that had not left at the last scan.
    #[cfg(feature = "map")]
    pub(super) remaining: usize,
    pub(super) stamp: Stamp,
    /// The generation and latest version of this node's log when its attributes were last compared
    /// with the stored ones.
    pub(super) known: Option<(Generation, u64)>,
    pub(super) attributes: Vec<u8>,
    pub(super) addresses: BTreeMap<NodeId, SocketAddr>,
    pub(super) search: StoredSearch,
    /// This node's stored address, if it has left the stored members behind there (rule K5).
    pub(super) moved_from: Option<SocketAddr>,
    /// When the members' addresses were last compared with the stored ones, and the number of
    /// members then.
    pub(super) scanned: Option<(Instant, usize)>,
    /// The number of live members at the last poll, if the node was ready then.
    pub(super) polled: Option<usize>,
}

/// All records of a store.
#[derive(Debug, Default)]
pub(super) struct Records {
    pub(super) stored: Stored,
    #[cfg(feature = "map")]
    pub(super) replica: StoredReplica,
    affiliation: Option<Affiliation>,
    has_data: bool,
    /// The keys of all records but the stamp, unless the store has data.
    keys: Vec<RecordKey>,
}

impl Records {
    pub(super) fn read<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        config: &Config,
        identity: &Identity,
        records: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, RestoreError> {
        let mut read = Self::default();
        let mut is_empty = true;
        let mut affiliation = Vec::new();
        #[cfg(feature = "map")]
        let (mut synced_flag, mut has_writes) = (None, false);
        for (key, value) in records {
            is_empty = false;
            let value = value.as_ref();
            let key = RecordKey::decode(key.as_ref()).ok_or(Damaged)?;
            read.has_data = read.has_data || is_data(key, value)?;
            if !read.has_data && key != RecordKey::Stamp {
                read.keys.push(key);
            }
            match key {
                RecordKey::Format => {
                    let record = FormatRecord::decode(value)?;
                    record.check_owner(config, identity)?;
                    read.stored.format = Some(record.format);
                    affiliation = record.affiliation()?.to_vec();
                    #[cfg(feature = "map")]
                    {
                        let (peak, rest) = StoredPeak::decode(record.rest)?;
                        read.stored.peak = peak;
                        synced_flag = rest.first().map(|flag| *flag != 0);
                    }
                }
                RecordKey::Stamp => read.stored.stamp = decode_stamp(value)?,
                RecordKey::Attributes => read.stored.attributes = value.to_vec(),
                RecordKey::Member(id) => {
                    let address = decode_address(value).ok_or(Damaged)?;
                    read.stored.addresses.insert(id, address);
                }
                #[cfg(feature = "map")]
                _ => {
                    has_writes |= matches!(key, RecordKey::Write(..));
                    read.replica.read(key, value)?;
                }
                #[cfg(not(feature = "map"))]
                _ => {}
            }
        }
        if !is_empty && read.stored.format.is_none() {
            return Err(RestoreError::Damaged);
        }
        #[cfg(feature = "map")]
        {
            // Releases up to 0.11.0 store no flag.
            read.stored.is_synced = synced_flag.unwrap_or(has_writes);
            read.stored.was_restored_synced = read.stored.is_synced;
        }
        read.affiliation = Affiliation::decode(&affiliation, read.stored.stamp)?;
        Ok(read)
    }

    /// Checks that the store does not enter another cluster (rule K6a). If it has no data to bring
    /// there, forgets its members and logs instead.
    pub(super) fn check_cluster(
        &mut self,
        start: Start,
        former_key: Option<u32>,
    ) -> Result<(), RestoreError> {
        let Some(recorded) = self.affiliation.take() else {
            self.stored.affiliation = Tracker::trusting(start);
            return Ok(());
        };
        if recorded.continues_in(&start) {
            let has_members = self.stored.addresses.len() > 1;
            self.stored.affiliation = Tracker::continuing(recorded, start, has_members);
            return Ok(());
        }
        let is_confirmed = former_key.is_some_and(|key| recorded.keys.contains(&key));
        if !is_confirmed {
            if self.has_data {
                let key = recorded.keys.first().copied().unwrap_or_default();
                return Err(RestoreError::OtherCluster { key });
            }
            let earlier = core::mem::take(self);
            self.stored.stamp = earlier.stored.stamp;
            self.stored.obsolete = earlier.keys;
            self.stored.is_reset = true;
        }
        self.stored.affiliation = Tracker::trusting(start);
        // The next batch must replace the record, even if the node has no keys now.
        self.stored.affiliation.recorded = Some(recorded);
        Ok(())
    }
}

/// Whether a record holds something that the node would bring into its cluster: a write to the
/// shared map, which may be a delete, or an attribute.
pub(super) fn is_data(key: RecordKey, value: &[u8]) -> Result<bool, Damaged> {
    Ok(match key {
        RecordKey::Attributes => {
            let attributes = decode_attributes(value)?;
            let mut keys = attributes.iter().map(|(key, _)| key.as_str());
            keys.any(|key| !key.starts_with(OFFER_PREFIX))
        }
        #[cfg(feature = "map")]
        RecordKey::Write(..) => Write::has_shared_key(value),
        #[cfg(not(feature = "map"))]
        RecordKey::Write(..) => true,
        _ => false,
    })
}

pub(super) fn decode_stamp(value: &[u8]) -> Result<Stamp, Damaged> {
    let bits = value.try_into().map_err(|_| Damaged)?;
    Ok(Stamp::from_bits(u64::from_be_bytes(bits)))
}

/// Decodes the `Attributes` record.
pub(super) fn decode_attributes(mut bytes: &[u8]) -> Result<Vec<(Key, Value)>, Damaged> {
    let mut attributes = Vec::new();
    while !bytes.is_empty() {
        let ((key, value), rest): ((&str, &[u8]), _) =
            postcard::take_from_bytes(bytes).map_err(|_| Damaged)?;
        bytes = rest;
        let key = Key::short(key).ok_or(Damaged)?;
        let value = Value::small(value).ok_or(Damaged)?;
        attributes.push((key, value));
    }
    Ok(attributes)
}

/// Advances `bytes` past the list of members that releases up to 0.11.0 may have stored, if there
/// is one. This release writes an empty list.
fn skip_member_list(bytes: &mut &[u8]) -> Result<(), Damaged> {
    let Some((count, mut rest)) = bytes.split_first() else {
        return Ok(());
    };
    for _ in 0..*count {
        (_, rest) = postcard::take_from_bytes::<(u64, &str)>(rest).map_err(|_| Damaged)?;
    }
    *bytes = rest;
    Ok(())
}

/// The `Format` record.
pub(super) struct FormatRecord<'a> {
    format: u8,
    pub(super) name: &'a str,
    pub(super) cluster: &'a str,
    /// The peak size, the flag of a synced map and the affiliation, as far as they are present.
    rest: &'a [u8],
}

impl<'a> FormatRecord<'a> {
    pub(super) fn decode(value: &'a [u8]) -> Result<Self, RestoreError> {
        let (format, owner) = value.split_first().ok_or(Damaged)?;
        if *format > FORMAT {
            return Err(RestoreError::Later(*format));
        }
        let ((name, cluster), mut rest) = postcard::take_from_bytes(owner).map_err(|_| Damaged)?;
        skip_member_list(&mut rest)?;
        Ok(Self {
            format: *format,
            name,
            cluster,
            rest,
        })
    }

    /// The encoded [`Affiliation`], which is empty if the record has none.
    pub(super) fn affiliation(&self) -> Result<&'a [u8], Damaged> {
        if self.rest.is_empty() {
            return Ok(self.rest);
        }
        let (_peak, rest) =
            postcard::take_from_bytes::<(u64, u64, u64)>(self.rest).map_err(|_| Damaged)?;
        Ok(rest.get(1..).unwrap_or_default())
    }

    fn check_owner(&self, config: &Config, identity: &Identity) -> Result<(), RestoreError> {
        if self.name == identity.name().as_str() && self.cluster == config.cluster {
            return Ok(());
        }
        Err(RestoreError::Foreign {
            name: self.name.to_string(),
            cluster: self.cluster.to_string(),
        })
    }
}

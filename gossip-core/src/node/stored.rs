//! The contents of a node's store, and how they are read.

use alloc::collections::BTreeMap;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::net::SocketAddr;

#[cfg(feature = "map")]
use super::stored_peak::StoredPeak;
use crate::api::config::Config;
use crate::api::store::{Damaged, FORMAT, RecordKey, RestoreError};
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, Identity, NodeId};
use crate::base::key_value::Key;
use crate::base::time::Instant;
use crate::model::member_log::attribute::decode_address;
#[cfg(feature = "map")]
use crate::model::replica::StoredReplica;

/// What the store holds apart from the map, for detecting changes.
#[derive(Debug, Default)]
pub(super) struct Stored {
    /// The configured attributes. They are not stored, so that removing them from the configuration
    /// deletes them (rule K4).
    pub(super) configured: Vec<Key>,
    /// The format in the `Format` record, which also names the owner, once that is written.
    pub(super) format: Option<u8>,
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
}

impl Records {
    pub(super) fn read<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        config: &Config,
        identity: &Identity,
        records: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, RestoreError> {
        let mut read = Self::default();
        let mut is_empty = true;
        #[cfg(feature = "map")]
        let (mut synced_flag, mut has_writes) = (None, false);
        for (key, value) in records {
            is_empty = false;
            let value = value.as_ref();
            let key = RecordKey::decode(key.as_ref()).ok_or(Damaged)?;
            match key {
                RecordKey::Format => {
                    let (format, mut rest) = check_owner(config, identity, value)?;
                    read.stored.format = Some(format);
                    skip_member_list(&mut rest)?;
                    #[cfg(feature = "map")]
                    {
                        (read.stored.peak, rest) = StoredPeak::decode(rest)?;
                        synced_flag = rest.first().map(|flag| *flag != 0);
                    }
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
        Ok(read)
    }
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

/// Checks that a store belongs to this node and has a supported format. Returns that, and the rest
/// of the record.
fn check_owner<'a>(
    config: &Config,
    identity: &Identity,
    value: &'a [u8],
) -> Result<(u8, &'a [u8]), RestoreError> {
    let (format, owner) = value.split_first().ok_or(Damaged)?;
    if *format > FORMAT {
        return Err(RestoreError::Later(*format));
    }
    let ((name, cluster), rest): ((&str, &str), _) =
        postcard::take_from_bytes(owner).map_err(|_| Damaged)?;
    if name != identity.name().as_str() || cluster != config.cluster {
        return Err(RestoreError::Foreign {
            name: name.to_string(),
            cluster: cluster.to_string(),
        });
    }
    Ok((*format, rest))
}

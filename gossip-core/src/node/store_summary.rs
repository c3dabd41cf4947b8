//! Describes a store without restoring its node.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::SocketAddr;

use super::affiliation::Affiliation;
use super::stored::{FormatRecord, decode_stamp, is_data};
use crate::api::store::{Damaged, RecordKey, RestoreError};
use crate::base::hlc::Stamp;
use crate::base::identity::{Name, NodeId};
use crate::base::time::UnixTime;
use crate::model::member_log::attribute::decode_address;

/// The owner of a store, and how it was last used.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreSummary {
    /// The name of its node.
    pub name: String,
    /// The name of that node's cluster.
    pub cluster: String,
    /// The node's last address.
    pub address: Option<SocketAddr>,
    /// The fingerprints of the cluster's keys. Empty if the node last ran without keys, or with a
    /// release before 0.13.0.
    pub key_fingerprints: Vec<u32>,
    /// The time of the last change. A running node renews it once a minute.
    pub written_at: UnixTime,
    /// Whether it holds a key or a delete of the shared map, or an attribute that the application
    /// has set. Member state does not count, because it ends with its process.
    pub has_data: bool,
}

impl StoreSummary {
    /// Summarises the records of a store, given in any order. `None` if there are none. Unlike
    /// [`Node::restore`](crate::Node::restore), it neither verifies nor keeps the map. O(n).
    ///
    /// # Errors
    /// [`RestoreError::Later`] or [`RestoreError::Damaged`].
    pub fn read<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        records: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Option<Self>, RestoreError> {
        let mut records = records.into_iter().peekable();
        if records.peek().is_none() {
            return Ok(None);
        }
        let mut format = Vec::new();
        let mut stamp = Stamp::ZERO;
        let mut members = Vec::new();
        let mut has_data = false;
        for (key, value) in records {
            let value = value.as_ref();
            let key = RecordKey::decode(key.as_ref()).ok_or(Damaged)?;
            match key {
                RecordKey::Format => {
                    // A later format must be reported before its records seem damaged.
                    FormatRecord::decode(value)?;
                    format = value.to_vec();
                }
                RecordKey::Stamp => stamp = decode_stamp(value)?,
                RecordKey::Member(id) => members.push((id, decode_address(value).ok_or(Damaged)?)),
                _ => has_data = has_data || is_data(key, value)?,
            }
        }
        let format = FormatRecord::decode(&format)?;
        let own = NodeId::of(&Name::new(format.name).map_err(|_| Damaged)?);
        let own = members.into_iter().find(|(id, _)| *id == own);
        let affiliation = Affiliation::decode(format.affiliation()?, stamp)?;
        Ok(Some(Self {
            name: format.name.to_string(),
            cluster: format.cluster.to_string(),
            address: own.map(|(_, address)| address),
            key_fingerprints: affiliation.unwrap_or_default().keys,
            written_at: stamp.time(),
            has_data,
        }))
    }
}

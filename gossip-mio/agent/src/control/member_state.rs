//! The routes that read member state.

use gossip_mio::StateOwner;
use gossip_mio::gossip_core::map::Reading;
use gossip_mio::gossip_core::{Key, Node, NodeId, Value};
use serde::ser::{Error, Serialize, SerializeSeq, Serializer};

use super::Control;
use super::map::MAX_PAGE_BYTES;
use super::router::id_of;
use crate::api::Timed;
use crate::api::data::{OwnerState, StateEntry};
use crate::http::message::Request;
use crate::http::refusal::{Refusal, wrong};

impl Control {
    /// A page of the members that have `key`, or else a key with the requested prefix. Each member
    /// is read whole, so that no atomic update is split.
    pub(super) fn member_states(
        &self,
        request: &Request,
        key: Option<&Key>,
    ) -> Result<Vec<Timed<OwnerState<PackedEntries>>>, Refusal> {
        let prefix = request.parameter("prefix").unwrap_or_default();
        let (mut page, mut bytes) = (Vec::new(), 0);
        for id in self.handle.read(|node| owners(node, request))? {
            let copy = self.handle.read(|node| {
                let member = node.member(id)?;
                let mut entries = PackedEntries::default();
                match key.map(Key::as_str) {
                    Some(key) => entries.push(node, key, &member.state(key)?),
                    None => member
                        .state_entries(prefix)
                        .for_each(|(key, it)| entries.push(node, key, &it)),
                }
                (!entries.index.is_empty()).then(|| (StateOwner::from(member), entries))
            });
            let Some((owner, entries)) = copy else {
                continue;
            };
            bytes += entries.bytes();
            page.push(Timed::now(OwnerState { owner, entries }));
            if bytes >= MAX_PAGE_BYTES {
                break;
            }
        }
        Ok(page)
    }
}

/// The members that a request selects, in id order.
fn owners(node: &Node, request: &Request) -> Result<Vec<NodeId>, Refusal> {
    let only = request
        .parameter("member")
        .map(|name| id_of(node, name))
        .transpose()?;
    let after = request.parameter("after").filter(|id| !id.is_empty());
    let after = after.map(str::parse::<NodeId>).transpose();
    let after = after.map_err(|_| wrong("after is not an id: use that of the last owner"))?;
    let ids = node.members().map(|member| member.id());
    Ok(ids
        .filter(|id| Some(*id) > after && only.is_none_or(|only| only == *id))
        .collect())
}

/// A copy of a member's entries in three allocations, which is no larger than its JSON.
#[derive(Default)]
pub(super) struct PackedEntries {
    keys: String,
    values: Vec<u8>,
    /// The lengths of each key and value, and the remaining TTL in seconds.
    index: Vec<(usize, usize, Option<f64>)>,
}

impl PackedEntries {
    fn push(&mut self, node: &Node, key: &str, reading: &Reading<'_>) {
        self.keys.push_str(key);
        self.values.extend_from_slice(reading.value);
        let ttl_s = node.remaining_ttl(reading).map(|ttl| ttl.as_secs_f64());
        self.index.push((key.len(), reading.value.len(), ttl_s));
    }

    fn bytes(&self) -> usize {
        self.keys.len() + self.values.len() + size_of_val(self.index.as_slice())
    }
}

impl Serialize for PackedEntries {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut list = to.serialize_seq(Some(self.index.len()))?;
        let (mut keys, mut values) = (self.keys.as_str(), self.values.as_slice());
        for &(key_length, value_length, ttl_s) in &self.index {
            let (key, value);
            (key, keys) = keys.split_at(key_length);
            (value, values) = values.split_at(value_length);
            let value = Value::new(value).map_err(Error::custom)?;
            list.serialize_element(&StateEntry { key, value, ttl_s })?;
        }
        list.end()
    }
}

//! The routes that read member state.

use gossip_mio::gossip_core::map::Reading;
use gossip_mio::gossip_core::{Key, Node, NodeId};
use gossip_mio::{StateChange, StateOwner, StateUpdate, StateWatch};
use serde_json::{Value, json};

use super::Control;
use super::map::MAX_PAGE_BYTES;
use super::router::id_of;
use crate::http::message::Request;
use crate::http::refusal::{Refusal, wrong};
use crate::output::json::timed;

impl Control {
    /// A page of the members that have `key`, or else a key with the requested prefix. Each member
    /// is read whole, so that no atomic update is split.
    pub(super) fn member_states(
        &self,
        request: &Request,
        key: Option<&Key>,
    ) -> Result<Value, Refusal> {
        let prefix = request.parameter("prefix").unwrap_or_default();
        let (mut page, mut bytes) = (Vec::new(), 0);
        for id in self.handle.read(|node| owners(node, request))? {
            let copy = self.handle.read(|node| {
                let member = node.member(id)?;
                let copy = |(key, it): (&str, Reading<'_>)| {
                    (key.to_owned(), it.to_value(), node.remaining_ttl(&it))
                };
                let entries: Vec<_> = match key.map(Key::as_str) {
                    Some(key) => vec![copy((key, member.state(key)?))],
                    None => member.state_entries(prefix).map(copy).collect(),
                };
                (!entries.is_empty()).then(|| (StateOwner::from(member), entries))
            });
            let Some((owner, entries)) = copy else {
                continue;
            };
            let entries = entries.into_iter().map(|(key, value, ttl)| {
                bytes += key.len() + value.len() + size_of::<Value>();
                let ttl = ttl.map(|ttl| ttl.as_secs_f64());
                json!({ "key": key, "value": value, "ttl_s": ttl })
            });
            page.push(with_entries(json!({ "owner": owner }), entries.collect()));
            if bytes >= MAX_PAGE_BYTES {
                break;
            }
        }
        Ok(page.into())
    }

    pub(super) fn watch_state(&self, request: &Request) -> StateWatch {
        let prefix = request.parameter("prefix").unwrap_or_default();
        self.handle.member_state().watch_prefix(prefix)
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

/// Adds the entries to an object. `json!` would copy them.
fn with_entries(mut object: Value, entries: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.insert("entries".to_owned(), entries);
    }
    timed(object)
}

/// One line of a watch.
pub(crate) fn update_form(update: &StateUpdate) -> Value {
    let entry = |key, value| json!({ "key": key, "value": value });
    let (change, entries) = match &update.change {
        StateChange::Snapshot(all) => (
            "snapshot",
            all.iter().map(|(key, it)| entry(key, Some(it))).collect(),
        ),
        StateChange::Changes(some) => (
            "changes",
            some.iter()
                .map(|(key, it)| entry(key, it.as_ref()))
                .collect(),
        ),
        _ => ("ended", json!([])),
    };
    with_entries(json!({ "owner": update.owner, "change": change }), entries)
}

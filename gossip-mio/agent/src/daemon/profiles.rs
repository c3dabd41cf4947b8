//! The address and the attributes that the agent adds to the events about a member.
//!
//! They are copied, because the node has already forgotten a member when its removal is reported.

use std::collections::HashMap;
use std::net::SocketAddr;

use gossip_mio::Handle;
use gossip_mio::gossip_core::{Event, Key, Member, NodeId, Value};
use serde_json::{Map, json};

use crate::output::report::Line;
use crate::services::handlers::Entry;

#[derive(Default)]
struct Profile {
    /// The address at which the member was reported up, and so the one that a consumer must remove
    /// if it ignores moves.
    address: Option<SocketAddr>,
    current_address: Option<SocketAddr>,
    attributes: Vec<(Key, Value)>,
}

impl Profile {
    fn of(member: Member<'_>) -> Self {
        let copy = |(key, value): (&str, &[u8])| Key::new(key).ok().zip(Value::new(value).ok());
        Self {
            address: Some(member.address()),
            current_address: Some(member.address()),
            attributes: member.attributes().filter_map(copy).collect(),
        }
    }

    fn fields(&self) -> [(&'static str, serde_json::Value); 3] {
        let attributes = self.attributes.iter();
        let attributes: Map<_, _> = attributes
            .map(|(key, value)| (key.to_string(), json!(value)))
            .collect();
        [
            ("address", json!(self.address)),
            ("current_address", json!(self.current_address)),
            ("attributes", attributes.into()),
        ]
    }
}

/// The profiles of the members that have been reported and not yet removed.
#[derive(Default)]
pub(super) struct Profiles(HashMap<NodeId, Profile>);

impl Profiles {
    /// Applies an event, and adds the profile to its line if it reports a member's status.
    pub(super) fn handle_event(&mut self, handle: &Handle, event: &Event, line: Line) -> Line {
        let current = |id| handle.read(|node| node.member(id).map(Profile::of));
        let current_or_empty = |id: &NodeId| current(*id).unwrap_or_default();
        let fields = match event {
            Event::MemberUp { id, address, .. } => {
                // The events for a new member's attributes come only after this one.
                let profile = self.0.entry(*id).or_default();
                if let Some(current) = current(*id) {
                    *profile = current;
                }
                (profile.address, profile.current_address) = (Some(*address), Some(*address));
                profile.fields()
            }
            Event::MemberMoved { id, address, .. } => {
                let profile = self.0.entry(*id).or_insert_with_key(current_or_empty);
                profile.current_address = Some(*address);
                let [_, current, attributes] = profile.fields();
                [("address", json!(address)), current, attributes]
            }
            Event::MemberSuspected { id, .. }
            | Event::SuspicionCleared { id, .. }
            | Event::MemberDown { id, .. }
            | Event::MemberLeft { id, .. } => match self.0.get(id) {
                Some(profile) => profile.fields(),
                None => current_or_empty(id).fields(),
            },
            Event::MemberRemoved { id, .. } => self.0.remove(id).unwrap_or_default().fields(),
            Event::AttributeChanged { id, key, value } => {
                let profile = self.0.entry(*id).or_insert_with_key(current_or_empty);
                profile.attributes.retain(|(other, _)| other != key);
                profile
                    .attributes
                    .extend(value.clone().map(|value| (key.clone(), value)));
                return line;
            }
            Event::Lagged => {
                self.0 = handle.read(|node| {
                    node.members()
                        .map(|it| (it.id(), Profile::of(it)))
                        .collect()
                });
                return line;
            }
            _ => return line,
        };
        fields
            .into_iter()
            .fold(line, |line, (name, value)| line.with(name, value))
    }

    /// A copy of an entry, with the profile of the member that it is about.
    pub(super) fn added_to(&self, entry: &Entry) -> Option<Entry> {
        let id = serde_json::from_value::<NodeId>(entry.object.get("id")?.clone()).ok()?;
        let profile = self.0.get(&id)?;
        let mut object = entry.object.as_object()?.clone();
        object.extend(
            profile
                .fields()
                .map(|(name, value)| (name.to_owned(), value)),
        );
        let sizes = profile
            .attributes
            .iter()
            .map(|(key, value)| key.as_str().len() + value.len());
        Some(Entry {
            object: object.into(),
            bytes: entry.bytes + sizes.sum::<usize>(),
            ..*entry
        })
    }
}

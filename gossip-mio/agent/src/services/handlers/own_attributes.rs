//! Reports the agent's own attributes to rules with several events. The node emits no event for
//! them, but a pool can include this member.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::SystemTime;

use gossip_mio::Handle;
use gossip_mio::gossip_core::{Event, Key, Value};
use serde_json::json;

use super::Handlers;
use super::entry::Entry;
use crate::output::report::{Line, Names};
use crate::settings::rule::Rule;

impl Handlers {
    /// Queues an event for each attribute that has changed since the previous call.
    pub(crate) fn check_own_attributes(self: &Arc<Self>, handle: &Handle) {
        let mut known = (self.own_attributes.lock()).unwrap_or_else(PoisonError::into_inner);
        let copy = |(key, value): (&str, &[u8])| Key::new(key).ok().zip(Value::new(value).ok());
        let own = handle.read(|node| {
            let own = node.member(node.id())?;
            let attributes: BTreeMap<_, _> = own.attributes().filter_map(copy).collect();
            Some((own.id(), own.name(), own.address(), attributes))
        });
        let Some((id, name, address, new)) = own else {
            return;
        };
        let Some(old) = known.replace(new.clone()) else {
            return;
        };
        let mut names = Names::default();
        names.remember(id, name.as_str());
        let set = new.keys().filter(|key| old.get(*key) != new.get(*key));
        for key in set.chain(old.keys().filter(|key| !new.contains_key(*key))) {
            let (key, value) = (key.clone(), new.get(key).cloned());
            let line = Line::of(&Event::AttributeChanged { id, key, value }, &names)
                .with("address", json!(address))
                .with("current_address", json!(address))
                .with("attributes", json!(new));
            let seq = self.latest_seq.load(Ordering::Relaxed);
            let entry = Entry::new(seq, SystemTime::now(), &line);
            self.dispatch(&Arc::new(entry), Rule::has_several_events);
        }
    }
}

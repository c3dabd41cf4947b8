//! Reads `schema.json`, which documents the agent's events for the help and the reference.

use serde_json::Value;

/// One kind of event.
pub(crate) struct EventKind {
    pub(crate) name: String,
    pub(crate) description: String,
    /// The name and the schema of each field.
    pub(crate) fields: Vec<(String, Value)>,
}

/// The schemas of all responses, by name.
pub(crate) fn definitions() -> Value {
    let schema = serde_json::from_str::<Value>(include_str!("../../schema.json"));
    let definitions = schema
        .ok()
        .and_then(|mut all| all.get_mut("$defs").map(Value::take));
    definitions.unwrap_or_default()
}

/// All kinds of events, in the order of the schema.
pub(crate) fn events() -> Vec<EventKind> {
    let kind = |schema: &Value| {
        let properties = schema.get("properties")?.as_object()?;
        let text = |key| Some(properties.get("event")?.get(key)?.as_str()?.to_owned());
        let fields = properties.iter().filter(|(name, _)| *name != "event");
        Some(EventKind {
            name: text("const")?,
            description: text("description").unwrap_or_default(),
            fields: fields
                .map(|(name, field)| (name.clone(), field.clone()))
                .collect(),
        })
    };
    let definitions = definitions();
    let kinds = definitions
        .pointer("/event/oneOf")
        .and_then(Value::as_array);
    kinds.into_iter().flatten().filter_map(kind).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::base::parse;

    #[test]
    fn the_schema_describes_exactly_the_events_that_the_agent_emits() {
        // The error for an unknown event lists the node's events and the agent's own.
        let error = parse::event("?").unwrap_err();
        let (_, emitted) = error.split_once("one of ").unwrap();
        let events = events();
        let described: BTreeSet<_> = events.iter().map(|event| event.name.as_str()).collect();
        assert_eq!(described, emitted.split(", ").collect());
        for event in &events {
            let name = &event.name;
            assert!(
                event.description.ends_with('.'),
                "add a \"description\" next to \"const\": \"{name}\" in schema.json"
            );
        }
    }
}

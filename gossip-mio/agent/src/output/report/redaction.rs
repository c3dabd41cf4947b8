//! Removes application data from log lines and support bundles.
//!
//! Every field stays, so readers of the JSON keep working. Keys and topics stay too, because they
//! identify what changed.

use serde_json::{Map, Value};

use super::Line;

const REDACTED: &str = "[redacted]";

/// The fields that hold a value or a payload, at any depth.
const VALUE_FIELDS: [&str; 4] = ["value", "payload", "old", "new"];

/// The fields that hold a table of values, or of patterns for them.
const VALUE_TABLES: [&str; 2] = ["attributes", "where"];

/// A copy of an event or an API response without application data.
pub(crate) fn redacted(json: &Value) -> Value {
    match json {
        Value::Array(items) => items.iter().map(redacted).collect(),
        Value::Object(fields) => redacted_fields(fields).into(),
        other => other.clone(),
    }
}

fn redacted_fields(fields: &Map<String, Value>) -> Map<String, Value> {
    let redact = |name: &str, value: &Value| match value {
        // Null marks a deletion.
        Value::Null => Value::Null,
        _ if VALUE_FIELDS.contains(&name) => REDACTED.into(),
        // The reason of a failed answer is decoded from its payload.
        _ if name == "reason" && fields.contains_key("payload") => REDACTED.into(),
        _ if name == "text" => description(fields).map_or_else(|| value.clone(), Value::from),
        Value::Object(table) if VALUE_TABLES.contains(&name) => {
            table.keys().map(|key| (key.clone(), REDACTED)).collect()
        }
        _ => redacted(value),
    };
    fields
        .iter()
        .map(|(name, value)| (name.clone(), redact(name, value)))
        .collect()
}

/// A description to replace that of an event, if it may quote a value.
fn description(fields: &Map<String, Value>) -> Option<String> {
    let subject = fields.get("key").or_else(|| fields.get("topic"));
    has_value(fields).then(|| match subject.and_then(Value::as_str) {
        Some(key) if fields.get("new") == Some(&Value::Null) => format!("{key} deleted"),
        Some(subject) => format!("{subject}: {REDACTED}"),
        None => REDACTED.to_owned(),
    })
}

fn has_value(fields: &Map<String, Value>) -> bool {
    fields.iter().any(|(name, value)| match value {
        _ if VALUE_FIELDS.contains(&name.as_str()) => !value.is_null(),
        // No description quotes these.
        _ if VALUE_TABLES.contains(&name.as_str()) => false,
        Value::Array(items) => items.iter().filter_map(Value::as_object).any(has_value),
        _ => value.as_object().is_some_and(has_value),
    })
}

impl Line {
    /// A copy without application data.
    pub(crate) fn redacted(&self) -> Self {
        let fields = self.fields();
        Self {
            subject: self.subject.clone(),
            details: description(&fields).unwrap_or_else(|| self.details.clone()),
            fields: redacted_fields(&fields),
            change: None,
            ..*self
        }
    }
}

#[cfg(test)]
mod tests {
    use gossip_mio::gossip_core::Event;
    use serde_json::json;

    use super::*;
    use crate::output::report::Names;

    #[test]
    fn a_redacted_event_has_no_values_and_is_still_an_event() {
        let id = "0000000000000001";
        for value in [json!("SECRET"), json!({ "hex": "ff534543524554" })] {
            let version = json!({ "writer": id, "stamp": "1.0", "value": value });
            for form in [
                json!({ "event": "map_changed", "key": "k", "old": value, "new": null, "writer": id, "stamp": "1.0" }),
                json!({ "event": "map_conflict", "key": "k", "standing": [version], "lost": [version] }),
                json!({ "event": "map_dropped", "key": "k", "dropped": version }),
                json!({ "event": "agreement_reached", "key": "k", "value": value }),
                json!({ "event": "answer", "query": 1, "from": id, "payload": value }),
                json!({ "event": "message", "from": id, "topic": "t", "payload": value }),
                json!({ "event": "attributes_not_restored", "attributes": { "k": value } }),
            ] {
                let line = Line::of(&serde_json::from_value(form).unwrap(), &Names::default());
                let object = redacted(&json!(line));
                assert_eq!(json!(line.redacted()), object);
                let text = object.to_string();
                assert!(!text.contains("SECRET") && !text.contains("5345"), "{text}");
                serde_json::from_value::<Event>(object).unwrap();
            }
        }
    }
}

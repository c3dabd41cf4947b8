//! The environment variables that describe an event to its handler.

use data_encoding::HEXLOWER;
use serde_json::Value;

use crate::settings::rule::field_text;

/// The longest field that is passed as an environment variable, in bytes. The OS refuses to start a
/// program whose environment is too large.
const MAX_VARIABLE_BYTES: usize = 4096;

/// The event's fields as `GOSSIP_EVENT`, `GOSSIP_NAME` and so on. A field that is too long or
/// contains NUL is left out, and named in `GOSSIP_OMITTED`. One that contains NUL is passed in
/// hexadecimal instead, as in `GOSSIP_NEW_HEX`.
pub(super) fn of_event(event: &Value) -> Vec<(String, String)> {
    let (mut variables, mut omitted) = (Vec::new(), Vec::new());
    for (field, value) in event.as_object().into_iter().flatten() {
        let name = format!("GOSSIP_{}", field.to_uppercase());
        let value = field_text(value);
        if value.len() > MAX_VARIABLE_BYTES {
            omitted.push(field.as_str());
        } else if value.contains('\0') {
            omitted.push(field.as_str());
            variables.push((format!("{name}_HEX"), HEXLOWER.encode(value.as_bytes())));
        } else {
            variables.push((name, value.into_owned()));
        }
    }
    if !omitted.is_empty() {
        variables.push(("GOSSIP_OMITTED".to_owned(), omitted.join(",")));
    }
    variables
}

/// `GOSSIP_MISSED`, if the rule's queue has lost events since the previous run.
pub(super) fn missed(count: u64) -> Option<(String, String)> {
    (count > 0).then(|| ("GOSSIP_MISSED".to_owned(), count.to_string()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_that_a_variable_cannot_hold_are_listed_as_omitted() {
        let long = "x".repeat(MAX_VARIABLE_BYTES + 1);
        let event = json!({ "event": "broadcast", "payload": "a\0b", "topic": long });
        let expected = [
            ("GOSSIP_EVENT", "broadcast"),
            ("GOSSIP_PAYLOAD_HEX", "610062"),
            ("GOSSIP_OMITTED", "payload,topic"),
        ];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(of_event(&event), expected);
    }
}

//! Shortens an answer to another agent that a low `max_datagram` cannot carry.

use serde_json::{Map, Value};

/// The fields that an answer can do without, the least useful first. A list or a table loses one
/// item at a time.
const EXPENDABLE_FIELDS: [&str; 9] = [
    "embedded",
    "settings",
    "coordinates",
    "max_member_state",
    "stores",
    "transfers",
    "conditions",
    "heard",
    "unheard",
];

/// Removes details until the JSON text has at most `limit` bytes, and marks it as `partial`.
pub(super) fn shorten(mut answer: Value, limit: usize) -> Value {
    while answer.to_string().len() > limit
        && let Some(fields) = answer.as_object_mut()
        && EXPENDABLE_FIELDS.iter().any(|name| reduce(fields, name))
    {
        fields.insert("partial".to_owned(), true.into());
    }
    answer
}

/// Returns whether there was anything to remove.
fn reduce(fields: &mut Map<String, Value>, name: &str) -> bool {
    match fields.get_mut(name) {
        Some(Value::Array(items)) => items.pop().is_some(),
        Some(Value::Object(items)) if !items.is_empty() => {
            let last = items.keys().next_back().cloned();
            last.is_some_and(|key| items.remove(&key).is_some())
        }
        _ => fields.remove(name).is_some(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::services::peers::Unreached;

    #[test]
    fn a_shortened_list_of_unreached_members_is_partial() {
        let whole = json!({ "knows": 50, "heard": [], "unheard": vec!["0000000000000001"; 30] });
        assert_eq!(shorten(whole.clone(), 1024), whole);
        let short = shorten(whole, 250);
        assert!(short.to_string().len() <= 250);
        let report = Unreached::of(&short).unwrap();
        assert!(report.is_partial() && report.unheard.len() == 10);
    }
}

//! Aliases and unknown fields in request bodies.
//!
//! Releases accept unknown fields, so they are reported instead of refused.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gossip_mio::gossip_core::MAX_MAP_VALUE;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};

use crate::http::message::Request;
use crate::http::routes::ROUTES;

/// The maximum number of reported fields, and the maximum length of each name.
const MAX_REPORTED_FIELDS: usize = 16;
const MAX_NAME_CHARS: usize = 64;

type Form = Map<String, Value>;

/// Renames `ttl_s` to `lifetime_s` in a put, or in the puts of a batch. An invalid or conflicting
/// `ttl_s` stays, as an unknown field.
pub(super) fn resolve_aliases(command: &str, form: &mut Form) {
    if matches!(command, "batch" | "update_state") {
        let operations = form.get_mut("operations").and_then(Value::as_array_mut);
        let operations = operations.into_iter().flatten();
        (operations.filter_map(Value::as_object_mut))
            .filter(|operation| is_put(operation))
            .for_each(|operation| resolve_aliases("put", operation));
    }
    let is_duration = |seconds| Duration::try_from_secs_f64(seconds).is_ok();
    let is_valid = |ttl: &Value| ttl.is_null() || ttl.as_f64().is_some_and(is_duration);
    if command == "put"
        && form.get("ttl_s").is_some_and(is_valid)
        && form.get("lifetime_s").is_none_or(Value::is_null)
    {
        let ttl = form.remove("ttl_s").unwrap_or_default();
        form.insert("lifetime_s".to_owned(), ttl);
    }
}

fn is_put(operation: &Form) -> bool {
    operation.get("operation").is_some_and(|name| name == "put")
}

fn operations(form: &Form) -> impl Iterator<Item = &Form> {
    let operations = form.get("operations").and_then(Value::as_array);
    operations
        .into_iter()
        .flatten()
        .filter_map(Value::as_object)
}

/// Whether a write, or an operation of a batch, has a value beyond [`MAX_MAP_VALUE`].
pub(super) fn has_oversized_value(form: &Form) -> bool {
    let bytes = |value: &Value| match value.get("hex") {
        Some(digits) => digits.as_str().map(|digits| digits.len() / 2),
        None => value.as_str().map(str::len),
    };
    let mut writes = operations(form).chain([form]);
    writes.any(|write| write.get("value").and_then(bytes) > Some(MAX_MAP_VALUE))
}

/// The fields that a `POST` to `/v1/{command}` reads.
fn known_fields(command: &str) -> Option<Vec<&'static str>> {
    let mut routes = ROUTES.iter().filter(|route| route.method == "POST");
    let route = routes.find(|route| route.path.strip_prefix("/v1/") == Some(command))?;
    let names = route.input.iter().map(|name| name.trim_matches(['[', ']']));
    // The serde form of a query has an id, which the agent replaces.
    Some(names.chain((command == "query").then_some("id")).collect())
}

/// The fields of a request's body that have no effect, if there are any.
pub(super) fn ignored(request: &Request) -> Option<Value> {
    if request.method != "POST" || request.path.get(1)? == "raw" {
        return None;
    }
    let command = request.path.get(1..)?.join("/");
    let known = known_fields(&command)?;
    let mut form: Form = match command.as_str() {
        "put" | "batch" | "update_state" => serde_json::from_slice(&request.body).ok()?,
        // Other values are not copied, because they can be encryption keys.
        _ => {
            let names: BTreeMap<String, IgnoredAny> = serde_json::from_slice(&request.body).ok()?;
            names.into_keys().map(|name| (name, Value::Null)).collect()
        }
    };
    resolve_aliases(&command, &mut form);
    let mut found = BTreeSet::new();
    let mut check = |form: &Form, tag: &str, known: &[&str]| {
        for name in form.keys() {
            if name != tag && !known.contains(&name.as_str()) && found.len() < MAX_REPORTED_FIELDS {
                found.insert(name.chars().take(MAX_NAME_CHARS).collect::<String>());
            }
        }
    };
    check(&form, "command", &known);
    for operation in operations(&form) {
        let kind = if is_put(operation) { "put" } else { "delete" };
        check(operation, "operation", &known_fields(kind)?);
    }
    (!found.is_empty()).then(|| found.into_iter().collect())
}

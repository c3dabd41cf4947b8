//! The `members` key of a rule, and the members that such a rule selects.

use std::collections::BTreeMap;

use gossip_mio::gossip_core::MemberSnapshot;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Pattern, Rule, Trigger};

/// The only value of `members`: those that are up or suspect.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(try_from = "toml::Value", into = "String")]
pub(super) struct Alive;

impl TryFrom<toml::Value> for Alive {
    type Error = &'static str;

    fn try_from(value: toml::Value) -> Result<Self, Self::Error> {
        (value.as_str() == Some("alive")).then_some(Self).ok_or(
            r#"expected members = "alive": select them with where = { "attributes.role" = "web" }"#,
        )
    }
}

impl From<Alive> for String {
    fn from(_: Alive) -> Self {
        "alive".to_owned()
    }
}

/// Checks a field of `where`. A mistake is an error, because it would empty the pool.
pub(super) fn check_field(field: &str) -> Result<(), String> {
    match (field, field.strip_prefix("attributes.")) {
        ("name" | "address" | "datacenter", _) => Ok(()),
        (_, Some(key)) if !key.is_empty() => Ok(()),
        _ => Err(format!(
            "a member has no field {field:?}: use name, address, datacenter, or an attribute like \"attributes.role\""
        )),
    }
}

/// Whether an element of `with_attributes` names the key, with or without the prefix of `where`.
fn lists(pattern: &Pattern, key: &str) -> bool {
    pattern.matches(key)
        || (pattern.0.starts_with("attributes.") && pattern.matches(&format!("attributes.{key}")))
}

impl Rule {
    /// A member as the program reads it, if it matches `where`. Nothing in it changes with time, a
    /// suspicion or a restart, because each difference costs a reload.
    pub(crate) fn select(&self, member: &MemberSnapshot) -> Option<Value> {
        let Trigger::Members(keys) = &self.trigger else {
            return None;
        };
        let attributes: BTreeMap<_, _> = (member.attributes.iter())
            .filter(|(key, _)| keys.iter().any(|pattern| lists(pattern, key.as_str())))
            .collect();
        let object = json!({
            "name": member.name,
            "address": member.address,
            "datacenter": member.datacenter,
            "attributes": attributes,
        });
        let is_selected = self.filter.iter().all(|(field, pattern)| {
            let value = match field.strip_prefix("attributes.") {
                Some(key) => member.attribute(key).map(|value| json!(value)),
                None => object.get(field).cloned(),
            };
            value.is_some_and(|value| pattern.matches_field(field, &value))
        });
        is_selected.then_some(object)
    }
}

//! The `event` key of a rule: one name, or a list of names.

use std::fmt;

use serde::{Deserialize, Serialize, Serializer};

use crate::base::parse;

const EXPECTED: &str =
    r#"expected an event or a list of events, like ["member_up", "member_down"]"#;

/// One or more distinct event names.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "toml::Value")]
pub(crate) struct EventNames(Vec<String>);

impl EventNames {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    pub(crate) fn has(&self, event: &str) -> bool {
        self.iter().any(|name| name == event)
    }

    /// Whether `event` stands for the other listed events that the program may have missed. A
    /// filter that is meant for those must not hide it.
    pub(super) fn recovers_on(&self, event: &str) -> bool {
        self.0.len() > 1 && matches!(event, "ready" | "lagged" | "map_lagged")
    }
}

impl TryFrom<toml::Value> for EventNames {
    type Error = String;

    fn try_from(value: toml::Value) -> Result<Self, String> {
        let values = match value {
            toml::Value::Array(values) if !values.is_empty() => values,
            other => vec![other],
        };
        let mut names = Self(Vec::new());
        for value in values {
            for text in value.as_str().ok_or(EXPECTED)?.split(',').map(str::trim) {
                if text.is_empty() || text.contains('*') {
                    return Err(EXPECTED.to_owned());
                }
                let name = parse::event(text)?;
                if !names.has(&name) {
                    names.0.push(name);
                }
            }
        }
        Ok(names)
    }
}

impl Serialize for EventNames {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Clients of `/v1/config` expect a string.
        serializer.collect_str(self)
    }
}

impl fmt::Display for EventNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::settings::rule::Rule;

    fn rule(text: &str) -> Result<Rule, toml::de::Error> {
        toml::from_str(&format!("run = ['x']\nevent = {text}"))
    }

    #[test]
    fn a_list_selects_by_attribute_and_still_recovers() {
        let text = "['member_up', 'member_down', 'ready', 'lagged']\nwhere.'attributes.a.b' = 'w*'";
        let printed = toml::to_string(&rule(text).unwrap()).unwrap();
        let rule: Rule = toml::from_str(&printed).unwrap();
        for (event, attributes, expected) in [
            ("member_up", json!({ "a.b": "web" }), true),
            ("member_down", json!({ "a.b": "web" }), true),
            ("member_left", json!({ "a.b": "web" }), false),
            ("member_up", json!({ "a.b": "db" }), false),
            ("member_up", json!({}), false),
            ("ready", json!(null), true),
            ("lagged", json!(null), true),
        ] {
            let event = json!({ "event": event, "attributes": attributes });
            assert_eq!(rule.matches(&event), expected, "{event}");
        }
    }

    #[test]
    fn a_malformed_list_gets_a_remedy() {
        for (text, expected) in [
            ("[]", "a list of events"),
            ("['ready', 1]", "a list of events"),
            ("'member_*'", "a list of events"),
            ("['ready', 'member-failed']", "did you mean member_down"),
            ("'member_up'\nwhere.attributes.role = 'x'", "quote a field"),
        ] {
            let error = rule(text).unwrap_err();
            assert!(error.message().contains(expected), "{text}: {error}");
        }
    }
}

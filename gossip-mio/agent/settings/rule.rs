//! The `[[on]]` sections of the config file.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::base::parse;

/// A program, and the events that trigger it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Rule {
    pub(crate) event: EventName,
    /// Patterns that the event's fields must match.
    #[serde(rename = "where", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) filter: BTreeMap<String, Pattern>,
    pub(crate) run: Program,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct EventName(pub(crate) String);

impl TryFrom<String> for EventName {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        parse::event(&text).map(Self)
    }
}

/// A pattern with the wildcards `*` and `?`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "toml::Value")]
pub(crate) struct Pattern(pub(crate) String);

impl TryFrom<toml::Value> for Pattern {
    type Error = String;

    fn try_from(value: toml::Value) -> Result<Self, String> {
        match value {
            toml::Value::String(text) => Ok(Self(text)),
            toml::Value::Integer(_) | toml::Value::Float(_) | toml::Value::Boolean(_) => {
                Ok(Self(value.to_string()))
            }
            _ => Err("expected a pattern, like \"db-*\"".to_owned()),
        }
    }
}

/// A program and its arguments, which are not interpreted by a shell.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub(crate) struct Program(pub(crate) Vec<String>);

impl TryFrom<Vec<String>> for Program {
    type Error = String;

    fn try_from(words: Vec<String>) -> Result<Self, String> {
        match words.first() {
            Some(program) if !program.is_empty() => Ok(Self(words)),
            _ => Err("the handler has no program: use run = [\"/path/to/program\"]".to_owned()),
        }
    }
}

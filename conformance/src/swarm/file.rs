//! The JSON form in which trials and procedures are saved as regression tests.
//!
//! Each field has a line, and so does each episode, step and host. Times are in nanoseconds. Text
//! that ends in filler is abbreviated: `{"text": "a", "fill": ".", "times": 99}`.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// The shortest filler that is abbreviated.
const MIN_FILLER: usize = 40;

/// Writes a [`Trial`](super::Trial), or a procedure of [`Procedure::draw`](super::Procedure::draw).
#[must_use]
pub fn to_json(case: &impl Serialize) -> String {
    let mut tree = serde_json::to_value(case).expect("all keys are strings");
    abbreviate(&mut tree);
    let fields = tree.as_object().expect("a struct is an object");
    let lines: Vec<String> = fields.iter().map(format_field).collect();
    format!("{{\n{}\n}}\n", lines.join(",\n"))
}

/// Reads what [`to_json`] has written.
///
/// # Errors
/// If the text is not JSON, or a field is missing or invalid.
pub fn from_json<T: DeserializeOwned>(text: &str) -> serde_json::Result<T> {
    let mut tree = serde_json::from_str(text)?;
    expand(&mut tree);
    serde_json::from_value(tree)
}

fn format_field((name, value): (&String, &Value)) -> String {
    match value.as_array() {
        Some(items) if items.iter().any(Value::is_object) => {
            let lines: Vec<String> = items.iter().map(|item| format!("    {item}")).collect();
            format!("  \"{name}\": [\n{}\n  ]", lines.join(",\n"))
        }
        _ => format!("  \"{name}\": {value}"),
    }
}

fn abbreviate(tree: &mut Value) {
    match tree {
        Value::Array(items) => items.iter_mut().for_each(abbreviate),
        Value::Object(fields) => fields.values_mut().for_each(abbreviate),
        Value::String(whole) => {
            let Some(fill) = whole.chars().next_back().filter(char::is_ascii) else {
                return;
            };
            let text = whole.trim_end_matches(fill);
            let times = whole.len() - text.len();
            if times >= MIN_FILLER {
                *tree = json!({"text": text, "fill": fill, "times": times});
            }
        }
        _ => {}
    }
}

fn expand(tree: &mut Value) {
    if let Some(whole) = expanded_text(tree) {
        *tree = Value::String(whole);
    }
    match tree {
        Value::Array(items) => items.iter_mut().for_each(expand),
        Value::Object(fields) => fields.values_mut().for_each(expand),
        _ => {}
    }
}

fn expanded_text(tree: &Value) -> Option<String> {
    let text = tree.get("text")?.as_str()?;
    let fill = tree.get("fill")?.as_str()?;
    let times = u16::try_from(tree.get("times")?.as_u64()?).ok()?;
    Some(format!("{text}{}", fill.repeat(times.into())))
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The settings that differ from [`Config::lan`](gossip_core::Config::lan), in the form of a
/// configuration file, for `#[serde(with)]`.
pub(super) mod config {
    use gossip_core::Config;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
    use serde_json::{Map, Value};

    type Table = Map<String, Value>;

    // The settings that a file lacks.
    const DIAGNOSTICS: &str = "answer_diagnostics";
    const FORMER_KEY: &str = "former_key";

    /// A file needs a name, but the hosts of a trial share their settings.
    const ANY_NAME: &str = "any";

    pub(in crate::swarm) fn serialize<S: Serializer>(
        config: &Config,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        let defaults = table(&Config::lan()).map_err(ser::Error::custom)?;
        let mut fields = table(config).map_err(ser::Error::custom)?;
        remove_defaults(&mut fields, &defaults);
        // A file redacts keys. Those of the swarm are 32 times the byte 7, 8, and so on.
        if let Some(Value::Array(keys)) = fields.get_mut("keys") {
            for (key, byte) in keys.iter_mut().zip(7_u8..) {
                *key = format!("{byte:02x}").repeat(32).into();
            }
        }
        fields.serialize(to)
    }

    pub(in crate::swarm) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Config, D::Error> {
        let mut fields = Map::deserialize(from)?;
        let diagnostics = fields.remove(DIAGNOSTICS);
        let former_key = fields.remove(FORMER_KEY).unwrap_or_default();
        fields.insert("name".to_owned(), ANY_NAME.into());
        let file =
            gossip_net::Config::deserialize(Value::Object(fields)).map_err(de::Error::custom)?;
        let seeds = file.seeds().map_err(de::Error::custom)?;
        let mut config = file.node;
        config.seeds = seeds.addresses();
        if let Some(value) = diagnostics {
            config.answer_diagnostics = bool::deserialize(value).map_err(de::Error::custom)?;
        }
        config.former_key = Option::deserialize(former_key).map_err(de::Error::custom)?;
        Ok(config)
    }

    fn table(config: &Config) -> serde_json::Result<Table> {
        let mut file = gossip_net::Config::new(ANY_NAME, ([127, 0, 0, 1], 0).into());
        file.node = config.clone();
        let mut fields = Map::deserialize(serde_json::to_value(file)?)?;
        fields.insert(DIAGNOSTICS.to_owned(), config.answer_diagnostics.into());
        fields.insert(FORMER_KEY.to_owned(), config.former_key.into());
        Ok(fields)
    }

    fn remove_defaults(fields: &mut Table, defaults: &Table) {
        fields.retain(|name, value| match (value, defaults.get(name)) {
            (Value::Object(inner), Some(Value::Object(defaults))) => {
                remove_defaults(inner, defaults);
                !inner.is_empty()
            }
            // If `large_datagrams` is missing, it depends on the other settings.
            (value, default) => name == "large_datagrams" || default != Some(value),
        });
    }
}

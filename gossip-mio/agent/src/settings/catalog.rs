//! The list of config keys, derived from the default settings.

use std::sync::LazyLock;

use serde_json::Value;

use super::Settings;

/// Every key with its default, such as `protocol.fanout`. `attributes` is one key, and handlers are
/// not included.
pub(super) fn all() -> impl Iterator<Item = (&'static str, &'static Value)> {
    static KEYS: LazyLock<Vec<(String, Value)>> = LazyLock::new(|| Settings::default().flattened());
    KEYS.iter().map(|(key, default)| (key.as_str(), default))
}

pub(super) fn default_of(key: &str) -> Option<&'static Value> {
    all().find(|(known, _)| *known == key).map(|found| found.1)
}

/// Whether this key belongs above the first section.
pub(super) fn is_top_level(name: &str) -> bool {
    !name.contains('.') && default_of(name).is_some_and(|default| !default.is_object())
}

pub(super) fn is_section(name: &str) -> bool {
    all().any(|(key, _)| {
        key.split_once('.')
            .is_some_and(|(section, _)| section == name)
    })
}

/// The section that has a key of this name.
pub(super) fn section_of(name: &str) -> Option<&'static str> {
    let mut keys = all().filter_map(|(key, _)| key.split_once('.'));
    keys.find(|(_, known)| *known == name).map(|found| found.0)
}

/// The keys of a section, or without one, the names of the top level.
pub(super) fn names_in(section: Option<&str>) -> Vec<&'static str> {
    let keys = all().map(|(key, _)| key);
    let mut names: Vec<_> = match section {
        Some(section) => keys
            .filter_map(|key| key.strip_prefix(section)?.strip_prefix('.'))
            .collect(),
        None => keys
            .filter_map(|key| key.split('.').next())
            .chain(["on"])
            .collect(),
    };
    names.dedup();
    names
}

/// The key of the preset or protocol setting that an option such as `phi-convict` is named after.
pub(crate) fn tuning_key(option: &str) -> Option<String> {
    let key = match option {
        "preset" => option.to_owned(),
        _ => format!("protocol.{}", option.replace('-', "_")),
    };
    default_of(&key).map(|_| key)
}

impl Settings {
    /// The effective value of every key in the catalog. Keys without a value are null.
    pub(crate) fn flattened(&self) -> Vec<(String, Value)> {
        let Ok(Value::Object(all)) = serde_json::to_value(self.effective()) else {
            return Vec::new();
        };
        let flatten = |(key, value): (String, Value)| match value {
            _ if key == "on" => Vec::new(),
            Value::Object(section) if key != "attributes" => section
                .into_iter()
                .map(|(name, value)| (format!("{key}.{name}"), value))
                .collect(),
            value => vec![(key, value)],
        };
        all.into_iter().flat_map(flatten).collect()
    }
}

//! Reads the settings from a TOML table. An error names its key and a remedy.

use std::sync::LazyLock;

use gossip_net::internal::config_file::{ConfigFile, ProtocolTable};
use serde::de::DeserializeOwned;
use serde_path_to_error::Segment;
use toml::{Table, Value};

use super::{Settings, address, catalog};
use crate::base::parse::{self, nearest};

const TOLERANT_REMEDY: &str = "there is no preset tolerant, because the default tolerates the same \
    pauses: remove it, and set trust_refusals = true under [protocol] to detect a killed agent as quickly";

const KEYS_REMEDY: &str = "the agent reads its keys from a file: move them there, one per line, \
    and set key_file under [encryption]";

/// An unknown key or an invalid value.
pub(super) struct Invalid {
    pub(super) path: Vec<Segment>,
    pub(super) sentence: String,
}

impl Settings {
    pub(super) fn from_table(table: &Table) -> Result<Self, Invalid> {
        let (mut shared, own): (Table, Table) = table
            .clone()
            .into_iter()
            .partition(|(key, _)| describes_node(key));
        address::resolve_zone(&mut shared);
        let node: ConfigFile = read(&shared)?;
        let mut settings: Self = read(&own)?;
        settings.node = node;
        // `config print` and reloads need the value of every key.
        settings.node.protocol = ProtocolTable::of(&settings.tuned_preset());
        Ok(settings)
    }
}

/// Whether the library reads this top-level key for the agent. It does not read `keys`, because
/// the agent prints and serves its settings.
fn describes_node(key: &str) -> bool {
    static DEFAULTS: LazyLock<serde_json::Value> =
        LazyLock::new(|| serde_json::to_value(ConfigFile::default()).unwrap_or_default());
    key == "protocol" || DEFAULTS.get(key).is_some()
}

fn read<T: DeserializeOwned>(table: &Table) -> Result<T, Invalid> {
    serde_path_to_error::deserialize(table.clone()).map_err(|error| {
        let path: Vec<_> = error.path().iter().cloned().collect();
        let sentence = mistake(&path, table).unwrap_or_else(|| {
            let key = error.path().to_string();
            let message = error.inner().message().replace('\n', ", ");
            format!("{}: {message}{}", key.escape_debug(), example(&key))
        });
        Invalid { path, sentence }
    })
}

/// The default of a number, size or duration, as an example of a valid value.
fn example(key: &str) -> String {
    let default = catalog::default_of(key).filter(|default| {
        default.is_number()
            || default
                .as_str()
                .is_some_and(|text| parse::duration(text).is_ok())
    });
    default.map_or_else(String::new, |default| format!(", like {default}"))
}

/// Describes the mistake at `path`, if it is in a key or is a known one.
fn mistake(path: &[Segment], table: &Table) -> Option<String> {
    let keys = path.iter().filter_map(|segment| match segment {
        Segment::Map { key } => Some(key.as_str()),
        _ => None,
    });
    match keys.collect::<Vec<_>>()[..] {
        ["keys"] => Some(KEYS_REMEDY.to_owned()),
        ["preset"] if table.get("preset")?.as_str() == Some("tolerant") => {
            Some(TOLERANT_REMEDY.to_owned())
        }
        ["on"] if path.len() == 1 => {
            Some("on: expected handlers: start each with [[on]], in double brackets".to_owned())
        }
        ["on", name] if catalog::is_top_level(name) => wrong_section(name),
        ["attributes", name, ..] => attribute_mistake(name, table.get("attributes")?.get(name)?),
        [name] => unknown_key(name, &catalog::names_in(None)),
        [section, name] if catalog::is_section(section) => {
            unknown_key(name, &catalog::names_in(Some(section)))
        }
        _ => None,
    }
}

fn unknown_key(name: &str, known: &[&str]) -> Option<String> {
    if known.contains(&name) {
        return None;
    }
    if let Some(sentence) = wrong_section(name) {
        return Some(sentence);
    }
    // A known name with a suffix, such as `interval_ms`, also counts.
    let prefixes = known
        .iter()
        .filter(|known| name.starts_with(&format!("{known}_")));
    let prefix = prefixes.copied().max_by_key(|known| known.len());
    let remedy = match prefix.or(nearest(&name.to_lowercase(), known.iter().copied())) {
        Some(nearest) => format!("did you mean {nearest}?"),
        None => format!("use one of {}", known.join(", ")),
    };
    Some(format!("unknown key {}: {remedy}", name.escape_debug()))
}

fn wrong_section(name: &str) -> Option<String> {
    let remedy = match catalog::is_top_level(name) {
        true => "move it above the first [section]".to_owned(),
        false => format!("put it under [{}]", catalog::section_of(name)?),
    };
    Some(format!("{name} is in the wrong section: {remedy}"))
}

/// Describes an invalid attribute that was meant as a setting, or whose key has a dot.
fn attribute_mistake(name: &str, value: &Value) -> Option<String> {
    if catalog::is_top_level(name) {
        return wrong_section(name);
    }
    if catalog::is_section(name) && !value.is_str() {
        return Some(format!(
            "{name} is under [attributes]: start its own section with [{name}]"
        ));
    }
    let nested = nested_key(value);
    (!nested.is_empty()).then(|| {
        let key = parse::shorten(&format!("{name}{nested}"));
        format!("an attribute key with a dot needs quotes: write {key} under [attributes]")
    })
}

/// The path to the first value within a table, such as `.version` for `app.version`. `hex` is the
/// form of a binary value, and no key.
fn nested_key(value: &Value) -> String {
    match value.as_table().and_then(|table| table.iter().next()) {
        Some((key, value)) if key != "hex" => format!(".{key}{}", nested_key(value)),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_the_key_and_the_remedy() {
        for (text, expected) in [
            ("nmae = 'a'", "unknown key nmae: did you mean name?"),
            (
                "[protocol]\nfan_out = 3",
                "unknown key fan_out: did you mean fanout?",
            ),
            (
                "preset = 'lna'",
                "preset: unknown variant `lna`, expected one of `lan`, `wan`, `local`, `low_traffic`",
            ),
            ("preset = 'tolerant'", TOLERANT_REMEDY),
            (
                "protocol.compression = false",
                "protocol.compression: unknown variant `(not a string)`, expected one of `auto`, `plaintext`, `on`, `off`",
            ),
            ("keys = ['ab']", KEYS_REMEDY),
            (
                "[log]\nx = 1",
                "unknown key x: use one of format, level, redact",
            ),
            (
                "[protocol]\ngc_grace_seconds = 1",
                "unknown key gc_grace_seconds: did you mean gc_grace?",
            ),
            (
                "key_file = '/k'",
                "key_file is in the wrong section: put it under [encryption]",
            ),
            (
                "encryption = 'accept'",
                "encryption: expected a [section], or a table like { level = \"prefer\" }",
            ),
            (
                "seeds = 'a:1'",
                "seeds: expected a list of strings: put it in brackets, like [\"a\", \"b\"]",
            ),
            (
                "bind = '127.0.0'",
                "bind: expected IP:PORT, like \"127.0.0.1:7946\"",
            ),
            (
                "[attributes]\nweight = 5",
                "attributes.weight: expected a string in quotes, or a table with the bytes under `hex`",
            ),
            (
                "[[on]]\nevent = 'member_dwon'\nrun = ['x']",
                "on[0].event: unknown event member_dwon: did you mean member_down?",
            ),
            (
                "[[on]]\nevent = 'member_down'\nrun = []",
                "on[0].run: the handler has no program: use run = [\"/path/to/program\"]",
            ),
            (
                "[protocol]\ninterval = 'soon'",
                "protocol.interval: expected a duration with a unit (ms, s, m, h or d) in quotes, like \"1s\"",
            ),
        ] {
            assert_eq!(Settings::parse(text).unwrap_err(), expected, "{text}");
        }
    }

    #[test]
    fn an_error_does_not_quote_a_misplaced_secret() {
        for text in [
            "keys = 'SECRET'",
            "keys = ['SECRET']",
            "encryption = 'SECRET'",
            "encryption.level = 'SECRET'",
            "encryption.key = 'SECRET'",
            "encryption.key_file = ['SECRET']",
            "tls = 'SECRET'",
            "http = 'SECRET'",
            "http.token = 'SECRET'",
            "attributes = 'token=SECRET'",
            "attributes.token = ['SECRET']",
            "on = 'page SECRET'",
            "on = [{ query = 'q', run = 'page SECRET' }]",
            "on = [{ query = 'q', run = ['page'], where = 'SECRET' }]",
        ] {
            let error = Settings::parse(text).unwrap_err();
            assert!(!error.contains("SECRET"), "{error}");
        }
    }
}

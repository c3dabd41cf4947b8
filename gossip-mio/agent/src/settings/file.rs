//! Reads and writes one config file. Errors give the line number and a remedy.

use std::ops::Range;
use std::path::Path;

use gossip_mio::gossip_core::Encryption;
use gossip_net::internal::config_file::may_group_thousands;
use serde_path_to_error::Segment;
use toml::de::{DeTable, DeValue};
use toml::{Table, Value};

use super::{Settings, catalog};
use crate::base::invisible::is_easily_overlooked;
use crate::base::parse;

/// A config file whose keys and types are valid.
pub(super) struct File {
    pub(super) table: Table,
    /// The place of each key, such as `line 3 of a.toml` for `protocol.fanout`.
    pub(super) origins: Vec<(String, String)>,
    pub(super) warnings: Vec<String>,
}

/// A key at the top level or directly in a section, with its position.
struct Entry {
    key: String,
    key_start: usize,
    text: Option<String>,
}

impl File {
    pub(super) fn parse(text: &str, path: &Path) -> Result<Self, String> {
        let breaks: Vec<_> = text.match_indices('\n').map(|(at, _)| at).collect();
        let place = |offset: usize| {
            let line = breaks.partition_point(|at| *at < offset) + 1;
            format!("line {line} of {}", path.display())
        };
        let locate = |error: &toml::de::Error, sentence: String| match error.span() {
            Some(span) => format!("{}: {sentence}", place(span.start)),
            None => format!("{}: {sentence}", path.display()),
        };
        let syntax = |error| locate(&error, syntax_error(text, &error));
        let spanned = DeTable::parse(text).map_err(syntax)?.into_inner();
        // The syntax is valid, so only a number can fail.
        let table: Table = text.parse().map_err(|error| {
            locate(
                &error,
                "the number is too large: put text in quotes".to_owned(),
            )
        })?;
        let entries = entries(&spanned);
        let top = DeValue::Table(spanned);
        // A `Table` would pass a date on as a string, and may spell it differently.
        if let Some(offset) = first_date(&top) {
            return Err(format!(
                "{}: no setting is a date: put the value in quotes",
                place(offset)
            ));
        }
        if let Err(invalid) = Settings::from_table(&table) {
            let offset = offset_of(&invalid.path, &top);
            return Err(format!("{}: {}", place(offset), invalid.sentence));
        }
        if let Some((key, span)) = first_grouped_number("", &top, text) {
            let place = place(span.start);
            let number = text.get(span).unwrap_or_default();
            let whole = number.split('.').next().unwrap_or_default();
            return Err(format!(
                "{place}: {key}: the point in {number} may be a thousands separator: write {} or {whole}",
                number.replace('.', "")
            ));
        }
        let warning = |entry: &Entry| {
            let warning = match entry.key.split_once('.').unwrap_or(("", &entry.key)) {
                ("attributes", name) => misplaced_attribute(name, entry, text, &table)?,
                ("protocol" | "streams", _) | ("tls", "check_every") | ("", "resolve_every") => {
                    parse::months_warning(entry.text.as_ref()?)?
                }
                _ => return None,
            };
            Some(format!("{}: {warning}", place(entry.key_start)))
        };
        let warnings = entries.iter().filter_map(warning).collect();
        let origins = entries
            .into_iter()
            .map(|one| (one.key, place(one.key_start)));
        Ok(Self {
            table,
            origins: origins.collect(),
            warnings,
        })
    }
}

fn entries(top: &DeTable<'_>) -> Vec<Entry> {
    let entry = |key, key_start, value: &toml::Spanned<DeValue<'_>>| Entry {
        key,
        key_start,
        text: value.get_ref().as_str().map(str::to_owned),
    };
    let mut entries = Vec::new();
    for (key, value) in top {
        match value.get_ref() {
            DeValue::Table(section) => entries.extend(section.iter().map(|(name, value)| {
                let key = format!("{}.{}", key.get_ref(), name.get_ref());
                entry(key, name.span().start, value)
            })),
            _ => entries.push(entry(key.get_ref().to_string(), key.span().start, value)),
        }
    }
    entries
}

/// The position of a date or a time within `value`.
fn first_date(value: &DeValue<'_>) -> Option<usize> {
    let within = |inner: &toml::Spanned<DeValue<'_>>| match inner.get_ref() {
        DeValue::Datetime(_) => Some(inner.span().start),
        other => first_date(other),
    };
    match value {
        DeValue::Table(table) => table.values().find_map(within),
        DeValue::Array(items) => items.iter().find_map(within),
        _ => None,
    }
}

/// The key and position of a whole number that is written like `10.000`. `key` is that of `value`,
/// whose settings must be valid.
fn first_grouped_number(
    key: &str,
    value: &DeValue<'_>,
    text: &str,
) -> Option<(String, Range<usize>)> {
    match value {
        // A filter compares with the application's data.
        DeValue::Table(_) if key == "on.where" => None,
        DeValue::Table(table) => table.iter().find_map(|(name, inner)| {
            let key = format!("{key}.{}", name.get_ref());
            let key = key.trim_start_matches('.');
            if !matches!(inner.get_ref(), DeValue::Float(_)) {
                return first_grouped_number(key, inner.get_ref(), text);
            }
            let takes_fraction = catalog::default_of(key).is_some_and(|default| default.is_f64());
            let is_grouped = !takes_fraction && may_group_thousands(text.get(inner.span())?);
            is_grouped.then(|| (key.to_owned(), inner.span()))
        }),
        DeValue::Array(items) => items
            .iter()
            .find_map(|item| first_grouped_number(key, item.get_ref(), text)),
        _ => None,
    }
}

/// The position of the key or list item that `path` leads to.
fn offset_of(path: &[Segment], top: &DeValue<'_>) -> usize {
    let mut offset = 0;
    let mut value = top;
    for segment in path {
        let next = match (segment, value) {
            (Segment::Map { key }, DeValue::Table(table)) => table
                .get_key_value(key.as_str())
                .map(|(key, value)| (key.span(), value)),
            (Segment::Seq { index }, DeValue::Array(items)) => {
                items.get(*index).map(|item| (item.span(), item))
            }
            _ => None,
        };
        let Some((span, next)) = next else { break };
        offset = span.start;
        value = next.get_ref();
    }
    offset
}

/// Warns about a setting that became an attribute because it follows the `[attributes]` header.
fn misplaced_attribute(name: &str, entry: &Entry, text: &str, table: &Table) -> Option<String> {
    let remedy = match catalog::section_of(name) {
        _ if catalog::is_top_level(name) => "move it above the first [section]".to_owned(),
        // Plain words such as `group` and `mode` are common attribute names.
        Some(section) if name.contains('_') || matches!(name, "interval" | "fanout") => {
            format!("put it under [{section}]")
        }
        _ => return None,
    };
    let (before, key) = text.split_at_checked(entry.key_start)?;
    let before = before.trim_end_matches([' ', '\t']);
    let is_bare = before.ends_with('\n') && !key.starts_with(['"', '\'']);
    let repeats_setting = table
        .get(name)
        .is_some_and(|top| top.as_str() == entry.text.as_deref());
    (is_bare && !repeats_setting).then(|| format!(
        "{name} is under [attributes], so it is an attribute and not the setting: {remedy}, or write \"{name}\" in quotes to keep the attribute"
    ))
}

/// Describes text that is not TOML.
fn syntax_error(text: &str, error: &toml::de::Error) -> String {
    let at = error.span().map_or(0, |span| span.start);
    let (before, after) = text.split_at_checked(at).unwrap_or_default();
    let start = before.rsplit('\n').next().unwrap_or_default();
    let line = format!("{start}{}", after.lines().next().unwrap_or_default());
    let message = error.message().replace('\n', ", ");
    if line.contains(['“', '”', '‘', '’']) {
        return format!("{message}; replace the typographic quotes with \"");
    }
    if let Some(odd) = line
        .chars()
        .find(|c| is_easily_overlooked(*c) && *c != '\t')
    {
        let code = u32::from(odd);
        return format!("{message}; remove the invisible character U+{code:04X}");
    }
    match line.split_once('=').map(|(key, value)| (key.trim(), value)) {
        Some((_, value)) if value.contains('"') && value.contains('\\') => {
            format!("{message}; put a value with backslashes in single quotes")
        }
        Some((key, value)) if start.contains('=') && !value.contains(['"', '\'', '[', '{']) => {
            match value.split('#').next().unwrap_or_default().trim() {
                "" => format!(
                    "{} has no value: add one, or remove the line",
                    key.escape_debug()
                ),
                value if value.chars().all(|c| c.is_ascii_digit() || ",. ".contains(c)) => {
                    "write a number like 1000 or 8.5, without separators or leading zeros, or put text in quotes".to_owned()
                }
                value if parse::truth(value).is_ok() => {
                    "expected true or false in lower case, or text in quotes".to_owned()
                }
                value => {
                    let value = match holds_application_data(before) {
                        true => "\"…\"".to_owned(),
                        false => parse::shorten(value),
                    };
                    let key = key.escape_debug();
                    format!("text and values with a unit need quotes: write {key} = {value}")
                }
            }
        }
        None if line.starts_with("```") => "remove the Markdown code fence".to_owned(),
        None if line.contains(':') || line.trim_start().starts_with('{') => {
            format!("{message}; the file must be TOML, with lines like name = \"node-1\"")
        }
        _ => message,
    }
}

/// Whether the last line of `text` sets an attribute or a pattern for a value. Errors never quote
/// those: they reach the log, and an invalid file cannot say whether that is redacted.
fn holds_application_data(text: &str) -> bool {
    let mut lines = text.rsplit('\n').map(str::trim_start);
    let (last, header) = (lines.next(), lines.find(|line| line.starts_with('[')));
    let mut places = last.into_iter().chain(header);
    places.any(|line| line.contains("attributes") || line.contains("where"))
}

#[cfg(test)]
impl Settings {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        Self::from_table(&text.parse().unwrap()).map_err(|invalid| invalid.sentence)
    }
}

impl std::fmt::Display for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut settings = self.effective();
        let keys = &mut settings.node.encryption;
        // Without a key file, the default level would promise encryption that is not there.
        if keys.key_file.is_none() && keys.level == Some(Encryption::Require) {
            keys.level = None;
        }
        let text = toml::to_string(&settings).map_err(|_| std::fmt::Error)?;
        f.write_str(text.trim_end())
    }
}

/// Turns the lines of some keys into comments. Each of those keys must take one line.
pub(super) fn comment_out(text: &str, is_chosen: impl Fn(&str) -> bool) -> String {
    let Ok(table) = DeTable::parse(text) else {
        return text.to_owned();
    };
    let mut chosen = entries(table.get_ref());
    chosen.retain(|entry| is_chosen(&entry.key));
    chosen.sort_by_key(|entry| entry.key_start);
    let mut commented = text.to_owned();
    for entry in chosen.iter().rev() {
        commented.insert_str(entry.key_start, "# ");
    }
    commented
}

/// Appends the names of the fields in which two tables differ, prefixed with `section`.
pub(super) fn differ(section: &str, one: &Table, other: &Table, names: &mut Vec<String>) {
    let added = other.keys().filter(|key| !one.contains_key(*key));
    for key in one.keys().chain(added) {
        let name = format!("{section}{key}");
        match (one.get(key), other.get(key)) {
            (Some(Value::Table(one)), Some(Value::Table(other))) => {
                differ(&format!("{name}."), one, other, names);
            }
            (one, other) if one != other => names.push(name),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use gossip_mio::gossip_core::Preset;

    use super::*;
    use crate::settings::defaults_of;

    #[test]
    fn file_overrides_its_preset() {
        let settings = Settings::parse("preset = 'wan'\n[protocol]\nfanout = 5").unwrap();
        let wan = defaults_of(Preset::Wan);
        assert_eq!(settings.node.protocol.fanout, Some(5));
        assert_eq!(settings.node.protocol.interval, Some(wan.interval));
        let settings = Settings::parse("preset = 'wan'").unwrap();
        assert_eq!(settings.tuned_preset(), wan);
        let settings = Settings::parse("preset = 'low_traffic'").unwrap();
        assert_eq!(settings.tuned_preset(), defaults_of(Preset::LowTraffic));
    }

    #[test]
    fn every_key_of_the_node_means_the_same_to_the_library() {
        let release = include_str!("../../tests/compat/releases/0.12.0/config.toml");
        let mut all: Table = release.parse().unwrap();
        for own in [
            "state_dir",
            "in_memory",
            "dev",
            "control",
            "http",
            "ready",
            "log",
            "on",
        ] {
            all.remove(own).unwrap();
        }
        // The library has no key file, and refuses to require keys that it lacks.
        all.extend("encryption.level = 'accept'".parse::<Table>().unwrap());
        let implied = "name = 'a'\nbind = '[::1]'\nadvertise = 'eth0'\ncluster = ''
            tls = { ca = 'a', cert = 'b', key = 'c' }\nattributes.raw = { hex = '00ff' }
            protocol = { gc_grace = '60d', trust_refusals = false }";
        for text in [&all.to_string(), implied] {
            let (agent, _) = Settings::parse(text).unwrap().config().ok().unwrap();
            let read = |text: &str| toml::from_str::<gossip_mio::Config>(text).unwrap();
            assert_eq!(read(text), agent);
            assert_eq!(read(&toml::to_string(&agent).unwrap()), agent);
        }
        let config = Settings::parse(&all.to_string()).unwrap().config();
        let (config, _) = config.ok().unwrap();
        assert!(config.node.seeds_to_come);
        assert_eq!(config.resolve_every.as_secs(), 5);
        assert_eq!(config.tls.unwrap().check_every.as_secs(), 3);
    }

    #[test]
    fn the_library_reads_a_section_of_an_applications_file() {
        #[derive(Debug, serde::Deserialize)]
        struct Application {
            gossip: gossip_mio::Config,
        }
        let key = "ab".repeat(32);
        let text = format!(
            "[gossip]\nname = 'web-1'\nbind = '10.0.0.1:7946'\nkeys = ['{key}']
            seeds = ['10.0.0.2:7946', 'seed.example:7946']\nattributes = {{ role = 'web' }}
            [gossip.protocol]\ninterval = '2s'"
        );
        let mut expected = gossip_mio::Config::new("web-1", "10.0.0.1:7946".parse().unwrap());
        expected.seeds = vec!["10.0.0.2:7946".into(), "seed.example:7946".into()];
        expected.node.keys = vec![[0xab; 32].into()];
        expected.node.attributes = vec![parse::attribute("role=web").unwrap()];
        expected.node.interval = std::time::Duration::from_secs(2);
        let read = toml::from_str::<Application>;
        assert_eq!(read(&text).unwrap().gossip, expected);

        // The whole error, because `toml` adds a line of the file to it.
        let error = read(&text.replace(&key, &key[1..]))
            .unwrap_err()
            .to_string();
        assert!(error.contains("keys: expected a list"), "{error}");
        assert!(!error.contains("abab"), "{error}");
    }

    #[test]
    fn an_error_has_the_line_of_its_key_or_item() {
        for (text, line) in [
            ("name = 'a'\n\nnmae = 'b'", 3),
            ("[log]\n[protocol]\nwindow = 4\nfanout = '3'", 4),
            ("[admit]\nranges = [\n'::1',\n'b',\n]", 4),
            ("[[on]]\nquery = 'q'\nrun = ['a']\n[[on]]\nquery = 'q'", 4),
            ("[[on]]\nquery = 'q'\nrun = ['a']\ntimeout = 3", 4),
            ("[attributes]\nbuilt = 2024-01-01 10:00:00", 2),
            ("\nexpect = 99999999999999999999999", 2),
        ] {
            let error = File::parse(text, Path::new("f")).err().unwrap();
            assert!(error.starts_with(&format!("line {line} of f:")), "{error}");
        }
    }

    #[test]
    fn settings_round_trip() {
        let text = "name = 'a'\nseeds = ['b:1']\nadvertise = '10.0.0.1:1'
            [attributes]\nrole = 'db'\nraw = { hex = '00ff' }
            [admit]\nranges = ['10.0.0.0/8']\nnames = ['b']
            [encryption]\nkey_file = '/k'\nlevel = 'prefer'
            [ready]\nmembers = 2
            [[on]]\nevent = 'member_down'\nwhere = { name = 'db-*', votes = 2 }\nrun = ['/page', 'me']
            [protocol]\nphi_convict = 9\nmode = 'pull'\ngc_grace = '5days 3h'";
        let settings = Settings::parse(text).unwrap();
        let written = settings.to_string();
        let again = Settings::parse(&written).unwrap();
        assert_eq!(again.to_string(), written);
        assert_eq!(again.table(), settings.table());
        for line in [
            "role = \"db\"",
            "phi_convict = 9.0",
            "mode = \"pull\"",
            "interval = \"1s\"",
        ] {
            assert!(
                written.lines().any(|one| one == line),
                "{line} in {written}"
            );
        }
    }
}

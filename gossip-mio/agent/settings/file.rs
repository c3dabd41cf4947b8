//! Reads and writes one config file. Errors give the line number and a remedy.

use std::ops::Range;
use std::path::Path;

use gossip_mio::gossip_core::{Encryption, ProtocolTable};
use toml::de::{DeTable, DeValue};
use toml::{Table, Value};

use super::{Settings, catalog};
use crate::base::invisible::is_easily_overlooked;
use crate::base::parse::{self, nearest, quoted};

const TOLERANT_REMEDY: &str = "there is no preset tolerant, because the default tolerates the same \
    pauses: remove it, and set trust_refusals = true under [protocol] to detect a killed agent as quickly";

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
    value: Range<usize>,
    text: Option<String>,
    /// The rest of a dotted key, such as `.version` for `app.version`.
    nested: String,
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
        let entries = entries(DeTable::parse(text).map_err(syntax)?.get_ref());
        Settings::parse(text).map_err(|error| locate(&error, value_error(&entries, &error)))?;
        let table: Table = text.parse().map_err(syntax)?;
        let warning = |entry: &Entry| {
            let warning = match entry.key.split_once('.')? {
                ("attributes", name) => misplaced_attribute(name, entry, text, &table)?,
                ("protocol" | "streams", _) => parse::months_warning(entry.text.as_ref()?)?,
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
        value: value.span(),
        text: value.get_ref().as_str().map(str::to_owned),
        nested: nested_key(value.get_ref()),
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

/// The path to the first value within a table. `hex` is the form of a binary value, and no key.
fn nested_key(value: &DeValue<'_>) -> String {
    match value.as_table().and_then(|table| table.iter().next()) {
        Some((key, value)) if key.get_ref() != "hex" => {
            format!(".{}{}", key.get_ref(), nested_key(value.get_ref()))
        }
        _ => String::new(),
    }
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
        Some(_) if message.contains("escape") => {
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

/// Describes an unknown key or an invalid value.
fn value_error(entries: &[Entry], error: &toml::de::Error) -> String {
    let sentence = sentence(error.message());
    let at = error.span().map_or(0, |span| span.start);
    let Some(entry) = entries.iter().find(|entry| entry.value.contains(&at)) else {
        return sentence;
    };
    match (
        entry.key.strip_prefix("attributes."),
        catalog::default_of(&entry.key),
    ) {
        (Some(name), _) if catalog::is_top_level(name) => wrong_section(name).unwrap_or(sentence),
        (Some(name), _) if catalog::is_section(name) && entry.text.is_none() => {
            format!("{name} is under [attributes]: start its own section with [{name}]")
        }
        (Some(name), _) if !entry.nested.is_empty() => {
            let key = parse::shorten(&format!("{name}{}", entry.nested));
            format!("an attribute key with a dot needs quotes: write {key} under [attributes]")
        }
        (_, Some(default)) if default.is_number() && !sentence.contains("like") => {
            format!("{sentence}, like {default}")
        }
        _ => sentence,
    }
}

fn wrong_section(name: &str) -> Option<String> {
    let remedy = match catalog::is_top_level(name) {
        true => "move it above the first [section]".to_owned(),
        false => format!("put it under [{}]", catalog::section_of(name)?),
    };
    Some(format!("{name} is in the wrong section: {remedy}"))
}

impl Settings {
    pub(crate) fn parse(text: &str) -> Result<Self, toml::de::Error> {
        let mut settings: Self = toml::from_str(text)?;
        settings.fill_protocol();
        Ok(settings)
    }

    /// Spells out the preset, because `config print` and reloads need the value of every key.
    pub(super) fn fill_protocol(&mut self) {
        self.protocol = ProtocolTable::of(&self.tuned_preset());
    }
}

impl std::fmt::Display for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut settings = self.effective();
        let keys = &mut settings.encryption;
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

/// Formats a parser error as one sentence with a remedy.
pub(super) fn sentence(message: &str) -> String {
    // Such as: unknown field `a`, expected one of `b`, `c`
    let mut words = quoted(message);
    if let (true, Some(wrong)) = (message.starts_with("unknown "), words.next()) {
        if message.starts_with("unknown field")
            && let Some(sentence) = wrong_section(wrong)
        {
            return sentence;
        }
        if wrong == "tolerant" && !message.starts_with("unknown field") {
            return TOLERANT_REMEDY.to_owned();
        }
        let known: Vec<_> = words.collect();
        let only = known.first().copied().filter(|_| known.len() == 1);
        let remedy = match nearest(wrong, known.iter().copied()).or(only) {
            Some(nearest) => format!("did you mean {nearest}?"),
            None => format!("use one of {}", known.join(", ")),
        };
        return format!("unknown key or value {wrong}: {remedy}");
    }
    for (part, hint) in [
        (
            "expected a table of settings",
            "expected a section: write [protocol] on its own line, with its settings below",
        ),
        (
            "data did not match",
            "expected a string: put the value in quotes",
        ),
        (
            "expected a string",
            "expected a string: put the value in quotes",
        ),
        (
            "expected a sequence",
            "expected a list: put it in brackets, like [\"a\", \"b\"]",
        ),
        (
            "expected struct",
            "expected a section: write its name in brackets on its own line, with its settings below",
        ),
        (
            "expected a map",
            "expected a table: write it like { role = \"db\" }",
        ),
        (
            "expected any value",
            "the number is too large: put text in quotes",
        ),
        (
            "expected u16",
            "expected a whole number from 0 to 65535 without quotes",
        ),
        (
            "expected a boolean",
            "expected true or false, without quotes",
        ),
        (
            "invalid socket address",
            "expected IP:PORT, like \"127.0.0.1:7946\"",
        ),
    ] {
        if message.contains(part) {
            return hint.to_owned();
        }
    }
    message.replace('\n', ", ")
}

#[cfg(test)]
mod tests {
    use gossip_mio::gossip_core::Preset;

    use super::*;
    use crate::settings::defaults_of;

    fn complaint(text: &str) -> String {
        sentence(Settings::parse(text).unwrap_err().message())
    }

    #[test]
    fn typo_suggests_the_nearest_key() {
        for (text, expected) in [
            (
                "nmae = 'a'",
                "unknown key or value nmae: did you mean name?",
            ),
            (
                "[protocol]\nfan_out = 3",
                "unknown key or value fan_out: did you mean fanout?",
            ),
            (
                "preset = 'lna'",
                "unknown key or value lna: did you mean lan?",
            ),
            ("preset = 'tolerant'", TOLERANT_REMEDY),
            (
                "[log]\nx = 1",
                "unknown key or value x: use one of format, level, redact",
            ),
            (
                "[protocol]\ngc_grace_seconds = 1",
                "unknown key or value gc_grace_seconds: did you mean gc_grace?",
            ),
            (
                "key_file = '/k'",
                "key_file is in the wrong section: put it under [encryption]",
            ),
            (
                "seeds = 'a:1'",
                "expected a list: put it in brackets, like [\"a\", \"b\"]",
            ),
            (
                "bind = '127.0.0'",
                "expected IP:PORT, like \"127.0.0.1:7946\"",
            ),
            (
                "[attributes]\nweight = 5",
                "expected a string: put the value in quotes",
            ),
            (
                "[[on]]\nevent = 'member_dwon'\nrun = ['x']",
                "unknown event member_dwon: did you mean member_down?",
            ),
            (
                "[[on]]\nevent = 'member_down'\nrun = []",
                "the handler has no program: use run = [\"/path/to/program\"]",
            ),
            (
                "[protocol]\ninterval = 'soon'",
                "invalid interval: found \"soon\", expected a duration with a unit (ms, s, m, h or d), like \"1s\"",
            ),
        ] {
            assert_eq!(complaint(text), expected, "{text}");
        }
    }

    #[test]
    fn file_overrides_its_preset() {
        let settings = Settings::parse("preset = 'wan'\n[protocol]\nfanout = 5").unwrap();
        let wan = defaults_of(Preset::Wan);
        assert_eq!(settings.protocol.fanout, Some(5));
        assert_eq!(settings.protocol.interval, Some(wan.interval));
        let settings = Settings::parse("preset = 'wan'").unwrap();
        assert_eq!(settings.tuned_preset(), wan);
        let settings = Settings::parse("preset = 'low_traffic'").unwrap();
        assert_eq!(settings.tuned_preset(), defaults_of(Preset::LowTraffic));
    }

    #[test]
    fn the_library_reads_the_keys_that_it_shares_with_the_agent() {
        let text = "preset = 'wan'\nname = 'a'\nseeds = ['b:1']\ncluster = 'c'\nexpect = 2
            transport = 'auto'\nreceive_buffer = '1MiB'\nudp_offload = false
            [streams]\nmax_outbound = 4\nidle_timeout = '1m'
            [attributes]\nrole = 'db'\nraw = { hex = '00ff' }
            [admit]\nranges = ['10.0.0.0/8']\nnames = ['b']
            [protocol]\nmax_map = '1MiB'\ngc_grace = '60d'\ntrust_refusals = false";
        let (agent, _) = Settings::parse(text).unwrap().config().ok().unwrap();
        let read = |text: &str| toml::from_str::<gossip_mio::Config>(text).unwrap();
        assert_eq!(read(text), agent);
        assert_eq!(read(&toml::to_string(&agent).unwrap()), agent);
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

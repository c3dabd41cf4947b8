//! Variables that are named after config keys, such as `GOSSIP_PROTOCOL_MAX_MAP`, and warnings
//! about variables that have no effect.
//!
//! Another program may use the same name, so an unusable variable is skipped with a warning, unless
//! it is a security setting or the state directory.

use std::collections::BTreeSet;
use std::env;
use std::ffi::OsStr;
use std::sync::LazyLock;

use clap::Command;
use gossip_net::internal::config_file::parse_whole;
use serde_json::Value as Json;
use toml::{Table, Value};

use super::protection::{self, Protection};
use super::sources::Sources;
use super::{Settings, catalog};
use crate::base::failure::Failure;
use crate::base::parse::{self, nearest};
use crate::base::variables::{self, VARIABLE_PREFIX};
use crate::output::schema;

/// The variables that handlers receive besides the fields of their event.
const HANDLER_FIELDS: [&str; 9] = [
    "prefix", "missed", "event", "t", "text", "time", "seq", "omitted", "socket",
];

/// A variable that sets a config key.
struct Assignment {
    variable: String,
    key: &'static str,
    value: Value,
}

impl Assignment {
    /// Sets the key. A list replaces the files' list, and attributes are merged by key.
    fn apply(&self, sources: &mut Sources) {
        let (table, name) = match self.key.split_once('.') {
            Some((section, name)) => {
                let section = sources.table.entry(section).or_insert(Table::new().into());
                (section.as_table_mut(), name)
            }
            None => (Some(&mut sources.table), self.key),
        };
        let Some(table) = table else { return };
        match (table.get_mut(name), self.value.clone()) {
            (Some(Value::Table(all)), Value::Table(given)) => all.extend(given),
            (_, value) => drop(table.insert(name.to_owned(), value)),
        }
    }
}

/// The `GOSSIP_*` variables that no flag reads.
#[derive(Default)]
pub(super) struct Environment {
    assignments: Vec<Assignment>,
    warnings: Vec<String>,
    /// The protections that a variable asks for but does not provide, each with the reason.
    requests: Vec<(Protection, String)>,
}

impl Environment {
    /// Reads the process's environment. `flags` holds the flags, which have their own variables.
    pub(super) fn read(flags: &Command) -> Result<Self, Failure> {
        let of_flags = flags.get_arguments().filter_map(|flag| flag.get_env());
        let of_flags: Vec<_> = of_flags.filter_map(|name| name.to_str()).collect();
        let mut environment = Self::default();
        let ignored = flags.get_arguments().filter_map(variables::ignored);
        environment.warnings.extend(ignored);
        let mut all = Vec::from_iter(env::vars_os().filter(|(_, value)| !value.is_empty()));
        all.sort();
        for (name, value) in all {
            let (name, text) = (name.to_string_lossy(), value.to_string_lossy());
            if !name.starts_with(VARIABLE_PREFIX) {
                continue;
            }
            let is_of_flag = of_flags.contains(&&*name);
            let key = catalog::all().find(|(key, _)| variables::of_key(key) == name);
            match key {
                _ if (is_of_flag || key.is_some()) && clean(&text).is_empty() => {
                    environment.request(
                        &name,
                        format!("{name} is blank: give it a value, or unset it"),
                    );
                }
                _ if is_of_flag => {}
                Some((key, default)) => environment.assign(key, default, &value)?,
                None if is_foreign(&name, &text) => {}
                None => {
                    let warning = unknown(&name, &of_flags);
                    environment.request(&name, warning.clone());
                    environment.warnings.push(warning);
                }
            }
        }
        Ok(environment)
    }

    /// Notes the protection, if any, that a variable without effect asks for.
    fn request(&mut self, name: &str, reason: String) {
        let protection = Protection::requested_by(name);
        self.requests.extend(protection.map(|one| (one, reason)));
    }

    fn assign(&mut self, key: &'static str, default: &Json, value: &OsStr) -> Result<(), Failure> {
        let name = variables::of_key(key);
        let text = value.to_str().ok_or("it is not valid UTF-8".to_owned());
        match text.and_then(|text| assignment(key, default, text)) {
            Ok(assignment) => self.assignments.push(assignment),
            Err(reason) if protection::is_mandatory(key) => {
                return Err(Failure::Usage(format!("{name} is invalid: {reason}")));
            }
            Err(reason) => self.warnings.push(format!("{name} is ignored: {reason}")),
        }
        if key == "encryption.level" {
            let reason = format!("{name} needs a key: set GOSSIP_KEY_FILE");
            self.requests.push((Protection::Encryption, reason));
        }
        Ok(())
    }

    /// Applies the variables over the files, and then `flags`. Variables that would keep an
    /// otherwise valid configuration from starting are left out, except for security settings.
    pub(super) fn layer(
        self,
        sources: &Sources,
        flags: impl Fn(Settings) -> Result<Settings, Failure>,
    ) -> Result<Settings, Failure> {
        let with = |assignments: &[&Assignment]| {
            let mut sources = sources.clone();
            assignments.iter().for_each(|one| one.apply(&mut sources));
            flags(sources.settings().map_err(Failure::Usage)?)
        };
        let rehearse = |assignments: &[&Assignment]| with(assignments)?.rehearse();
        let mut used: Vec<_> = self.assignments.iter().collect();
        let mut rejected = Vec::new();
        let (mandatory, mut left): (Vec<&Assignment>, Vec<_>) =
            (self.assignments.iter()).partition(|one| protection::is_mandatory(one.key));
        if !left.is_empty() && rehearse(&used).is_err() && rehearse(&mandatory).is_ok() {
            used = mandatory;
            // One variable may be valid only together with another.
            loop {
                let before = used.len();
                rejected.clear();
                left.retain(|one| match rehearse(&[&used[..], &[*one]].concat()) {
                    Ok(()) => {
                        used.push(*one);
                        false
                    }
                    Err(reason) => {
                        rejected.push(format!("{} is ignored: {reason}", one.variable));
                        true
                    }
                });
                if used.len() == before {
                    break;
                }
            }
        }
        let mut settings = with(&used)?;
        for (protection, reason) in &self.requests {
            if let Some(risk) = protection.risk(&settings) {
                return Err(Failure::Usage(format!("{risk} because {reason}")));
            }
        }
        settings.notes.extend(self.warnings);
        settings.notes.extend(rejected);
        let months = used.iter().filter_map(|one| {
            let warning = parse::months_warning(one.value.as_str()?)?;
            Some(format!("{}: {warning}", one.variable))
        });
        settings.notes.extend(months);
        Ok(settings)
    }
}

/// Removes what environment files tend to leave around a value: spaces, a CR and quotes.
fn clean(text: &str) -> &str {
    let text = text.trim();
    let unquoted = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    unquoted('"').or(unquoted('\'')).unwrap_or(text)
}

/// Converts a variable's text to the type of its key.
fn assignment(key: &'static str, default: &Json, text: &str) -> Result<Assignment, String> {
    // The quotes of `"a", "b"` belong to the items.
    let whole = clean(text);
    let list = if whole.contains(['"', '\'']) {
        text
    } else {
        whole
    };
    let items = list.split(',').map(clean).filter(|item| !item.is_empty());
    let value = match default {
        // An empty list would replace that of the files, and admit everyone.
        Json::Array(_) if protection::is_mandatory(key) && items.clone().next().is_none() => {
            return Err("the list is empty: add an item, or unset the variable".to_owned());
        }
        Json::Bool(_) => parse::truth(whole)?.into(),
        Json::Number(number) if number.is_f64() => {
            whole.parse().map_or_else(|_| whole.into(), Value::Float)
        }
        // Text may be a size with a unit.
        Json::Number(_) => parse_whole(whole).map_or_else(|| whole.into(), Value::Integer),
        Json::Array(_) => items.collect::<Vec<_>>().into(),
        Json::Object(_) => {
            let pairs = items.map(|item| {
                let (key, value) = item.split_once('=')?;
                Some((key.trim().to_owned(), clean(value).into()))
            });
            let pairs: Option<Table> = pairs.collect();
            Value::Table(pairs.ok_or("missing '=': use key=value, like role=db,zone=a")?)
        }
        Json::String(_) | Json::Null => whole.into(),
    };
    let assignment = Assignment {
        variable: variables::of_key(key),
        key,
        value,
    };
    let mut alone = Sources::default();
    assignment.apply(&mut alone);
    alone.settings()?;
    Ok(assignment)
}

/// Whether a variable is one that handlers receive, one that Kubernetes sets for a Service whose
/// name starts with `gossip`, or the simulator's seed offset.
fn is_foreign(name: &str, value: &str) -> bool {
    // A test suite that runs simulations may also start agents, which inherit this.
    if name == "GOSSIP_SEED_OFFSET" {
        return true;
    }
    let words: Vec<_> = name.split('_').collect();
    let is_service = words.windows(2).any(|pair| match pair {
        ["SERVICE", "HOST" | "PORT"] => true,
        ["PORT", number] => number.parse::<u16>().is_ok(),
        _ => false,
    });
    // An operator's `GOSSIP_PORT=7946` is a mistake, unlike `GOSSIP_PORT=udp://10.0.0.1:7946`.
    let is_link = name.ends_with("_PORT") && value.contains("://");
    is_service || is_link || handler_variables().contains(name.trim_suffix("_HEX"))
}

fn handler_variables() -> &'static BTreeSet<String> {
    static ALL: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
        let fields = schema::events().into_iter().flat_map(|event| event.fields);
        let fields = fields.map(|(field, _)| variables::of_key(&field));
        fields
            .chain(HANDLER_FIELDS.map(variables::of_key))
            .collect()
    });
    &ALL
}

/// The warning for an unknown variable. It omits the value, which may be a secret.
fn unknown(name: &str, of_flags: &[&str]) -> String {
    let of_keys: Vec<_> = catalog::all()
        .map(|(key, _)| variables::of_key(key))
        .collect();
    let known = of_keys
        .iter()
        .map(String::as_str)
        .chain(of_flags.iter().copied());
    // The common prefix would make all names look alike.
    let known = known.filter_map(|known| known.strip_prefix(VARIABLE_PREFIX));
    let wrong = name
        .strip_prefix(VARIABLE_PREFIX)
        .unwrap_or(name)
        .to_uppercase();
    let in_section = format!("_{wrong}");
    let similar = match wrong.as_str() {
        "PORT" | "HOST" => Some("BIND"),
        "JOIN" | "PEERS" => Some("SEEDS"),
        _ => known.clone().find(|known| *known == wrong),
    };
    let similar = similar
        .or_else(|| known.clone().find(|known| known.ends_with(&in_section)))
        .or_else(|| nearest(&wrong, known));
    let remedy = match similar {
        Some(similar) => format!("did you mean {VARIABLE_PREFIX}{similar}?"),
        None => "remove it, or see gossip agent --help".to_owned(),
    };
    format!(
        "unknown variable {} is ignored: {remedy}",
        name.escape_debug()
    )
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;
    use crate::settings::Flags;

    #[test]
    fn every_key_accepts_its_default_as_a_variable() {
        let mut count = 0;
        for (key, default) in catalog::all() {
            let text = match default {
                Json::String(text) if !text.is_empty() => text.clone(),
                Json::Bool(_) | Json::Number(_) => default.to_string(),
                _ => continue,
            };
            let mut sources = Sources::default();
            let one = assignment(key, default, &text).unwrap();
            one.apply(&mut sources);
            let read = sources.settings().unwrap().flattened();
            let mut expected = Settings::default();
            if key.ends_with("_datagram") {
                // A configured size is a limit even if it is the default.
                expected.node.protocol.large_datagrams = Some(false);
            }
            assert_eq!(read, expected.flattened(), "{key}");
            count += 1;
        }
        assert!(count > 40, "{count}");
    }

    #[test]
    fn the_variables_of_client_commands_are_known() {
        fn variables(command: &Command) -> Vec<String> {
            let own = command.get_arguments().filter_map(|flag| flag.get_env());
            let own = own.map(|name| name.to_str().unwrap().to_owned());
            own.chain(command.get_subcommands().flat_map(variables))
                .collect()
        }
        let known = variables(&Flags::command());
        for name in variables(&Cli::command()) {
            assert!(known.contains(&name) || is_foreign(&name, ""), "{name}");
        }
    }
}

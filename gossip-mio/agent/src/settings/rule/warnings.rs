//! Finds rules that are valid but can never run.

use std::env;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use serde_json::{Value, json};

use super::{Pattern, Rule, Trigger, address, field_text};
use crate::base::parse::nearest;
use crate::output::printable::plain;
use crate::output::schema;
use crate::platform::children;
use crate::platform::files::is_executable;

/// The prefix of the queries between agents.
const RESERVED_TOPICS: &str = "gossip/";

/// The number of bytes of a script in which its interpreter is looked for.
const MAX_SHEBANG_BYTES: u64 = 256;

/// One warning for each reason why a rule can never run.
pub(crate) fn warnings(rules: &[Rule]) -> Vec<String> {
    let mut warnings = Vec::new();
    for (index, rule) in rules.iter().enumerate() {
        let (number, trigger) = (index + 1, rule.trigger.to_string());
        let events: Vec<_> = match &rule.trigger {
            Trigger::Event(names) => names.iter().map(|name| (name, name)).collect(),
            Trigger::Query(_) => vec![("query", trigger.as_str())],
            Trigger::Watch(_) | Trigger::Members(_) => Vec::new(),
        };
        let filtered = events
            .into_iter()
            .filter(|(event, _)| !rule.skips_filter(event));
        let of_filters = filtered.flat_map(|(event, label)| {
            let filters = rule.filter.iter();
            filters.filter_map(move |(field, pattern)| {
                Some((label, filter_problem(event, field, pattern)?))
            })
        });
        let others = topic_problem(rule, rules.iter().take(index))
            .into_iter()
            .chain(program_problem(rule));
        let problems = of_filters.chain(others.map(|problem| (trigger.as_str(), problem)));
        warnings.extend(problems.map(|(trigger, problem)| {
            plain(&format!(
                "[[on]] rule {number} ({trigger}) can never run: {problem}"
            ))
        }));
        if let (Trigger::Members(_), Some(pattern)) = (&rule.trigger, rule.filter.get("address"))
            && let Some(problem) = address::problem("address", pattern)
        {
            let sentence = format!("[[on]] rule {number} ({trigger}) selects no member: {problem}");
            warnings.push(plain(&sentence));
        }
    }
    warnings
}

fn filter_problem(event: &str, field: &str, pattern: &Pattern) -> Option<String> {
    let mut kinds = schema::events().into_iter();
    let mut fields = kinds.find(|kind| kind.name == event)?.fields;
    // Only event streams add a count to `lagged`.
    fields.retain(|(name, _)| (event, name.as_str()) != ("lagged", "lost"));
    let common = [
        ("event", json!({ "enum": [event] })),
        ("seq", json!({ "type": "integer" })),
        ("time", json!({ "type": "string" })),
        ("text", json!({ "type": "string" })),
    ];
    fields.extend(common.map(|(name, schema)| (name.to_owned(), schema)));
    if let Some((object, _)) = field.split_once('.')
        && fields
            .iter()
            .any(|(name, schema)| name == object && schema["type"] == "object")
    {
        return None;
    }
    let Some((_, schema)) = fields.iter().find(|(name, _)| name == field) else {
        let names: Vec<_> = fields.iter().map(|(name, _)| name.as_str()).collect();
        let remedy = match nearest(field, names.iter().copied()) {
            Some(nearest) => format!("did you mean {nearest}?"),
            None => format!("use one of {}", names.join(", ")),
        };
        return Some(format!("the event has no field {field}; {remedy}"));
    };
    if address::is_field(field) {
        return address::problem(field, pattern);
    }
    let expected = mismatch(schema, pattern)?;
    Some(format!(
        "{field} cannot match `{}`, because it is {expected}",
        pattern.0
    ))
}

/// Describes the values of a schema if the pattern matches none of them.
fn mismatch(schema: &Value, pattern: &Pattern) -> Option<String> {
    let consists_of = |allowed: &str| {
        let is_allowed = |c: char| allowed.contains(c) || "*?".contains(c);
        !pattern.0.is_empty() && pattern.0.chars().all(is_allowed)
    };
    if let Some(reference) = schema.get("$ref").and_then(Value::as_str) {
        return match reference.rsplit('/').next()? {
            "id" if consists_of("0123456789abcdef") => None,
            "id" => Some("a hexadecimal member id; use the field name instead".to_owned()),
            name => mismatch(schema::definitions().get(name)?, pattern),
        };
    }
    if let Some(choices) = schema.get("enum").and_then(Value::as_array) {
        let choices: Vec<_> = choices.iter().map(field_text).collect();
        let can_match = choices.iter().any(|choice| pattern.matches(choice));
        return (!can_match).then(|| format!("one of {}", choices.join(", ")));
    }
    let of_type = |name: &Value| {
        let (can_match, description) = match name.as_str()? {
            "null" => (pattern.matches(""), "empty"),
            "boolean" => (
                pattern.matches("true") || pattern.matches("false"),
                "true or false",
            ),
            "integer" => (consists_of("0123456789-"), "a whole number"),
            "number" => (consists_of("0123456789-+.e"), "a number"),
            "array" => (
                pattern.0.starts_with(['[', '*', '?']),
                "a JSON list; put * around the pattern",
            ),
            "object" => (
                pattern.0.starts_with(['{', '*', '?']),
                "a JSON object; put * around the pattern",
            ),
            _ => return None,
        };
        (!can_match).then_some(description)
    };
    match schema.get("type")? {
        Value::Array(names) => {
            let descriptions: Option<Vec<_>> = names.iter().map(of_type).collect();
            Some(descriptions?.join(" or "))
        }
        name => of_type(name).map(str::to_owned),
    }
}

fn topic_problem<'a>(rule: &Rule, mut earlier: impl Iterator<Item = &'a Rule>) -> Option<String> {
    let topic = match &rule.trigger {
        Trigger::Query(topic) => topic,
        Trigger::Event(names) if names.iter().eq(["query"]) => rule.filter.get("topic")?,
        Trigger::Event(_) | Trigger::Watch(_) | Trigger::Members(_) => return None,
    };
    if topic.0.starts_with(RESERVED_TOPICS) {
        return Some(format!(
            "topics that start with {RESERVED_TOPICS} are reserved; choose another name"
        ));
    }
    let hides = |other: &Rule| match &other.trigger {
        // A `?` would match the wildcard `*` here, but not every text that `*` stands for.
        Trigger::Query(wider) if other.filter.is_empty() || other.filter == rule.filter => {
            wider == topic || (!wider.0.contains('?') && wider.matches(&topic.0))
        }
        _ => false,
    };
    let number = earlier.position(hides).filter(|_| rule.answers_queries())? + 1;
    Some(format!(
        "rule {number} answers its queries first; reorder the rules"
    ))
}

fn program_problem(rule: &Rule) -> Option<String> {
    if let Err(error) = children::check_support() {
        return Some(error.to_string());
    }
    if rule.run.0.iter().any(|word| word.contains('\0')) {
        return Some("run contains a NUL character; remove it".to_owned());
    }
    let program = rule.run.program();
    let candidates: Vec<_> = match program.contains('/') {
        true => vec![program.into()],
        false => {
            let path = env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
            let directories = env::split_paths(&path);
            directories.map(|path| path.join(program)).collect()
        }
    };
    if let Some(found) = candidates.iter().find(|path| is_executable(path)) {
        return interpreter_problem(found).map(|problem| format!("{program} {problem}"));
    }
    let problem = match candidates.iter().find(|path| path.exists()) {
        Some(path) if path.is_file() => "is not executable; use chmod +x",
        Some(_) => "is not a file; give the path of an executable",
        None if program.contains(char::is_whitespace) => {
            "was not found; no shell splits run, so make each argument an element of the list"
        }
        None if program.starts_with(['~', '$']) => {
            "was not found; no shell expands ~ or $, so give the full path"
        }
        None if program.starts_with('/') => "was not found; correct the path in run",
        None if program.contains('/') => {
            "was not found relative to the working directory; give the full path"
        }
        None => "was not found in PATH; install it, or give the full path",
    };
    Some(format!("{program} {problem}"))
}

/// Checks a script's `#!` line, because the OS reports a bad one as if the script were missing.
fn interpreter_problem(path: &Path) -> Option<&'static str> {
    let mut start = Vec::new();
    let mut file = File::open(path).ok()?.take(MAX_SHEBANG_BYTES);
    file.read_to_end(&mut start).ok()?;
    let start = String::from_utf8_lossy(&start);
    if start.starts_with("\u{feff}#!") {
        return Some("starts with a byte order mark; save it without one");
    }
    let (line, _) = start.strip_prefix("#!")?.split_once('\n')?;
    if line.ends_with('\r') {
        return Some("has CRLF line endings; convert them to LF");
    }
    let interpreter = Path::new(line.split_whitespace().next()?);
    (!is_executable(interpreter))
        .then_some("names an interpreter that was not found; correct the #! line")
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// Checks that rules get one warning that contains `expected`, or none if that is empty.
    fn check(rules: &[&str], expected: &str) {
        let parsed: Vec<Rule> = rules.iter().map(|r| toml::from_str(r).unwrap()).collect();
        let found = warnings(&parsed);
        let count = usize::from(!expected.is_empty());
        assert_eq!(found.len(), count, "{rules:?}: {found:?}");
        assert!(found.concat().contains(expected), "{rules:?}: {found:?}");
    }

    #[test]
    fn a_filter_that_cannot_match_its_event_is_reported() {
        for (event, filter, expected) in [
            ("member_down", "name = 'db-*', votes = 2, phi = ''", ""),
            ("member_down", "reason = 'v*', text = '*x', id = 'a?*'", ""),
            ("map_changed", "new = 'anything', old = ''", ""),
            ("member_down", "nmae = '*'", "no field nmae"),
            ("member_down", "key = 'a'", "no field key"),
            ("member_down", "reason = 'crash'", "one of votes, silence"),
            ("member_down", "votes = '>2'", "a whole number"),
            ("member_down", "phi = 'high'", "a number or empty"),
            ("member_down", "id = 'db-1'", "use the field name"),
            ("member_down", "event = 'member_up'", "one of member_down"),
            ("tls_failed", "inbound = 'yes'", "true or false"),
            ("query_done", "missing_names = 'a'", "a JSON list"),
            ("query_done", "missing_names = '*a*'", ""),
            ("lagged", "lost = '*'", "no field lost"),
            ("query", "topic = 'gossip/*'", "reserved"),
        ] {
            let rule = format!("event = '{event}'\nwhere = {{ {filter} }}\nrun = ['sh']");
            check(&[&rule], expected);
        }
    }

    #[test]
    fn a_filter_is_checked_against_each_listed_event() {
        let rule = |more| {
            format!("event = ['member_up', '{more}']\nwhere.'attributes.a' = 'b'\nrun = ['sh']")
        };
        check(&[&rule("member_removed")], "");
        check(&[&rule("ready")], "");
        check(&[&rule("broadcast")], "(broadcast) can never run");
    }

    #[test]
    fn a_query_rule_that_gets_no_query_is_reported() {
        let rule = |topic: &str| format!("query = '{topic}'\nrun = ['sh']");
        check(&[&rule("gossip/ping")], "reserved");
        check(&[&rule("disk/*"), &rule("disk/free")], "rule 1 answers");
        check(&[&rule("disk/free"), &rule("disk/*")], "");
        check(&[&rule("?"), &rule("*")], "");
    }

    #[test]
    fn a_program_that_cannot_start_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let script = |name: &str, text: &str, mode| {
            let path = directory.path().join(name);
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            path.display().to_string()
        };
        for (program, expected) in [
            (script("good", "#!/bin/sh -e\n", 0o755).as_str(), ""),
            (&script("plain", "#!/bin/sh\n", 0o644), "chmod +x"),
            (&script("crlf", "#!/bin/sh\r\n", 0o755), "CRLF"),
            (&script("bom", "\u{feff}#!/bin/sh\n", 0o755), "byte order"),
            (&script("orphan", "#!/no/such\n", 0o755), "interpreter"),
            ("/", "not a file"),
            ("/no/such", "correct the path"),
            ("./no-such", "working directory"),
            ("no-such-program", "PATH"),
            ("echo hello", "each argument"),
            ("~/bin/page", "no shell expands"),
            ("sh\\u0000", "NUL"),
        ] {
            let rule = format!("event = 'ready'\nrun = [\"{program}\"]");
            check(&[&rule], expected);
        }
    }
}

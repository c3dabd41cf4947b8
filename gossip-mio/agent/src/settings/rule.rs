//! The `[[on]]` sections of the config file.

mod address;
mod events;
mod members;
mod warnings;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use gossip_net::internal::config_file::value::{list, plain, table};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use wildmatch::WildMatch;

use self::events::EventNames;
pub(crate) use self::warnings::warnings;
use crate::base::duration::format_duration;
use crate::base::parse;
use crate::base::query_timeout::MAX_QUERY_TIMEOUT;

/// The time after which an event rule's program is killed, unless the rule sets `timeout`.
const DEFAULT_EVENT_TIMEOUT: Duration = Duration::from_secs(10);

/// The same for a query rule. It is below the default timeout of `gossip query`, so that the
/// requester learns why there is no answer.
const DEFAULT_QUERY_TIMEOUT: Duration = Duration::from_secs(4);

/// The longest timeout of an event rule.
const MAX_EVENT_TIMEOUT: Duration = Duration::from_hours(1);

/// A program, and the events or queries that trigger it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "Section", into = "Section")]
pub(crate) struct Rule {
    pub(crate) trigger: Trigger,
    /// Patterns that the event's fields must match.
    pub(crate) filter: BTreeMap<String, Pattern>,
    pub(crate) run: Program,
    timeout: Option<Duration>,
}

/// What starts a rule's program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// An event with one of these names.
    Event(EventNames),
    /// A query whose topic matches. The program's output is the answer.
    Query(Pattern),
    /// A change of the map keys with this prefix. The program reads all of them.
    Watch(String),
    /// A change of the live members that match the filter. The program reads all of them, with
    /// the attributes whose keys match one of these patterns.
    Members(Vec<Pattern>),
}

impl Trigger {
    /// Whether both have the same topic, or an event in common.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Event(ours), Self::Event(theirs)) => ours.iter().any(|name| theirs.has(name)),
            (Self::Members(_), Self::Members(_)) => true,
            _ => self == other,
        }
    }
}

impl fmt::Display for Trigger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Event(names) => names.fmt(f),
            Self::Query(topic) => write!(f, "query {}", topic.0),
            Self::Watch(prefix) => write!(f, "watch {prefix:?}"),
            Self::Members(_) => f.write_str("members"),
        }
    }
}

impl Rule {
    pub(crate) fn answers_queries(&self) -> bool {
        matches!(self.trigger, Trigger::Query(_))
    }

    /// Whether the program gets the latest state, with retries, instead of events.
    pub(crate) fn follows_state(&self) -> bool {
        matches!(self.trigger, Trigger::Watch(_) | Trigger::Members(_))
    }

    /// Whether the program keeps a list of members from events, but knows nothing of moves. Such a
    /// program reads the whole list again on `ready` and `lagged`.
    pub(crate) fn misses_moves(&self) -> bool {
        ["member_up", "ready", "lagged"]
            .into_iter()
            .all(|event| self.takes(event))
            && !self.takes("member_moved")
    }

    /// The time after which the program is killed.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(match self.trigger {
            Trigger::Event(_) | Trigger::Watch(_) | Trigger::Members(_) => DEFAULT_EVENT_TIMEOUT,
            Trigger::Query(_) => DEFAULT_QUERY_TIMEOUT,
        })
    }

    /// The names in `event`.
    pub(crate) fn events(&self) -> impl Iterator<Item = &str> {
        let names = match &self.trigger {
            Trigger::Event(names) => Some(names.iter()),
            Trigger::Query(_) | Trigger::Watch(_) | Trigger::Members(_) => None,
        };
        names.into_iter().flatten()
    }

    /// Whether the program must already distinguish events. Others rely on the fields of theirs.
    pub(crate) fn has_several_events(&self) -> bool {
        self.events().nth(1).is_some()
    }

    /// The prefix that `where` requires of the key of a `map_changed` event.
    pub(crate) fn key_prefix(&self) -> Option<&str> {
        let pattern = self.filter.get("key").map_or("", |pattern| &pattern.0);
        let prefix = pattern.split(['*', '?']).next()?;
        self.takes("map_changed").then_some(prefix)
    }

    /// The rule's name in the log.
    pub(crate) fn label(&self) -> String {
        format!("handler {} for {}", self.run.program(), self.trigger)
    }

    /// Whether an event, in its JSON form, triggers the rule.
    pub(crate) fn matches(&self, event: &Value) -> bool {
        let has = |field: &str, pattern: &Pattern| {
            let value = match field.split_once('.') {
                Some((object, key)) => event.get(object).and_then(|object| object.get(key)),
                None => event.get(field),
            };
            value.is_some_and(|value| pattern.matches_field(field, value))
        };
        let name = event.get("event").and_then(Value::as_str).unwrap_or("");
        self.takes(name)
            && (self.skips_filter(name)
                || self
                    .filter
                    .iter()
                    .all(|(field, pattern)| has(field, pattern)))
            && match &self.trigger {
                Trigger::Event(_) => true,
                Trigger::Query(topic) => has("topic", topic),
                Trigger::Watch(_) | Trigger::Members(_) => false,
            }
    }

    /// Whether the rule sees the fields of the events with this name.
    pub(crate) fn takes(&self, event: &str) -> bool {
        match &self.trigger {
            Trigger::Event(names) => names.has(event),
            Trigger::Query(_) => event == "query",
            Trigger::Watch(_) | Trigger::Members(_) => false,
        }
    }

    fn skips_filter(&self, event: &str) -> bool {
        matches!(&self.trigger, Trigger::Event(names) if names.recovers_on(event))
    }
}

/// An event's field as the text that patterns match and variables contain.
pub(crate) fn field_text(value: &Value) -> Cow<'_, str> {
    match value {
        Value::Null => "".into(),
        Value::String(text) => text.into(),
        other => other.to_string().into(),
    }
}

/// A rule as it is written in the file.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an [[on]] section")]
struct Section {
    #[serde(skip_serializing_if = "Option::is_none")]
    event: Option<EventNames>,
    #[serde(skip_serializing_if = "Option::is_none")]
    query: Option<Pattern>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "plain")]
    watch: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    members: Option<members::Alive>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "list")]
    with_attributes: Vec<Pattern>,
    #[serde(rename = "where", default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "table")]
    filter: BTreeMap<String, Pattern>,
    #[serde(deserialize_with = "list")]
    run: Program,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout: Option<Timeout>,
}

impl TryFrom<Section> for Rule {
    type Error = String;

    fn try_from(section: Section) -> Result<Self, String> {
        let (trigger, max_timeout) = match (section.event, section.query) {
            (event, query) if section.members.is_some() => {
                if event.is_some() || query.is_some() || section.watch.is_some() {
                    return Err(
                        "a handler with members takes no event, query or watch: remove them"
                            .to_owned(),
                    );
                }
                section
                    .filter
                    .keys()
                    .try_for_each(|field| members::check_field(field))?;
                (Trigger::Members(section.with_attributes), MAX_EVENT_TIMEOUT)
            }
            _ if !section.with_attributes.is_empty() => {
                return Err(
                    "with_attributes needs members = \"alive\": add that, or remove it".to_owned(),
                );
            }
            (event, query) if section.watch.is_some() => {
                if event.is_some() || query.is_some() || !section.filter.is_empty() {
                    return Err(
                        "a handler with watch takes no event, query or where: remove them"
                            .to_owned(),
                    );
                }
                let prefix = section.watch.unwrap_or_default();
                if prefix.ends_with('*') {
                    return Err("watch is a prefix, not a pattern: remove the final *".to_owned());
                }
                (Trigger::Watch(prefix), MAX_EVENT_TIMEOUT)
            }
            (Some(event), None) => (Trigger::Event(event), MAX_EVENT_TIMEOUT),
            (None, Some(topic)) if !topic.0.is_empty() => {
                (Trigger::Query(topic), MAX_QUERY_TIMEOUT)
            }
            _ => {
                let remedy = "like event = \"member_down\" or query = \"uptime\", or else watch = \"config/\" or members = \"alive\"";
                return Err(format!(
                    "a handler needs either an event or a query, {remedy}"
                ));
            }
        };
        let timeout = section.timeout.map(|timeout| timeout.0);
        if timeout.is_some_and(|timeout| timeout.is_zero() || timeout > max_timeout) {
            return Err(format!(
                "the timeout of the handler for {trigger} must be above 0 and at most {}",
                format_duration(max_timeout)
            ));
        }
        Ok(Self {
            trigger,
            filter: section.filter,
            run: section.run,
            timeout,
        })
    }
}

impl From<Rule> for Section {
    fn from(rule: Rule) -> Self {
        let (mut members, mut with_attributes) = (None, Vec::new());
        let (event, query, watch) = match rule.trigger {
            Trigger::Event(names) => (Some(names), None, None),
            Trigger::Query(topic) => (None, Some(topic), None),
            Trigger::Watch(prefix) => (None, None, Some(prefix)),
            Trigger::Members(keys) => {
                (members, with_attributes) = (Some(members::Alive), keys);
                (None, None, None)
            }
        };
        Self {
            event,
            query,
            watch,
            members,
            with_attributes,
            filter: rule.filter,
            run: rule.run,
            timeout: rule.timeout.map(Timeout),
        }
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(try_from = "toml::Value", into = "String")]
struct Timeout(Duration);

impl TryFrom<toml::Value> for Timeout {
    type Error = String;

    fn try_from(value: toml::Value) -> Result<Self, String> {
        let duration = value.as_str().and_then(|text| parse::duration(text).ok());
        let error = || "expected a duration in quotes, like timeout = \"30s\"".to_owned();
        duration.map(Self).ok_or_else(error)
    }
}

impl From<Timeout> for String {
    fn from(timeout: Timeout) -> Self {
        format_duration(timeout.0)
    }
}

/// A pattern with the wildcards `*` and `?`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "toml::Value")]
pub(crate) struct Pattern(String);

impl Pattern {
    fn matches(&self, text: &str) -> bool {
        WildMatch::new(&self.0).matches(text)
    }

    /// Whether a field of an event or a member matches.
    fn matches_field(&self, field: &str, value: &Value) -> bool {
        let text = field_text(value);
        self.matches(&text) || (address::is_field(field) && address::selects(self, &text))
    }
}

impl TryFrom<toml::Value> for Pattern {
    type Error = String;

    fn try_from(value: toml::Value) -> Result<Self, String> {
        match value {
            toml::Value::String(text) => Ok(Self(text)),
            toml::Value::Integer(_) | toml::Value::Float(_) | toml::Value::Boolean(_) => {
                Ok(Self(value.to_string()))
            }
            toml::Value::Table(_) => Err(
                r#"expected a pattern: quote a field with a dot, like "attributes.role" = "web""#
                    .to_owned(),
            ),
            _ => Err("expected a pattern, like \"db-*\"".to_owned()),
        }
    }
}

/// A program and its arguments, which are not interpreted by a shell.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub(crate) struct Program(Vec<String>);

impl Program {
    pub(crate) fn program(&self) -> &str {
        self.0.first().map_or("", String::as_str)
    }

    pub(crate) fn arguments(&self) -> &[String] {
        self.0.get(1..).unwrap_or_default()
    }
}

impl TryFrom<Vec<String>> for Program {
    type Error = String;

    fn try_from(words: Vec<String>) -> Result<Self, String> {
        match words.first() {
            Some(program) if !program.is_empty() => Ok(Self(words)),
            _ => Err("the handler has no program: use run = [\"/path/to/program\"]".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn rule(text: &str) -> Result<Rule, toml::de::Error> {
        toml::from_str(&format!("run = ['x']\n{text}"))
    }

    #[test]
    fn rule_matches_event_name_and_fields() {
        let down = json!({ "event": "member_down", "name": "db-1", "votes": 2, "phi": null });
        for (filter, expected) in [
            ("", true),
            ("name = 'db-*'", true),
            ("name = 'web-*'", false),
            ("name = 'db-*', votes = 2", true),
            ("votes = 3", false),
            ("phi = ''", true),
            ("nmae = '*'", false),
        ] {
            let rule = rule(&format!("event = 'member_down'\nwhere = {{ {filter} }}"));
            assert_eq!(rule.unwrap().matches(&down), expected, "{filter}");
        }
        assert!(!rule("event = 'member_up'").unwrap().matches(&down));
    }

    #[test]
    fn rule_needs_one_trigger_and_a_timeout_in_range() {
        for (text, expected) in [
            ("", "either an event or a query"),
            ("query = ''", "either an event or a query"),
            ("event = 'query'\nquery = 'q'", "either an event or a query"),
            ("event = 'ready'\ntimeout = 30", "like timeout = \"30s\""),
            ("event = 'ready'\ntimeout = '0s'", "above 0 and at most 1h"),
            ("query = 'q'\ntimeout = '61s'", "at most 1m"),
            ("members = true", "expected members = \"alive\""),
            ("members = 'web'", "select them with where"),
            ("members = 'alive'\nwatch = ''", "takes no event"),
            ("members = 'alive'\nwhere.role = 'web'", "attributes.role"),
            ("watch = ''\nwith_attributes = ['port']", "needs members"),
        ] {
            let error = rule(text).unwrap_err();
            assert!(error.message().contains(expected), "{text}: {error}");
        }
        let printed = toml::to_string(&rule("query = 'q'\ntimeout = '1500ms'").unwrap()).unwrap();
        let read: Rule = toml::from_str(&printed).unwrap();
        assert!(read.answers_queries() && read.timeout() == Duration::from_millis(1500));
    }
}

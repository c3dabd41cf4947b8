//! The help topics about the agent: its events, HTTP routes and standard input.

use std::fmt::Write;

use super::lines::STDIN_HELP;
use crate::http::routes::ROUTES;
use crate::output::schema;

/// The text after the options of `gossip --help` and `gossip agent --help`.
pub(crate) const TOPICS: &str = "\
More help:
  gossip help config       The config file, with presets and protocol settings
  gossip help event-kinds  The events and their fields
  gossip help routes       The routes of the HTTP API
  gossip help stdin        The commands for gossip agent --stdin";

/// The text of `gossip help NAME`, if `name` is a topic and not a command.
pub(crate) fn topic(name: &str) -> Option<String> {
    match name {
        "event-kinds" => Some(event_kinds()),
        "routes" => Some(routes()),
        "stdin" => Some(STDIN_HELP.to_owned()),
        _ => None,
    }
}

fn event_kinds() -> String {
    let mut text = EVENTS_HELP.to_owned();
    for event in schema::events() {
        let _ = write!(text, "\n  {:<19}  {}", event.name, event.description);
        if !event.fields.is_empty() {
            let fields: Vec<_> = event.fields.iter().map(|field| field.0.as_str()).collect();
            let _ = write!(text, "\n{:23}Fields: {}", "", fields.join(", "));
        }
    }
    text += VALUE_EVENT;
    text
}

fn routes() -> String {
    let mut text = API_HELP.to_owned();
    for route in ROUTES {
        let (method, path, summary) = (route.method, route.path, route.summary);
        let _ = write!(text, "\n  {method:<4} {path:<18}  {summary}");
        if !route.input.is_empty() {
            let kind = if method == "GET" {
                "Parameters"
            } else {
                "Body"
            };
            let _ = write!(text, "\n{:27}{kind}: {}", "", route.input.join(", "));
        }
    }
    text += RESERVED_HELP;
    text
}

const EVENTS_HELP: &str = "\
With --json, each line of the agent's log is an object with t (seconds since the start), \
time (RFC 3339, UTC), event and the event's fields. Values that are not UTF-8 appear as \
{\"hex\": \"00ff\"}. Events:";

/// Only the agent's own output has this event, so the schema of the API does not list it.
const VALUE_EVENT: &str = "
  value                The result of get on --stdin, one line per sibling.
                       Fields: id, name, key, value, stamp, siblings, deleted";

const API_HELP: &str = "\
The control socket serves HTTP/1.1 and JSON, and --http serves the GET routes over TCP:
  curl --unix-socket PATH http://localhost/v1/status

Over TCP, the map, member state, events and the configuration need --http-token-file.
Before the agent has synced, the routes that depend on the cluster's data answer 503,
unless the request has the parameter allow_unsynced.

Routes (optional inputs are in brackets):";

const RESERVED_HELP: &str = "

Query topics that start with gossip/ are reserved. Agents answer them automatically.";

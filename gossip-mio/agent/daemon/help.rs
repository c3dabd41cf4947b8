//! The parts of `gossip agent --help` that clap does not derive: events and HTTP routes.

use std::fmt::Write;

use super::lines::STDIN_HELP;
use crate::http::routes::ROUTES;
use crate::output::schema;

/// The text after the options of `gossip agent --help`.
pub(crate) fn agent() -> String {
    let mut text = format!("{STDIN_HELP}\n\n{EVENTS_HELP}");
    for event in schema::events() {
        let _ = write!(text, "\n  {:<19}  {}", event.name, event.description);
        if !event.fields.is_empty() {
            let fields: Vec<_> = event.fields.iter().map(|field| field.0.as_str()).collect();
            let _ = write!(text, "\n{:23}Fields: {}", "", fields.join(", "));
        }
    }
    text += VALUE_EVENT;
    text += API_HELP;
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
With --json, each log line is an object with t (seconds since the start), time (RFC 3339, UTC), \
event and the event's fields. Values that are not UTF-8 appear as {\"hex\": \"00ff\"}. Events:";

/// Only the agent's own output has this event, so the schema of the API does not list it.
const VALUE_EVENT: &str = "
  value                The result of get on --stdin, one line per sibling.
                       Fields: id, name, key, value, stamp, siblings, deleted";

const API_HELP: &str = "

The control socket serves HTTP/1.1 and JSON, and --http serves the GET routes over TCP:
  curl --unix-socket PATH http://localhost/v1/status

Routes (optional inputs are in brackets):";

const RESERVED_HELP: &str = "

Query topics that start with gossip/ are reserved. Agents answer them automatically.";

//! Maps requests to responses.
//!
//! `GET` requests only read. A change is a `POST` whose body is a [`Command`] in its serde form,
//! except that the command's name is in the path.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use gossip_mio::NotStored;
use gossip_mio::gossip_core::{
    self, Command, CommandError, Key, MAX_MAP_VALUE, Name, Node, NodeId, Policy, QueryId,
};
use gossip_net::internal::complete;
use serde::Serialize;

use super::events::notice;
use super::import::ImportMode;
use super::listing::{ExportPlan, ListPlan};
use super::map_watch::MapLines;
use super::state_watch::StateLines;
use super::{Control, fields, metrics};
use crate::api::data::{DeletePrefix, Deletion};
use crate::api::lifecycle::Reloaded;
use crate::api::{Empty, Timed, writes};
use crate::base::records::MAX_IMPORT_BYTES;
use crate::base::{entry, parse, query_timeout};
use crate::http::message::{BodyLimit, MAX_BODY_BYTES, Request};
use crate::http::refusal::{Refusal, wrong};
use crate::http::routes::{self, Body};
use crate::output::json::json_line;
use crate::output::map;
use crate::output::report::print_diagnostic;
use crate::services::journal::{EventFilter, Selection};

const DEFAULT_QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a response waits for the change to reach the disk.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a response waits for an import or a prefix deletion to reach the disk.
pub(super) const BULK_FLUSH_TIMEOUT: Duration = Duration::from_mins(1);

/// How long after a query's timeout its stream waits for the final event.
const QUERY_GRACE: Duration = Duration::from_secs(3);

/// The body limits for one value and for a batch. JSON escapes can make a value six times as long.
const MAX_PUT_BODY_BYTES: usize = 8 << 20;
const MAX_BATCH_BODY_BYTES: usize = 32 << 20;

/// The body limit of a request on the control socket.
pub(crate) fn body_limit(request: &Request) -> BodyLimit {
    let body = routes::posted(request).map_or(Body::Small, |route| route.body);
    BodyLimit::Buffered(match body {
        Body::Small => MAX_BODY_BYTES,
        Body::Value => MAX_PUT_BODY_BYTES,
        Body::Raw => MAX_MAP_VALUE,
        Body::Batch => MAX_BATCH_BODY_BYTES,
        Body::Import => return BodyLimit::Streamed(MAX_IMPORT_BYTES),
    })
}

/// Whether a request may wait for the disk.
pub(crate) fn waits_for_disk(request: &Request) -> bool {
    routes::posted(request).is_some_and(|route| route.waits_for_disk)
}

/// The response to a request.
#[derive(Debug)]
pub(crate) enum Answer {
    /// One line of JSON.
    Json(Vec<u8>),
    /// A JSON body with status 503, for probes that check only the status code.
    Unmet(Vec<u8>),
    /// Metrics in the Prometheus text format.
    Metrics(String),
    /// The exact bytes of a map value.
    Raw(gossip_core::Value),
    /// The map keys with this prefix, as JSON Lines.
    Export(ExportPlan),
    /// All entries of a prefix, a page per line.
    List(ListPlan),
    /// An import, whose body has not been read yet.
    Import(ImportMode),
    /// An event stream.
    Events(EventFilter),
    /// A stream of updates of member state.
    StateUpdates(StateLines),
    /// A stream of updates of the shared map.
    MapUpdates(MapLines),
    /// The HTML status page.
    Page,
    Refused(Refusal),
}

impl Answer {
    pub(super) fn json(body: &impl Serialize) -> Self {
        Self::Json(json_line(body))
    }

    pub(super) fn unmet(body: &impl Serialize) -> Self {
        Self::Unmet(json_line(body))
    }
}

fn json(body: impl Serialize) -> Answer {
    Answer::json(&body)
}

/// The response to a change that has no result.
fn done() -> Answer {
    json(Timed::now(Empty {}))
}

impl From<Refusal> for Answer {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<CommandError> for Refusal {
    fn from(error: CommandError) -> Self {
        let status = match error {
            CommandError::Left | CommandError::Stopped | CommandError::ClusterUnknown { .. } => 503,
            CommandError::KeyTooLong { .. }
            | CommandError::NameTooLong { .. }
            | CommandError::PayloadTooLarge { .. } => 400,
            CommandError::ValueTooLarge { .. } | CommandError::BatchTooLarge { .. } => 413,
            _ => 409,
        };
        // The library's messages for these errors refer to its API, so use CLI terms.
        let sentence = match error {
            CommandError::UnknownMember(id) => return unknown_member(id),
            CommandError::MissingCapability {
                capability,
                name,
                others,
                ..
            } => {
                let problem = format!("member {name} does not support {capability}");
                let remedy = CommandError::capability_remedy(capability, others);
                return Self::with_remedy(status, problem, remedy);
            }
            CommandError::MemberAlive(_) => {
                "this member is not down: if it has stopped, wait until gossip members shows it as down; if it is running, use gossip forget --expel".to_owned()
            }
            CommandError::Unresolved { siblings } => format!(
                "this key has {siblings} concurrent values: print them with gossip get --json, replace them with gossip resolve"
            ),
            _ => error.to_string(),
        };
        Self::new(status, sentence)
    }
}

/// The error for a request that matches no route.
pub(crate) fn unrouted(request: &Request) -> Refusal {
    const KNOWN_METHODS: [&str; 7] = ["GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE"];
    let (method, path) = (request.method.as_str(), request.path.join("/"));
    if !KNOWN_METHODS.contains(&method) {
        return Refusal::new(
            501,
            format!("unsupported method {method}: use GET, HEAD or POST"),
        );
    }
    let allowed = routes::methods(&request.path).join(" or ");
    if allowed.is_empty() {
        let error = format!("no route for {method} /{path}");
        return Refusal::with_remedy(404, error, "gossip help routes lists the routes");
    }
    let error = format!("/{path} does not support the method {method}");
    Refusal::with_remedy(405, error, format!("use {allowed}"))
}

impl Control {
    pub(crate) fn answer(&self, request: &Request) -> Answer {
        let routed = fields::check(request).and_then(|ignored| Ok((self.route(request)?, ignored)));
        let (mut answer, names) = match routed {
            Ok((answer, ignored)) if ignored.is_empty() => return answer,
            Ok((answer, ignored)) => (answer, json_line(&ignored)),
            Err(refusal) => return refusal.into(),
        };
        let names = String::from_utf8_lossy(names.trim_ascii_end());
        if let Answer::Json(body) = &mut answer
            && let Some(fields) = body.strip_suffix(b"}\n")
        {
            // Every object has at least its `time`, so the comma is valid.
            body.truncate(fields.len());
            body.extend(format!(",\"ignored_fields\":{names}}}\n").bytes());
        } else {
            // A list or a stream has no place for them.
            let path = request.path.join("/");
            print_diagnostic(
                "warning",
                &format!("POST /{path} ignored the fields {names}"),
            );
        }
        answer
    }

    /// Whether the agent is synced, if the request reads data that is incomplete until then.
    pub(crate) fn is_synced_for(&self, request: &Request) -> Option<bool> {
        const READS: [&str; 8] = [
            "map",
            "watch_map",
            "raw",
            "export",
            "state",
            "watch_state",
            "members",
            "agreement",
        ];
        let route = request.path.get(1).filter(|_| request.method == "GET")?;
        READS
            .contains(&route.as_str())
            .then(|| self.handle.read(Node::is_map_synced))
    }

    fn route(&self, request: &Request) -> Result<Answer, Refusal> {
        use fields::{command, parse};
        self.check_synced(request)?;
        let path: Vec<_> = request.path.iter().map(String::as_str).collect();
        let body = request.body.as_slice();
        Ok(match (request.method.as_str(), path.as_slice()) {
            ("GET", [""]) => Answer::Page,
            ("GET", ["v1", "status"]) => json(self.status()),
            ("GET", ["v1", "members"]) => json(self.members(request)?),
            ("GET", ["v1", "members", name]) => json(self.member(name)?),
            ("GET", ["v1", "neighbours"]) => json(self.neighbours()),
            ("GET", ["v1", "rtt"]) => json(self.rtt(request)?),
            ("GET", ["v1", "discovery"]) => json(self.discovery(request)?),
            ("GET", ["v1", "map"]) if request.flag("all")? => Answer::List(ListPlan::new(request)?),
            ("GET", ["v1", "map"]) => json(self.map(request)),
            ("GET", ["v1", "map", key @ ..]) => json(self.values(&key_of(key)?)?),
            ("GET", ["v1", "raw", key @ ..]) => Answer::Raw(self.raw_value(&key_of(key)?)?),
            ("GET", ["v1", "export"]) => Answer::Export(self.plan_export(request)?),
            ("GET", ["v1", "agreement", key @ ..]) => {
                json(self.agreement(&Key::new(&key.join("/")).map_err(wrong)?))
            }
            ("GET", ["v1", "state"]) => json(self.member_states(request, None)?),
            ("GET", ["v1", "state", key @ ..]) => {
                json(self.member_states(request, Some(&key_of(key)?))?)
            }
            ("GET", ["v1", "watch_state"]) => Answer::StateUpdates(self.watch_state(request)?),
            ("GET", ["v1", "watch_map"]) => Answer::MapUpdates(MapLines::new(request)?),
            ("GET", ["v1", "config"]) => self.settings()?,
            ("GET", ["v1", "metrics"]) => json(metrics::list(&self.metrics())),
            ("GET", ["metrics"]) => Answer::Metrics(metrics::exposition(&self.metrics())),
            ("GET", ["livez"]) => self.live(request),
            ("GET", ["readyz"]) => self.ready(request)?,
            ("GET", ["v1", "events"]) => Answer::Events(self.events(request)?),
            ("POST", ["v1", "keys"]) => json(self.keys()?),
            ("POST", ["v1", "keys", change]) => json(self.change_keys(change, request)?),
            ("POST", ["v1", "cluster_keys"]) => json(self.change_cluster_keys(body)?),
            ("POST", ["v1", "reach"]) => json(self.reach(request)?),
            ("POST", ["v1", "doctor"]) => json(self.doctor()?),
            ("POST", ["v1", "forget_down"]) => json(self.forget_down()?),
            ("POST", ["v1", "expel"]) => json(self.expel(request)?),
            ("POST", ["v1", "forget"]) => json(self.forget(parse::<writes::Forget>(body)?.id)?),
            ("POST", ["v1", "query"]) => Answer::Events(self.query(parse(body)?)?),
            ("POST", ["v1", "seeds"]) => json(self.add_seeds(request)?),
            ("POST", ["v1", "reload"]) => self.reload()?,
            ("POST", ["v1", "delete"]) => self.delete(parse::<writes::Delete>(body)?.key.0?)?,
            ("POST", ["v1", "raw", key @ ..]) => self.put_raw(key_of(key)?, request)?,
            ("POST", ["v1", "delete_prefix"]) => self.delete_prefix(parse(body)?)?,
            ("POST", ["v1", "import"]) => Answer::Import(ImportMode::Write),
            ("POST", ["v1", "import", "check"]) => Answer::Import(ImportMode::DryRun),
            ("POST", ["v1", "wait_replicated"]) => self.wait_replicated(&parse(body)?)?,
            ("POST", ["v1", "leave"]) => json(self.leave(&parse(body)?)?),
            ("POST", ["v1", "update_state"]) => {
                // Member state ends with the process, so the response does not wait for the disk.
                let writes::Batch { operations } = parse(body)?;
                self.handle.command(Command::update_state(operations?))?;
                done()
            }
            ("POST", ["v1", "put"]) => self.apply(command::<writes::Put>(body)?)?,
            ("POST", ["v1", "batch"]) => self.apply(parse::<writes::Batch>(body)?.operations?)?,
            ("POST", ["v1", "resolve"]) => self.apply(command::<writes::Resolve>(body)?)?,
            ("POST", ["v1", "add"]) => self.apply(command::<writes::Add>(body)?)?,
            ("POST", ["v1", "set"]) => self.apply(command::<writes::Set>(body)?)?,
            ("POST", ["v1", "unset"]) => self.apply(parse::<writes::Unset>(body)?)?,
            ("POST", ["v1", "set_many"]) => self.apply(command::<writes::SetMany>(body)?)?,
            ("POST", ["v1", "broadcast"]) => {
                // Broadcasts are not stored.
                self.handle.command(command::<writes::Broadcast>(body)?)?;
                done()
            }
            ("POST", ["v1", "mark_synced"]) => {
                parse::<Empty>(body)?;
                self.handle.command(Command::MarkSynced)?;
                self.diagnosis.cut_off.confirm();
                done()
            }
            _ => return Err(unrouted(request)),
        })
    }

    /// Passes a command to the node, and waits until it is durable.
    fn apply(&self, command: impl Into<Command>) -> Result<Answer, Refusal> {
        let command = command.into();
        let sets_attributes = matches!(
            command,
            Command::Set { .. } | Command::SetMany { .. } | Command::Unset { .. }
        );
        self.handle.command(command)?;
        if sets_attributes && let Some(reload) = &self.reload {
            reload.handlers().check_own_attributes(&self.handle);
        }
        self.flush()?;
        Ok(done())
    }

    /// Waits until earlier commands are durable, if the agent has a store.
    pub(super) fn flush(&self) -> Result<(), Refusal> {
        self.flush_within(FLUSH_TIMEOUT)
    }

    pub(super) fn flush_within(&self, timeout: Duration) -> Result<(), Refusal> {
        match self.handle.flush(timeout) {
            Ok(()) | Err(NotStored::NoStore) => Ok(()),
            Err(late) => {
                self.diagnosis.on_late_flush();
                Err(Refusal::with_remedy(
                    503,
                    format!("the change was applied in memory, but is {late}"),
                    "check the disk and gossip status",
                ))
            }
        }
    }

    /// Deletes a map key. A key that the node does not know is an error, because other members may
    /// still have it and success would be misleading.
    fn delete(&self, key: Key) -> Result<Answer, Refusal> {
        if !self.handle.delete(key)? {
            let sentence = self.handle.read(map::unknown_key);
            return Err(Refusal::new(404, sentence));
        }
        self.flush()?;
        Ok(done())
    }

    /// Writes the request's body as the value of a map key.
    fn put_raw(&self, key: Key, request: &Request) -> Result<Answer, Refusal> {
        // A misspelled TTL would otherwise make the value permanent.
        let mut names = request.parameters.iter().map(|(name, _)| name.as_str());
        if let Some(name) = names.find(|name| !["ttl", "policy"].contains(name)) {
            return Err(Refusal::with_remedy(
                400,
                format!("unknown parameter {name}"),
                "use ttl or policy",
            ));
        }
        let lifetime = request.parameter("ttl").map(parse::duration).transpose();
        let policy = request.parameter("policy");
        let policy = policy.map(|name| serde_json::from_value::<Policy>(name.into()));
        let unknown = |_| wrong("unknown policy: use last_write_wins, keep_siblings or merge");
        self.apply(Command::Put {
            key,
            value: gossip_core::Value::new(request.body.as_slice()).map_err(wrong)?,
            policy: policy.transpose().map_err(unknown)?.unwrap_or_default(),
            lifetime: lifetime.map_err(|e| wrong(format!("the parameter ttl is invalid: {e}")))?,
        })
    }

    fn delete_prefix(&self, DeletePrefix { prefix, all }: DeletePrefix) -> Result<Answer, Refusal> {
        if prefix.is_empty() && all != Some(true) {
            let sentence = r#"an empty prefix would delete every key: confirm with "all":true"#;
            return Err(wrong(sentence));
        }
        // `check_synced` has let the request pass, so it must not wait for the map again.
        let deleted = complete(self.handle.host().delete_held_prefix(&prefix));
        let partly = |error| Refusal::from(error).after("some keys may have been deleted");
        let deleted = deleted.map_err(partly)?;
        self.flush_within(BULK_FLUSH_TIMEOUT)?;
        let map_synced = self.handle.read(Node::is_map_synced);
        Ok(json(Timed::now(Deletion {
            deleted,
            map_synced,
        })))
    }

    /// Reloads the config file.
    fn reload(&self) -> Result<Answer, Refusal> {
        let reload = self.reload.as_ref();
        let reload = reload.ok_or_else(|| wrong("this agent has no config file"))?;
        match reload.reload() {
            Ok(changed) => {
                let warnings = reload.warnings().all;
                Ok(json(Timed::now(Reloaded { changed, warnings })))
            }
            Err(error) => Err(Refusal::from_parts(409, error.problem, error.remedy)),
        }
    }

    /// The settings, without paths and handler commands.
    fn settings(&self) -> Result<Answer, Refusal> {
        let reload = self.reload.as_ref();
        let shown = reload.map(|reload| reload.shown());
        shown
            .map(|shown| json(Timed::now(shown)))
            .ok_or_else(|| wrong("this agent has no settings"))
    }

    /// Starts a query, and returns the filter for its events.
    fn query(&self, query: writes::Query) -> Result<EventFilter, Refusal> {
        let payload = query.payload.map(|it| it.0).transpose()?;
        let number = self.queries.fetch_add(1, Ordering::Relaxed) + 1;
        let timeout = query.timeout_s.map_or(DEFAULT_QUERY_TIMEOUT, |it| it.0);
        let warning = query_timeout::warning(timeout);
        let timeout = timeout.min(query_timeout::MAX_QUERY_TIMEOUT);
        let after = self.journal.latest();
        self.handle.command(Command::Query {
            id: QueryId(number),
            targets: query.targets,
            name: query.topic,
            payload: payload.unwrap_or_default(),
            timeout,
        })?;
        Ok(EventFilter {
            after,
            selection: Selection {
                query: Some(number),
                ..Selection::default()
            },
            notices: Vec::from_iter(warning.map(|text| notice(after, "warning", text))),
            deadline: Instant::now().checked_add(timeout.saturating_add(QUERY_GRACE)),
            ..EventFilter::default()
        })
    }
}

/// Finds a member by name or by hexadecimal id.
pub(super) fn id_of(node: &Node, name: &str) -> Result<NodeId, Refusal> {
    let named = Name::new(name).ok().map(|name| NodeId::of(&name));
    let numbered = serde_json::from_value(name.into()).ok();
    let mut ids = named.into_iter().chain(numbered);
    ids.find(|id| node.member(*id).is_some())
        .ok_or_else(|| unknown_member(name))
}

pub(super) fn unknown_member(name: impl std::fmt::Display) -> Refusal {
    let error = format!("unknown member {name}");
    Refusal::with_remedy(404, error, "list the members with gossip members")
}

/// A key from the segments of a path, because it may contain slashes.
fn key_of(segments: &[&str]) -> Result<Key, Refusal> {
    entry::key(&segments.join("/")).map_err(wrong)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::Arc;

    use gossip_mio::{Config, spawn};
    use serde_json::{Value, json};

    use super::*;
    use crate::output::report::{Line, Tone};
    use crate::services::diagnosis::Diagnosis;
    use crate::services::journal::Next;
    use crate::services::peers::Peers;

    fn control() -> Control {
        let config = Config::new("a", "127.0.0.1:0".parse().unwrap());
        let (handle, _) = spawn(config.clone()).unwrap();
        let peers = Peers::new(handle.clone(), None, None);
        let diagnosis = Arc::new(Diagnosis::new(handle.clone(), &config));
        Control::new(handle, Arc::new(peers), Arc::default(), diagnosis, config)
    }

    /// The status and body of the response.
    fn ask(control: &Control, method: &str, target: &str, body: &str) -> (u16, Value) {
        match control.answer(&Request::new(method, target, body.into())) {
            Answer::Json(body) => (200, serde_json::from_slice(&body).unwrap()),
            Answer::Refused(refusal) => (refusal.status, refusal.value()),
            other => panic!("no JSON: {other:?}"),
        }
    }

    #[test]
    fn a_json_number_as_a_value_is_refused_with_advice_to_quote_it() {
        let body = r#"{"key": "n", "value": 1}"#;
        let refusal = ask(&control(), "POST", "/v1/put", body).1.to_string();
        assert!(refusal.contains("put it in quotes"), "{refusal}");
    }

    #[test]
    fn accepts_commands_in_their_serde_form() {
        let control = control();
        let post = |target: &str, body: &str| ask(&control, "POST", target, body);
        let get = |target: &str| ask(&control, "GET", target, "");
        let form = r#"{"key": "a/b", "value": {"hex": "00ff"}}"#;
        assert_eq!(post("/v1/put", form).0, 200);
        let (status, values) = get("/v1/map/a/b");
        assert_eq!((status, &values[0]["value"]["hex"]), (200, &"00ff".into()));
        assert_eq!(values[0]["name"], "a");
        assert_eq!(get("/v1/map?prefix=a/").1.as_array().unwrap().len(), 1);
        assert_eq!(get("/v1/map?prefix=a/&after=a/b").1, json!([]));
        assert_eq!(post("/v1/delete", r#"{"key": "a/b"}"#).0, 200);
        assert_eq!(get("/v1/map/a/b").0, 410);
        assert_eq!(get("/v1/map/a/c").0, 404);
        assert_eq!(post("/v1/set", r#"{"key": "role", "value": "db"}"#).0, 200);
        assert_eq!(get("/v1/members/a").1["attributes"]["role"], "db");
        let (_, agreement) = get("/v1/agreement/role");
        assert_eq!(agreement["shown"][0]["value"], "db");
    }

    #[test]
    fn a_field_of_the_wrong_type_is_reported_whole_with_a_remedy() {
        let (status, body) = ask(&control(), "POST", "/v1/put", r#"{"key": 1}"#);
        assert_eq!(status, 400);
        assert_eq!(
            body["error"],
            "cannot read the field key, invalid type: integer `1`, expected a string at line 1 column 9"
        );
        assert!(body["remedy"].as_str().unwrap().contains("help routes"));
    }

    #[test]
    fn an_error_is_never_a_single_word() {
        for (sentence, error, remedy) in [
            (
                "a.toml: no such key: remove it",
                "a.toml: no such key",
                json!("remove it"),
            ),
            ("name: too long", "name: too long", Value::Null),
            (
                "no token: send Name: value",
                "no token",
                json!("send Name: value"),
            ),
        ] {
            let body = wrong(sentence).value();
            assert_eq!((&body["error"], &body["remedy"]), (&json!(error), &remedy));
        }
    }

    #[test]
    fn event_streams_start_at_the_requested_position() {
        let control = control();
        for _ in 0..3 {
            let line = Line::new("isolated", "isolated", Tone::Bad);
            control.journal.note(line);
        }
        for (parameters, expected) in [
            ("", 3),
            ("since=1h", 0),
            ("after=2", 2),
            ("after=18446744073709551615", 0),
        ] {
            let target = format!("/v1/events?{parameters}");
            let answer = control.answer(&Request::new("GET", &target, Vec::new()));
            let Answer::Events(wanted) = answer else {
                panic!("no stream: {answer:?}");
            };
            assert_eq!(wanted.after, expected, "{parameters}");
        }
    }

    #[test]
    fn a_stream_starts_with_its_gap_and_its_unknown_kinds() {
        let control = control();
        let note = || {
            control
                .journal
                .note(Line::new("isolated", "isolated", Tone::Bad))
        };
        let notices = |parameters: &str| -> Vec<Value> {
            let request = Request::new("GET", &format!("/v1/events?{parameters}"), Vec::new());
            let notices = control.events(&request).unwrap().notices;
            notices.iter().map(|line| line["event"].clone()).collect()
        };
        note();
        let own = format!("after=1&process={}", control.journal.process());
        for exact in ["after=1", &own, "since=1h", "kind=member_down"] {
            assert!(notices(exact).is_empty(), "{exact}");
        }
        assert_eq!(notices("after=1&process=other"), ["lagged"]);
        assert_eq!(notices("after=2&kind=member-failed"), ["lagged", "warning"]);
        (0..1024).for_each(|_| drop(note()));
        assert_eq!(notices("since=1h"), ["lagged"]);
    }

    /// Nothing feeds this journal, as if the node's queue had dropped every event.
    #[test]
    fn a_query_stream_ends_without_its_final_event() {
        let control = control();
        let request = fields::parse(br#"{"topic":"t"}"#).unwrap();
        let mut stream = control.query(request).unwrap();
        let next = |stream: &mut _| control.journal.next_for(stream, Duration::ZERO);
        assert_matches!(next(&mut stream), Next::Nothing);
        *stream.deadline.as_mut().unwrap() -= Duration::from_secs(2) + QUERY_GRACE;
        assert_matches!(next(&mut stream), Next::Over);
        // A slow reader still gets the recorded events.
        (control.journal).note(Line::new("isolated", "isolated", Tone::Bad));
        assert_matches!(next(&mut stream), Next::Entry(_));
    }

    #[test]
    fn errors_have_a_reason_and_a_remedy() {
        let control = control();
        let refused = |method: &str, target: &str, body: &str| {
            let (status, refusal) = ask(&control, method, target, body);
            assert!(refusal["error"].is_string(), "{refusal}");
            status
        };
        assert_eq!(refused("GET", "/v1", ""), 404);
        assert_eq!(refused("GET", "/v1/members/b", ""), 404);
        assert_eq!(refused("GET", "/v1/events?since=soon", ""), 400);
        assert_eq!(refused("POST", "/v1/put", "{"), 400);
        assert_eq!(refused("POST", "/v1/seeds", r#"{"seeds": ["x y"]}"#), 400);
        // A `GET` never changes anything.
        assert_eq!(refused("GET", "/v1/leave", ""), 405);
        let own = json!({ "id": control.handle.read(Node::id) }).to_string();
        assert_eq!(refused("POST", "/v1/forget", &own), 409);
        control.handle.shutdown();
        control.handle.join().unwrap();
        assert_eq!(refused("POST", "/v1/leave", ""), 503);
    }
}

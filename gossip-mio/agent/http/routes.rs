//! The list of HTTP routes, for the help, the reference, the `Allow` header and request limits.

use super::message::Request;

/// One route of the API.
pub(crate) struct Route {
    pub(crate) method: &'static str,
    /// Segments in capitals are placeholders.
    pub(crate) path: &'static str,
    /// The query parameters of a `GET`, or the body fields of a `POST`. Optional ones are in
    /// brackets.
    pub(crate) input: &'static [&'static str],
    /// The name of the response's definition in `ops/schema.json`, if it has one.
    #[cfg_attr(not(test), expect(dead_code, reason = "only the reference shows it"))]
    pub(crate) response: Option<&'static str>,
    pub(crate) summary: &'static str,
    pub(crate) body: Body,
    /// Whether it stores a value, which a client could expect to expire.
    pub(crate) is_storing: bool,
    /// Whether it may wait for the disk. An import and a leave also do, but only one import runs at
    /// a time, and a leave must not be refused.
    pub(crate) waits_for_disk: bool,
}

/// What a request body holds, which decides its size limit.
#[derive(Clone, Copy)]
pub(crate) enum Body {
    Small,
    /// One map value in JSON.
    Value,
    /// The exact bytes of one map value.
    Raw,
    Batch,
    Import,
}

const fn get(path: &'static str, input: &'static [&'static str], summary: &'static str) -> Route {
    Route {
        method: "GET",
        path,
        input,
        response: None,
        summary,
        body: Body::Small,
        is_storing: false,
        waits_for_disk: false,
    }
}

const fn post(path: &'static str, input: &'static [&'static str], summary: &'static str) -> Route {
    Route {
        method: "POST",
        ..get(path, input, summary)
    }
}

impl Route {
    const fn returning(self, definition: &'static str) -> Self {
        Self {
            response: Some(definition),
            ..self
        }
    }

    const fn taking(self, body: Body) -> Self {
        Self { body, ..self }
    }

    const fn storing(self) -> Self {
        Self {
            is_storing: true,
            ..self
        }
    }

    const fn waiting_for_disk(self) -> Self {
        Self {
            waits_for_disk: true,
            ..self
        }
    }

    fn matches(&self, path: &[String]) -> bool {
        let mut segments = path.iter();
        for part in self.path.split('/').skip(1) {
            let is_placeholder = part.starts_with(|c: char| c.is_ascii_uppercase());
            match segments.next() {
                // A key may contain slashes.
                Some(_) if part == "KEY" => return true,
                Some(segment) if is_placeholder || segment == part => {}
                _ => return false,
            }
        }
        segments.next().is_none()
    }
}

/// The route of a `POST` request.
pub(crate) fn posted(request: &Request) -> Option<&'static Route> {
    if request.method != "POST" {
        return None;
    }
    let mut posts = ROUTES.iter().filter(|route| route.method == "POST");
    posts.find(|route| route.matches(&request.path))
}

/// Whether a path, given without its leading slash, ends in a key.
pub(crate) fn has_key(path: &str) -> bool {
    let prefixes = ROUTES
        .iter()
        .map(|route| route.path.trim_start_matches('/'));
    prefixes
        .filter_map(|pattern| path.strip_prefix(pattern.strip_suffix("KEY")?))
        .any(|key| !key.is_empty())
}

/// The methods that a path supports.
pub(crate) fn methods(path: &[String]) -> Vec<&'static str> {
    let has = |method| {
        ROUTES
            .iter()
            .any(|route| route.method == method && route.matches(path))
    };
    let all = [
        ("GET", has("GET")),
        ("HEAD", has("GET")),
        ("POST", has("POST")),
    ];
    all.into_iter()
        .filter_map(|(method, is_routed)| is_routed.then_some(method))
        .collect()
}

#[rustfmt::skip]
pub(crate) const ROUTES: &[Route] = &[
    get("/", &[], "The status page, for a browser"),
    get("/v1/status", &[], "A summary of the agent and its cluster").returning("status"),
    get("/v1/members", &["[status]", "[name]", "[role]", "[dc]", "[where]", "[near]"], "The members, sorted by name or by RTT").returning("members"),
    get("/v1/members/NAME", &[], "One member, by name or id").returning("member"),
    get("/v1/neighbours", &[], "The monitored members, highest phi first").returning("members"),
    get("/v1/rtt", &["[from]", "to"], "The estimated RTT between two members").returning("rtt"),
    get("/v1/discovery", &["[where]", "[dc]", "[port]", "[port_attribute]", "[address_attribute]"], "The live members as Prometheus targets").returning("discovery"),
    get("/v1/map", &["[prefix]", "[after]", "[limit]", "[preview]"], "Up to 1000 map entries, sorted by key").returning("map"),
    get("/v1/map/KEY", &[], "All values of a map key, newest first").returning("map"),
    get("/v1/raw/KEY", &[], "The exact bytes of a map value; 409 for siblings"),
    get("/v1/export", &["[prefix]", "[allow_unsynced]"], "The map as JSON Lines; 503 until synced").returning("record"),
    get("/v1/watch_map", &["[prefix]", "[allow_unsynced]", "[allow_cut_off]"], "Map entries and their changes, as JSON lines").returning("map_update"),
    get("/v1/state", &["[prefix]", "[member]", "[after]"], "A page of member state, sorted by owner id").returning("state"),
    get("/v1/state/KEY", &["[member]", "[after]"], "One key in the state of each member").returning("state"),
    get("/v1/watch_state", &["[prefix]", "[marker]"], "Member state and its changes, as JSON lines").returning("state_update"),
    get("/v1/agreement/KEY", &[], "The live members by their value of an attribute").returning("agreement"),
    get("/v1/events", &["[kind]", "[since]", "[after]", "[process]"], "A stream of events, as JSON lines").returning("event"),
    get("/v1/config", &[], "The configuration, without paths and commands").returning("config"),
    get("/v1/metrics", &[], "The metrics as JSON").returning("metrics"),
    get("/metrics", &[], "The metrics in the Prometheus text format"),
    get("/livez", &["[verbose]"], "200 while the event loop is running, else 503").returning("probe"),
    get("/readyz", &["[max_down]", "[unsettled]", "[verbose]"], "200 once joined and synced, else 503").returning("probe"),
    post("/v1/put", &["key", "value", "[policy]", "[lifetime_s]"], "Write a map key").taking(Body::Value).storing().waiting_for_disk(),
    post("/v1/raw/KEY", &[], "Write the body as a map value; takes ?ttl and ?policy").taking(Body::Raw).waiting_for_disk(),
    post("/v1/add", &["key", "by"], "Add to a counter").storing().waiting_for_disk(),
    post("/v1/batch", &["operations"], "Write and delete several map keys atomically").taking(Body::Batch).storing().waiting_for_disk(),
    post("/v1/import", &[], "Write the JSON Lines in the body; takes ?progress and ?allow_incomplete").returning("import").taking(Body::Import).storing(),
    post("/v1/import/check", &[], "Check an import without writing; takes ?allow_incomplete").returning("import").taking(Body::Import),
    post("/v1/resolve", &["key", "value"], "Replace all siblings; a null value deletes them").taking(Body::Value).storing().waiting_for_disk(),
    post("/v1/delete", &["key"], "Delete a map key").waiting_for_disk(),
    post("/v1/delete_prefix", &["prefix", "[all]"], "Delete the map keys with a prefix").returning("deletion").waiting_for_disk(),
    post("/v1/wait_replicated", &["peers", "[timeout_s]"], "200 once that many members hold the agent's writes, else 503 after timeout_s (5, at most 60)").returning("replication"),
    post("/v1/update_state", &["operations"], "Change the agent's member state atomically").taking(Body::Batch).storing(),
    post("/v1/set", &["key", "value"], "Set an attribute").storing().waiting_for_disk(),
    post("/v1/unset", &["key"], "Delete an attribute").waiting_for_disk(),
    post("/v1/set_many", &["changes"], "Change several attributes atomically").storing().waiting_for_disk(),
    post("/v1/broadcast", &["topic", "payload"], "Send a message to all other members"),
    post("/v1/query", &["topic", "[payload]", "[targets]", "[timeout_s]"], "Query members and stream the answers").returning("event"),
    post("/v1/seeds", &["seeds"], "Add seeds; repeat the request to follow their outcome").returning("seeds"),
    post("/v1/leave", &["[forget]", "[wait_s]"], "Leave the cluster and stop the agent; within wait_s, 409 if the hand-over fails and 500 if the store does not close cleanly").returning("leave"),
    post("/v1/forget", &["id"], "Remove a down or departed member from all agents"),
    post("/v1/forget_down", &[], "Remove all down and missing members from all agents"),
    post("/v1/expel", &["name"], "Make a member leave, then remove it"),
    post("/v1/mark_synced", &[], "Become ready without the map data that the agent waits for"),
    post("/v1/reload", &[], "Reload the config file").waiting_for_disk(),
    post("/v1/keys", &[], "List the encryption keys of all members").returning("keys"),
    post("/v1/keys/add", &["key"], "Install a key, in hexadecimal or base64").waiting_for_disk(),
    post("/v1/keys/use", &["fingerprint"], "Encrypt with an installed key").waiting_for_disk(),
    post("/v1/keys/remove", &["fingerprint"], "Remove a key").waiting_for_disk(),
    post("/v1/cluster_keys", &["change", "[key]", "[fingerprint]", "[ignore_down]"], "Add, use, remove or retain a key on all members").returning("key_change").waiting_for_disk(),
    post("/v1/reach", &["[count]", "[members]"], "Test connectivity between members").returning("reach"),
    post("/v1/doctor", &[], "Check the cluster against recommendations").returning("doctor"),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The routes in the router's match arms, such as `("GET", ["v1", "members", name]) =>`.
    fn routed() -> BTreeSet<String> {
        let arm = |line: &str| {
            let (method, rest) = line.trim().strip_prefix("(\"")?.split_once("\", [")?;
            let segments = rest.split_once("])")?.0.split(", ");
            let segments = segments.map(|one| match one.strip_prefix('"') {
                Some(literal) => literal.trim_end_matches('"').to_owned(),
                None => one.trim_end_matches(" @ ..").to_uppercase(),
            });
            Some(format!(
                "{method} /{}",
                segments.collect::<Vec<_>>().join("/")
            ))
        };
        let expand = |route: String| match route.as_str() {
            "POST /v1/keys/CHANGE" => ["add", "use", "remove"]
                .map(|name| route.replace("CHANGE", name))
                .to_vec(),
            _ => vec![route],
        };
        include_str!("../control/router.rs")
            .lines()
            .filter_map(arm)
            .flat_map(expand)
            .collect()
    }

    #[test]
    fn exactly_the_routes_of_the_router_are_documented() {
        let documented = ROUTES
            .iter()
            .map(|route| format!("{} {}", route.method, route.path));
        assert_eq!(documented.collect::<BTreeSet<_>>(), routed());
    }
}

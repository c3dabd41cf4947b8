//! The list of HTTP routes, for the help, the reference, access control and request limits.

use super::message::Request;

/// One route of the API.
pub(crate) struct Route {
    pub(crate) method: &'static str,
    /// Segments in capitals are placeholders.
    pub(crate) path: &'static str,
    /// The query parameters of a `GET`, or the body fields of a `POST`. Optional ones are in
    /// brackets.
    pub(crate) input: &'static [&'static str],
    /// The name of the response's definition in `schema.json`, if it has one.
    pub(crate) response: Option<&'static str>,
    pub(crate) summary: &'static str,
    pub(crate) body: Body,
    /// Whether it stores a value, which a client could expect to expire.
    pub(crate) is_storing: bool,
    /// Whether it may wait for the disk. An import and a leave also do, but only one import runs at
    /// a time, and a leave must not be refused.
    pub(crate) waits_for_disk: bool,
    pub(crate) needs: Needs,
    /// Whether it is a stream that stays silent until the node has what it needs.
    pub(crate) is_watch: bool,
    /// Whether a TCP listener without a token serves it. No response of such a route, not even an
    /// error, may contain a key or value of the map or of member state, or a payload.
    pub(crate) is_open: bool,
}

/// What the node must have, so that a route's answer is right for the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Needs {
    Nothing,
    /// The member table.
    Members,
    /// The cluster's map. One from the store will do, although it may be stale as in a partition.
    Map,
    /// The same, but only for a batch with a delete, which has no effect on an unknown key.
    MapForDeletes,
    /// A sync in this run. A store says nothing about the present members or their state, and no
    /// later update corrects an export or completes a deletion by prefix.
    Sync,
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
        needs: Needs::Nothing,
        is_watch: false,
        is_open: false,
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

    const fn needing(self, needs: Needs) -> Self {
        Self { needs, ..self }
    }

    const fn watching(self) -> Self {
        Self {
            is_watch: true,
            ..self
        }
    }

    const fn open(self) -> Self {
        Self {
            is_open: true,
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

/// The route of a request.
pub(crate) fn find(request: &Request) -> Option<&'static Route> {
    ROUTES
        .iter()
        .find(|route| route.method == request.method && route.matches(&request.path))
}

/// The route of a `POST` request.
pub(crate) fn posted(request: &Request) -> Option<&'static Route> {
    if request.method != "POST" {
        return None;
    }
    find(request)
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
    get("/", &[], "The status page, for a browser").open(),
    get("/v1/status", &[], "A summary of the agent and its cluster").returning("status").open(),
    get("/v1/members", &["[status]", "[name]", "[role]", "[dc]", "[where]", "[near]"], "The members, sorted by name or by RTT").returning("members").open(),
    get("/v1/members/NAME", &[], "One member, by name or id").returning("member").open(),
    get("/v1/neighbours", &[], "The monitored members, highest phi first").returning("members").open(),
    get("/v1/rtt", &["[from]", "to"], "The estimated RTT between two members").returning("rtt").open(),
    get("/v1/discovery", &["[where]", "[dc]", "[port]", "[port_attribute]", "[address_attribute]"], "Members that are up or suspect, as Prometheus targets").returning("discovery").open(),
    get("/v1/map", &["[prefix]", "[after]", "[limit]", "[all]", "[preview]", "[allow_unsynced]"], "Up to 1000 map entries, or all, sorted by key").returning("map").needing(Needs::Map),
    get("/v1/map/KEY", &["[allow_unsynced]"], "All values of a map key, newest first").returning("map").needing(Needs::Map),
    get("/v1/raw/KEY", &["[allow_unsynced]"], "The exact bytes of a map value; 409 for siblings").needing(Needs::Map),
    get("/v1/export", &["[prefix]", "[allow_unsynced]"], "The map as JSON Lines").returning("record").needing(Needs::Sync),
    get("/v1/watch_map", &["[prefix]", "[allow_unsynced]", "[allow_cut_off]", "[no_wait]"], "Map entries and their changes, as JSON lines").returning("map_update").needing(Needs::Map).watching(),
    get("/v1/state", &["[prefix]", "[member]", "[after]", "[allow_unsynced]"], "A page of member state, sorted by owner id").returning("state").needing(Needs::Sync),
    get("/v1/state/KEY", &["[member]", "[after]", "[allow_unsynced]"], "One key in the state of each member").returning("state").needing(Needs::Sync),
    get("/v1/watch_state", &["[prefix]", "[marker]", "[allow_unsynced]", "[no_wait]"], "Member state and its changes, as JSON lines").returning("state_update").needing(Needs::Sync).watching(),
    get("/v1/agreement/KEY", &["[allow_unsynced]"], "The live members by their value of an attribute").returning("agreement").needing(Needs::Sync).open(),
    get("/v1/events", &["[kind]", "[since]", "[after]", "[process]"], "A stream of events, as JSON lines").returning("event"),
    get("/v1/config", &[], "The configuration, without paths and commands").returning("config"),
    get("/v1/metrics", &[], "The metrics as JSON").returning("metrics").open(),
    get("/metrics", &[], "The metrics in the Prometheus text format").open(),
    get("/livez", &["[verbose]"], "200 while the event loop is running, else 503").returning("probe").open(),
    get("/readyz", &["[max_down]", "[unsettled]", "[verbose]"], "200 once joined and synced, else 503").returning("probe").open(),
    post("/v1/put", &["key", "value", "[policy]", "[lifetime_s]"], "Write a map key").taking(Body::Value).storing().waiting_for_disk(),
    post("/v1/raw/KEY", &[], "Write the body as a map value; takes ?ttl and ?policy").taking(Body::Raw).waiting_for_disk(),
    post("/v1/add", &["key", "by", "[lifetime_s]"], "Add to a counter; a new one expires after lifetime_s").storing().waiting_for_disk(),
    post("/v1/batch", &["operations"], "Write and delete several map keys atomically").taking(Body::Batch).storing().waiting_for_disk().needing(Needs::MapForDeletes),
    post("/v1/import", &[], "Write the JSON Lines in the body; takes ?progress and ?allow_incomplete").returning("import").taking(Body::Import).storing().needing(Needs::Map),
    post("/v1/import/check", &[], "Check an import without writing; takes ?allow_incomplete").returning("import").taking(Body::Import).needing(Needs::Map),
    post("/v1/resolve", &["key", "value"], "Replace all siblings; a null value deletes them").taking(Body::Value).storing().waiting_for_disk().needing(Needs::Map),
    post("/v1/delete", &["key"], "Delete a map key").waiting_for_disk().needing(Needs::Map),
    post("/v1/delete_prefix", &["prefix", "[all]"], "Delete the map keys with a prefix").returning("deletion").waiting_for_disk().needing(Needs::Sync),
    post("/v1/wait_replicated", &["peers", "[timeout_s]"], "200 once that many members hold the agent's writes, else 503 after timeout_s (5, at most 60)").returning("replication"),
    post("/v1/update_state", &["operations"], "Change the agent's member state atomically").taking(Body::Batch).storing(),
    post("/v1/set", &["key", "value"], "Set an attribute").storing().waiting_for_disk(),
    post("/v1/unset", &["key"], "Delete an attribute").waiting_for_disk(),
    post("/v1/set_many", &["changes"], "Change several attributes atomically").storing().waiting_for_disk(),
    post("/v1/broadcast", &["topic", "payload"], "Send a message to all other members"),
    post("/v1/query", &["topic", "[payload]", "[targets]", "[timeout_s]"], "Query members and stream the answers").returning("event").needing(Needs::Members),
    post("/v1/seeds", &["seeds"], "Add seeds; repeat the request to follow their outcome").returning("seeds"),
    post("/v1/leave", &["[forget]", "[wait_s]"], "Leave the cluster and stop the agent; within wait_s, 409 if the hand-over fails and 500 if the store does not close cleanly").returning("leave"),
    post("/v1/forget", &["id"], "Remove a down or departed member from all agents"),
    post("/v1/forget_down", &[], "Remove all down and missing members from all agents"),
    post("/v1/expel", &["name"], "Make a member leave, then remove it"),
    post("/v1/mark_synced", &[], "Become ready without the map data that the agent waits for"),
    post("/v1/reload", &[], "Reload the config file").waiting_for_disk(),
    post("/v1/keys", &[], "List the encryption keys of all members").returning("keys").needing(Needs::Members),
    post("/v1/keys/add", &["key"], "Install a key, in hexadecimal or base64").waiting_for_disk(),
    post("/v1/keys/use", &["fingerprint"], "Encrypt with an installed key").waiting_for_disk(),
    post("/v1/keys/remove", &["fingerprint"], "Remove a key").waiting_for_disk(),
    post("/v1/cluster_keys", &["change", "[key]", "[fingerprint]", "[ignore_down]"], "Add, use, remove or retain a key on all members").returning("key_change").waiting_for_disk().needing(Needs::Members),
    post("/v1/reach", &["[count]", "[members]"], "Test connectivity between members").returning("reach").needing(Needs::Members),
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

//! The rows of the table.
//!
//! A row has a label, its largest size, its interfaces, a baseline and a workload. The workload
//! prepares a node of the case's size, and passes the operation to [`Case::time`].

use futures_lite::stream;
use gossip_bench::Outcome;
use gossip_net::{Handle, MemberFilter};

use crate::api::Write;
use crate::case::Interface::{Async, Blocking, Cli, Http, Node};
use crate::case::{Case, Figure, Interface};
use crate::messages::Wire::{Encrypted, Plaintext};
use crate::{copies, map, members, messages, watches};

type Workload = fn(&Case<'_>) -> Outcome<Figure>;

pub(crate) struct Row {
    pub(crate) label: &'static str,
    pub(crate) largest: usize,
    /// What the size counts.
    pub(crate) noun: &'static str,
    pub(crate) interfaces: &'static [Interface],
    pub(crate) baseline: Baseline,
    pub(crate) run: Workload,
}

/// What a row is compared with, at its largest size.
pub(crate) enum Baseline {
    /// The row's workload on a `BTreeMap`.
    Map,
    /// The same, but a round trip on a Unix socket for HTTP and the CLI.
    MapOrSocket,
    /// The row's workload at size 0.
    Alone,
    /// Another workload on a `BTreeMap`.
    MapWith(Workload),
    /// Another workload through the row's interface.
    Other(&'static str, Workload),
}

use Baseline::{Alone, Map, MapOrSocket, MapWith, Other};

impl Baseline {
    pub(crate) fn measure(&self, row: &Row, case: &Case<'_>) -> Outcome<(&'static str, Figure)> {
        let on_map = Case::new(case.setup, Interface::Std, case.size);
        let is_remote = matches!(case.interface, Http | Cli);
        Ok(match self {
            MapOrSocket if is_remote => ("Unix socket", map::unix_echo(case)?),
            Map | MapOrSocket => ("`BTreeMap`", (row.run)(&on_map)?),
            Alone => (
                "without them",
                (row.run)(&Case::new(case.setup, case.interface, 0))?,
            ),
            MapWith(run) => ("`BTreeMap`", run(&on_map)?),
            Other(name, run) => (name, run(case)?),
        })
    }
}

const fn row(
    label: &'static str,
    (largest, noun): (usize, &'static str),
    interfaces: &'static [Interface],
    baseline: Baseline,
    run: Workload,
) -> Row {
    Row {
        label,
        largest,
        noun,
        interfaces,
        baseline,
        run,
    }
}

const ALL: &[Interface] = &[Node, Async, Blocking, Http, Cli];
const HANDLES: &[Interface] = &[Async, Blocking];
const AGENT: &[Interface] = &[Http, Cli];

/// For sizes that take too long to reach with one process per write, and for pages.
const NO_CLI: &[Interface] = &[Node, Async, Blocking, Http];

const KEYS: (usize, &str) = (100_000, "keys");

/// For variants of an operation that is also timed with [`KEYS`]. This keeps a run short.
const FEWER_KEYS: (usize, &str) = (20_000, "keys");

const PAYLOAD: (usize, &str) = (1000, "bytes");
const BURST: (usize, &str) = (200, "in a burst");
const PEERS: (usize, &str) = (400, "peers");

const PUT: Baseline = MapWith(|case| map::overwrite(case, |key, value| Write::Put(key, value)));
const UDP: Baseline = Other("UDP", messages::udp_echo);
const NO_WATCH: Baseline = Other("no watch", |case| {
    members::attribute_change(case, |_| stream::pending::<()>())
});

#[rustfmt::skip]
pub(crate) const ROWS: &[Row] = &[
    row("Get", KEYS, ALL, MapOrSocket, map::get),
    row("Put", KEYS, ALL, MapOrSocket,
        |case| map::overwrite(case, |key, value| Write::Put(key, value))),
    row("Put of new keys", KEYS, &[Node, Async, Blocking], Map, map::fill),
    row("Put with a TTL", FEWER_KEYS, ALL, MapOrSocket,
        |case| map::overwrite(case, |key, value| Write::PutWithTtl(key, value))),
    row("Put and delete", FEWER_KEYS, ALL, MapOrSocket,
        |case| map::create_and_delete(case, |key, value| Write::Put(key, value))),
    row("Expiry, per key", KEYS, &[Async], MapWith(members::std_expiry), members::expiry),
    row("Batch, per key", (2000, "keys"), ALL, Map, map::batch),
    row("Page of 100, per key", KEYS, NO_CLI, Map, map::page),
    row("`entries` or `ls`, per key", KEYS, ALL, Map, map::list),
    row("List ten live keys", (300_000, "deleted"), &[Node, Async, Http], MapOrSocket,
        map::list_beside_deleted),
    row("Delete a prefix, per key", KEYS, &[Async, Blocking, Http, Cli], Map, map::delete_prefix),
    row("Import, per key", KEYS, AGENT, MapWith(map::fill), map::import),
    row("Export, per key", KEYS, AGENT, MapWith(map::list), map::export),
    row("Export under writes, per key", KEYS, AGENT, Other("no writes", map::export),
        copies::export_under_writes),
    row("Put, seen by `mirror`, per key", KEYS, &[Cli], Other("export", map::export), copies::mirror),
    row("`store dump`, per key", KEYS, &[Cli], Other("export", map::export), copies::dump),
    row("Export of binary values, per kB", (1000, "kB each"), AGENT,
        Other("text", |case| map::export_values(case, case.shape.text(case.size * 1000).as_bytes())),
        |case| map::export_values(case, &case.shape.bytes(case.size * 1000))),

    row("`increment`", FEWER_KEYS, NO_CLI, MapOrSocket,
        |case| map::rewrite(case, |key, _| Write::Increment(key))),
    row("`increment_with_ttl`", FEWER_KEYS, NO_CLI, MapOrSocket,
        |case| map::rewrite(case, |key, _| Write::IncrementWithTtl(key))),
    row("Create and delete a counter", FEWER_KEYS, ALL, MapOrSocket,
        |case| map::create_and_delete(case, |key, _| Write::Increment(key))),
    row("`SharedSet::remove` and `insert`", FEWER_KEYS, HANDLES, PUT, map::set_change),
    row("`SharedSet::list`, per element", (200_000, "keys"), &[Async], MapWith(map::list),
        map::set_list),
    row("Put of member state", FEWER_KEYS, NO_CLI, MapOrSocket,
        |case| map::rewrite(case, |key, value| Write::State(key, value))),
    row("Set an attribute", (200, "attributes"), ALL, MapOrSocket, map::attribute),

    row("Put beside unrelated watches", (10_000, "watches"), HANDLES, Alone,
        watches::put_beside_watches),
    row("Put beside unrelated topics", (10_000, "topics"), HANDLES, Alone,
        watches::put_beside_topics),
    row("Put beside unrelated `Current`s", (10_000, "watches"), HANDLES, Alone,
        watches::put_beside_currents),
    row("Put beside streams that filter it out", (200, "streams"), &[Http], Alone,
        map::put_beside_streams),
    row("Snapshot of `watch_prefix`, per key", KEYS, HANDLES, MapWith(map::list), watches::snapshot),
    row("Put, seen by `watch_prefix`", FEWER_KEYS, HANDLES, PUT, watches::prefix_change),
    row("`put_json`, seen by `watch_json`", FEWER_KEYS, HANDLES, PUT, watches::json_change),
    row("`Current::get`, idle", FEWER_KEYS, &[Async], MapWith(map::get), watches::current_idle),
    row("Put and `Current::get`, last value kept", FEWER_KEYS, HANDLES, PUT,
        watches::current_change),
    row("Change of member state, last list kept", (30_000, "keys"), HANDLES, PUT,
        watches::state_change_with_kept_list),

    row("Attribute change with `watch_ring`", PEERS, &[Async], NO_WATCH,
        |case| members::attribute_change(case, |node| node.watch_ring(MemberFilter::up()))),
    row("Attribute change with a `Placement` watch", PEERS, &[Async], NO_WATCH,
        |case| members::attribute_change(case, |node| node.watch_ring(members::placement()))),
    row("Attribute change with `watch_members`", PEERS, &[Async], NO_WATCH,
        |case| members::attribute_change(case, Handle::watch_members)),
    row("Attribute change with `member_state().watch_members`", PEERS, &[Async], NO_WATCH,
        |case| members::attribute_change(case, |node| {
            node.member_state().watch_members(MemberFilter::up(), "")
        })),
    row("Attribute change with `member_state().watch_prefix`", PEERS, &[Async], NO_WATCH,
        |case| members::attribute_change(case, |node| node.member_state().watch_prefix(""))),
    row("`members`, per member", PEERS, &[Async], MapWith(map::list),
        |case| members::view(case, Handle::members)),
    row("`metric_list`, per member", PEERS, &[Async], MapWith(map::list),
        |case| members::view(case, Handle::metric_list)),
    row("Ring of a `Placement`, per member", PEERS, &[Async], MapWith(map::fill),
        |case| members::view(case, |node| node.ring(members::placement()))),
    row("Three owners in a `Placement`", PEERS, &[Async], MapWith(map::get), members::owners),

    row("`request`", PAYLOAD, HANDLES, UDP, |case| messages::request(case, Plaintext)),
    row("`request`, encrypted", PAYLOAD, HANDLES, UDP, |case| messages::request(case, Encrypted)),
    row("`serve` and `call`", PAYLOAD, HANDLES, UDP, messages::call),
    row("Large `call`", (1_000_000, "bytes"), HANDLES, Other("1 kB", messages::small_call), messages::call),
    row("`serve_json` and `call_json`", PAYLOAD, HANDLES, UDP, messages::call_json),
    row("`send_acked` beside unrelated topics", (10_000, "topics"), HANDLES, UDP,
        messages::send_acked),
    row("Broadcast, sent", BURST, ALL, MapOrSocket, map::broadcast),
    row("Broadcast, delivered", BURST, HANDLES, UDP, messages::broadcast_burst),
    row("Replication, encrypted, per key", FEWER_KEYS, HANDLES,
        Other("plaintext", |case| messages::replicate(case, Plaintext)),
        |case| messages::replicate(case, Encrypted)),
];

//! The records that a `tracing` subscriber receives, from simulated and real nodes.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::{Condvar, Mutex, Once};
use std::thread::{self, ThreadId};
use std::time::Duration;

use conformance::forge::{self, Body};
use conformance::sim::network::{Effect, Scope};
use conformance::testkit::{Cluster, Loopback, SECOND, address, forger, key, stamp, value};
use gossip_mio::gossip_core::logging::REPORTED;
use gossip_mio::gossip_core::{self, Command, Name};
use gossip_mio::{Config, Store, restore, spawn};
use tracing::field::{Field, Visit};
use tracing::subscriber::NoSubscriber;
use tracing::{Event, Level, Metadata, Subscriber, span};

#[derive(Clone, Debug)]
struct Record {
    thread: ThreadId,
    level: Level,
    target: &'static str,
    fields: BTreeMap<&'static str, String>,
    /// Whether it is marked as repeating an event.
    is_reported: bool,
}

impl Record {
    fn has(&self, field: &str, value: &str) -> bool {
        self.fields.get(field).is_some_and(|held| held == value)
    }
}

impl Visit for Record {
    /// Keeps strings verbatim, as the least careful subscriber would.
    fn record_str(&mut self, field: &Field, value: &str) {
        self.fields.insert(field.name(), value.to_owned());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.fields.insert(field.name(), format!("{value:?}"));
    }
}

static RECORDS: Mutex<Vec<Record>> = Mutex::new(Vec::new());
static RECORDED: Condvar = Condvar::new();

/// The global subscriber, because real nodes log on their own threads.
struct Capture;

impl Subscriber for Capture {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("gossip")
    }

    fn event(&self, event: &Event<'_>) {
        let mut record = Record {
            thread: thread::current().id(),
            level: *event.metadata().level(),
            target: event.metadata().target(),
            fields: BTreeMap::new(),
            is_reported: event.metadata().fields().field(REPORTED).is_some(),
        };
        event.record(&mut record);
        RECORDS.lock().unwrap().push(record);
        RECORDED.notify_all();
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

/// Runs `body`, and returns the records of this thread.
fn capture(body: impl FnOnce()) -> Vec<Record> {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| tracing::subscriber::set_global_default(Capture).unwrap());
    body();
    let thread = thread::current().id();
    let mut records = RECORDS.lock().unwrap();
    let own = records.extract_if(.., |record| record.thread == thread);
    own.collect()
}

/// Waits for a record from any thread.
fn wait_for(node: &str, message: &str) -> Record {
    let is_wanted = |record: &&Record| record.has("node", node) && record.has("message", message);
    let is_missing = |records: &mut Vec<Record>| !records.iter().any(|record| is_wanted(&record));
    let waited = RECORDED.wait_timeout_while(RECORDS.lock().unwrap(), 60 * SECOND, is_missing);
    let found = waited.unwrap().0.iter().find(is_wanted).cloned();
    found.unwrap_or_else(|| panic!("{node} did not log {message:?}"))
}

fn with_message<'a>(records: &'a [Record], message: &str) -> Vec<&'a Record> {
    let records = records.iter();
    records.filter(|one| one.has("message", message)).collect()
}

/// The records at `info` and above.
fn visible(records: &[Record]) -> Vec<&Record> {
    let records = records.iter();
    records.filter(|one| one.level <= Level::INFO).collect()
}

/// Runs a cluster through writes, packet loss, a join, a restart and a graceful leave.
fn healthy_cluster() -> Cluster {
    let mut cluster = Cluster::of(6).form();
    // Node 1 misses one write of each kind, and the next one reveals the gap.
    cluster.cut_off([1]);
    for key in ["private/missed", "private/next"] {
        cluster.set(0, key, "private");
        cluster.put(0, key, "private");
        cluster.pass(SECOND / 25);
        cluster.heal();
    }
    cluster.pass(SECOND);
    cluster.disturb(Scope::Everywhere, Effect::Loss(0.1));
    for round in 0..60 {
        cluster.put(round % 6, &format!("private/{round}"), "private");
        cluster.set(0, "private", format!("private {round}"));
        cluster.broadcast(round % 6, "topic", "private");
        cluster.pass(SECOND / 10);
    }
    let guest = cluster.add("guest");
    cluster.start(guest);
    cluster.restart(3);
    cluster.pass(15 * SECOND);
    cluster.leave(guest);
    cluster.pass(15 * SECOND);
    cluster
}

#[test]
fn a_healthy_cluster_is_silent_at_info_and_explains_itself_at_debug() {
    let records = capture(|| drop(healthy_cluster()));
    assert!(visible(&records).is_empty(), "{:#?}", visible(&records));
    for message in [
        "joining",
        "joined",
        "synced the map",
        "member is up",
        "member left",
        "requested missed member log entries",
        "requested missed map writes",
        "resent map writes",
    ] {
        assert!(!with_message(&records, message).is_empty(), "{message}");
    }
    // The mark of a record that repeats an event has no value that a subscriber would print.
    let up = with_message(&records, "member is up")[0];
    assert!(up.is_reported && !up.fields.contains_key(REPORTED));
    assert!(!with_message(&records, "joining")[0].is_reported);
    let nodes: BTreeSet<_> = records.iter().map(|one| &one.fields["node"]).collect();
    assert_eq!(nodes.len(), 7);
    assert!(!format!("{records:?}").contains("private"));
}

#[test]
fn a_subscriber_does_not_change_behaviour() {
    let run = || {
        let cluster = healthy_cluster();
        let metrics = (0..6).map(|number| cluster.node(number).metrics());
        (metrics.collect::<Vec<_>>(), cluster.events().to_vec())
    };
    capture(|| {
        let unobserved = tracing::subscriber::with_default(NoSubscriber::new(), run);
        assert_eq!(run(), unobserved);
    });
}

#[test]
fn a_crash_is_logged_with_its_evidence() {
    let records = capture(|| {
        let mut cluster = Cluster::of(4).form();
        cluster.crash(3);
        cluster.pass(20 * SECOND);
    });
    let suspicion = with_message(&records, "suspected a member")[0];
    assert!(suspicion.has("name", "n3"), "{suspicion:?}");
    assert!(["Phi", "LongestSilence"].contains(&&*suspicion.fields["reason"]));
    assert!(suspicion.fields["phi"].parse::<f64>().unwrap() > 0.0);
    let warnings = visible(&records);
    assert_eq!(warnings.len(), 3, "{warnings:#?}");
    for warning in warnings {
        assert_eq!(
            (warning.level, warning.target),
            (Level::WARN, "gossip::member")
        );
        assert!(warning.has("name", "n3") && warning.has("reason", "Votes"));
    }
}

#[test]
fn a_failed_message_is_logged_without_its_content() {
    let records = capture(|| {
        let mut cluster = Cluster::of(3).form();
        let (id, to) = (gossip_core::MessageId(1), cluster.id(2));
        cluster.crash(2);
        let send = Command::send_acked(id, to, key("private"), value("private"), SECOND / 2);
        cluster.command(0, send);
        cluster.pass(SECOND);
    });
    let failed = with_message(&records, "a message failed");
    assert!(failed.len() == 1 && failed[0].has("reason", "TimedOut"));
    assert!(!format!("{records:?}").contains("private"));
}

#[test]
fn a_node_warns_once_if_no_seed_answers() {
    let records = capture(|| {
        let mut nodes = Loopback::new(2);
        nodes.start(0, "alone", |_| ());
        nodes.pass(100 * SECOND);
    });
    let warnings = visible(&records);
    assert_eq!(warnings.len(), 1, "{warnings:#?}");
    assert!(warnings[0].fields["seeds"].contains(&address(1).to_string()));
}

#[test]
fn a_dropped_datagram_is_logged_with_its_reason_and_source() {
    let mut nodes = Loopback::new(2);
    capture(|| nodes = Loopback::formed(2, |_| ()));
    let valid = nodes.framed(&forger().ping(7));
    let flip = |at: usize| {
        let mut datagram = valid.clone();
        datagram[at] ^= 0x40;
        datagram
    };
    let real = nodes.heard.iter().map(|heard| &heard.bytes);
    let mut own = real.filter(|bytes| forge::kind(bytes) == Some(forge::message::EXCHANGE));
    let own_id = forge::Known::of(nodes.node(0), 0).origin.to_le_bytes();
    let own = own.find(|bytes| forge::body(bytes).starts_with(&own_id));
    let cases = [
        ("length", Level::WARN, vec![0]),
        ("length", Level::DEBUG, b"gossip?".to_vec()),
        ("version", Level::WARN, flip(0)),
        (
            "flags",
            Level::WARN,
            forge::framed(&flip(1), &forger().ping(7).0),
        ),
        ("cluster", Level::WARN, flip(2)),
        ("checksum", Level::WARN, flip(10)),
        ("malformed", Level::WARN, nodes.framed(&forger().pong())),
        ("unknown", Level::DEBUG, nodes.framed(&forger().byte(120))),
        (
            "unrecognised",
            Level::DEBUG,
            nodes.framed(&forger().heartbeat(1)),
        ),
        ("own", Level::DEBUG, own.unwrap().clone()),
    ];
    for (reason, level, datagram) in cases {
        let records = capture(|| nodes.deliver(0, address(9), &datagram));
        let dropped = with_message(&records, "dropped a datagram");
        assert_eq!(dropped.len(), 1, "{reason}");
        let record = dropped[0];
        assert!(record.has("reason", reason), "{reason}: {record:?}");
        assert!(record.has("from", &address(9).to_string()) && record.has("node", "n0"));
        assert_eq!((record.level, record.target), (level, "gossip::datagram"));
    }
}

#[test]
fn a_datagram_from_an_excluded_address_is_logged() {
    let records = capture(|| {
        let range = "127.0.0.0/8".parse().unwrap();
        let mut nodes = Loopback::formed(2, |config| config.admit.allow_range(range));
        nodes.deliver(0, "192.0.2.1:1".parse().unwrap(), b"anything");
    });
    let warnings = visible(&records);
    assert!(warnings.len() == 1 && warnings[0].has("reason", "stranger"));
}

#[test]
fn a_flood_of_bad_datagrams_causes_few_warnings_and_a_count() {
    let records = capture(|| {
        let mut nodes = Loopback::formed(2, |_| ());
        for source in 0..2000 {
            nodes.deliver(0, address(source), b"not a frame of this cluster");
        }
        nodes.pass(62 * SECOND);
    });
    let warnings = visible(&records);
    assert_eq!(warnings.len(), 6, "{warnings:#?}");
    assert!(warnings[5].has("suppressed", "1995") && warnings[5].has("reason", "cluster"));
    let dropped = with_message(&records, "dropped a datagram");
    let flood = dropped.iter().filter(|one| one.has("reason", "cluster"));
    assert_eq!(flood.count(), 2000, "the rest is logged at debug");
}

#[test]
fn forged_members_cannot_flood_the_log() {
    let records = capture(|| {
        let mut nodes = Loopback::formed(2, |config| config.max_state = 1024);
        for origin in 1..=50 {
            for frontier in 1..=4_u64 {
                let key = frontier.to_string();
                let entry = Body::default().entry(frontier, 0, key.as_bytes(), Some(&[0; 1000]));
                let known = forge::Known {
                    origin,
                    generation: stamp(1),
                    frontier,
                };
                nodes.forge(
                    &forger()
                        .push()
                        .delta(known, frontier - 1, frontier, 0, &entry.0),
                );
            }
        }
    });
    let mut rejected = with_message(&records, "rejected a member log above max_state");
    rejected.retain(|one| one.has("node", "n0"));
    assert!(rejected.len() >= 50, "{}", rejected.len());
    rejected.retain(|one| one.level == Level::WARN);
    assert_eq!(rejected.len(), 5);
}

#[test]
fn failures_and_recoveries_of_many_members_are_rate_limited() {
    let records = capture(|| {
        let mut cluster = Cluster::of(10).form();
        cluster.cut_off([0]);
        cluster.pass(35 * SECOND);
        cluster.heal();
        cluster.pass(20 * SECOND);
    });
    for message in ["marked a member down", "member recovered"] {
        let mut logged = with_message(&records, message);
        logged.retain(|one| one.has("node", "n0"));
        let shown = logged.iter().filter(|one| one.level <= Level::INFO).count();
        assert_eq!((logged.len(), shown), (9, 5), "{message}");
    }
}

#[cfg(feature = "encryption")]
#[test]
fn datagrams_that_encryption_rejects_are_logged() {
    let records = capture(|| {
        let formed = |keys: &[[u8; 32]]| {
            let keys: Vec<_> = keys
                .iter()
                .map(|key| gossip_core::SecretKey::new(*key))
                .collect();
            Loopback::formed(3, |config| config.keys = keys.clone())
        };
        let mut nodes = formed(&[[1; 32]]);
        let replayed = std::mem::take(&mut nodes.heard);
        for heard in [replayed, formed(&[[2; 32]]).heard, formed(&[]).heard].concat() {
            nodes.deliver(0, address(1), &heard.bytes);
        }
    });
    let dropped = with_message(&records, "dropped a datagram");
    for reason in ["key", "plaintext", "replayed", "misdirected"] {
        assert!(
            dropped.iter().any(|one| one.has("reason", reason)),
            "{reason}"
        );
    }
}

#[test]
fn a_remote_name_cannot_inject_a_line() {
    let name = Name::new("a\u{2028}WARN \u{202e}b").unwrap();
    let records = capture(|| {
        let mut nodes = Loopback::new(2);
        nodes.start(1, "n1", |_| ());
        nodes.start(0, name.as_str(), |_| ());
        nodes.pass(10 * SECOND);
    });
    assert!(
        records
            .iter()
            .any(|one| one.has("name", r"a\u{2028}WARN \u{202e}b"))
    );
    let mut values = records.iter().flat_map(|one| one.fields.values());
    assert!(values.all(|value| value.is_ascii()));
}

fn config(name: &str) -> Config {
    let mut config = Config::new(name, "127.0.0.1:0".parse().unwrap());
    config.node = gossip_core::Config::local();
    config.node.cluster = format!("{name} of {}", std::process::id());
    config
}

#[cfg(unix)]
#[test]
fn a_store_error_is_logged() {
    capture(|| {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.redb");
        let store = Store::open(&path, Duration::ZERO).unwrap();
        let (handle, _) = restore(config("stored"), store).unwrap();
        std::fs::remove_file(&path).unwrap();
        handle.command(Command::put(key("k"), value("v"))).unwrap();
        let record = wait_for("stored", "commit failed; writes are not durable");
        assert_eq!(
            (record.level, record.target),
            (Level::ERROR, "gossip::store")
        );
        assert!(record.fields["error"].contains("removed or replaced"));
        drop(handle);
        wait_for("stored", "the store was not closed cleanly");
    });
}

#[test]
fn a_seed_that_does_not_resolve_is_logged() {
    capture(|| {
        let mut config = config("unresolved");
        // This fails without a query to a name server.
        config.seeds = vec!["[fe80::1%missing0]:7946".to_owned()];
        let _node = spawn(config).unwrap();
        let record = wait_for("unresolved", "cannot resolve a seed; retrying");
        assert_eq!((record.level, record.target), (Level::WARN, "gossip::seed"));
        assert!(record.fields["error"].contains("not a local interface"));
    });
}

#[test]
fn a_send_error_is_logged() {
    capture(|| {
        let mut config = config("unsent");
        // An IPv4 socket cannot send to an IPv6 address.
        config.node.seeds = vec!["[::1]:7946".parse().unwrap()];
        let _node = spawn(config).unwrap();
        let record = wait_for("unsent", "send failed");
        assert_eq!(
            (record.level, record.target),
            (Level::WARN, "gossip::socket")
        );
        assert!(record.has("to", "[::1]:7946"));
    });
}

#[test]
fn a_refused_query_is_a_warning_unless_it_is_an_agents_own() {
    capture(|| {
        let (server, _) = spawn(config("refusing")).unwrap();
        let mut asking = config("refusing");
        asking.name = "asking".to_owned();
        asking.node.seeds = vec![server.local_addr()];
        let (client, _) = spawn(asking).unwrap();
        for topic in ["gossip/since", "unserved"] {
            let answer = client.request(server.id(), topic, "", 30 * SECOND);
            assert_eq!(answer, Err(gossip_mio::RequestError::Refused));
        }
        let message = "refused a query because too many are open or its topic has no consumer";
        assert!(wait_for("refusing", message).has("topic", "unserved"));
    });
}

#[test]
fn a_runtime_that_ends_while_a_handle_remains_logs_no_error() {
    capture(|| {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().unwrap();
        let _node = runtime
            .block_on(gossip_net::tokio::spawn(config("static")))
            .unwrap();
        drop(runtime);
        assert_eq!(wait_for("static", "stopped").level, Level::DEBUG);
    });
}

#[test]
fn a_store_at_another_address_is_logged() {
    capture(|| {
        let folder = tempfile::tempdir().unwrap();
        let open = || Store::open(folder.path().join("node.redb"), Duration::ZERO).unwrap();
        let (node, _) = restore(config("moved"), open()).unwrap();
        let mut joining = config("moved");
        joining.name = "peer".to_owned();
        joining.node.seeds = vec![node.local_addr()];
        let (peer, _) = spawn(joining).unwrap();
        peer.wait_ready(60 * SECOND).unwrap();
        node.leave_and_wait().unwrap();
        let mut moved = config("moved");
        moved.advertise = Some("127.0.0.2:7946".parse().unwrap());
        let _node = restore(moved, open()).unwrap();
        let message =
            "the store may be a copy, so its members are not contacted; set seeds to rejoin them";
        assert_eq!(wait_for("moved", message).level, Level::WARN);
    });
}

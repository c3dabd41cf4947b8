//! The handle methods for members, attributes, counters, sets and JSON documents.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

use std::assert_matches;
use std::thread;
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::{self, MAX_KEY, MAX_MAP_KEY, MAX_MAP_VALUE, MAX_VALUE};
use gossip_mio::{
    CommandError, Config, Event, Events, HandOver, Handle, Key, KeyError, LeaveError, NoEvent,
    NodeId, NotReplicated, RequestError, Value, ValueError, WriteError, spawn,
};

const LIMIT: Duration = Duration::from_secs(30);

fn start(name: &str, seed: Option<&Handle>) -> (Handle, Events) {
    let mut config = Config::new(name, "127.0.0.1:0".parse().unwrap());
    config.node = gossip_core::Config::local();
    config.node.cluster = format!("{:?} of {}", thread::current().id(), std::process::id());
    config
        .seeds
        .extend(seed.map(|seed| seed.local_addr().to_string()));
    spawn(config).unwrap()
}

/// Two nodes that have joined each other.
fn pair() -> [(Handle, Events); 2] {
    let mut a = start("a", None);
    let mut b = start("b", Some(&a.0));
    for (_, events) in [&mut a, &mut b] {
        wait_for(events, |event| {
            matches!(event, Event::MemberUp { .. }).then_some(())
        });
    }
    [a, b]
}

fn wait_for<T>(events: &mut Events, pick: impl Fn(Event) -> Option<T>) -> T {
    let deadline = Instant::now() + LIMIT;
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        if let Some(found) = pick(events.next_timeout(left).unwrap()) {
            return found;
        }
    }
}

fn next_map_change(events: &mut Events) -> (Key, [Option<Value>; 2]) {
    wait_for(events, |event| match event {
        Event::MapChanged { key, old, new, .. } => Some((key, [old, new])),
        _ => None,
    })
}

#[test]
fn the_timers_of_the_blocking_handle_block() {
    let (node, _) = start("a", None);
    let (began, time) = (node.now(), Duration::from_millis(20));
    assert_eq!(node.sleep(time), Ok(()));
    assert_eq!(node.timeout(time, std::future::pending::<()>()), None);
    assert!(node.now() >= began + 2 * time);
    node.shutdown();
    assert_eq!(node.sleep(LIMIT), Err(CommandError::Stopped));
}

#[test]
fn attributes_and_broadcasts_reach_a_peer() {
    let [(a, _events), (b, mut events)] = pair();
    assert_eq!(a.name(), "a");
    assert_eq!(a.id(), NodeId::of(&a.name()));
    let mut ids = [a.id(), b.id()];
    ids.sort();
    assert!(b.members().iter().map(|member| member.id).eq(ids));
    assert_eq!(b.member(NodeId::from(1)), None);
    assert_eq!(b.metrics().members, 2);

    let changed = |event| matches!(event, Event::AttributeChanged { .. }).then_some(());
    a.set("role", "db").unwrap();
    wait_for(&mut events, changed);
    assert_eq!(b.member(a.id()).unwrap().attribute_str("role"), Some("db"));
    let role = Key::new("role").unwrap();
    a.unset(&role).unwrap();
    wait_for(&mut events, changed);
    assert_eq!(b.member(a.id()).unwrap().attribute(&role), None);

    a.broadcast("deploy", b"v2").unwrap();
    let (topic, payload) = wait_for(&mut events, |event| match event {
        Event::Broadcast { name, payload, .. } => Some((name, payload)),
        _ => None,
    });
    assert_eq!((topic.as_str(), payload.as_str()), ("deploy", Some("v2")));
}

#[test]
fn writes_report_invalid_arguments_and_a_stopped_node() {
    let (a, _events) = start("a", None);
    assert_eq!(a.set("", "v"), Err(WriteError::Key(KeyError::Empty)));
    let too_long = WriteError::Value(ValueError(MAX_MAP_VALUE + 1));
    assert_eq!(a.broadcast("t", vec![0; MAX_MAP_VALUE + 1]), Err(too_long));
    let error = a.broadcast("t", vec![0; MAX_VALUE + 1]).unwrap_err();
    assert!(error.to_string().contains("the limit is 1007"), "{error}");
    assert!(a.messages("t".repeat(MAX_KEY + 1)).is_err());
    assert!(a.queries("t".repeat(MAX_KEY + 1)).is_err());
    a.shutdown();
    assert_eq!(
        a.unset("k"),
        Err(WriteError::Command(CommandError::Stopped))
    );
    assert_eq!(a.name(), "a");
}

#[test]
fn a_blocking_request_and_a_blocking_watch_time_out() {
    let (a, _) = start("a", None);
    let _unread = a.queries("unread").unwrap();
    let short = Duration::from_millis(10);
    let late = a.request(a.id(), "unread", "", short);
    // It is refused shortly before its deadline, unless the machine is too slow for that.
    assert_matches!(late, Err(RequestError::Refused | RequestError::TimedOut));
    let mut watch = a.map().watch_prefix("").into_iter();
    assert!(watch.next().is_some());
    assert_eq!(watch.next_timeout(short), Err(NoEvent::Yet));
    a.shutdown();
    assert_eq!(watch.next_timeout(LIMIT), Err(NoEvent::Ended));
}

#[test]
fn a_value_with_a_ttl_expires() {
    let (a, mut events) = start("a", None);
    a.map()
        .put_with_ttl("lease", "a", Duration::from_millis(200))
        .unwrap();
    let value = Value::new("a").ok();
    assert_eq!(next_map_change(&mut events).1, [None, value.clone()]);
    assert_eq!(next_map_change(&mut events).1, [value, None]);
}

#[test]
fn reads_and_events_give_the_total_of_a_counter() {
    let [(a, _events), (b, mut events)] = pair();
    let hits = Key::new("hits").unwrap();
    let mut next_totals = || {
        next_map_change(&mut events)
            .1
            .map(|value| value?.as_counter())
    };
    a.map().counter(&hits).increment(5).unwrap();
    assert_eq!(next_totals(), [None, Some(5)]);
    b.map().counter(&hits).increment(5).unwrap();
    assert_eq!(next_totals(), [Some(5), Some(10)]);

    let total = b.map().get(&hits).unwrap();
    assert_eq!((total.as_str(), total.as_counter()), (Some("10"), Some(10)));
    let entries = [(hits.clone(), total.clone())];
    assert_eq!(b.map().entries(""), entries);
    assert_eq!(b.map().page("", "", 1), entries);

    let copy = Key::new("copy").unwrap();
    b.map().put(&copy, total).unwrap();
    assert_eq!(b.map().get(&copy).unwrap().as_counter(), None);
}

#[test]
fn a_set_is_replicated() {
    let [(a, _events), (b, mut events)] = pair();
    let (ours, theirs) = (a.map().shared_set("on"), b.map().shared_set("on"));
    ours.insert("alice").unwrap();
    let (key, _) = next_map_change(&mut events);
    assert_eq!(theirs.element_of(&key), Some("alice"));
    assert!(theirs.contains("alice"));
    assert_eq!(theirs.remove("alice"), Ok(true));
    assert_eq!(theirs.remove("alice"), Ok(false));
    assert!(!theirs.contains("alice"));
}

#[test]
fn sets_with_overlapping_names_stay_separate() {
    let (a, _events) = start("a", None);
    let [short, nested, long] = ["a", "a/b", "ab"].map(|name| a.map().shared_set(name));
    for element in ["b/c", "b#c", ""] {
        short.insert(element).unwrap();
    }
    nested.insert("c").unwrap();
    assert_eq!(short.list(), ["", "b#c", "b/c"]);
    assert_eq!(nested.list(), ["c"]);
    assert!(long.list().is_empty());
    for name in ["a#b", ""] {
        assert_eq!(
            a.map().shared_set(name).insert("x"),
            Err(WriteError::SetName)
        );
    }
    let element = "e".repeat(MAX_MAP_KEY);
    assert_eq!(
        short.insert(&element),
        Err(KeyError::TooLong(MAX_MAP_KEY + 2).into())
    );
    assert!(!short.contains(&element));
}

#[cfg(feature = "json")]
#[test]
fn json_documents_round_trip_or_fail_with_the_reason() {
    use gossip_mio::JsonError;
    use std::collections::BTreeMap;

    let (a, _events) = start("a", None);
    assert_eq!(a.map().get_json::<Vec<u16>>("ports").unwrap(), None);
    a.map().put_json("ports", &[80, 443]).unwrap();
    assert_matches!(
        a.map().get_json::<String>("ports"),
        Err(JsonError::Decode(_))
    );
    assert_matches!(a.map().get_json::<String>(""), Err(JsonError::Key(_)));
    let long = "v".repeat(MAX_MAP_VALUE);
    assert_matches!(a.map().put_json("ports", &long), Err(JsonError::Value(_)));
    let tuple_keys = BTreeMap::from([((1, 2), 3)]);
    assert_matches!(
        a.map().put_json("ports", &tuple_keys),
        Err(JsonError::Encode(_))
    );
    assert_eq!(a.map().get_json("ports").unwrap(), Some([80_u16, 443]));
}

#[test]
fn writes_are_at_a_peer_after_a_replication_wait_and_after_a_leave() {
    let [(a, _events), (b, _)] = pair();
    a.wait_ready(LIMIT).unwrap();
    let large = vec![b'v'; 200_000];
    a.map().put("first", large.clone()).unwrap();
    assert_eq!(a.wait_replicated(1, LIMIT), Ok(1));
    assert!(b.map().get("first").is_some());
    let too_many = a.wait_replicated(2, Duration::from_millis(50));
    assert_matches!(too_many, Err(NotReplicated::Yet { peers: 2, .. }));

    a.map().put("second", large).unwrap();
    assert_eq!(a.leave_and_wait(), Ok(HandOver::Complete));
    assert!(b.map().get("second").is_some());
    let stopped = Err(NotReplicated::Refused(CommandError::Stopped));
    assert_eq!(a.wait_replicated(1, LIMIT), stopped);
    b.shutdown();
    assert_eq!(b.leave_and_wait(), Err(LeaveError::Stopped));
}

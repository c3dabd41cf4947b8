//! The calls from which services are built: requests, rings, the map view and metrics.

use std::assert_matches;
use std::time::Duration;

use async_std::task::block_on;
use futures_lite::{StreamExt, future};
use gossip_net::{MapCopy, MemberFilter, RequestError};

use super::{poll_while, soon, start, until_up};
use crate::adapter::gossip_core::placement::AgreedRing;
use crate::adapter::gossip_core::{
    Command, CommandError, Event, Key, MAX_MAP_VALUE, MAX_QUERIES, MAX_VALUE, NodeId, Value,
};
use crate::adapter::{Events, Handle};

/// Only a failing test reaches this timeout.
const LIMIT: Duration = Duration::from_secs(30);

async fn pair() -> [(Handle, Events); 2] {
    let mut a = start("a", Vec::new()).await;
    let mut b = start("b", vec![a.0.local_addr().to_string()]).await;
    until_up(&mut a.1, b.0.id()).await;
    until_up(&mut b.1, a.0.id()).await;
    [a, b]
}

/// Polls twice, because the first poll may only yield.
async fn is_idle(stream: &mut (impl StreamExt + Unpin)) -> bool {
    future::poll_once(stream.next()).await.is_none()
        && future::poll_once(stream.next()).await.is_none()
}

#[test]
fn one_receiver_serves_the_requests_of_a_peer_and_of_its_own_node() {
    block_on(async {
        let [(server, _events), (peer, _)] = pair().await;
        let mut requests = server.queries("echo").unwrap();
        for client in [&peer, &server] {
            let serve = async {
                let request = soon(requests.next()).await.unwrap();
                assert_eq!(request.from, client.id());
                server.answer(request.token, request.payload).unwrap();
                let again = server.answer(request.token, "again");
                assert_eq!(again, Err(CommandError::QuestionOver.into()));
            };
            let request = client.request(server.id(), "echo", "hello", Duration::from_mins(1));
            assert_eq!(future::zip(soon(request), serve).await.0.unwrap(), "hello");
        }
    });
}

#[test]
fn a_large_answer_arrives_and_an_oversized_one_fails_its_request_at_once() {
    block_on(async {
        let [(server, _events), (peer, _)] = pair().await;
        let mut requests = server.queries("echo").unwrap();
        for client in [&peer, &server] {
            for size in [MAX_VALUE + 1, MAX_MAP_VALUE, MAX_MAP_VALUE + 1] {
                let fits = size <= MAX_MAP_VALUE;
                let serve = async {
                    let request = soon(requests.next()).await.unwrap();
                    assert_eq!(server.answer(request.token, vec![0; size]).is_ok(), fits);
                };
                let request = client.request(server.id(), "echo", "", Duration::from_mins(1));
                let (answer, ()) = future::zip(soon(request), serve).await;
                let expected = fits.then_some(size).ok_or(RequestError::AnswerTooLarge);
                assert_eq!(answer.map(|it| it.len()), expected);
            }
        }
    });
}

#[test]
fn a_request_to_the_own_node_is_an_event_if_its_topic_has_no_receiver() {
    block_on(async {
        let (node, mut events) = start("a", Vec::new()).await;
        future::poll_once(events.next()).await;
        let serve = async {
            let answer = events.find_map(|event| match event {
                Event::Query { token, payload, .. } => Some(Command::Answer { token, payload }),
                _ => None,
            });
            node.command(soon(answer).await.unwrap()).unwrap();
        };
        let request = node.request(node.id(), "echo", "hello", LIMIT);
        assert_eq!(future::zip(request, serve).await.0.unwrap(), "hello");
    });
}

#[test]
fn a_request_without_an_answer_reports_the_reason() {
    block_on(async {
        let [(node, _events), (peer, _)] = pair().await;
        for server in [&node, &peer] {
            let mut unread = server.queries("slow").unwrap();
            let late = node.request(server.id(), "slow", "", Duration::from_millis(20));
            // It is refused shortly before its deadline, unless the machine is too slow for that.
            assert_matches!(
                late.await,
                Err(RequestError::Refused | RequestError::TimedOut)
            );
            let long = node.request(server.id(), "slow", vec![0; MAX_MAP_VALUE + 1], LIMIT);
            assert_matches!(long.await, Err(RequestError::Send(_)));
            if server.id() == node.id() {
                assert_eq!(
                    future::poll_once(unread.next()).await,
                    None,
                    "it has expired"
                );
                let mut cancelled = Box::pin(node.request(node.id(), "slow", "", LIMIT));
                assert_eq!(future::poll_once(&mut cancelled).await, None);
                let token = soon(unread.next()).await.unwrap().token;
                drop(cancelled);
                let over = Err(CommandError::QuestionOver.into());
                assert_eq!(node.answer(token, ""), over);
            }
        }
        for client in [&node, &peer] {
            let unserved = client.request(peer.id(), "unserved", "", LIMIT);
            assert_eq!(unserved.await, Err(RequestError::Refused));
        }
        let unknown = node.request(NodeId::from(1), "slow", "", LIMIT);
        assert_eq!(unknown.await, Err(RequestError::NotUp));

        let _unread = [&node, &peer].map(|server| server.queries("slow").unwrap());
        let [own, remote] = [&node, &peer].map(|to| node.request(to.id(), "slow", "", LIMIT));
        let both = future::zip(own, remote);
        let ((own, remote), ()) = future::zip(both, async { node.shutdown() }).await;
        assert_eq!(own, Err(RequestError::Interrupted(CommandError::Stopped)));
        assert_eq!(
            remote,
            Err(RequestError::Interrupted(CommandError::Stopped))
        );
    });
}

#[test]
fn requests_to_the_own_node_are_bounded_and_cancelling_frees_them() {
    block_on(async {
        let (node, _) = start("a", Vec::new()).await;
        let mut requests = node.queries("slow").unwrap();
        let request = || Box::pin(node.request(node.id(), "slow", "", LIMIT));
        let mut open: Vec<_> = (0..MAX_QUERIES).map(|_| request()).collect();
        for request in &mut open {
            assert_eq!(future::poll_once(request).await, None);
        }
        let short = node.request(node.id(), "slow", "", Duration::from_millis(20));
        assert_eq!(short.await, Err(RequestError::Busy));
        let mut next = Box::pin(node.request(node.id(), "slow", "next", LIMIT));
        assert_eq!(future::poll_once(&mut next).await, None);
        open.clear();
        assert_eq!(soon(requests.next()).await.unwrap().payload, "next");
        assert!(is_idle(&mut requests).await);
    });
}

#[test]
fn a_ring_watch_follows_the_members_that_match_and_are_up() {
    block_on(async {
        let [(a, _), (b, _)] = pair().await;
        let workers = MemberFilter::all().attribute("role", "worker");
        let mut rings = a.watch_ring(workers.clone());
        assert_eq!(rings.next().await.unwrap().owner_of("key"), None);
        b.set("role", "worker").unwrap();
        let ring = soon(rings.next()).await.unwrap();
        assert_eq!(ring.owner_of("key"), Some(b.id()));

        a.set("role", "worker").unwrap();
        let ring = soon(rings.next()).await.unwrap();
        assert_eq!((ring.len(), ring.digest()), (2, a.ring(workers).digest()));
        a.set("load", "high").unwrap();
        assert!(is_idle(&mut rings).await);

        b.leave().unwrap();
        assert!(soon(rings.next()).await.unwrap().members().eq([a.id()]));
        a.shutdown();
        assert!(soon(rings.next()).await.is_none());
    });
}

#[test]
fn an_agreed_ring_waits_for_its_participants_but_not_for_a_bystander() {
    block_on(async {
        let [(a, _), (b, _)] = pair().await;
        a.set("role", "worker").unwrap();
        let mut agreed = AgreedRing::among_sites(Key::new("ring").unwrap());
        let mut settles = |filter| {
            for command in agreed.show(a.ring(filter)) {
                a.command(command).unwrap();
            }
            a.read(|node| agreed.settle(node)).is_some()
        };
        let workers = || MemberFilter::up().has_attribute("role");
        let has_proposal = || a.member(b.id()).unwrap().attribute("ring").is_some();
        assert!(!settles(MemberFilter::up()), "b is in the ring");
        b.set("ring", "another").unwrap();
        poll_while(|| !has_proposal()).await;
        assert!(!settles(workers()), "b proposes another ring");
        b.unset("ring").unwrap();
        poll_while(has_proposal).await;
        assert!(settles(workers()));
    });
}

#[test]
fn the_map_view_reads_ttls_pages_and_watches_by_string() {
    block_on(async {
        let (node, _) = start("a", Vec::new()).await;
        let map = node.map();
        let (mut watch, mut copy) = (map.watch_prefix("app/"), MapCopy::default());
        watch.next().await.unwrap().apply_to(&mut copy);
        map.put_with_ttl("app/lease", "a", LIMIT).unwrap();
        map.counter("app/hits").increment(2).unwrap();
        map.put("other", "b").unwrap();
        soon(watch.next()).await.unwrap().apply_to(&mut copy);
        assert_eq!(copy.get("app/lease").unwrap(), "a");
        assert!(!copy.contains_key("other") && !copy.contains_key(""));

        assert!(map.ttl("app/lease").is_some_and(|left| left <= LIMIT));
        assert_eq!([map.ttl("other"), map.ttl("")], [None, None]);
        let entries = map.entries("app/");
        assert!(entries.iter().map(|(key, value)| (key, value)).eq(&*copy));
        assert_eq!(map.page("app/", "", 1), entries.split_at(1).0);
        assert_eq!(map.page("app/", "app/hits", 9), entries.split_at(1).1);
        assert_eq!(map.get_many(&["", "other"]), [None, Value::new("b").ok()]);
    });
}

#[cfg(feature = "json")]
#[test]
fn a_json_watch_yields_each_state_of_one_document() {
    use crate::adapter::gossip_core::JsonError;

    block_on(async {
        let [(reader, _), (writer, _)] = pair().await;
        let mut watch = reader.map().watch_json::<u16>("port");
        assert_eq!(watch.next().await.unwrap().unwrap(), None);
        writer.map().put_json("port", &80).unwrap();
        assert_eq!(soon(watch.next()).await.unwrap().unwrap(), Some(80));
        let current = reader.map().watch_json("port").next().await;
        assert_eq!(current.unwrap().unwrap(), Some(80_u16));

        reader.map().put_json("ports", &443).unwrap();
        assert!(is_idle(&mut watch).await);
        writer.map().put("port", "eighty").unwrap();
        let invalid = soon(watch.next()).await;
        assert_matches!(invalid, Some(Err(JsonError::Decode(_))));
        let ttl = Duration::from_millis(1);
        writer.map().put_with_ttl("port", "81", ttl).unwrap();
        assert!(soon(watch.any(|port| port.unwrap().is_none())).await);
        reader.shutdown();
        assert!(soon(watch.next()).await.is_none());

        let mut invalid = writer.map().watch_json::<u16>("").into_iter();
        assert_matches!(invalid.next(), Some(Err(JsonError::Key(_))));
        assert!(invalid.next().is_none());
    });
}

#[cfg(feature = "json")]
#[test]
fn a_number_that_json_cannot_represent_is_not_written() {
    let (node, _) = block_on(start("a", Vec::new()));
    let document = |number| {
        let inner: Result<_, ()> = Ok((None::<u8>, vec![Some(number)]));
        std::collections::BTreeMap::from([("null", inner)])
    };
    for number in [f32::NAN, f32::INFINITY, f32::NEG_INFINITY] {
        let error = node.map().put_json("k", &document(number)).unwrap_err();
        assert!(error.to_string().contains("not a JSON number"), "{error}");
    }
    assert_eq!(node.map().get("k"), None);
    node.map().put_json("k", &document(0.5)).unwrap();
    let written = node.map().get("k").unwrap();
    assert_eq!(written, r#"{"null":{"Ok":[null,[0.5]]}}"#);
}

#[test]
fn the_prometheus_text_has_the_metrics_of_the_alerts() {
    // These come from the agent's state directory, settings, handlers and event journal.
    let agent_only = [
        "gossip_condition",
        "gossip_members_missing",
        "gossip_own_member_state_bytes",
        "gossip_own_member_state_limit_bytes",
        "gossip_propagation_delay_seconds_bucket",
    ];
    let (node, _) = block_on(start("a", Vec::new()));
    let text = node.prometheus();
    let is_separator = |it: char| !it.is_ascii_alphanumeric() && it != '_';
    let has = |name: &str| (text.lines()).any(|line| line.split(is_separator).next() == Some(name));
    let words = include_str!("../../gossip-mio/ops/alerts.yml").split(is_separator);
    let names = words.filter(|word| word.starts_with("gossip_"));
    let missing: std::collections::BTreeSet<_> = names.filter(|name| !has(name)).collect();
    assert_eq!(missing, agent_only.into());
    let cluster = super::config("a").node.cluster;
    for sample in [
        "gossip_members{status=\"live\"} 1",
        &format!("gossip_node_info{{cluster=\"{cluster}\",datacenter=\"\"}} 1"),
    ] {
        assert!(text.lines().any(|line| line == sample), "{sample}\n{text}");
    }
}

#[test]
fn a_watch_of_member_state_wakes_for_keys_and_for_the_owners_status() {
    use crate::adapter::gossip_core::Status;

    block_on(async {
        let [(reader, _events), (owner, _)] = pair().await;
        owner.wait_ready(LIMIT).await.unwrap();
        let mut watch = reader.member_state().watch_prefix("shard/");
        let mut copy = std::collections::BTreeMap::new();
        for value in ["1".to_owned(), "2".repeat(100_000)] {
            owner.member_state().put("shard/1", &*value).unwrap();
            loop {
                soon(watch.next()).await.unwrap().apply_to(&mut copy);
                if *copy[&owner.id()].get("shard/1").unwrap() == *value {
                    break;
                }
            }
            assert_eq!(
                reader.member_state().get(owner.id(), "shard/1").unwrap(),
                *value
            );
        }
        owner.shutdown();
        while copy[&owner.id()].owner.status != Status::Down {
            soon(watch.next()).await.unwrap().apply_to(&mut copy);
        }
        assert!(reader.member_state().entries("").iter().eq(copy.values()));
        reader.command(Command::Forget { id: owner.id() }).unwrap();
        soon(watch.next()).await.unwrap().apply_to(&mut copy);
        assert!(copy.is_empty());
        reader.shutdown();
        assert_eq!(soon(watch.next()).await, None);
    });
}

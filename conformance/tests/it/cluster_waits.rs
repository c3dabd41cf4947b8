//! A handle does not answer for a cluster that its node has not found.

use std::cell::RefCell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::time::Duration;

use conformance::service::Simulation;
use conformance::testkit::{MILLI, SECOND};
use futures_lite::{StreamExt, future};
use gossip_net::{CommandError, Handle, Key, MemberFilter, NodeId, Placement, Readiness, Targets};

const SERVERS: usize = 6;
const TIMEOUT: Duration = Duration::from_secs(30);

/// Bytes that do not compress.
fn noise(id: NodeId, index: u64) -> [u8; 8] {
    let mut hasher = DefaultHasher::new();
    (id, index).hash(&mut hasher);
    hasher.finish().to_le_bytes()
}

/// Servers that answer with their id, have the schema `v1` and hold three sessions.
fn servers() -> Simulation {
    let mut cluster = Simulation::of(SERVERS).seeds([0]).start(|_| async {});
    for number in 0..SERVERS {
        let node = cluster.handle(number);
        node.set("schema", "v1").unwrap();
        // A newcomer then needs several datagrams for the member table.
        let padding: Vec<u8> = (0..100_u64).flat_map(|it| noise(node.id(), it)).collect();
        node.set("padding", padding).unwrap();
        let (server, id) = (node.serve("owner").unwrap(), node.id());
        cluster.spawn(number, server.for_each(move |it| it.reply(id.to_string())));
    }
    cluster.pass(20 * SECOND);
    for session in ["sessions/1", "sessions/2", "sessions/3"] {
        cluster.handle(0).map().put(session, "open").unwrap();
    }
    cluster.pass(10 * SECOND);
    cluster
}

/// Adds a node that reaches no seed until the network is healed.
fn add_cut_off(cluster: &mut Simulation) -> Handle {
    cluster.cut_off(0..SERVERS);
    let number = cluster.add_node(|_| {});
    cluster.pass(10 * SECOND);
    cluster.handle(number)
}

fn assert_names_readiness(node: &Handle, error: impl ToString) {
    let (error, readiness) = (error.to_string(), node.readiness().to_string());
    assert!(error.contains(&readiness), "{readiness}: {error}");
}

/// Calls 50 keys at once, and checks that each answer is from the key's owner.
fn assert_owners_answer(cluster: &mut Simulation, client: usize) {
    let answers = Rc::new(RefCell::new(Vec::new()));
    for key in (0..50).map(|it: u32| it.to_string()) {
        let (node, answers) = (cluster.handle(client), answers.clone());
        cluster.spawn(client, async move {
            let answer = node.call("owner", &key, "", TIMEOUT).await;
            answers.borrow_mut().push((key, answer));
        });
        cluster.pass(MILLI);
    }
    cluster.heal();
    cluster.until(TIMEOUT, |_| answers.borrow().len() == 50);
    let ring = cluster.handle(0).ring(Placement::serving("owner"));
    for (key, answer) in answers.take() {
        let owner = ring.owner(key.as_bytes()).unwrap();
        assert_eq!(answer.unwrap().to_string(), owner.to_string(), "key {key}");
    }
}

#[test]
#[ignore = "long"]
fn the_first_calls_of_a_node_reach_their_owners() {
    let mut cluster = servers();
    for _ in 0..20 {
        let client = cluster.add_node(|_| {});
        assert_owners_answer(&mut cluster, client);
        // Among many departed members, a newcomer reports the live ones as up one by one.
        let node = cluster.handle(client);
        cluster.block_on(TIMEOUT, node.leave_and_wait()).unwrap();
    }
}

#[test]
#[ignore = "long"]
fn calls_reach_their_owners_if_the_seeds_answer_late() {
    let mut cluster = servers();
    for _ in 0..5 {
        cluster.cut_off(0..cluster.handles().len());
        let client = cluster.add_node(|_| {});
        cluster.pass(10 * SECOND);
        assert_owners_answer(&mut cluster, client);
    }
}

#[test]
fn a_node_without_its_cluster_names_its_readiness_at_the_timeout() {
    let mut cluster = servers();
    let node = add_cut_off(&mut cluster);
    let (other, start) = (cluster.handle(0).id(), cluster.now());
    let _server = node.serve("owner").unwrap();
    node.map().put("local", "value").unwrap();
    assert_eq!(node.map().get("local").unwrap(), "value");

    cluster.block_on(TIMEOUT, async {
        let error = node.call("owner", "key", "", SECOND).await.unwrap_err();
        assert!(error.is_retry_safe());
        assert_names_readiness(&node, error);
        let request = node.request(other, "owner", "", SECOND).await;
        assert_names_readiness(&node, request.unwrap_err());
        let sent = node.send_acked(other, "note", "", SECOND).await;
        assert_names_readiness(&node, sent.unwrap_err());
        assert_names_readiness(&node, node.send(other, "note", "").unwrap_err());
        assert_names_readiness(&node, node.wait_replicated(1, SECOND).await.unwrap_err());
    });
    assert_eq!(cluster.now() - start, 4 * SECOND);
    assert!(node.prometheus().contains(r#""not_ready"} 2"#));
}

#[test]
#[ignore = "long"]
fn a_node_without_its_cluster_confirms_no_rollout() {
    let mut cluster = servers();
    let (node, schema) = (add_cut_off(&mut cluster), Key::new("schema").unwrap());
    node.set("schema", "v2").unwrap();
    let agreed = cluster.block_on(TIMEOUT, node.wait_agreement(&schema, SECOND));
    assert_names_readiness(&node, agreed.unwrap_err());

    cluster.heal();
    let agreed = cluster.block_on(2 * TIMEOUT, node.wait_agreement(&schema, TIMEOUT));
    assert!(agreed.unwrap_err().to_string().contains("6 live members"));
}

#[test]
fn a_prefix_delete_waits_for_the_map() {
    let mut cluster = servers();
    let node = add_cut_off(&mut cluster);
    let mut deletion = Box::pin(node.delete_prefix("sessions/"));
    let early = cluster.block_on(TIMEOUT, node.timeout(SECOND, &mut deletion));
    assert_eq!(early, None);
    cluster.heal();
    assert_eq!(cluster.block_on(TIMEOUT, deletion), Ok(3));
}

#[test]
fn watches_of_the_members_that_are_up_begin_with_the_cluster() {
    let mut cluster = servers();
    let node = add_cut_off(&mut cluster);
    let mut rings = node.watch_ring(MemberFilter::up());
    let mut lists = node.watch_members_where(MemberFilter::up());
    let current = node.watch_ring(MemberFilter::up()).into_current();
    cluster.block_on(TIMEOUT, async {
        assert!(node.timeout(MILLI, rings.next()).await.is_none());
        assert!(node.timeout(MILLI, lists.next()).await.is_none());
        assert_eq!(node.watch_members().next().await.unwrap().len(), 1);
    });
    assert!(current.get().is_empty());

    cluster.heal();
    let (ring, list) = cluster.block_on(TIMEOUT, future::zip(rings.next(), lists.next()));
    assert_eq!(node.readiness(), Readiness::Syncing, "they need no map");
    assert_eq!(ring.unwrap().len(), SERVERS + 1);
    assert_eq!(list.unwrap().len(), SERVERS + 1);
    assert_eq!(current.get().len(), SERVERS + 1);
}

#[test]
#[ignore = "long"]
fn a_query_waits_for_its_targets_although_nothing_polls_it() {
    let mut cluster = servers();
    let node = add_cut_off(&mut cluster);
    let (mut early, start) = (
        node.query(Targets::All, "owner", "", MILLI).unwrap(),
        cluster.now(),
    );
    assert_eq!(cluster.block_on(TIMEOUT, early.next()), None);
    assert_eq!((early.outcome(), cluster.now() - start), (None, MILLI));
    assert_names_readiness(&node, early.error().unwrap());

    let answers = node.query(Targets::All, "owner", "", TIMEOUT).unwrap();
    cluster.heal();
    cluster.pass(2 * TIMEOUT);
    assert_eq!(cluster.block_on(SECOND, answers.count()), SERVERS);
}

#[test]
#[ignore = "long"]
fn waiting_queries_are_limited_and_end_when_dropped() {
    let mut cluster = servers();
    let node = add_cut_off(&mut cluster);
    let ask = || node.query(Targets::All, "dropped", "", TIMEOUT);
    let waiting: Vec<_> = (0..gossip_core::MAX_QUERIES)
        .map(|_| ask().unwrap())
        .collect();
    assert_eq!(ask().unwrap_err(), CommandError::TooManyQueries.into());
    drop(waiting);
    drop(ask().unwrap());

    let mut queries = cluster.handle(0).queries("dropped").unwrap();
    cluster.heal();
    let query = cluster.block_on(2 * TIMEOUT, node.timeout(TIMEOUT, queries.next()));
    assert_eq!(query, None);
}

#[test]
fn early_requests_and_messages_wait_for_their_member() {
    let mut cluster = servers();
    let (node, server) = (add_cut_off(&mut cluster), cluster.handle(SERVERS - 1));
    let _notes = server.messages("note").unwrap();
    cluster.heal();
    let request = node.request(server.id(), "owner", "", TIMEOUT);
    let message = node.send_acked(server.id(), "note", "", TIMEOUT);
    let (answer, sent) = cluster.block_on(TIMEOUT, future::zip(request, message));
    assert_eq!(answer.unwrap().to_string(), server.id().to_string());
    assert_eq!(sent, Ok(()));
}

#[test]
fn invalid_arguments_do_not_wait() {
    let mut cluster = servers();
    let (node, other) = (add_cut_off(&mut cluster), cluster.handle(0).id());
    let large = vec![0; 5000];
    assert!(node.query(Targets::All, "a", &*large, TIMEOUT).is_err());
    cluster.block_on(MILLI, async {
        let message = node.send_acked(other, "a", &*large, TIMEOUT);
        assert!(message.await.is_err());
        for (topic, payload) in [
            ("", &[][..]),
            ("a", &vec![0; gossip_core::MAX_MAP_VALUE + 1]),
        ] {
            assert!(node.call(topic, "", payload, TIMEOUT).await.is_err());
            assert!(node.request(other, topic, payload, TIMEOUT).await.is_err());
            assert!(
                node.send_acked(other, topic, payload, TIMEOUT)
                    .await
                    .is_err()
            );
        }
    });
}

#[test]
fn a_node_that_expects_more_members_reaches_only_itself() {
    let mut cluster = servers();
    let number = cluster.add_node(|config| config.expect = 9);
    let (node, other) = (cluster.handle(number), cluster.handle(0).id());
    let server = node.serve("own").unwrap();
    cluster.spawn(number, server.for_each(|it| it.reply("")));
    cluster.pass(10 * SECOND);
    cluster.block_on(TIMEOUT, async {
        let request = node.request(other, "owner", "", SECOND).await;
        assert_names_readiness(&node, request.unwrap_err());
        node.request(node.id(), "own", "", SECOND).await.unwrap();
        let call = node.call("owner", "key", "", SECOND).await;
        assert_names_readiness(&node, call.unwrap_err());
    });
}

#[test]
#[ignore = "long"]
fn the_waits_end_when_the_node_leaves_or_stops() {
    for expected in [CommandError::Left, CommandError::Stopped] {
        let mut cluster = servers();
        let node = add_cut_off(&mut cluster);
        let mut rings = node.watch_ring(MemberFilter::up());
        let mut answers = node.query(Targets::All, "owner", "", TIMEOUT).unwrap();
        let waits = future::zip(
            node.delete_prefix("sessions/"),
            node.call("owner", "key", "", TIMEOUT),
        );
        let end = async {
            node.sleep(SECOND).await.unwrap();
            if expected == CommandError::Left {
                node.leave().unwrap();
            } else {
                node.shutdown();
            }
        };
        let ((deleted, called), ()) = cluster.block_on(2 * SECOND, future::zip(waits, end));
        assert_eq!(deleted, Err(expected));
        assert!(
            called
                .unwrap_err()
                .to_string()
                .contains(&expected.to_string())
        );
        assert_eq!(cluster.block_on(SECOND, answers.next()), None);
        assert_eq!(answers.error(), Some(&expected.into()));
        assert!(cluster.block_on(TIMEOUT, rings.next()).is_none());
    }
}

#[test]
fn a_node_that_drains_still_answers_for_its_cluster() {
    let mut cluster = servers();
    let (node, other) = (cluster.handle(1), cluster.handle(0));
    // An unanswered request keeps the node draining.
    let _unread = node.queries("slow").unwrap();
    let _open = other.query(Targets::Members(vec![node.id()]), "slow", "", TIMEOUT);
    cluster.pass(SECOND);
    node.leave().unwrap();
    cluster.block_on(2 * SECOND, async {
        node.call("owner", "key", "", SECOND).await.unwrap();
        let answers = node.query(Targets::All, "owner", "", SECOND).unwrap();
        assert_eq!(answers.count().await, SERVERS - 1);
        let ring = node.watch_ring(MemberFilter::up()).next().await;
        assert_eq!(ring.unwrap().len(), SERVERS - 1);
        assert_eq!(node.delete_prefix("sessions/").await, Ok(3));
    });
}

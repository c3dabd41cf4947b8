//! A leaving node takes no new work, and finishes the work that it has.

use std::assert_matches;

use conformance::service::Simulation;
use conformance::testkit::{MILLI, MINUTE, SECOND};
use futures_lite::StreamExt;
use futures_lite::future::zip;
use gossip_core::{CommandError, HandOver};
use gossip_net::{Handle, MemberFilter, RequestError};

/// Serves "echo" at once. A "job" takes 3 s, calls another member and writes its result.
async fn serve(node: Handle) {
    let (echoes, mut jobs) = (node.queries("echo").unwrap(), node.queries("job").unwrap());
    let echoes = echoes.filter(|it| it.payload != "ignored");
    let echoes = echoes.for_each(|it| node.answer(it.token, "ok").unwrap());
    let jobs = async {
        while let Some(job) = jobs.next().await {
            node.sleep(3 * SECOND).await.unwrap();
            let owner = node.ring(MemberFilter::up()).owner_of("key").unwrap();
            node.request(owner, "echo", "", SECOND).await.unwrap();
            node.map().put("result", vec![b'v'; 50_000]).unwrap();
            node.wait_replicated(1, SECOND).await.unwrap();
            node.answer(job.token, "ok").unwrap();
        }
    };
    zip(echoes, jobs).await;
}

fn trio() -> Simulation {
    let mut cluster = Simulation::of(3).start(serve);
    cluster.pass(10 * SECOND);
    cluster
}

#[test]
fn a_draining_node_leaves_all_rings_and_refuses_requests_at_once() {
    let mut cluster = trio();
    let (client, server) = (cluster.handle(1), cluster.handle(2));
    let id = server.id();
    cluster.spawn(1, async move {
        drop(client.request(id, "echo", "ignored", MINUTE).await)
    });
    cluster.pass(100 * MILLI);
    server.leave().unwrap();
    // The first request crosses the announcement.
    for node in [0, 1, 2].map(|node| cluster.handle(node)) {
        let answer = cluster.block_on(100 * MILLI, node.request(id, "echo", "", MINUTE));
        assert_matches!(
            answer,
            Err(RequestError::NotUp | RequestError::Refused),
            "{answer:?}"
        );
        cluster.pass(50 * MILLI);
        assert_eq!(node.ring(MemberFilter::up()).len(), 2);
    }
    let outcome = cluster.block_on(12 * SECOND, server.leave_and_wait());
    // The ignored request has kept it draining.
    assert_matches!(outcome, Err(gossip_net::LeaveError::Incomplete(it)) if it.answers && !it.map);
}

#[test]
fn a_draining_handler_queries_writes_and_answers_a_peer_or_its_own_node() {
    for client in [0, 2] {
        let mut cluster = trio();
        let (client, server) = (cluster.handle(client), cluster.handle(2));
        let leave = async {
            server.sleep(SECOND).await.unwrap();
            server.leave_and_wait().await
        };
        let request = client.request(server.id(), "job", "", MINUTE);
        let (answer, outcome) = cluster.block_on(6 * SECOND, zip(request, leave));
        assert_eq!((answer.err(), outcome), (None, Ok(HandOver::Complete)));
        assert!(cluster.handle(0).map().get("result").is_some());
    }
}

#[test]
fn a_draining_node_handles_the_messages_that_it_has_acknowledged() {
    let mut cluster = trio();
    let (client, server) = (cluster.handle(0), cluster.handle(2));
    let mut orders = server.messages("order").unwrap();
    for _ in 0..10 {
        let sent = client.send_acked(server.id(), "order", "", SECOND);
        cluster.block_on(SECOND, sent).unwrap();
    }
    server.leave().unwrap();
    for _ in 0..10 {
        cluster.block_on(SECOND, orders.next()).unwrap();
        cluster.pass(200 * MILLI);
        server.map().counter("orders").increment(1).unwrap();
    }
    cluster.pass(500 * MILLI);
    assert_eq!(
        server.command(gossip_core::Command::ForgetDown),
        Err(CommandError::Left)
    );
    cluster
        .block_on(2 * SECOND, server.leave_and_wait())
        .unwrap();
    assert_eq!(client.map().counter("orders").get(), 10);
}

//! A server whose runtime was blocked does not serve the requests that expired in its socket.

use std::sync::mpsc;
use std::time::Duration;

use futures_lite::StreamExt;
use gossip_net::{Config, Handle, RequestError};
use tokio::sync::oneshot;

/// Only a failing test reaches this timeout.
const LIMIT: Duration = Duration::from_mins(1);

async fn start(name: &str, seeds: Vec<String>) -> Handle {
    let mut config = Config::new(name, "127.0.0.1:0".parse().unwrap());
    config.node.cluster = "stalled".to_owned();
    config.seeds = seeds;
    let (node, _) = gossip_net::tokio::spawn(config).await.unwrap();
    node.wait_ready(LIMIT).await.unwrap();
    node
}

/// Blocks its runtime after the first request, and expects only awaited ones afterwards.
#[tokio::main(flavor = "current_thread")]
async fn serve(
    started: oneshot::Sender<Handle>,
    blocked: oneshot::Sender<()>,
    resume: mpsc::Receiver<()>,
) {
    let node = start("server", Vec::new()).await;
    let mut requests = node.queries("work").unwrap();
    started.send(node.clone()).unwrap();
    let first = requests.next().await.unwrap();
    node.answer(first.token, "").unwrap();
    blocked.send(()).unwrap();
    resume.recv().unwrap();
    while let Some(request) = requests.next().await {
        assert_eq!(request.payload, "awaited");
        node.answer(request.token, "").unwrap();
    }
}

#[tokio::test]
async fn a_stall_that_is_shorter_than_an_interval_counts_against_the_deadline() {
    let (started, server) = oneshot::channel();
    let (blocked, is_blocked) = oneshot::channel();
    let (resume, resumed) = mpsc::channel();
    let thread = std::thread::spawn(move || serve(started, blocked, resumed));
    let server = server.await.unwrap();
    let client = start("client", vec![server.local_addr().to_string()]).await;
    let request = |topic, payload, timeout| client.request(server.id(), topic, payload, timeout);
    let rest = async {
        is_blocked.await.unwrap();
        // The second timeout covers the time that the first request has spent on its way.
        for (topic, millis) in [("work", 40), ("other", 300)] {
            let result = request(topic, "abandoned", Duration::from_millis(millis)).await;
            assert_eq!(result, Err(RequestError::TimedOut));
        }
        resume.send(()).unwrap();
        request("work", "awaited", LIMIT).await
    };
    let (first, last) = tokio::join!(request("work", "first", LIMIT), rest);
    assert_eq!((first.err(), last.err()), (None, None));
    server.shutdown();
    thread.join().unwrap();
}

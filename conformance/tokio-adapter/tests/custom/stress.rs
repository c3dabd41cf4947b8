//! Every adapter's requests survive a leave and a stall, and its streams yield.

use std::pin::pin;
use std::time::Duration;

use futures_lite::future::{poll_fn, poll_once};
use futures_lite::{Stream, StreamExt};
use gossip_net::reactor::{Direction, Reactor};
use gossip_net::{Config, Handle, MemberFilter, RequestError};

/// Only a failing test reaches this timeout.
const LIMIT: Duration = Duration::from_mins(1);

/// Works for longer than a time slice on one item, while `produce` makes the next one ready.
async fn assert_yields(mut stream: impl Stream + Unpin, mut produce: impl FnMut()) {
    produce();
    stream.next().await.unwrap();
    produce();
    std::thread::sleep(Duration::from_millis(2));
    let name = std::any::type_name_of_val(&stream);
    assert!(
        poll_once(stream.next()).await.is_none(),
        "{name} did not yield"
    );
    stream.next().await.unwrap();
}

async fn streams_yield(node: &Handle, events: impl Stream + Unpin) {
    let mut steps = (0_u32..).map(|step| step.to_string());
    let mut produce = || {
        let step = steps.next().unwrap();
        node.map().put("step", &*step).unwrap();
        node.member_state().put("step", &*step).unwrap();
        node.set("step", step).unwrap();
    };
    let state = node.member_state();
    assert_yields(events, &mut produce).await;
    assert_yields(node.subscribe(), &mut produce).await;
    assert_yields(node.watch_members(), &mut produce).await;
    assert_yields(node.map().watch_prefix(""), &mut produce).await;
    assert_yields(node.map().watch_pages(""), &mut produce).await;
    assert_yields(state.watch_prefix(""), &mut produce).await;
    assert_yields(state.watch_members(MemberFilter::all(), ""), produce).await;
    let send = || node.send(node.id(), "note", "").unwrap();
    assert_yields(node.messages("note").unwrap(), send).await;
}

async fn requests_survive(server: &Handle, client: &Handle) {
    let up = |node: &Handle| node.watch_members_where(MemberFilter::up());
    for node in [server, client] {
        assert!(up(node).any(|it| it.len() == 2).await);
    }
    let mut requests = server.queries("work").unwrap();
    let expired = server.request(server.id(), "work", "old", Duration::from_millis(5));
    // It is refused shortly before its deadline, unless the machine is too slow for that.
    let expired = expired.await;
    std::assert_matches!(expired, Err(RequestError::Refused | RequestError::TimedOut));

    let sent = server.now();
    let mut answer = pin!(client.request(server.id(), "work", "new", LIMIT));
    assert_eq!(poll_once(&mut answer).await, None);
    let request = requests.next().await.unwrap();
    assert_eq!(request.payload, "new");
    assert!((sent + LIMIT / 2..=server.now() + LIMIT).contains(&request.deadline));

    client.leave().unwrap();
    assert!(up(server).any(|it| it.len() == 1).await);
    server.answer(request.token, "ok").unwrap();
    assert_eq!(answer.await.unwrap(), "ok");
}

async fn check<H: Into<Handle>, E: Stream + Unpin>(start: impl AsyncFn(Config) -> (H, E)) {
    let start = async |name, seeds| {
        let mut config = Config::new(name, "127.0.0.1:0".parse().unwrap());
        (config.seeds, config.node.leave_timeout) = (seeds, LIMIT);
        config.node.cluster = format!(
            "{:?} of {}",
            std::thread::current().id(),
            std::process::id()
        );
        let (node, events) = start(config).await;
        let node: Handle = node.into();
        node.wait_ready(LIMIT).await.unwrap();
        (node, events)
    };
    let checks = async {
        let (server, events) = start("server", Vec::new()).await;
        streams_yield(&server, events).await;
        let (client, _) = start("client", vec![server.local_addr().to_string()]).await;
        requests_survive(&server, &client).await;
    };
    tokio::time::timeout(LIMIT, checks).await.unwrap();
}

#[tokio::test]
async fn requests_survive_and_streams_yield_on_tokio() {
    check(async |config| gossip_net::tokio::spawn(config).await.unwrap()).await;
}

#[tokio::test]
async fn requests_survive_and_streams_yield_on_gossip_mio() {
    check(async |config| gossip_mio::nonblocking::spawn(config).await.unwrap()).await;
}

#[tokio::test]
async fn requests_survive_and_streams_yield_on_gossip_async_std() {
    check(async |config| gossip_async_std::spawn(config).await.unwrap()).await;
}

#[tokio::test]
async fn a_ready_socket_never_appears_blocked_on_tokio() {
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_nonblocking(true).unwrap();
    let mut socket = gossip_net::tokio::Tokio.udp(socket).unwrap();
    let mut write = poll_fn(|cx| socket.poll_io(cx, Direction::Write, &mut |_| Ok(0)));
    (&mut write).await.unwrap();
    // Several times tokio's budget.
    for _ in 0..1000 {
        assert!(poll_once(&mut write).await.is_some());
    }
}

//! What a newcomer may write does no silent harm, on any adapter.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc;
use std::time::Duration;
use std::{process, thread};

use futures_lite::StreamExt;
use futures_lite::future::{block_on, poll_once};
use gossip_net::{Config, Event, Events, Handle, MemberFilter, Status};
use tokio::runtime::Runtime;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Calls `check` with a peer and a ready node of each adapter.
fn on_each_adapter(check: fn(&gossip_mio::Handle, Handle, Events)) {
    let runtime = Runtime::new().unwrap();
    for adapter in ["mio", "tokio", "async-std"] {
        let mut config = Config::new("peer", "127.0.0.1:0".parse().unwrap());
        let thread = thread::current().id();
        config.node.cluster = format!("{adapter} in {thread:?} of {}", process::id());
        let (peer, _) = gossip_mio::spawn(config.clone()).unwrap();
        config.name = "service".into();
        config.node.seeds = vec![peer.local_addr()];
        let started = match adapter {
            "mio" => block_on(gossip_mio::nonblocking::spawn(config)),
            "tokio" => runtime.block_on(gossip_net::tokio::spawn(config)),
            _ => block_on(gossip_async_std::spawn(config)),
        };
        let (node, events) = started.unwrap();
        block_on(node.wait_ready(TIMEOUT)).unwrap();
        let mut members = peer.watch_members_where(MemberFilter::up());
        while members.next_timeout(TIMEOUT).unwrap().len() < 2 {}
        println!("{adapter}");
        check(&peer, node, events);
    }
}

/// Fails instead of hanging if `code` deadlocks.
fn without_deadlock(code: impl FnOnce() + Send + 'static) {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        code();
        sender.send(())
    });
    receiver.recv_timeout(TIMEOUT).unwrap();
}

#[test]
fn a_current_value_keeps_its_node_running() {
    on_each_adapter(|peer, node, events| {
        let id = node.id();
        let mut updates = node.map().watch_prefix("limit").into_iter();
        let limit = node.map().watch_json::<u32>("limit").into_current();
        drop((node, events));
        peer.map().put_json("limit", &200).unwrap();
        while *limit.get() != Some(200) {
            updates.next_timeout(TIMEOUT).unwrap();
        }

        let mut members = peer.watch_members();
        drop(limit);
        while peer.member(id).unwrap().status != Status::Left {
            members.next_timeout(TIMEOUT).unwrap();
        }
    });
}

#[test]
fn a_view_may_ask_the_handle_for_the_id_and_the_name() {
    on_each_adapter(|_, node, _| {
        without_deadlock(move || {
            node.read(|view| assert_eq!((node.id(), node.name()), (view.id(), view.name())));
        });
    });
}

#[test]
fn any_other_use_of_the_node_in_a_view_panics_and_leaves_it_running() {
    on_each_adapter(|_, node, _| {
        without_deadlock(move || {
            let members = node.watch_members().into_current();
            let calls: [&dyn Fn(); 5] = [
                &|| drop(node.members()),
                &|| drop(node.map().get("key")),
                &|| node.map().put("key", "value").unwrap(),
                &|| node.read(|_| ()),
                &|| drop(members.get()),
            ];
            for call in calls {
                call();
                let outcome = catch_unwind(AssertUnwindSafe(|| node.read(|_| call())));
                let reason = *outcome.unwrap_err().downcast::<&str>().unwrap();
                assert!(reason.contains("inside `Handle::read`"), "{reason}");
            }
            node.map().put("key", "value").unwrap();
            block_on(node.wait_replicated(1, TIMEOUT)).unwrap();
        });
    });
}

#[test]
fn a_view_may_answer_a_request() {
    on_each_adapter(|peer, node, _| {
        let mut server = node.serve("name").unwrap();
        let id = node.id();
        thread::scope(|scope| {
            let answer = scope.spawn(|| peer.request(id, "name", "", TIMEOUT));
            let request = block_on(server.next()).unwrap();
            node.read(|view| request.reply(view.name().as_str()));
            assert_eq!(answer.join().unwrap().unwrap(), "service");
        });
    });
}

#[test]
fn events_take_messages_and_requests_only_once_they_are_read() {
    on_each_adapter(|peer, node, mut events| {
        let brief = Duration::from_millis(200);
        assert!(peer.send_acked(node.id(), "jobs", "1", brief).is_err());
        let refused = peer.request(node.id(), "jobs", "2", TIMEOUT).unwrap_err();
        assert!(refused.is_retry_safe(), "{refused}");

        block_on(poll_once(events.next()));
        peer.send_acked(node.id(), "jobs", "3", TIMEOUT).unwrap();
        let message = events.find_map(|event| match event {
            Event::Message { payload, .. } => Some(payload),
            _ => None,
        });
        assert_eq!(block_on(message).unwrap().as_bytes(), b"3");
        let _answers = peer.query(gossip_net::Targets::All, "jobs", "4", TIMEOUT);
        let query = events.any(|event| matches!(event, Event::Query { .. }));
        assert_eq!(block_on(node.timeout(TIMEOUT, query)), Some(true));
        node.shutdown();
    });
}

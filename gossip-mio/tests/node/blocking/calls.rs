//! The blocking forms of calls, messages and subscriptions.

use std::assert_matches;
use std::thread;

use gossip_mio::{Event, Handle, RequestError};

use super::{LIMIT, start, wait_for_up};

/// Two nodes that see each other up.
fn pair() -> (Handle, Handle) {
    let (a, mut a_events) = start("a", &[]);
    let (b, mut b_events) = start("b", &[a.local_addr().to_string()]);
    wait_for_up(&mut a_events, b.id());
    wait_for_up(&mut b_events, a.id());
    (a, b)
}

#[test]
fn a_call_returns_the_answer_or_the_error_of_the_server() {
    let (a, b) = pair();
    let mut server = a.serve("echo").unwrap();
    thread::scope(|scope| {
        scope.spawn(|| {
            let request = server.next_timeout(LIMIT).unwrap();
            request.reply(request.payload.as_bytes());
            server.next_timeout(LIMIT).unwrap().fail("closed");
        });
        let answer = b.call("echo", "key", "hello", LIMIT).unwrap();
        assert_eq!(answer.as_bytes(), b"hello");
        let error = b.call("echo", "key", "hello", LIMIT).unwrap_err();
        assert_matches!(error, RequestError::Failed { .. }, "{error}");
    });
}

#[cfg(feature = "json")]
#[test]
fn calls_and_requests_take_and_return_types() {
    let (a, b) = pair();
    let mut server = a.serve_json::<u32>("double").unwrap();
    thread::scope(|scope| {
        scope.spawn(|| {
            for _ in 0..2 {
                let request = server.next_timeout(LIMIT).unwrap();
                request.reply_json(&(2 * request.payload));
            }
        });
        let called: u32 = b.call_json("double", "key", &2, LIMIT).unwrap();
        let requested: u32 = b.request_json(a.id(), "double", &3, LIMIT).unwrap();
        assert_eq!((called, requested), (4, 6));
    });
}

#[test]
fn an_acknowledged_message_reaches_the_receiver_of_its_topic() {
    let (a, b) = pair();
    let mut messages = a.messages("mail").unwrap();
    b.send_acked(a.id(), "mail", "text", LIMIT).unwrap();
    let message = messages.next_timeout(LIMIT).unwrap();
    assert_eq!(message.from, b.id());
    assert_eq!(message.payload.as_bytes(), b"text");
    #[cfg(feature = "json")]
    {
        b.send_acked_json(a.id(), "mail", &[1, 2], LIMIT).unwrap();
        let message = messages.next_timeout(LIMIT).unwrap();
        assert_eq!(message.payload.as_bytes(), b"[1,2]");
    }
}

#[test]
fn a_subscription_has_all_broadcasts_unless_it_names_a_topic() {
    let (a, b) = pair();
    let (mut all, mut news) = (a.subscribe(), a.broadcasts("news").unwrap());
    b.broadcast("weather", "rain").unwrap();
    b.broadcast("news", "none").unwrap();
    let topic = |event| match event {
        Event::Broadcast { name, .. } => Some(name.to_string()),
        _ => None,
    };
    let all = std::iter::repeat_with(|| all.next_timeout(LIMIT).unwrap());
    let topics = Vec::from_iter(all.filter_map(topic).take(2));
    assert_eq!(topics, ["weather", "news"]);
    assert_eq!(topic(news.next_timeout(LIMIT).unwrap()).unwrap(), "news");
}

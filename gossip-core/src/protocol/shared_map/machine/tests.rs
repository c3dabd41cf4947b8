//! Tests of two map components that exchange messages directly, without nodes.

use alloc::string::ToString;
use alloc::vec::Vec;
use core::assert_matches;
use core::net::SocketAddr;
use std::{format, vec};

use super::*;
use crate::api::command::CommandError;
use crate::api::config::Mode;
use crate::api::event::Event;
use crate::base::hlc::WallClock;
use crate::base::key_value::Key;
use crate::base::key_value::{Policy, Value};
use crate::base::memory_budget::MemoryBudget;
use crate::base::time::Instant;
use crate::context::{MapOutgoing, Outgoing, Timer};
use crate::model::member_log::attribute::Declared;
use crate::model::membership::segment::Segment;
use crate::model::replica::VectorItem;
use crate::protocol::failure::votes::Votes;
use crate::protocol::shared_map::NewValue;
use crate::protocol::shared_map::dispatch::Incoming;
use crate::protocol::shared_map::transfer::sending::Peer;
use crate::protocol::shared_map::transfer::sources::Purpose;
use crate::protocol::testing::{Context, OWN, WALL, address, at, context, log_of};
use crate::wire::datagram::{Datagram, Encoder, Space};
use crate::wire::message::{Item, Message, ModeTag, PushHead};

mod capacity;
mod offers;
mod pushes;
mod sources;
mod steps;

/// The other node's id and port.
const PEER_NUMBER: u16 = 2;

/// The interval, in milliseconds.
const INTERVAL_MS: u64 = 1000;

/// One of two nodes, reduced to its map.
struct Side {
    context: Context,
    map: SharedMap,
}

/// The two nodes. Each knows that the other is up.
fn pair(change: impl Fn(&mut Config)) -> (Side, Side) {
    let change = |config: &mut Config| {
        config.interval = Duration::from_millis(INTERVAL_MS);
        change(config);
    };
    let mut first = context(change);
    first.learn(PEER_NUMBER);
    let mut second = context(change);
    second.env.own_id = second.learn(PEER_NUMBER);
    second.env.address = address(PEER_NUMBER);
    (Side::new(first), Side::new(second))
}

fn key(text: &str) -> Key {
    Key::new(text).unwrap()
}

fn value(text: &str) -> Value {
    Value::new(text).unwrap()
}

impl Side {
    fn new(context: Context) -> Self {
        let map = SharedMap::new(
            context.env.own_id,
            context.env.generation,
            &context.env.config,
        );
        Self { context, map }
    }

    fn put(&mut self, text: &str, content: &str) {
        let written = self.try_put(text, content, Policy::LastWriteWins);
        written.unwrap();
    }

    fn try_put(&mut self, text: &str, content: &str, policy: Policy) -> Result<(), CommandError> {
        let Self { context, map } = self;
        map.put(
            &context.env,
            &context.members,
            &context.clocks,
            &mut context.effects,
            &key(text),
            NewValue {
                value: &value(content),
                policy,
                lifetime: None,
            },
        )
    }

    fn get(&self, text: &str) -> Option<Vec<u8>> {
        let reading = self.map.map().get(text.as_bytes())?;
        Some(reading.value.to_vec())
    }

    fn flush(&mut self) {
        self.map.flush(
            &self.context.env,
            &self.context.members,
            &mut self.context.effects,
            &Votes::default(),
        );
    }

    fn maintain(&mut self, max_retries: Option<u32>) {
        self.map.maintain(
            &self.context.env,
            &self.context.members,
            &self.context.clocks,
            &mut self.context.effects,
            max_retries,
        );
    }

    /// This side as the other sees it, with a validated address.
    fn peer(&self) -> Peer {
        Peer {
            datacenter: Default::default(),
            origin: self.context.env.sender(),
            address: self.context.env.address,
            awaits_vector: false,
            is_known: false,
            has_served_neighbour: false,
            is_local: true,
            flow_delta: None,
        }
    }

    fn messages(&mut self) -> Vec<MapOutgoing> {
        let messages = self.context.effects.drain_messages();
        let of_map = |message| match message {
            Outgoing::Map(message) => Some(message),
            // A writer measures the RTT before its first write.
            Outgoing::Ping { .. } => None,
            other => panic!("{other:?}"),
        };
        messages.filter_map(of_map).collect()
    }

    fn events(&mut self) -> Vec<Event> {
        self.context.effects.drain_events().collect()
    }

    /// Encodes all of this side's queued messages.
    fn datagrams(&mut self) -> Vec<(SocketAddr, Vec<u8>)> {
        let mut datagrams = Vec::new();
        for message in self.messages() {
            let mut next = Some(message);
            while let Some(message) = next {
                let mut body = vec![0; 500];
                let Some((to, _)) = self.context.members.locate(message.receiver()) else {
                    break;
                };
                let written = self.map.write_message(
                    &self.context.env,
                    &self.context.members,
                    message,
                    Space::all(&mut body),
                );
                let Some((len, rest)) = written else {
                    break;
                };
                body.truncate(len);
                datagrams.push((to, body));
                next = rest;
            }
        }
        datagrams
    }

    /// Handles a peer's datagram.
    fn take(&mut self, peer: Peer, body: &[u8]) {
        let Self { context, map } = self;
        let datagram = Datagram::decode(body).unwrap();
        let incoming = Incoming {
            peer,
            datagram: &datagram,
            budget: &mut MemoryBudget::of(body.len()),
            is_unfinished: false,
        };
        let (env, members, effects) = (&context.env, &context.members, &mut context.effects);
        map.on_message(env, members, effects, &Votes::default(), incoming);
    }

    /// Handles the map digest of a SYN from `other`.
    fn receive_summary(&mut self, other: &Self, mode: ModeTag) {
        let mut body = [0; 500];
        // Which message carries the items does not matter.
        let (tree, segment) = (0, Segment::ALL);
        let head = Message::Push(PushHead { tree, segment });
        let mut encoder =
            Encoder::new(Space::all(&mut body), other.context.env.sender(), head).unwrap();
        other
            .map
            .write_summary(&other.context.env, None, &mut encoder);
        let len = encoder.len();
        let datagram = Datagram::decode(&body[..len]).unwrap();
        let advertised = datagram.found.map;
        let Self { context, map } = self;
        map.on_summary(
            &context.env,
            &mut context.effects,
            other.peer(),
            mode,
            advertised,
            datagram.items,
        );
    }

    /// Advances the clock.
    fn wait(&mut self, millis: u64) {
        self.context.env.now += Duration::from_millis(millis);
    }
}

/// Delivers datagrams in both directions until neither side has more to send.
fn deliver(a: &mut Side, b: &mut Side) {
    for _ in 0..100 {
        let (from_a, from_b) = (a.datagrams(), b.datagrams());
        if from_a.is_empty() && from_b.is_empty() {
            return;
        }
        for (to, body) in from_a {
            assert_eq!(to, b.context.env.address);
            b.take(a.peer(), &body);
        }
        for (to, body) in from_b {
            assert_eq!(to, a.context.env.address);
            a.take(b.peer(), &body);
        }
    }
    panic!("they go on for ever");
}

/// Delivers the first chunk of a delta from `a` to `b`, and returns the other chunks.
fn begin_delta(a: &mut Side, b: &mut Side) -> Vec<Vec<u8>> {
    for n in 0..20 {
        a.put(&format!("k{n}"), &"v".repeat(100));
    }
    b.receive_summary(a, ModeTag::PushPull);
    for (_, body) in b.datagrams() {
        a.take(b.peer(), &body);
    }
    let mut chunks: Vec<_> = a.datagrams().into_iter().map(|(_, body)| body).collect();
    assert!(chunks.len() > 3);
    b.take(a.peer(), &chunks.remove(0));
    assert!(b.map.receiving.is_busy());
    chunks
}

#[test]
fn maps_converge_in_one_exchange() {
    let (mut a, mut b) = pair(|_| ());
    a.put("of a", "1");
    b.put("of b", "2");
    b.receive_summary(&a, ModeTag::PushPull);
    deliver(&mut a, &mut b);
    for side in [&a, &b] {
        assert_eq!(side.get("of a").unwrap(), b"1");
        assert_eq!(side.get("of b").unwrap(), b"2");
    }
    assert_eq!(a.map.map().summary(), b.map.map().summary());
    b.receive_summary(&a, ModeTag::PushPull);
    assert!(b.messages().is_empty(), "equal maps cause no messages");
}

#[test]
fn the_syn_mode_decides_who_sends() {
    for (mode, a_learns, b_learns) in [
        (Mode::PushPull, true, true),
        (Mode::Push, false, true),
        (Mode::Pull, true, false),
    ] {
        let (mut a, mut b) = pair(|config| config.mode = mode);
        a.put("of a", "1");
        b.put("of b", "2");
        b.receive_summary(&a, mode.into());
        deliver(&mut a, &mut b);
        let learned = (a.get("of b").is_some(), b.get("of a").is_some());
        assert_eq!(learned, (a_learns, b_learns), "{mode:?}");
    }
}

#[test]
fn a_gap_before_a_batch_is_repaired() {
    let (mut a, mut b) = pair(|_| ());
    b.map.map.set_basis();
    a.put("first", "1");
    a.flush();
    assert!(!a.messages().is_empty(), "and they are lost");
    a.put("second", "2");
    a.flush();
    for (_, body) in a.datagrams() {
        b.take(a.peer(), &body);
    }
    assert_eq!(b.get("second"), None);
    assert!(b.messages().is_empty(), "it may only be late");
    b.wait(20);
    b.map
        .on_repair_due(&b.context.env, &b.context.members, &mut b.context.effects);
    assert_eq!(b.context.effects.metrics.map_repairs_asked, 1);
    deliver(&mut a, &mut b);
    assert_eq!(a.context.effects.metrics.map_repairs_answered, 1);
    assert_eq!(b.get("second").unwrap(), b"2");
    assert_eq!(a.map.map().summary(), b.map.map().summary());
}

#[test]
fn failed_repair_falls_back_to_a_delta() {
    let (mut a, mut b) = pair(|_| ());
    b.map.map.set_basis();
    a.put("first", "1");
    a.flush();
    assert!(!a.messages().is_empty(), "and they are lost");
    for _ in 0..10 {
        // Age out the recent batches.
        a.maintain(None);
    }
    a.messages();
    a.put("second", "2");
    a.flush();
    for (_, body) in a.datagrams() {
        b.take(a.peer(), &body);
    }
    let mut requested = 0;
    for _ in 0..200 {
        b.wait(50);
        b.map
            .on_repair_due(&b.context.env, &b.context.members, &mut b.context.effects);
        let messages = b.messages();
        match &messages[..] {
            [] => {}
            [MapOutgoing::Want { .. }] => requested += 1,
            [MapOutgoing::Want { .. }, MapOutgoing::Pull { .. }] => break,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(
        requested, 23,
        "the next request goes together with the delta's"
    );
}

#[test]
fn a_slightly_stale_peer_gets_batches_instead_of_a_delta() {
    let (mut a, mut b) = pair(|_| ());
    a.put("earlier", "0");
    a.flush();
    deliver(&mut a, &mut b);
    a.wait(600);
    b.wait(600);
    a.put("first", "1");
    a.flush();
    assert!(!a.messages().is_empty(), "and they are lost");
    b.receive_summary(&a, ModeTag::PushPull);
    for (_, body) in b.datagrams() {
        a.take(b.peer(), &body);
    }
    let messages = a.messages();
    let [MapOutgoing::Batches { batches, .. }] = &messages[..] else {
        panic!("{messages:?}");
    };
    assert_eq!(batches.len(), 1);
    b.wait(600);
    b.receive_summary(&a, ModeTag::PushPull);
    deliver(&mut a, &mut b);
    assert_eq!(b.get("first").unwrap(), b"1");
    // Writes that are not among the recent batches need a delta.
    a.put("second", "2");
    b.wait(600);
    b.receive_summary(&a, ModeTag::PushPull);
    for (_, body) in b.datagrams() {
        a.take(b.peer(), &body);
    }
    let messages = a.messages();
    assert_matches!(messages[..], [MapOutgoing::Chunks { .. }], "{messages:?}");
}

#[test]
fn a_future_batch_is_reported_and_advances_no_clock() {
    let (mut a, mut b) = pair(|_| ());
    let ahead = b.context.env.config.max_clock_skew + Duration::from_mins(1);
    let wall = WALL.saturating_add(ahead);
    a.context.env.clock =
        WallClock::new(Instant::ORIGIN, wall, a.context.env.config.max_clock_skew);
    a.put("k", "v");
    a.flush();
    deliver(&mut a, &mut b);
    assert!(b.get("k").is_some());
    assert!(
        !b.context
            .effects
            .hlc
            .ran_ahead(&b.context.env.clock, b.context.env.now)
    );
    assert_eq!(b.context.effects.metrics.refused_skew, 1);
    let events = b.events();
    assert_matches!(
        events[..],
        [Event::ClockSkew { id: OWN, .. }, Event::MapChanged { .. }]
    );
}

#[test]
fn a_foreign_batch_with_the_own_origin_reopens_the_log() {
    // Two processes of the same name and generation.
    let (mut a, mut b) = pair(|_| ());
    let (mut twin, _) = pair(|_| ());
    let before = a.map.map().own();
    twin.put("k", "of the twin");
    twin.flush();
    let datagrams = twin.datagrams();
    let from = b.peer();
    datagrams.iter().for_each(|(_, body)| a.take(from, body));
    assert!(a.map.map().own().generation > before.generation);
    assert!(
        a.context.effects.stale.generation,
        "the node raises its generation"
    );
    a.put("k", "of a");
    a.flush();
    deliver(&mut a, &mut b);
    assert_eq!(b.get("k").unwrap(), b"of a");
}

#[test]
fn a_write_is_refused_where_the_map_is_full_but_a_delete_is_not() {
    let (mut a, _) = pair(|config| config.max_map = 300);
    a.put("k", &"v".repeat(100));
    let refused = a.try_put("other", &"v".repeat(200), Policy::LastWriteWins);
    assert_matches!(refused, Err(CommandError::MapFull { limit: 300, .. }));
    assert_eq!(a.get("other"), None);
    a.map
        .delete(
            &a.context.env,
            &a.context.members,
            &a.context.clocks,
            &mut a.context.effects,
            &key("k"),
        )
        .unwrap();
    assert_eq!(a.get("k"), None);
}

#[test]
fn siblings_have_to_be_resolved_before_they_are_overwritten() {
    let (mut a, mut b) = pair(|_| ());
    a.try_put("k", "1", Policy::KeepSiblings).unwrap();
    b.try_put("k", "2", Policy::KeepSiblings).unwrap();
    b.receive_summary(&a, ModeTag::PushPull);
    deliver(&mut a, &mut b);
    let refused = a.try_put("k", "3", Policy::KeepSiblings);
    assert_eq!(refused, Err(CommandError::Unresolved { siblings: 2 }));
    let resolved = value("3");
    a.map
        .resolve(
            &a.context.env,
            &a.context.members,
            &a.context.clocks,
            &mut a.context.effects,
            &key("k"),
            Some(&resolved),
        )
        .unwrap();
    assert_eq!(a.map.map().siblings(b"k").len(), 1);
    assert_eq!(a.get("k").unwrap(), b"3");
}

#[test]
fn only_watched_keys_emit_changes() {
    let (mut a, _) = pair(|_| ());
    a.map.watch(vec![key("user/")]).unwrap();
    a.put("user/1", "v");
    a.put("other", "v");
    let changes: Vec<_> = a
        .events()
        .into_iter()
        .map(|event| match event {
            Event::MapChanged { key, .. } => key.as_str().to_string(),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(changes, ["user/1"]);
}

#[test]
fn out_of_order_chunks_are_buffered() {
    let (mut a, mut b) = pair(|_| ());
    let chunks = begin_delta(&mut a, &mut b);
    for chunk in chunks.iter().rev() {
        assert!(b.map.receiving.is_busy());
        b.take(a.peer(), chunk);
    }
    assert!(!b.map.receiving.is_busy());
    assert_eq!(a.map.map().summary(), b.map.map().summary());
    assert_eq!(b.context.effects.metrics.entries_applied, 20);
}

#[test]
fn a_lost_chunk_is_requested_again_after_the_timeout() {
    let (mut a, mut b) = pair(|_| ());
    let chunks = begin_delta(&mut a, &mut b);
    for chunk in &chunks[1..] {
        b.take(a.peer(), chunk);
    }
    assert!(b.context.effects.timers.take_due(Timer::Gap, at(60)));
    b.map
        .on_gap_due(&b.context.env, &b.context.members, &mut b.context.effects);
    assert!(b.messages().is_empty(), "it may only be late");
    b.wait(60);
    b.map
        .on_gap_due(&b.context.env, &b.context.members, &mut b.context.effects);
    deliver(&mut a, &mut b);
    assert_eq!(a.map.map().summary(), b.map.map().summary());
}

#[test]
fn an_unanswered_request_yields_no_rtt_sample() {
    let (mut a, mut b) = pair(|_| ());
    a.put("lost", "1");
    b.receive_summary(&a, ModeTag::PushPull);
    assert!(!b.messages().is_empty());
    b.wait(INTERVAL_MS);
    a.wait(INTERVAL_MS);
    begin_delta(&mut a, &mut b);
    b.wait(60);
    b.map
        .on_gap_due(&b.context.env, &b.context.members, &mut b.context.effects);
    assert_matches!(b.messages()[..], [MapOutgoing::Resume { .. }]);
}

#[test]
fn a_stalled_delta_is_kept_while_its_sender_is_silent() {
    let (mut a, mut b) = pair(|_| ());
    begin_delta(&mut a, &mut b);
    b.maintain(Some(1));
    assert!(b.messages().is_empty(), "it has only just begun");
    for _ in 0..20 {
        b.wait(INTERVAL_MS);
        b.maintain(Some(1));
        assert_matches!(b.messages()[..], [MapOutgoing::Resume { .. }]);
    }
    assert!(!b.map.receiving.is_busy(), "it holds up no other delta");
    assert_ne!(b.map.receiving.pull(&b.map.map, a.peer().origin).session, 0);
}

#[test]
fn a_stalled_delta_is_abandoned_if_its_sender_ignores_the_requests() {
    let (mut a, mut b) = pair(|_| ());
    begin_delta(&mut a, &mut b);
    let requests = (0..20).map(|_| {
        b.wait(INTERVAL_MS);
        b.map.receiving.on_heard(a.peer().origin);
        b.maintain(Some(1));
        b.messages().len()
    });
    assert_eq!(requests.sum::<usize>(), 8);
    assert_eq!(b.map.receiving.pull(&b.map.map, a.peer().origin).session, 0);
}

#[test]
fn a_second_source_is_tried_only_while_a_delta_is_slow() {
    let (mut a, mut b) = pair(|_| ());
    begin_delta(&mut a, &mut b);
    let (mut c, _) = pair(|_| ());
    c.context.env.own_id = c.context.learn(3);
    c.context.env.address = address(3);
    b.context.learn(3);
    let mut c = Side::new(c.context);
    c.put("of c", "3");
    b.receive_summary(&c, ModeTag::PushPull);
    let asks = |message: &MapOutgoing| matches!(message, MapOutgoing::Pull { .. });
    for is_slow in [false, true] {
        let Side { context, map } = &mut b;
        map.try_next_source(&context.env, &context.members, &mut context.effects);
        assert_eq!(b.messages().iter().any(asks), is_slow);
        b.wait(2 * INTERVAL_MS);
    }
}

#[test]
fn counter_requests_are_rate_limited() {
    let (mut a, mut b) = pair(|_| ());
    a.put("k", "v");
    let asks = |b: &mut Side| {
        b.receive_summary(&a, ModeTag::Push);
        b.messages().len()
    };
    assert_eq!((asks(&mut b), asks(&mut b)), (1, 0));
    b.wait(INTERVAL_MS / 2);
    assert_eq!((asks(&mut b), asks(&mut b)), (1, 0));
}

#[test]
fn the_empty_log_of_a_departed_node_is_pruned() {
    let (mut a, mut b) = pair(|config| {
        config.max_tombstones = 0;
        config.gc_grace = Duration::from_mins(1);
    });
    b.put("k", "v");
    b.map
        .delete(
            &b.context.env,
            &b.context.members,
            &b.context.clocks,
            &mut b.context.effects,
            &key("k"),
        )
        .unwrap();
    a.receive_summary(&b, ModeTag::PushPull);
    deliver(&mut a, &mut b);
    let log = b.map.map().own();
    assert_eq!(a.map.map().frontier(log), 2);
    a.maintain(None);
    assert_eq!(a.map.map().empty_logs(), 0, "its node is live");
    // The node restarts, so its earlier log has no writer.
    a.wait(120_000);
    let later = Generation::new(
        a.context
            .effects
            .hlc
            .tick(&a.context.env.clock, a.context.env.now),
    );
    let up = log_of(later, PEER_NUMBER, Declared::Up);
    a.context.members.table.change_log(log.id, |log| *log = up);
    for _ in 0..100 {
        a.maintain(None);
    }
    assert_eq!((a.map.map().logs(), a.map.map().writes()), (1, 0));
    assert_eq!(a.map.map().frontier(log), 0);
    assert_eq!(a.context.effects.metrics.map_logs_forgotten, 1);
}

#[test]
fn a_delta_resumes_after_its_session_is_evicted() {
    let (mut a, mut b) = pair(|_| ());
    a.put("first", "v");
    b.receive_summary(&a, ModeTag::PushPull);
    deliver(&mut a, &mut b);
    b.wait(INTERVAL_MS);
    begin_delta(&mut a, &mut b);
    a.map.sending = Sending::default();
    b.wait(INTERVAL_MS);
    // Meanwhile the sender starts another session, and the receiver has an unsent request.
    let summary = b.map.map().pull(true);
    let sessions = &mut a.map.sending.sessions;
    let reply = sessions.on_pull(&a.map.map, b.peer().origin, &summary, core::iter::empty());
    assert!(reply.unexplained);
    let advertised = Vec::from([VectorItem::Complete(None, None)]);
    b.map.receiving.counter_request(
        &b.context.env,
        &mut b.context.effects,
        a.peer(),
        Purpose::AntiEntropy,
        advertised,
        crate::model::replica::VectorScope::Whole,
    );
    assert!(b.messages().is_empty());
    b.maintain(None);
    deliver(&mut a, &mut b);
    assert!(b.get("k19").is_some());
}

//! Target `merge`: merging a member log whose parts arrive in any order, and the write batches of
//! the shared map.

use core::time::Duration;

use gossip_core::{Command, Config, Identity, Instant, Key, Node, Value};

use super::{FEW_SAMPLES, WALL, address, record_step, time};
use crate::bytes::Bytes;
use crate::map::{play_script, play_state_script};
use crate::report;

/// The first byte of an input that encodes a shared map schedule.
const SCHEDULE: u8 = 0xfc;

/// The same for a schedule that also uses member state.
const STATE_SCHEDULE: u8 = 0xfd;

/// The maximum number of steps per input.
const MAX_STEPS: usize = 200;
/// The maximum number of datagrams kept for late delivery.
const MAX_HELD: usize = 64;
/// The number of fault-free intervals at the end, in which the nodes must converge.
const ROUNDS: u32 = 12;

/// Target `merge`: an origin writes, deletes and collects tombstones, while its datagrams to two
/// replicas are delayed, duplicated, reordered or lost. No replica may regress or show a value that
/// was never written, and both must converge once datagrams arrive.
///
/// If the first byte is `0xfc`, the rest is a shared map schedule instead: see `play_script`.
/// With `0xfd`, that schedule also uses member state.
///
/// # Panics
/// If a node panics or replicas merge incorrectly.
pub fn merge(bytes: &[u8]) {
    report::check(bytes, &play);
}

fn play(bytes: &[u8]) {
    match bytes.split_first() {
        Some((&SCHEDULE, schedule)) => {
            let flaw = play_script(schedule);
            assert_eq!(flaw, None, "the map schedule violates an invariant");
        }
        Some((&STATE_SCHEDULE, schedule)) => {
            let flaw = play_state_script(schedule);
            assert_eq!(flaw, None, "the state schedule violates an invariant");
        }
        _ => merge_logs(Bytes(bytes)),
    }
}

fn merge_logs(mut bytes: Bytes<'_>) {
    let mut nodes = [node(1), node(2), node(3)];
    let mut now = Instant::ORIGIN;
    let mut held: Vec<(usize, usize, Vec<u8>)> = Vec::new();
    let mut shown = [0; 3];
    for _ in 0..MAX_STEPS {
        if bytes.is_empty() {
            break;
        }
        report::begin_step(bytes.0);
        match bytes.below(8) {
            0 | 1 => write(&mut nodes, now, &mut bytes),
            2 => now = now.saturating_add(bytes.time().min(Duration::from_secs(90))),
            3 if !held.is_empty() => {
                let at = bytes.below(held.len());
                let (from, to, _) = held.swap_remove(at);
                record_step(
                    now,
                    to + 1,
                    format_args!("loses a datagram from n{}", from + 1),
                );
            }
            // Deliver the datagram but keep it, so that it can be duplicated.
            _ if !held.is_empty() => {
                let at = bytes.below(held.len());
                if let Some((from, to, datagram)) = held.get(at).cloned() {
                    record_step(
                        now,
                        to + 1,
                        format_args!("gets datagram {at} from n{}", from + 1),
                    );
                    deliver(&mut nodes, now, from, to, &datagram);
                }
            }
            _ => now = now.saturating_add(Duration::from_secs(1)),
        }
        turn(&mut nodes, now, |from, to, datagram| {
            if held.len() < MAX_HELD {
                held.push((from, to, datagram.to_vec()));
            }
        });
        check(&nodes, &mut shown);
    }
    for _ in 0..ROUNDS * 4 {
        now = now.saturating_add(Duration::from_millis(250));
        for _ in 0..16 {
            let mut open = Vec::new();
            turn(&mut nodes, now, |from, to, datagram| {
                open.push((from, to, datagram.to_vec()));
            });
            for (from, to, datagram) in &open {
                deliver(&mut nodes, now, *from, *to, datagram);
            }
        }
        check(&nodes, &mut shown);
    }
    let [first, others @ ..] = &nodes;
    for other in others {
        assert_eq!(
            first.table_hash(),
            other.table_hash(),
            "the table hashes converge"
        );
        assert_eq!(
            attributes(first),
            attributes(other),
            "the attributes converge"
        );
    }
}

/// Runs every node's timers, and passes the datagrams that it sends to `send`.
fn turn(nodes: &mut [Node; 3], now: Instant, mut send: impl FnMut(usize, usize, &[u8])) {
    for (from, node) in nodes.iter_mut().enumerate() {
        node.handle_timeout(now);
        while let Some(event) = node.poll_event() {
            report::record_event(time(now), from + 1, &event);
        }
        let mut buffer = [0; 512];
        while let Some(datagram) = node.poll_transmit(now, &mut buffer) {
            let to = usize::from(datagram.to.port()).wrapping_sub(2);
            send(from, to, datagram.payload);
        }
    }
}

fn deliver(nodes: &mut [Node; 3], now: Instant, from: usize, to: usize, datagram: &[u8]) {
    let from = u16::try_from(from).unwrap_or(0).saturating_add(1);
    if let Some(node) = nodes.get_mut(to) {
        node.handle_datagram(now, address(from), datagram);
    }
}

fn write(nodes: &mut [Node; 3], now: Instant, bytes: &mut Bytes<'_>) {
    let which = bytes.below(nodes.len());
    let key = Key::new(bytes.pick::<&str>(&["a", "b", "c", "d"])).expect("a valid key");
    let size = usize::from(bytes.byte());
    let command = if size < 64 {
        Command::Unset { key }
    } else {
        let value = vec![bytes.byte(); size];
        let value = Value::new(value).expect("a valid value");
        Command::Set { key, value }
    };
    if let Some(node) = nodes.get_mut(which) {
        record_step(now, which + 1, format_args!("{command:?}"));
        // The write is rejected if the node's state is full, which is fine.
        let _ = node.handle_command(now, command);
    }
}

/// Checks that no replica is ahead of an origin's own log, and that no replica regresses.
fn check(nodes: &[Node; 3], shown: &mut [u64; 3]) {
    for (node, shown) in nodes.iter().zip(shown) {
        let mut sum = 0_u64;
        for origin in nodes {
            let written = origin.member(origin.id()).expect("itself").frontier();
            let same_generation = node
                .member(origin.id())
                .filter(|member| member.generation() == origin.generation());
            let known = same_generation.map_or(0, |member| member.frontier());
            assert!(known <= written, "a replica is ahead of the origin's log");
            sum = sum.saturating_add(known);
        }
        assert!(*shown <= sum, "a replica has regressed");
        *shown = sum;
    }
}

type Written = (gossip_core::NodeId, String, Vec<u8>);

fn attributes(node: &Node) -> Vec<Written> {
    let of = |member: gossip_core::Member<'_>| {
        let id = member.id();
        let owned = |(key, value): (&str, &[u8])| (id, key.to_owned(), value.to_vec());
        member.attributes().map(owned).collect::<Vec<_>>()
    };
    node.members().flat_map(of).collect()
}

fn node(number: u16) -> Node {
    let mut config = Config::lan();
    config.seeds = vec![address(1), address(2), address(3)];
    config.max_datagram = 512;
    config.gc_grace = Duration::from_mins(1);
    // Keep failure detection out of this target.
    config.acceptable_pause = 60.0;
    config.window = FEW_SAMPLES;
    let identity = Identity::new(&format!("n{number}"), address(number)).expect("a valid identity");
    let mut seed = [3; 32];
    seed[0] = u8::try_from(number).unwrap_or(0);
    Node::new(config, identity, seed, Instant::ORIGIN, WALL).expect("a valid configuration")
}

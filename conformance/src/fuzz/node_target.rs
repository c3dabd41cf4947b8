//! A standalone fuzz target: two bare nodes, whose datagrams are lost or changed in transit.
#![cfg_attr(not(test), no_main)]

use std::net::SocketAddr;

use conformance::forge;
use gossip_core::{Command, Config, Dissection, Identity, Instant, Key, Node, UnixTime, Value};

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let (changed, accepted) = play(input);
    if std::env::var_os("TALLY").is_some() {
        println!("tally {changed} {accepted}");
    }
});

/// Returns the number of changed datagrams, and how many of those the nodes accepted.
pub(crate) fn play(input: &[u8]) -> (u32, u32) {
    let (mut nodes, mut now) = ([start(0), start(1)], Instant::ORIGIN);
    let (mut changed, mut accepted) = (0, 0);
    for step in input.chunks(3).take(16) {
        let [action, place, mask] = [0, 1, 2].map(|index| step.get(index).copied().unwrap_or(0));
        let (key, value) = (Key::new("key").unwrap(), Value::new([mask]).unwrap());
        let writer = &mut nodes[usize::from(action % 2)];
        match action / 2 % 4 {
            1 => _ = writer.handle_command(now, Command::put(key, value)),
            2 => _ = writer.handle_command(now, Command::Set { key, value }),
            3 => _ = next_message(&mut nodes, &mut now), // It is lost.
            _ => {}
        }
        // Up to seven messages arrive intact, and the next one is changed.
        for remaining in (0..=action / 32).rev() {
            let Some((from, real)) = next_message(&mut nodes, &mut now) else {
                return (changed, accepted);
            };
            let forged = (remaining == 0).then(|| change(&real, place, mask));
            let node = &mut nodes[usize::from(1 - from)];
            let dropped = node.metrics().dropped.total();
            node.handle_datagram(now, address(from), forged.as_ref().unwrap_or(&real));
            if forged.is_some() {
                changed += 1;
                accepted += u32::from(node.metrics().dropped.total() == dropped);
            }
            while let Some(_event) = node.poll_event() {
                // Pass the event to your code, and assert what must hold.
            }
        }
    }
    (changed, accepted)
}

/// Changes one byte of the message, if possible so that it still decodes, and repairs the checksum.
fn change(real: &[u8], place: u8, mask: u8) -> Vec<u8> {
    let length = forge::body(real).len() - forge::SENDER;
    let at = |offset: usize| {
        let mut body = forge::body(real).to_vec();
        body[forge::SENDER + (usize::from(place) + offset) % length] ^= mask.max(1);
        forge::framed(real, &body)
    };
    let decodable = (0..length).map(at).find(|it| Dissection::of(it).is_ok());
    decodable.unwrap_or_else(|| at(0))
}

/// Runs the nodes until one sends more than a heartbeat. Returns the sender and the datagram.
fn next_message(nodes: &mut [Node; 2], now: &mut Instant) -> Option<(u8, Vec<u8>)> {
    for _ in 0..100 {
        for from in [0, 1] {
            let (sender, receiver) = (usize::from(from), usize::from(1 - from));
            nodes[sender].handle_timeout(*now);
            let mut buffer = vec![0; nodes[sender].max_datagram()];
            while let Some(sent) = nodes[sender].poll_transmit(*now, &mut buffer) {
                if sent.to != address(1 - from) {
                    continue;
                }
                if forge::body(sent.payload).len() > forge::SENDER {
                    return Some((from, sent.payload.to_vec()));
                }
                nodes[receiver].handle_datagram(*now, address(from), sent.payload);
            }
        }
        *now = nodes.iter().filter_map(Node::poll_timeout).min()?.max(*now);
    }
    None
}

fn start(number: u8) -> Node {
    let mut config = Config::lan();
    config.seeds = vec![address(0)];
    // The default window would make creating a node the slowest part of each input.
    config.window = 8;
    let identity = Identity::new(&format!("n{number}"), address(number)).unwrap();
    let wall = UnixTime::from_millis(1_767_225_600_000);
    Node::new(config, identity, [number; 32], Instant::ORIGIN, wall).unwrap()
}

fn address(number: u8) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 7946 + u16::from(number)))
}

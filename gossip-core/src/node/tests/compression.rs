//! Compression of write batches.

use std::format;
use std::string::ToString;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use super::*;
use crate::Compression::{self, Auto, Off, On, Plaintext};
use crate::base::codec;
use crate::base::key_value::Policy;
use crate::model::replica::{Map, Put};
use crate::wire::compression::{Lz4, decompress};
use crate::wire::dissect::{Dissection, Unreadable};

fn pair_with(settings: [Compression; 2], change: impl Fn(&mut Config)) -> [Node; 2] {
    let mut nodes = [("a", 1), ("b", 2)].map(|(name, port)| {
        node_with(name, port, |config| {
            config.compression = settings[usize::from(port) - 1];
            config.seeds = [address(1)].into();
            change(config);
        })
    });
    play(&mut nodes, 0, 3000);
    nodes
}

fn pair(settings: [Compression; 2]) -> [Node; 2] {
    pair_with(settings, |_| {})
}

fn noise(n: u64, len: usize) -> Vec<u8> {
    let mut bytes = std::vec![0; len];
    ChaCha8Rng::seed_from_u64(n).fill_bytes(&mut bytes);
    bytes
}

/// A value that shrinks to about a quarter.
fn document(n: u64) -> Vec<u8> {
    [noise(n, 50), [b'.'; 250].into()].concat()
}

fn put(node: &mut Node, n: u64, value: Vec<u8>) {
    let put = Command::put(
        Key::new(&format!("k{n}")).unwrap(),
        Value::new(value).unwrap(),
    );
    node.handle_command(node.env.now, put).unwrap();
}

/// Replicates values by pushes alone. Returns the number of datagrams.
fn replicate(nodes: &mut [Node; 2], count: u64, value: impl Fn(u64) -> Vec<u8>) -> usize {
    (0..count).for_each(|n| put(&mut nodes[0], n, value(n)));
    let (mut datagrams, deltas) = (0, nodes[1].metrics().map_deltas_applied);
    let fill = nodes[0].env.fill_bytes();
    play_and_watch(nodes, 3000, 3080, |datagram| {
        assert!(datagram.len() <= fill);
        datagrams += usize::from(datagram.len() > 150);
    });
    let metrics = nodes[1].metrics();
    assert_eq!(
        (metrics.map_keys, metrics.map_deltas_applied),
        (count, deltas)
    );
    assert_eq!(
        (
            metrics.refused_state,
            metrics.items_skipped,
            metrics.map_repairs_asked
        ),
        (0, 0, 0)
    );
    datagrams
}

fn saved(nodes: &[Node; 2]) -> u64 {
    nodes[0].metrics().compression_saved_bytes
}

fn compresses(mut nodes: [Node; 2]) -> bool {
    replicate(&mut nodes, 12, document);
    saved(&nodes) > 0
}

#[test]
fn datagrams_are_filled_by_their_compressed_size() {
    let [plain, compressed] = [Off, On].map(|it| replicate(&mut pair([it; 2]), 120, document));
    assert!(3 * compressed <= plain, "{compressed} of {plain}");
}

#[test]
fn large_datagrams_are_filled_too() {
    let large = |config: &mut Config| (config.max_datagram, config.safe_datagram) = (8192, 8192);
    let value = |n| [noise(n, 200), [b'.'; 700].into()].concat();
    let [plain, compressed] =
        [Off, On].map(|it| replicate(&mut pair_with([it; 2], large), 240, value));
    assert!(2 * compressed < plain, "{compressed} of {plain}");
}

#[test]
fn compression_needs_the_consent_of_sender_and_receiver() {
    assert!(compresses(pair([Plaintext, On])));
    for settings in [[On, Off], [Off, On], [On, Auto], [Auto, On]] {
        assert!(!compresses(pair(settings)), "{settings:?}");
    }
}

#[cfg(feature = "encryption")]
#[test]
fn compression_with_keys_is_opt_in() {
    use crate::Encryption::{Accept, Require};

    let key = || crate::SecretKey::new([7; 32]);
    for setting in [Plaintext, On] {
        for level in [Accept, Require] {
            let keys =
                |config: &mut Config| (config.keys, config.encryption) = ([key()].into(), level);
            assert_eq!(compresses(pair_with([setting, On], keys)), setting == On);
        }
        let mut nodes = pair_with([setting, On], |config| config.encryption = Accept);
        nodes[0].add_key(key()).unwrap();
        assert_eq!(compresses(nodes), setting == On, "a key at run time");
    }
}

#[test]
fn a_sender_keeps_within_the_receivers_limits_at_any_ratio() {
    let uneven = |n| {
        if n % 7 < 3 {
            noise(n, 900)
        } else {
            [0; 900].into()
        }
    };
    let values: [fn(u64) -> Vec<u8>; 3] = [|_| [0; 1000].into(), |_| [0; 40].into(), uneven];
    for value in values {
        let mut nodes = pair([On; 2]);
        replicate(&mut nodes, 100, value);
        assert!(saved(&nodes) > 0);
    }
}

#[test]
fn incompressible_data_suspends_compression_for_a_while() {
    // Attempts fail at datagrams 0, 2, 5, 10, 19 and 36. The next one is at 69.
    for (count, has_resumed) in [(69, false), (70, true)] {
        let mut nodes = pair([On; 2]);
        replicate(&mut nodes, count, |n| {
            if n < 40 {
                noise(n, 900)
            } else {
                [0; 900].into()
            }
        });
        assert_eq!(saved(&nodes) > 0, has_resumed, "{count}");
    }
}

#[test]
fn a_repair_response_is_compressed() {
    // Until a cluster has started, the beginning of a log travels as a delta.
    let mut nodes = pair_with([On; 2], |config| config.bootstrap = true);
    (0..18).for_each(|n| put(&mut nodes[0], n, document(n)));
    play(&mut nodes[..1], 3000, 3010);
    put(&mut nodes[0], 18, document(18));
    let mut responses = 0;
    play_and_watch(&mut nodes, 3010, 3500, |datagram| {
        let read = Dissection::of(datagram).unwrap();
        assert_eq!(read.write(), datagram);
        let text = read.to_string();
        let parts = ["repair response", "compressed to", "writes of"];
        responses += usize::from(parts.iter().all(|it| text.contains(it)));
    });
    assert_eq!((responses, nodes[1].metrics().map_keys), (2, 19));
}

fn stranger() -> Origin {
    Origin {
        id: NodeId::from_u64(9),
        generation: generation_after(0),
    }
}

/// An encoded batch with one value of 1,000 zeros.
fn batch() -> Vec<u8> {
    let mut map = Map::new(stranger(), "test", 0);
    map.put(
        Stamp::at(WALL),
        &Key::new("k").unwrap(),
        Put::value(&[0; 1000], Policy::LastWriteWins),
    );
    let (mut writes, mut item) = (Vec::new(), Vec::new());
    codec::append(
        &mut item,
        &Item::MapRun(map.poll_push(1200, 1200, &mut writes).unwrap()),
    );
    item
}

fn compressed(items: &[u8]) -> Vec<u8> {
    let mut payload = Vec::new();
    Lz4::default().compress(items, &mut payload).unwrap();
    payload
}

fn push_from(sender: Origin, payloads: &[Vec<u8>]) -> Vec<u8> {
    let mut body = Vec::new();
    codec::append(
        &mut body,
        &(
            sender,
            Message::Push(PushHead {
                tree: 0,
                segment: Segment::ALL,
            }),
        ),
    );
    for payload in payloads {
        codec::append(&mut body, &Item::Compressed(payload));
    }
    framed(&body)
}

#[test]
fn a_compressed_item_beyond_its_limits_is_malformed() {
    let valid = compressed(&batch());
    let declaring = |change: i8| {
        let mut payload = [&valid[..], &[0]].concat();
        payload[0] = payload[0].wrapping_add_signed(change);
        payload
    };
    let mut nested = Vec::new();
    codec::append(&mut nested, &Item::Compressed(&valid));
    let cases: [&[Vec<u8>]; 6] = [
        &[valid[..valid.len() - 1].into()],
        &[declaring(1)],
        &[declaring(-1)],
        &[compressed(&nested)],
        &[compressed(&batch()[..500])],
        &[valid.clone(), valid.clone()],
    ];
    let [a, mut b] = pair([On; 2]);
    for (number, payloads) in (1..).zip(cases) {
        let datagram = push_from(a.env.sender(), payloads);
        b.handle_datagram(at(3000), address(1), &datagram);
        assert_eq!(
            (b.metrics().dropped.malformed, b.metrics().map_keys),
            (number, 0)
        );
        assert_eq!(Dissection::of(&datagram).err(), Some(Unreadable::Malformed));
    }
    let decodes =
        |copies| decompress(&compressed(&batch().repeat(copies)), &mut Vec::new()).is_some();
    let max = 64_000 / batch().len();
    assert!(decodes(max) && !decodes(max + 1));
}

#[test]
fn nothing_is_decompressed_for_a_stranger_or_with_compression_off() {
    for (setting, is_member, expected) in
        [(On, true, (1, 0)), (On, false, (0, 1)), (Off, true, (0, 1))]
    {
        let [a, mut b] = pair([setting; 2]);
        let sender = if is_member {
            a.env.sender()
        } else {
            stranger()
        };
        b.handle_datagram(
            at(3000),
            address(77),
            &push_from(sender, &[compressed(&batch())]),
        );
        assert_eq!((b.metrics().map_keys, b.metrics().items_skipped), expected);
    }
}

#[test]
fn a_relay_compresses_only_if_it_and_the_writer_consent() {
    for (writer, relay) in [(On, On), (Off, On), (On, Off)] {
        let mut nodes: Vec<Node> = (1..=8)
            .map(|port| {
                node_with(&format!("n{port}"), port, |config| {
                    config.compression = if port == 1 { writer } else { relay };
                    (config.seeds, config.push_fanout) = ([address(1)].into(), 2);
                })
            })
            .collect();
        play(&mut nodes, 0, 3000);
        (0..12).for_each(|n| put(&mut nodes[0], n, document(n)));
        play(&mut nodes, 3000, 3040);
        assert!(nodes.iter().all(|it| it.metrics().map_keys == 12));
        let has_compressed = nodes[1..]
            .iter()
            .any(|it| it.metrics().compression_saved_bytes > 0);
        assert_eq!(has_compressed, writer == relay);
    }
}

//! Padding for segmentation offload.

use super::*;
use crate::base::capability::FLOWS_BIT;
use crate::hosting::HostedLifecycle;
use crate::model::member_log::attribute::CAPABILITIES;
use crate::wire::datagram::{Datagram, DecodeError, SENDER_BYTES};
use crate::wire::dissect::Dissection;
use crate::wire::padding::pad;

/// A writer whose transport has offload, and a node that has yet to join it.
fn pair() -> [Node; 2] {
    let mut writer = node();
    writer.set_segmentation_offload(true);
    [writer, node_with_seed("b", 2, 1)]
}

fn joined_pair() -> [Node; 2] {
    let mut nodes = pair();
    play(&mut nodes, 0, 2000);
    nodes
}

/// Replicates `count` values of mixed sizes. Returns the lengths of the padded datagrams.
fn padded_lengths(nodes: &mut [Node; 2], count: usize) -> Vec<usize> {
    for n in 0..count {
        let key = Key::new(&std::format!("k{n}")).unwrap();
        let value = Value::new(std::vec![18; 16 + n * 331 % 918]).unwrap();
        (nodes[0].handle_command(at(2000), Command::put(key, value))).unwrap();
    }
    let mut lengths = Vec::new();
    play_and_watch(nodes, 2000, 4000, |datagram| {
        assert_eq!(Dissection::of(datagram).unwrap().write(), datagram);
        let body = frame::open(ClusterTag::of("test"), usize::MAX, datagram).unwrap();
        if Datagram::decode(body).is_ok_and(|it| it.found.padding > 0) {
            lengths.push(datagram.len());
        }
    });
    assert_eq!(nodes[1].metrics().map_keys, u64::try_from(count).unwrap());
    lengths
}

#[test]
fn a_burst_of_pushes_is_padded_to_one_length() {
    let lengths = padded_lengths(&mut joined_pair(), 500);
    assert!(lengths.len() > 200, "{}", lengths.len());
    assert!(lengths.iter().all(|len| *len == 1200), "{lengths:?}");
}

#[test]
fn a_delta_is_padded_to_one_length() {
    let mut nodes = pair();
    nodes[0].env.config.dissemination = crate::Dissemination::Periodic;
    let lengths = padded_lengths(&mut nodes, 500);
    assert!(lengths.len() > 200, "{}", lengths.len());
    assert!(lengths.iter().all(|len| *len == 1200), "{lengths:?}");
}

#[test]
fn a_few_writes_are_not_padded() {
    assert_eq!(padded_lengths(&mut joined_pair(), 8).len(), 0);
}

#[test]
fn nothing_is_padded_without_offload() {
    let mut nodes = joined_pair();
    nodes[0].set_segmentation_offload(false);
    assert_eq!(padded_lengths(&mut nodes, 500).len(), 0);
}

#[test]
fn nothing_is_padded_for_a_member_without_the_capability() {
    let mut nodes = pair();
    let id = nodes[1].id();
    nodes[1].members.table.change_log(id, |log| {
        let mut set = log.get(CAPABILITIES).unwrap().to_vec();
        set[0] &= !FLOWS_BIT;
        log.write(0, CAPABILITIES, Some(&set));
    });
    play(&mut nodes, 0, 2000);
    assert_eq!(padded_lengths(&mut nodes, 500).len(), 0);
}

#[test]
fn padding_is_malformed_without_a_push_or_a_flow() {
    let mut body = [0; 100];
    let ping = Message::Ping { token: 1 };
    let len = Encoder::new(Space::all(&mut body), node().env.sender(), ping)
        .unwrap()
        .len();
    pad(&mut body[SENDER_BYTES..], len - SENDER_BYTES).unwrap();
    for body in [&body, &body[..50]] {
        assert_eq!(Datagram::decode(body).err(), Some(DecodeError::Malformed));
    }
}

//! The stream format.

use conformance::{corpus, fuzz};
use gossip_net::transport::connection_pool::{
    CloseReason, Decoder, Frame, MAX_PAYLOAD_BYTES, Preamble, StreamError, preamble,
};

use super::network::Network;
use super::world::{SECOND, World, address};

#[test]
fn the_stream_format_matches_its_specification() {
    let mut bytes = Vec::new();
    let frames = [
        Frame::Preamble(Preamble {
            flags: 1,
            instance: 2,
            address: address(0),
            issued: 3,
            presented: 5,
        }),
        Frame::Datagram(b"hi"),
        Frame::Ping(6),
        Frame::Pong(7),
        Frame::Close,
    ];
    frames.iter().for_each(|frame| frame.encode(&mut bytes));
    let expected: [&[u8]; 7] = [
        b"GSPS\x01\x01\x02\0\0\0\0\0\0\0",
        b"\0\0\0\0\0\0\0\0\0\0\xff\xff\x0a\0\0\x01\x0a\x1f",
        b"\x03\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0",
        b"\0\x02\0\0hi",
        b"\x01\x08\0\0\x06\0\0\0\0\0\0\0",
        b"\x02\x08\0\0\x07\0\0\0\0\0\0\0",
        b"\x03\0\0\0",
    ];
    assert_eq!(bytes, expected.concat());
    for chunk_len in 1..=bytes.len() {
        let (mut decoder, mut remaining) = (Decoder::default(), frames.iter());
        for chunk in bytes.chunks(chunk_len) {
            decoder
                .decode(chunk, |frame| assert_eq!(Some(&frame), remaining.next()))
                .unwrap();
        }
        assert_eq!((remaining.len(), decoder.buffered()), (0, 0));
    }
}

#[test]
fn an_invalid_stream_is_closed_with_its_cause() {
    let framed = |bytes: &[u8]| [&preamble(address(1)), bytes].concat();
    let invalid = CloseReason::Invalid;
    for (bytes, reason) in [
        (b"\x16\x03\x01\x02".to_vec(), invalid(StreamError::Tls)),
        (b"GET / HTTP/1.1".to_vec(), invalid(StreamError::Http)),
        (b"SSH-2.0".to_vec(), invalid(StreamError::Foreign)),
        (b"GSPS\x02".to_vec(), invalid(StreamError::Version(2))),
        (
            framed(b"\0\0\0\x01"),
            invalid(StreamError::Oversized(65_536)),
        ),
        (framed(b"\x09\0\0\0"), invalid(StreamError::Malformed)),
        (framed(b"\x01\x07\0\0"), invalid(StreamError::Malformed)),
        (Vec::new(), CloseReason::HandshakeTimeout),
        (b"GSPS\x01".to_vec(), CloseReason::HandshakeTimeout),
        (framed(b"\0\x09\0\0short"), CloseReason::Stalled),
    ] {
        let mut world = World::pools(2);
        world.connect_raw(1, address(0), bytes);
        world.pass(36 * SECOND);
        assert_eq!(world.hosts[0].closes, [reason]);
        assert!(world.hosts[0].received.is_empty());
    }
}

#[test]
fn a_stream_carries_datagrams_of_every_length_up_to_the_limit() {
    let mut world = World::pools(2);
    for len in [0, MAX_PAYLOAD_BYTES + 1, MAX_PAYLOAD_BYTES, 1400] {
        world.send(0, address(1), &vec![1; len]);
    }
    world.pass(SECOND);
    let lengths = world.hosts[1].received.iter().map(|it| it.payload.len());
    assert_eq!(lengths.collect::<Vec<_>>(), [0, MAX_PAYLOAD_BYTES, 1400]);
    assert_eq!(world.statistics(0).dropped_datagrams, 1);
}

#[test]
fn corrupted_streams_satisfy_the_fuzz_target() {
    let text = std::fs::read_to_string(corpus::file("stream")).unwrap();
    let inputs = corpus::parse(&text).unwrap();
    let mut rng = Network::new(1);
    for _ in 0..2000 {
        let mut bytes = inputs[rng.below(inputs.len())].bytes.clone();
        let tail = &inputs[rng.below(inputs.len())].bytes;
        bytes.extend(&tail[rng.below(tail.len())..]);
        for _ in 0..rng.below(4) {
            let place = rng.below(bytes.len());
            bytes[place] ^= 1 << rng.below(8);
        }
        fuzz::stream(&bytes);
    }
}

//! Target `stream`: the stream decoder, and a pool that reads from it.

use core::net::SocketAddr;
use core::time::Duration;

use gossip_core::Instant;
use gossip_net::transport::connection_pool::{
    Action, Decoder, Frame, MAX_PAYLOAD_BYTES, Mode, Options, Pool, StreamError, StreamLimits,
};

/// The decoded frames encoded again, the datagrams among them, and the outcome.
type Decoded = (Vec<u8>, Vec<Vec<u8>>, Result<(), StreamError>);

fn decode(bytes: &[u8], chunk_len: usize) -> Decoded {
    let mut decoder = Decoder::default();
    let (mut encoded, mut datagrams, mut result) = (Vec::new(), Vec::new(), Ok(()));
    for chunk in bytes.chunks(chunk_len) {
        result = decoder.decode(chunk, |frame| {
            frame.encode(&mut encoded);
            if let Frame::Datagram(payload) = frame {
                datagrams.push(payload.to_vec());
            }
        });
        assert!(decoder.buffered() < MAX_PAYLOAD_BYTES + 4);
    }
    assert!(bytes.starts_with(&encoded), "decoding round-trips");
    assert!(result.is_err() || encoded.len() + decoder.buffered() == bytes.len());
    (encoded, datagrams, result)
}

/// The first byte selects the chunk length and the mode. The rest is what a peer sends.
///
/// # Panics
/// If decoding depends on the chunking or does not round-trip, or if a pool delivers other
/// datagrams than the decoder, misses a deadline or keeps the connection of a silent peer.
pub fn stream(input: &[u8]) {
    let Some((&selector, bytes)) = input.split_first() else {
        return;
    };
    let chunk_len = usize::from(selector / 2) + 1;
    let whole = decode(bytes, usize::MAX);
    assert_eq!(decode(bytes, chunk_len), whole);

    let mut pool = Pool::new(Options {
        mode: if selector % 2 == 0 {
            Mode::Tcp
        } else {
            Mode::Auto
        },
        advertised: SocketAddr::from(([127, 0, 0, 1], 1)),
        limits: StreamLimits::default(),
        interval: Duration::from_secs(1),
        secret: [7; 16],
    });
    let remote = SocketAddr::from(([127, 0, 0, 1], 40_000));
    let mut now = Instant::ORIGIN;
    let id = pool.handle_accepted(now, remote);
    let mut delivered = Vec::new();
    for chunk in bytes.chunks(chunk_len) {
        let mut received = Vec::new();
        pool.handle_bytes(now, id, chunk, |from, payload| {
            received.push((from, payload.to_vec()))
        });
        for (from, payload) in received {
            assert_eq!(from.ip(), remote.ip(), "no ticket has been issued");
            pool.send(now, from, &payload);
            delivered.push(payload);
        }
        pool.handle_udp(now, remote, chunk);
    }
    assert_eq!(delivered, whole.1);

    let mut closed = 0;
    loop {
        while let Some(action) = pool.poll_action(now) {
            closed += usize::from(matches!(action, Action::Close { id: it, .. } if it == id));
        }
        let Some(deadline) = pool.poll_timeout() else {
            break;
        };
        assert!(deadline > now, "deadlines advance");
        now = deadline;
        pool.handle_timeout(now);
    }
    let statistics = pool.statistics();
    assert_eq!(
        (closed, statistics.outbound, statistics.queued_bytes),
        (1, 0, 0)
    );
}

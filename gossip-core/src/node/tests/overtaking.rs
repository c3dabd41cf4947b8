//! Replay protection when datagrams overtake each other, as short ones do on a stream.

use super::*;

/// Two nodes that have been in an encrypted cluster for five seconds.
fn encrypted_pair() -> [Node; 2] {
    let mut nodes = [("a", 1), ("b", 2)].map(|(name, port)| {
        node_with(name, port, |config| {
            config.seeds = [address(1)].into();
            config.bootstrap = port == 1;
            config.keys = [crate::SecretKey::new([7; 32])].into();
        })
    });
    play(&mut nodes, 0, 5000);
    nodes
}

/// Returns a reader, and the long datagrams for it that have waited since a writer's `command`.
fn overtaken(command: Command) -> (Node, Vec<Vec<u8>>) {
    let [mut writer, mut reader] = encrypted_pair();
    writer.handle_command(at(5000), command).unwrap();
    let mut queue = Vec::new();
    for now in (5000..7500).step_by(5).map(at) {
        if now < at(6000) {
            writer.handle_command(now, put()).unwrap();
        }
        writer.handle_timeout(now);
        queue.extend(sent(&mut writer, now).into_iter().map(|(_, it)| it));
        for datagram in queue.extract_if(.., |it| it.len() <= 96) {
            reader.handle_datagram(now, address(1), &datagram);
        }
    }
    assert!(queue.len() > 80, "{}", queue.len());
    (reader, queue)
}

fn put() -> Command {
    Command::put(Key::new("k").unwrap(), Value::new([7; 200]).unwrap())
}

#[test]
fn long_datagrams_that_short_ones_have_overtaken_are_accepted_once() {
    let (mut reader, queue) = overtaken(put());
    for replayed in [0, u64::try_from(queue.len()).unwrap()] {
        for datagram in &queue {
            reader.handle_datagram(at(7500), address(1), datagram);
        }
        assert_eq!(reader.metrics().dropped.replayed, replayed);
    }
}

#[test]
#[cfg(feature = "queries")]
fn a_long_query_is_accepted_only_within_the_window() {
    let reader_only = crate::Targets::Members([encrypted_pair()[1].id()].into());
    for targets in [crate::Targets::All, reader_only] {
        let (mut reader, queue) = overtaken(Command::Query {
            id: crate::QueryId(1),
            targets,
            name: Key::new("q").unwrap(),
            payload: Value::new([7; 200]).unwrap(),
            timeout: Duration::from_millis(20),
        });
        for datagram in &queue {
            reader.handle_datagram(at(7500), address(1), datagram);
        }
        assert_eq!(reader.metrics().dropped.replayed, 1);
    }
}

/// A short datagram that needs no response, after `skipped` datagrams to other receivers.
fn pong_after(skipped: u64, sender: &mut Node, receiver: &Node) -> Vec<u8> {
    sender.framing.keyring.skip_sequences(skipped);
    sender.effects.confirm_pong(receiver.id());
    sender.apply_effects();
    next(sender, at(5000)).unwrap().1
}

#[test]
fn reordered_datagrams_of_a_busy_sender_are_accepted_once() {
    let [mut sender, mut receiver] = encrypted_pair();
    // One in each millisecond, of 200,000 a second.
    let datagrams: Vec<_> = (0..=30)
        .map(|_| pong_after(199, &mut sender, &receiver))
        .collect();
    for (start, replayed) in [(5030, 0), (5061, 31), (6000, 62)] {
        for (millis, datagram) in (start..).zip(datagrams.iter().rev()) {
            receiver.handle_datagram(at(millis), address(1), datagram);
        }
        assert_eq!(receiver.metrics().dropped.replayed, replayed);
    }
}

#[test]
fn the_numbers_that_a_busy_sender_uses_between_heartbeats_need_no_confirmation() {
    let [mut sender, mut receiver] = encrypted_pair();
    let datagram = pong_after(200_000, &mut sender, &receiver);
    for replayed in [0, 1] {
        receiver.handle_datagram(at(5000), address(1), &datagram);
        assert_eq!(receiver.metrics().dropped.replayed, replayed);
    }
}

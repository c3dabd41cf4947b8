//! Replay protection on a stream, where short datagrams overtake long ones.

use super::*;

/// Returns a reader, and the long datagrams for it that have waited since a writer's `command`.
fn overtaken(command: Command) -> (Node, Vec<Vec<u8>>) {
    let mut nodes = [("a", 1), ("b", 2)].map(|(name, port)| {
        node_with(name, port, |config| {
            config.seeds = [address(1)].into();
            config.keys = [crate::SecretKey::new([7; 32])].into();
        })
    });
    play(&mut nodes, 0, 5000);
    let [mut writer, mut reader] = nodes;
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
    let (mut reader, queue) = overtaken(Command::Query {
        id: crate::QueryId(1),
        targets: crate::Targets::All,
        name: Key::new("q").unwrap(),
        payload: Value::new([7; 200]).unwrap(),
        timeout: Duration::from_millis(20),
    });
    for datagram in &queue {
        reader.handle_datagram(at(7500), address(1), datagram);
    }
    assert_eq!(reader.metrics().dropped.replayed, 1);
}

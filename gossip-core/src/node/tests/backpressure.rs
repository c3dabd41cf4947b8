//! Pushes through a socket that blocks instead of dropping datagrams (rule E14).

use super::*;

const WRITES: usize = 300;

/// Writes a burst of one datagram per value. Returns the keys that a socket carries if it takes
/// `per_turn` datagrams every `turn_millis`.
fn pushed(per_turn: usize, turn_millis: usize) -> Vec<usize> {
    let mut nodes = [("a", 1), ("b", 2)].map(|(name, port)| node_with_seed(name, port, 1));
    play(&mut nodes, 0, 5000);
    let [writer, _] = &mut nodes;
    for number in 0..WRITES {
        let key = Key::new(&std::format!("key{number:03}")).unwrap();
        let put = Command::put(key, Value::new([7; 1000]).unwrap());
        writer.handle_command(at(5000), put).unwrap();
    }
    // The budget releases the burst before the socket is first polled.
    (5000..5200).for_each(|now| writer.handle_timeout(at(now)));
    let turns = (5500..7500).step_by(turn_millis).map(at);
    let mut keys = Vec::new();
    for now in turns {
        let datagrams = core::iter::from_fn(|| next(writer, now)).take(per_turn);
        keys.extend(datagrams.filter_map(|(_, it)| key_in(&it)));
    }
    keys
}

fn key_in(datagram: &[u8]) -> Option<usize> {
    let digits = datagram.windows(6).find_map(|it| it.strip_prefix(b"key"))?;
    core::str::from_utf8(digits).ok()?.parse().ok()
}

#[test]
fn only_the_latest_write_is_pushed_once_the_socket_has_lagged_for_a_quarter_of_an_interval() {
    let keys = pushed(1, 5);
    assert!((40..=52).contains(&keys.len()), "{keys:?}");
    assert!(keys.contains(&(WRITES - 1)), "{keys:?}");
}

#[test]
fn a_brief_backlog_and_a_late_loop_lose_no_push() {
    assert_eq!(pushed(2, 1).len(), WRITES);
    assert_eq!(pushed(usize::MAX, 500).len(), WRITES);
}

#[test]
fn a_loop_that_limits_its_sends_loses_no_push_although_its_queue_is_never_empty() {
    let mut nodes = [("a", 1), ("b", 2)].map(|(name, port)| node_with_seed(name, port, 1));
    play(&mut nodes, 0, 5000);
    let [writer, _] = &mut nodes;
    let mut keys = Vec::new();
    // The peer answers no ping, so this has to end before the circuit breaker opens (rule M10k).
    for (number, now) in (5000..).step_by(2).map(at).take(WRITES + 50).enumerate() {
        if number < WRITES {
            let key = Key::new(&std::format!("key{number:03}")).unwrap();
            let put = Command::put(key, Value::new([7; 1000]).unwrap());
            writer.handle_command(now, put).unwrap();
        }
        writer.handle_timeout(now);
        // A late start leaves a few pushes in the queue for good.
        let budget = usize::from(number >= 10);
        let datagrams = core::iter::from_fn(|| next(writer, now));
        keys.extend(datagrams.filter_map(|(_, it)| key_in(&it)).take(budget));
    }
    assert_eq!(keys.len(), WRITES);
}

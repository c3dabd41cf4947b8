//! Datagrams above `max_datagram`.

use rand_core::{Rng, SeedableRng};

use super::*;

/// A writer and a reader, on a path that drops what exceeds its MTU.
struct Pair {
    nodes: [Node; 2],
    now: u64,
    mtu: usize,
    buffer: Vec<u8>,
    keys: u64,
    /// The number of datagrams sent above `max_datagram`.
    large: usize,
}

impl Pair {
    fn new(enabled: [bool; 2], change: fn(&mut Config)) -> Self {
        let reader = node_with("b", 2, |config| {
            config.seeds = [address(1)].into();
            change(config);
        });
        let mut nodes = [node_with("a", 1, change), reader];
        for (node, _) in nodes.iter_mut().zip(enabled).filter(|(_, is_on)| *is_on) {
            node.enable_large_datagrams();
        }
        Self {
            nodes,
            now: 0,
            mtu: usize::MAX,
            buffer: std::vec![0; Node::LARGE_DATAGRAM],
            keys: 0,
            large: 0,
        }
    }

    fn enabled() -> Self {
        Self::new([true; 2], |_| {})
    }

    fn write(&mut self, count: usize, bytes: usize) {
        for _ in 0..count {
            self.keys += 1;
            let mut value = std::vec![0; bytes];
            rand_chacha::ChaCha8Rng::seed_from_u64(self.keys).fill_bytes(&mut value);
            let key = Key::new(&std::format!("k{}", self.keys)).unwrap();
            let put = Command::put(key, Value::new(value).unwrap());
            self.nodes[0].handle_command(at(self.now), put).unwrap();
        }
    }

    fn run(&mut self, millis: u64) {
        for now in (self.now..self.now + millis).map(at) {
            for (from, to) in [(0, 1), (1, 0)] {
                let [from, to] = self.nodes.get_disjoint_mut([from, to]).unwrap();
                if from.poll_timeout().is_some_and(|due| due <= now) {
                    from.handle_timeout(now);
                }
                while let Some(Transmit { payload, .. }) = from.poll_transmit(now, &mut self.buffer)
                {
                    self.large += usize::from(payload.len() > from.max_datagram());
                    if payload.len() <= self.mtu {
                        to.handle_datagram(now, own(from).address(), payload);
                    }
                }
            }
        }
        self.now += millis;
    }

    /// Writes 4 MB a second.
    fn stream(&mut self, millis: u64) {
        for _ in 0..millis {
            self.write(4, 1000);
            self.run(1);
        }
    }

    #[track_caller]
    fn assert_replicated_within(&mut self, millis: u64) {
        self.run(millis);
        let metrics = self.nodes[1].metrics();
        assert_eq!(metrics.map_keys, self.keys);
        assert_eq!((metrics.dropped.length, metrics.refused_state), (0, 0));
    }

    /// Lets the reader catch up with 2 MB, and returns the number of large datagrams.
    #[track_caller]
    fn catch_up(mut self) -> usize {
        self.fill();
        self.assert_replicated_within(3000);
        self.large
    }

    fn fill(&mut self) {
        self.nodes[0].env.config.dissemination = crate::Dissemination::Periodic;
        self.write(2000, 1000);
    }
}

#[test]
fn a_catch_up_uses_large_datagrams() {
    let large = Pair::enabled().catch_up();
    assert!(large > 150, "{large}");
}

#[test]
fn only_a_probe_is_large_on_a_regular_path() {
    let mut pair = Pair::enabled();
    pair.mtu = 1472;
    assert_eq!(pair.catch_up(), 1);
}

#[test]
#[ignore = "long"]
fn large_datagrams_need_the_consent_of_both_callers_and_the_settings() {
    assert_eq!(Pair::new([true, false], |_| {}).catch_up(), 0);
    assert_eq!(Pair::new([false, true], |_| {}).catch_up(), 0);
    let changes: [fn(&mut Config); 3] = [
        |config| config.large_datagrams = false,
        |config| config.max_datagram = 1450,
        |config| config.safe_datagram = 1000,
    ];
    for change in changes {
        assert_eq!(Pair::new([true; 2], change).catch_up(), 0);
    }
}

#[test]
#[ignore = "long"]
fn a_regular_send_buffer_still_carries_everything() {
    let mut pair = Pair::enabled();
    pair.buffer.truncate(1400);
    assert_eq!(pair.catch_up(), 0);
}

#[test]
fn pushes_are_large_only_while_the_path_is_busy() {
    let mut pair = Pair::enabled();
    pair.run(2000);
    pair.stream(300);
    pair.assert_replicated_within(1000);
    assert!(pair.large > 50, "{}", pair.large);
    pair.large = 0;
    pair.write(50, 1000);
    pair.assert_replicated_within(100);
    assert_eq!(pair.large, 0);
}

#[test]
fn a_large_push_of_tiny_writes_fits_the_memory_budget() {
    let mut pair = Pair::enabled();
    pair.run(2000);
    pair.stream(200);
    pair.write(1000, 1);
    pair.assert_replicated_within(100);
}

#[test]
fn a_catch_up_continues_when_large_datagrams_stop_arriving() {
    let mut pair = Pair::enabled();
    pair.fill();
    while pair.large < 10 {
        assert!(pair.now < 3000);
        pair.run(1);
    }
    pair.mtu = 1472;
    pair.run(500);
    assert_eq!(pair.nodes[1].metrics().map_keys, 0);
    pair.assert_replicated_within(8000);
}

#[test]
#[ignore = "long"]
fn pushes_continue_when_large_datagrams_stop_arriving() {
    let mut pair = Pair::enabled();
    pair.run(2000);
    pair.stream(200);
    assert!(pair.large > 10);
    pair.mtu = 1472;
    pair.stream(1200);
    pair.assert_replicated_within(8000);
}

#[test]
fn a_large_datagram_counts_as_the_nearest_number_of_regular_ones() {
    let weights = [100, 1400, 1500, 1900, 8192].map(|len| node().weight(len, 1200));
    assert_eq!(weights, [1, 1, 1, 2, 7]);
}

#[test]
fn the_capability_keeps_its_version_and_cannot_change_once_sent() {
    let known = |node: &Node| node.members.table.get(node.id()).unwrap().log().known();
    let [mut new, mut started] = [(); 2].map(|()| node_with_seed("b", 2, 1));
    assert!(new.enable_large_datagrams());
    assert_eq!(known(&new), known(&started));
    play(core::slice::from_mut(&mut started), 0, 2000);
    assert!(!started.enable_large_datagrams());
}

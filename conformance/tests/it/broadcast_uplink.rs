//! Broadcasts that fill their sender's uplink, and the faults that must not be mistaken for that.
//!
//! Each test prints what it measures; run them with `--include-ignored --nocapture`.

use core::time::Duration;

use conformance::sim::Time;
use conformance::sim::network::{Bandwidth, Delay, Effect, Scope};
use conformance::testkit::{Cluster, MILLI, Options, SECOND, key, value};
use gossip_core::{Command, CommandError, Event};

/// 1 Mbit/s, in bytes per second.
const MBIT: u64 = 125_000;

/// Node 0 broadcasts payloads of 900 bytes.
struct Load {
    cluster: Cluster,
    /// When each accepted broadcast was sent.
    sent: Vec<Duration>,
    refused: usize,
}

impl Load {
    fn new(options: Options) -> Self {
        Self {
            cluster: options.form(),
            sent: Vec::new(),
            refused: 0,
        }
    }

    fn behind_uplink(nodes: usize, queue: Duration) -> Self {
        let uplink = Bandwidth::asymmetric(MBIT, 1000 * MBIT).with_queue(queue);
        Self::new(Cluster::of(nodes).bandwidth([0], uplink))
    }

    fn offer(&mut self, per_second: u32, seconds: u32) {
        for _ in 0..per_second * seconds {
            let (name, payload) = (key("t"), value([b'x'; 900]));
            match self.cluster.ask(0, Command::Broadcast { name, payload }) {
                Ok(()) => self.sent.push(self.cluster.world.now().since(Time::START)),
                Err(CommandError::BroadcastRateExceeded { .. }) => self.refused += 1,
                Err(error) => panic!("{error}"),
            }
            self.cluster.pass(SECOND / per_second);
        }
    }

    /// Waits until the receivers have delivered all accepted broadcasts, and returns the longest
    /// delay.
    #[track_caller]
    fn finish(&mut self, receivers: usize) -> Duration {
        let is_broadcast = |event: &Event| matches!(event, Event::Broadcast { .. });
        let expected = receivers * self.sent.len();
        for _ in 0..65 {
            if self.cluster.count_events(is_broadcast) < expected {
                self.cluster.pass(SECOND);
            }
        }
        let longest = self.longest_delay(0);
        let (accepted, refused) = (self.sent.len(), self.refused);
        println!("{accepted} accepted, {refused} refused, up to {longest:?} late");
        assert_eq!(self.cluster.count_events(is_broadcast), expected);
        longest
    }

    /// The number of deliveries, apart from those of the first `skipped` broadcasts.
    fn deliveries(&self, skipped: usize) -> usize {
        let skipped = u64::try_from(skipped).unwrap();
        self.cluster.count_events(
            |event| matches!(event, Event::Broadcast { number, .. } if *number > skipped),
        )
    }

    /// The longest delay of any delivery, apart from those of the first `skipped` broadcasts.
    fn longest_delay(&self, skipped: usize) -> Duration {
        let mut longest = Duration::ZERO;
        for emitted in self.cluster.events() {
            if let Event::Broadcast { number, .. } = emitted.event {
                let index = usize::try_from(number).unwrap() - 1;
                if index >= skipped {
                    longest = longest.max(emitted.at.since(Time::START) - self.sent[index]);
                }
            }
        }
        longest
    }
}

#[test]
#[ignore = "long"]
fn broadcasts_that_fit_the_uplink_once_arrive_in_time() {
    let mut load = Load::behind_uplink(9, SECOND);
    load.offer(50, 12);
    let (accepted, refused) = (load.sent.len(), load.refused);
    load.offer(50, 8);
    assert!(load.finish(8) < 10 * SECOND);
    // By then, the sender has adapted.
    assert!(load.longest_delay(accepted) < SECOND);
    assert_eq!(load.refused, refused);
}

#[test]
#[ignore = "long"]
fn broadcasts_beyond_the_uplink_are_refused() {
    let mut load = Load::behind_uplink(4, 50 * MILLI);
    load.offer(300, 12);
    assert!(load.finish(3) < 15 * SECOND);
    assert!(load.refused > 0);
}

#[test]
#[ignore = "long"]
fn no_accepted_broadcast_expires_on_a_busy_uplink() {
    for (nodes, per_second, queue) in [
        (9, 25, SECOND),
        (9, 50, SECOND),
        (9, 100, 50 * MILLI),
        (9, 200, SECOND),
        (3, 100, 50 * MILLI),
        (2, 200, 50 * MILLI),
    ] {
        print!("{nodes} nodes, {per_second} a second, queue of {queue:?}: ");
        let mut load = Load::behind_uplink(nodes, queue);
        load.offer(per_second, 70);
        assert!(load.finish(nodes - 1) < 15 * SECOND);
        assert_eq!(load.cluster.downs(), [].into());
    }
}

#[test]
#[ignore = "long"]
fn no_accepted_broadcast_expires_in_a_flood() {
    let mut load = Load::behind_uplink(9, 50 * MILLI);
    load.offer(2000, 10);
    load.finish(8);
}

#[test]
#[ignore = "long"]
fn one_slow_member_causes_no_refusal() {
    for nodes in [3, 6] {
        let mut load = Load::new(Cluster::of(nodes).bandwidth([2], Bandwidth::symmetric(MBIT)));
        load.offer(300, 10);
        load.finish(nodes - 1);
        assert_eq!(load.refused, 0);
    }
}

#[test]
#[ignore = "long"]
fn a_member_that_is_cut_off_returns_or_joins_causes_no_refusal() {
    for nodes in [2, 3] {
        let mut load = Load::new(Cluster::of(nodes).spare(1));
        load.offer(100, 2);
        load.cluster.cut_off([1]);
        load.offer(100, 10);
        load.cluster.heal();
        load.offer(100, 8);
        load.finish(nodes - 1);
        load.cluster.start(nodes);
        load.offer(100, 5);
        assert_eq!(load.refused, 0, "{nodes} nodes");
    }
}

#[test]
#[ignore = "long"]
fn loss_and_delay_cause_no_refusal() {
    for (loss, delay) in [(0.2, MILLI), (0.0, 250 * MILLI)] {
        let mut load = Load::new(Cluster::of(6).delay(Delay::constant(delay)));
        load.cluster.disturb(Scope::Everywhere, Effect::Loss(loss));
        load.offer(200, 10);
        load.finish(5);
        assert_eq!(load.refused, 0);
    }
}

/// Node 0 has broadcast for 20 s on an unlimited network, with a round trip of 80 ms.
fn busy_pair() -> Load {
    let options = Cluster::of(2).spare(3).delay(Delay::constant(40 * MILLI));
    let mut load = Load::new(options);
    load.offer(100, 20);
    load
}

#[test]
#[ignore = "long"]
fn a_restart_causes_no_refusal_and_delays_no_new_broadcast() {
    // A crashed host is silent, so it still counts as live when it returns.
    for (stop, seconds_down) in [Cluster::kill, Cluster::crash].into_iter().zip([1, 3]) {
        let mut load = busy_pair();
        stop(&mut load.cluster, 1);
        load.offer(100, seconds_down);
        load.cluster.start(1);
        let before = load.sent.len();
        load.offer(100, 8);
        load.cluster.pass(SECOND);
        assert_eq!(load.refused, 0, "down for {seconds_down} s");
        assert_eq!(load.deliveries(before), 800);
        assert!(load.longest_delay(before) < 3 * SECOND);
    }
}

#[test]
#[ignore = "long"]
fn a_majority_of_newcomers_causes_no_refusal() {
    let mut load = busy_pair();
    for number in 2..5 {
        load.cluster.start(number);
    }
    let before = load.sent.len();
    load.offer(100, 6);
    load.cluster.pass(SECOND);
    assert_eq!(load.refused, 0);
    assert_eq!(load.deliveries(before), 4 * 600);
    assert!(load.longest_delay(before) < 3 * SECOND);
}

#[test]
fn a_refusal_names_its_cause() {
    let broadcast = || Command::Broadcast {
        name: key("t"),
        payload: value([b'x'; 900]),
    };
    let mut load = Load::behind_uplink(2, 50 * MILLI);
    let mut burst = (0..10_000).map(|_| load.cluster.ask(1, broadcast()));
    let text = burst.find_map(Result::err).unwrap().to_string();
    assert!(text.contains("broadcast_buffer"), "{text}");
    assert!(!text.contains("network"), "{text}");

    let mut load = Load::behind_uplink(2, 50 * MILLI);
    let mut steady = (0..10_000).map(|_| {
        load.cluster.pass(3 * MILLI);
        load.cluster.ask(0, broadcast())
    });
    let text = steady.find_map(Result::err).unwrap().to_string();
    assert!(text.contains("network"), "{text}");
    assert!(!text.contains("broadcast_buffer"), "{text}");
}

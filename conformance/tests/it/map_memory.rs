//! The metadata that a shared map retains after many members and keys have come and gone.

use core::time::Duration;
use std::collections::BTreeSet;

use conformance::sim::{Action, World};
use conformance::testkit::{Cluster, MILLI, MINUTE, SECOND, host, key, value};
use gossip_core::{Command, Key};

const GRACE: Duration = MINUTE;

/// A workload of short-lived members, called guests.
struct Churn {
    /// The number of permanent nodes.
    nodes: usize,
    guests: usize,
    /// The number of keys that each guest writes. Another node deletes them while the guest is
    /// running.
    keys: u32,
    /// The time between two guests. Each runs for four seconds.
    every: Duration,
    /// The limit on empty logs, and on records of pruned origins.
    max_tombstones: u32,
}

/// The maximum of each figure over the permanent nodes.
#[derive(Clone, Copy, Debug, Default)]
struct Held {
    members: usize,
    logs: usize,
    empty_logs: usize,
    pruned: usize,
    writes: usize,
    bytes: usize,
    /// The number of logs that hold at least one write.
    filled: usize,
}

impl Churn {
    fn formed(&self) -> Cluster {
        let options = Cluster::of(self.nodes).seed(3).seeds([0, 1]);
        let options = options.config(|config| {
            config.remove_after = 10 * SECOND;
            config.gc_grace = GRACE;
            config.forget_after = GRACE;
            config.max_tombstones = self.max_tombstones;
        });
        options.form()
    }

    /// Schedules a guest to start and write, another node to delete its keys, and the guest to
    /// leave or crash.
    fn invite(&self, cluster: &mut Cluster, guest: usize) {
        let number = cluster.add(&format!("g{guest}"));
        let (guest_host, other) = (host(number), host(guest % self.nodes));
        let world = &mut cluster.world;
        let now = world.now();
        world.schedule(now, Action::Start(guest_host));
        for number in 0..self.keys {
            let key = key(&format!("guest/{guest}/{number}"));
            let put = Command::put(key.clone(), value([b'v'; 32]));
            world.schedule(now + 2 * SECOND, Action::Command(guest_host, put));
            let delete = Command::Delete { key };
            world.schedule(now + 3 * SECOND, Action::Command(other, delete));
        }
        if guest.is_multiple_of(2) {
            world.schedule(
                now + 3500 * MILLI,
                Action::Command(guest_host, Command::Leave),
            );
        }
        world.schedule(now + 4 * SECOND, Action::Crash(guest_host));
    }

    fn held(&self, cluster: &Cluster) -> Held {
        let mut max = Held::default();
        for n in 0..self.nodes {
            let node = cluster.node(n);
            let map = node.map();
            let filled: BTreeSet<_> = map.held().map(|(origin, _)| origin).collect();
            max = Held {
                members: max.members.max(node.members().count()),
                logs: max.logs.max(map.logs()),
                empty_logs: max.empty_logs.max(map.empty_logs()),
                pruned: max.pruned.max(map.pruned_origins().count()),
                writes: max.writes.max(map.writes()),
                bytes: max.bytes.max(map.bytes()),
                filled: max.filled.max(filled.len()),
            };
        }
        max
    }

    /// Checks that a node holds only recent writes, current members, and empty logs and pruned
    /// origins up to their limit, with slack for those that await collection.
    fn check(&self, held: &Held) {
        let within = |time: Duration| usize::try_from(time.as_millis() / self.every.as_millis());
        let keys = usize::try_from(self.keys).unwrap();
        let empty_logs =
            usize::try_from(self.max_tombstones).unwrap() + within(40 * SECOND).unwrap();
        let writes = keys * within(GRACE + 30 * SECOND).unwrap();
        assert!(held.writes <= writes, "at most {writes}: {held:?}");
        assert!(held.bytes <= writes * 64, "{held:?}");
        assert!(
            held.empty_logs <= empty_logs,
            "at most {empty_logs}: {held:?}"
        );
        assert!(held.pruned <= empty_logs, "at most {empty_logs}: {held:?}");
        // The scan that finds the logs of removed guests takes at most sixteen rounds.
        let unseen = within(16 * SECOND).unwrap();
        let logs = held.members + held.filled + held.empty_logs + unseen;
        assert!(held.logs <= logs, "at most {logs}: {held:?}");
    }

    /// Runs until the next guest is due, and asserts that there is no message storm.
    fn pass(&self, world: &mut World) {
        let until = world.now() + self.every;
        let before = world.steps();
        while world.step(until).is_some() {
            let steps = world.steps() - before;
            assert!(steps < 100_000, "a storm at {} s", world.now());
        }
    }

    /// Runs all guests, and checks the retained state after every `each` of them.
    fn run_guests(&self, each: usize) -> Cluster {
        let mut cluster = self.formed();
        let mut before = cluster.traffic();
        for guest in 1..=self.guests {
            self.invite(&mut cluster, guest);
            // Use the world directly, so that no events are recorded.
            self.pass(&mut cluster.world);
            if guest % each == 0 {
                let held = self.held(&cluster);
                let sent = cluster.traffic().since(before);
                before = cluster.traffic();
                println!(
                    "{} s, {guest} guests: {held:?}; {} datagrams, {} bytes",
                    cluster.world.now(),
                    sent.datagrams_out,
                    sent.bytes_out
                );
                self.check(&held);
            }
        }
        cluster
    }

    /// Runs all guests, deletes the remaining keys, and checks that almost nothing is retained.
    fn play(&self, each: usize) {
        let mut cluster = self.run_guests(each);
        // Some keys had not reached the deleting node in time.
        cluster.pass(10 * SECOND);
        let node = cluster.node(0);
        let left: Vec<Key> = (node.entries("").map(|(key, _)| Key::new(key).unwrap())).collect();
        for key in left {
            cluster.command(0, Command::Delete { key });
        }
        cluster.pass(5 * GRACE);
        let held = self.held(&cluster);
        println!("{} s, idle: {held:?}", cluster.world.now());
        let (nodes, pruned) = (self.nodes, self.max_tombstones + self.max_tombstones / 8);
        assert_eq!((held.writes, held.bytes, held.empty_logs), (0, 0, 0));
        assert!(held.logs <= nodes, "{held:?}");
        assert!(held.pruned <= usize::try_from(pruned).unwrap(), "{held:?}");
        let first = cluster.node(0).map().summary();
        for n in 0..nodes {
            assert_eq!(cluster.node(n).map().summary(), first, "n{n}");
        }
    }
}

#[test]
#[ignore = "long"]
fn map_metadata_is_proportional_to_live_data() {
    let churn = Churn {
        nodes: 6,
        guests: 150,
        keys: 5,
        every: SECOND,
        max_tombstones: 8,
    };
    churn.play(10);
}

/// On demand, with `--release`: 10,000 members, 100,000 keys.
#[test]
#[ignore = "half an hour: cargo test --release -p gossip-conformance --test it map_memory -- --ignored --nocapture"]
fn map_metadata_stays_bounded_after_ten_thousand_departed_writers() {
    let churn = Churn {
        nodes: 50,
        guests: 10_000,
        keys: 10,
        every: SECOND,
        max_tombstones: 64,
    };
    churn.play(250);
}

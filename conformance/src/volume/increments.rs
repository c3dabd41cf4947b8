//! Increments of counters, by all nodes.
//!
//! An increment has no payload, so its amount is derived from its number. Lost and repeated
//! increments then practically never cancel out.
//!
//! - An increment raises the total on its node by its amount.
//! - The total that a process sees never falls, and never exceeds the sum of all increments.
//! - Once the increments pause, all nodes hold that sum.

use gossip_core::{Command, Event, Key, Value};

use super::checker::Checker;
use super::cluster::Cluster;
use super::host::{Host, PerHost};
use super::payload::{Purpose, derive, index_of, key};

#[derive(Debug)]
struct Counter {
    key: Key,
    /// The sum of all accepted increments.
    sum: i64,
    /// The last total that each host's current process has reported.
    seen: PerHost<i64>,
}

impl Counter {
    fn read(&self, cluster: &Cluster, host: Host) -> Option<i64> {
        Some(cluster.node(host)?.count(&self.key))
    }
}

#[derive(Debug)]
pub(super) struct Increments {
    /// One for each value of a byte.
    counters: Vec<Counter>,
    changes: u64,
}

impl Increments {
    pub(super) fn new() -> Self {
        let counters = (0..=u8::MAX).map(|index| Counter {
            key: key(index.into()),
            sum: 0,
            seen: PerHost::default(),
        });
        Self {
            counters: counters.collect(),
            changes: 0,
        }
    }
}

impl Checker for Increments {
    fn issue(&mut self, cluster: &mut Cluster, number: u64) -> bool {
        let host = Host::of(number);
        let [index, a, b, c, ..] = derive(number, Purpose::Amount).to_le_bytes();
        let by = 1 + i64::from(u32::from_le_bytes([a, b, c, 0]));
        let Some(counter) = self.counters.get_mut(usize::from(index)) else {
            return false;
        };
        let expected = counter.read(cluster, host).map(|before| before + by);
        let key = counter.key.clone();
        if !cluster.offer(host, Command::Add { key, by }) {
            return false;
        }
        counter.sum += by;
        if counter.read(cluster, host) != expected {
            let what = "a node did not read its own increment";
            cluster.report(what, format_args!("increment {number} at {host:?}"));
        }
        true
    }

    fn on_event(&mut self, cluster: &mut Cluster, host: Host, event: Event) {
        let Event::MapChanged { key, new, .. } = event else {
            return;
        };
        self.changes += 1;
        let counter = index_of(&key).and_then(|index| self.counters.get_mut(index));
        let (Some(counter), Some(total)) = (counter, new.as_ref().and_then(Value::as_counter))
        else {
            let what = "a key is not a known counter";
            return cluster.report(what, format_args!("{key} at {host:?}"));
        };
        let (seen, sum) = (counter.seen[host], counter.sum);
        let details = format_args!("{key} at {host:?} went from {seen} to {total}, of {sum}");
        if total < seen {
            cluster.report("a total fell", details);
        }
        if total > sum {
            cluster.report("a total exceeded the sum of its increments", details);
        }
        counter.seen[host] = total;
    }

    fn on_start(&mut self, _cluster: &Cluster, host: Host) {
        for counter in &mut self.counters {
            counter.seen[host] = 0;
        }
    }

    fn outstanding(&self, cluster: &Cluster) -> Option<String> {
        self.counters.iter().find_map(|counter| {
            let read = Host::ALL.map(|host| counter.read(cluster, host));
            let Counter { key, sum, .. } = counter;
            (read != [Some(*sum); 3]).then(|| format!("{key} reads {read:?} instead of {sum}"))
        })
    }

    fn counts(&self) -> Vec<(&'static str, u64)> {
        vec![("changes", self.changes)]
    }
}

//! Increments of counters by all nodes, with deletes and TTLs.
//!
//! An increment has no payload, so its amount is derived from its number. Lost and repeated
//! increments then practically never cancel out.
//!
//! - An increment raises the total on its node by its amount.
//! - The total that a process sees never exceeds the sum of all increments. It falls only if the
//!   counter is deleted or expires.
//! - Once the increments pause, all nodes hold that sum, less the totals that deletes have seen.
//!   Counters that expire end at zero.

use core::time::Duration;

use gossip_core::{Command, Event, Key, Value};

use super::checker::Checker;
use super::cluster::Cluster;
use super::host::{Host, PerHost};
use super::payload::{Purpose, derive, index_of, key};

/// The TTL of the counters that expire.
const TTL: Duration = Duration::from_secs(5);

/// Of 256 operations on the host that deletes a counter, this many are deletes.
const DELETE_ODDS: u8 = 32;

/// What ends the increments of a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Never,
    /// One host deletes it now and then, so no two deletes see the same increment.
    Deletes(Host),
    Expiry,
}

#[derive(Debug)]
struct Counter {
    key: Key,
    ending: Ending,
    /// The sum of the totals that its deletes have seen.
    deleted: i64,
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
    deletes: u64,
}

impl Increments {
    pub(super) fn new() -> Self {
        let counters = (0..=u8::MAX).map(|index| Counter {
            key: key(index.into()),
            ending: match index % 8 {
                0 | 1 => Ending::Deletes(Host::of(index.into())),
                2 => Ending::Expiry,
                _ => Ending::Never,
            },
            deleted: 0,
            sum: 0,
            seen: PerHost::default(),
        });
        Self {
            counters: counters.collect(),
            changes: 0,
            deletes: 0,
        }
    }
}

impl Checker for Increments {
    fn issue(&mut self, cluster: &mut Cluster, number: u64) -> bool {
        let host = Host::of(number);
        let [index, a, b, c, draw, ..] = derive(number, Purpose::Amount).to_le_bytes();
        let by = 1 + i64::from(u32::from_le_bytes([a, b, c, 0]));
        let Some(counter) = self.counters.get_mut(usize::from(index)) else {
            return false;
        };
        let before = counter.read(cluster, host).unwrap_or(0);
        let key = counter.key.clone();
        if counter.ending == Ending::Deletes(host) && draw < DELETE_ODDS {
            let is_accepted = cluster.offer(host, Command::Delete { key });
            if is_accepted {
                counter.deleted += before;
                self.deletes += 1;
            }
            return is_accepted;
        }
        let command = match counter.ending {
            Ending::Expiry => Command::add_with_ttl(key, by, TTL),
            Ending::Never | Ending::Deletes(_) => Command::Add { key, by },
        };
        if !cluster.offer(host, command) {
            return false;
        }
        counter.sum += by;
        let after = counter.read(cluster, host).unwrap_or(0);
        // The increment may be the first after its own subtotal has expired.
        let is_new_window = counter.ending == Ending::Expiry && (by..before + by).contains(&after);
        if after != before + by && !is_new_window {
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
        let total = new.as_ref().map_or(Some(0), Value::as_counter);
        let (Some(counter), Some(total)) = (counter, total) else {
            let what = "a key is not a known counter";
            return cluster.report(what, format_args!("{key} at {host:?}"));
        };
        let (seen, sum) = (counter.seen[host], counter.sum);
        let details = format_args!("{key} at {host:?} went from {seen} to {total}, of {sum}");
        if total < seen && counter.ending == Ending::Never {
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
            let left = match counter.ending {
                Ending::Expiry => 0,
                Ending::Never | Ending::Deletes(_) => counter.sum - counter.deleted,
            };
            let key = &counter.key;
            (read != [Some(left); 3]).then(|| format!("{key} reads {read:?} instead of {left}"))
        })
    }

    fn counts(&self) -> Vec<(&'static str, u64)> {
        vec![("changes", self.changes), ("deletes", self.deletes)]
    }
}

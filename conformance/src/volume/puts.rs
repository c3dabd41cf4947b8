//! Puts to the shared map. Half of the keys have one writer, and all nodes write the others.
//!
//! - A node reads its own write.
//! - A key holds only unaltered values that were put to it.
//! - A process never sees a value again that it has seen replaced.
//! - Once the writes pause, all nodes hold the last write of each key.

use gossip_core::{Command, Event, Key, NodeId, Value};

use super::checker::Checker;
use super::cluster::Cluster;
use super::host::{Host, PerHost};
use super::payload::{Payload, Purpose, derive, index_of, key, verified_number};

const KEYS: u16 = 4096;

/// Writes that are at most this far apart may win in either order. Timestamps have a resolution of
/// a millisecond, and a restored node continues one after its last.
const TIE_MS: u64 = 1;

/// The writer of an operation and the index of its key.
fn route(number: u64) -> (Host, usize) {
    let [low, high, .., other] = derive(number, Purpose::Target).to_le_bytes();
    let index = u16::from_le_bytes([low, high]) % KEYS;
    let writer = match index % 2 {
        0 => Host::of(index.into()),
        _ => Host::of(other.into()),
    };
    (writer, index.into())
}

#[derive(Clone, Copy, Debug)]
struct Write {
    number: u64,
    time_ms: u64,
}

#[derive(Debug)]
struct Slot {
    key: Key,
    /// Each host's last write, unless a later one has seen and replaced it.
    standing: PerHost<Option<Write>>,
    last_write_ms: Option<u64>,
    /// For each host's current process, the last value of each writer that it has reported.
    seen: PerHost<PerHost<Option<u64>>>,
}

impl Slot {
    /// The operation whose value a node reads.
    fn read(&self, cluster: &Cluster, host: Host) -> Option<u64> {
        verified_number(cluster.node(host)?.get(&self.key)?.value)
    }

    /// Whether the key may hold this operation's value once the nodes have converged.
    fn may_win(&self, number: Option<u64>) -> bool {
        let (Some(number), Some(last_write_ms)) = (number, self.last_write_ms) else {
            return number.is_none() && self.last_write_ms.is_none();
        };
        let (writer, _) = route(number);
        self.standing[writer]
            .is_some_and(|it| it.number == number && it.time_ms + TIE_MS >= last_write_ms)
    }
}

#[derive(Debug)]
pub(super) struct Puts {
    slots: Vec<Slot>,
    offered: u64,
    changes: u64,
    conflicts: u64,
}

impl Puts {
    pub(super) fn new() -> Self {
        let slots = (0..KEYS).map(|index| Slot {
            key: key(index.into()),
            standing: PerHost::default(),
            last_write_ms: None,
            seen: PerHost::default(),
        });
        Self {
            slots: slots.collect(),
            offered: 0,
            changes: 0,
            conflicts: 0,
        }
    }

    fn on_change(
        &mut self,
        cluster: &mut Cluster,
        host: Host,
        key: &Key,
        value: Option<&Value>,
        writer_id: NodeId,
    ) {
        self.changes += 1;
        let Some(number) = value.and_then(|it| verified_number(it.as_bytes())) else {
            let what = "a value was altered or lost";
            return cluster.report(what, format_args!("{key} at {host:?}"));
        };
        let (writer, index) = route(number);
        let is_genuine = number < self.offered
            && index_of(key) == Some(index)
            && cluster.id(writer) == writer_id;
        let details = format_args!("put {number} in {key} at {host:?}");
        let Some(slot) = self.slots.get_mut(index).filter(|_| is_genuine) else {
            return cluster.report("a value had a wrong key or writer", details);
        };
        let seen = &mut slot.seen[host][writer];
        if seen.is_some_and(|seen| number <= seen) {
            cluster.report("a replaced value returned", details);
        }
        *seen = Some(number);
    }
}

impl Checker for Puts {
    fn issue(&mut self, cluster: &mut Cluster, number: u64) -> bool {
        self.offered = number + 1;
        let (host, index) = route(number);
        let Some(slot) = self.slots.get_mut(index) else {
            return false;
        };
        let replaced = slot.read(cluster, host);
        let value = Payload::mixed(number).to_value();
        if !cluster.offer(host, Command::put(slot.key.clone(), value)) {
            return false;
        }
        if let Some(replaced) = replaced {
            let (writer, _) = route(replaced);
            slot.standing[writer].take_if(|it| it.number == replaced);
        }
        let time_ms = cluster.now_ms;
        slot.standing[host] = Some(Write { number, time_ms });
        slot.last_write_ms = Some(time_ms);
        if slot.read(cluster, host) != Some(number) {
            let what = "a node did not read its own write";
            cluster.report(what, format_args!("put {number} at {host:?}"));
        }
        true
    }

    fn on_event(&mut self, cluster: &mut Cluster, host: Host, event: Event) {
        match event {
            Event::MapChanged {
                key, new, writer, ..
            } => self.on_change(cluster, host, &key, new.as_ref(), writer),
            Event::Conflict { .. } => self.conflicts += 1,
            _ => {}
        }
    }

    fn on_start(&mut self, _cluster: &Cluster, host: Host) {
        for slot in &mut self.slots {
            slot.seen[host] = PerHost::default();
        }
    }

    fn outstanding(&self, cluster: &Cluster) -> Option<String> {
        self.slots.iter().find_map(|slot| {
            let read = Host::ALL.map(|host| slot.read(cluster, host));
            let [a, b, c] = read;
            let is_right = a == b && b == c && slot.may_win(a);
            let Slot { key, standing, .. } = slot;
            (!is_right).then(|| format!("{key} holds puts {read:?}, after {standing:?}"))
        })
    }

    fn counts(&self) -> Vec<(&'static str, u64)> {
        vec![("changes", self.changes), ("conflicts", self.conflicts)]
    }
}

//! The recent operations that go from one host to another and end with one outcome.

use core::time::Duration;
use std::collections::VecDeque;

use gossip_core::NodeId;

use super::cluster::Cluster;
use super::host::Host;
use super::payload::{Purpose, derive};
use crate::num::count;

/// The timeout of an operation. It allows so many retransmissions that loss never exhausts them.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// How long an operation is remembered. Its last duplicate arrives 18 s after its start.
pub(super) const RETENTION_MS: u64 = 30_000;

/// The number of operations after which the busiest link changes its direction.
const OPERATIONS_PER_DIRECTION: u64 = 100_000;

/// The sender and the receiver of an operation. Two thirds take one link, because identifiers
/// collide in proportion to the square of a link's rate.
pub(super) fn route(number: u64) -> (Host, Host) {
    let drawn = derive(number, Purpose::Target);
    let from = Host::of(drawn >> 32);
    let is_forward = (number / OPERATIONS_PER_DIRECTION).is_multiple_of(2);
    match drawn % 10 {
        0..2 => (from, from.next()),
        2..4 => (from.next(), from),
        _ if is_forward => (Host::A, Host::B),
        _ => (Host::B, Host::A),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The sender did not accept the command.
    Rejected,
    Open,
    /// The sender has reported the outcome, or has crashed.
    Ended,
}

#[derive(Debug)]
pub(super) struct Entry<T> {
    pub(super) from: Host,
    pub(super) to: Host,
    pub(super) started_ms: u64,
    pub(super) state: T,
    stage: Stage,
}

/// The operations of the last [`RETENTION_MS`], each with a workload's state `T`.
#[derive(Debug, Default)]
pub(super) struct Ledger<T> {
    /// The number of the first entry.
    first: u64,
    entries: VecDeque<Entry<T>>,
    open: u64,
}

impl<T: Default> Ledger<T> {
    /// Records the next operation.
    pub(super) fn push(&mut self, now_ms: u64, is_accepted: bool) {
        let (from, to) = route(self.first + count(self.entries.len()));
        self.open += u64::from(is_accepted);
        self.entries.push_back(Entry {
            from,
            to,
            started_ms: now_ms,
            state: T::default(),
            stage: if is_accepted {
                Stage::Open
            } else {
                Stage::Rejected
            },
        });
    }

    fn get(&mut self, number: u64) -> Option<&mut Entry<T>> {
        let index = usize::try_from(number.checked_sub(self.first)?).ok()?;
        let entry = self.entries.get_mut(index)?;
        (entry.stage != Stage::Rejected).then_some(entry)
    }

    /// The operation that has arrived at `host`. Reports one that should not have.
    pub(super) fn arrived(
        &mut self,
        cluster: &mut Cluster,
        host: Host,
        from: NodeId,
        number: Option<u64>,
    ) -> Option<&mut Entry<T>> {
        let entry = number.and_then(|number| self.get(number));
        let entry = entry.filter(|it| it.to == host && cluster.id(it.from) == from);
        if entry.is_none() {
            let what = "an altered, misrouted or long expired operation arrived";
            cluster.report(what, format_args!("{number:?} at {host:?}"));
        }
        entry
    }

    /// The operation about which `host` has emitted an event. Reports one that is not open there.
    pub(super) fn open(
        &mut self,
        cluster: &mut Cluster,
        host: Host,
        number: u64,
    ) -> Option<&mut Entry<T>> {
        let entry = self.get(number);
        let entry = entry.filter(|it| it.from == host && it.stage == Stage::Open);
        if entry.is_none() {
            let what = "an operation had a result although it was not open";
            cluster.report(what, format_args!("{number} at {host:?}"));
        }
        entry
    }

    /// As [`Self::open`], and ends the operation.
    pub(super) fn end(
        &mut self,
        cluster: &mut Cluster,
        host: Host,
        number: u64,
    ) -> Option<&mut Entry<T>> {
        self.open(cluster, host, number)?.stage = Stage::Ended;
        self.open -= 1;
        self.get(number)
    }

    /// Ends the operations of a process that has crashed.
    pub(super) fn abandon(&mut self, host: Host) {
        for entry in &mut self.entries {
            if entry.from == host && entry.stage == Stage::Open {
                entry.stage = Stage::Ended;
                self.open -= 1;
            }
        }
    }

    /// Forgets old operations, and reports those that are still open.
    pub(super) fn expire(&mut self, cluster: &mut Cluster) {
        while let Some(entry) = self.entries.front()
            && entry.started_ms + RETENTION_MS <= cluster.now_ms
        {
            if entry.stage == Stage::Open {
                self.open -= 1;
                let details = format_args!("{} of {:?}", self.first, entry.from);
                cluster.report("an operation never ended", details);
            }
            self.entries.pop_front();
            self.first += 1;
        }
    }

    pub(super) fn outstanding(&self) -> Option<String> {
        (self.open > 0).then(|| format!("{} operations are open", self.open))
    }
}

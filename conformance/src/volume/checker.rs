//! The interface between the driver and a workload.

use gossip_core::Event;

use super::cluster::Cluster;
use super::host::Host;

/// Issues the operations of one workload, and reports wrong results to the [`Cluster`].
pub(super) trait Checker {
    /// Offers the operation with this number to a node, and returns whether it was accepted.
    /// Numbers count up from 0.
    fn issue(&mut self, cluster: &mut Cluster, number: u64) -> bool;

    fn on_event(&mut self, cluster: &mut Cluster, host: Host, event: Event);

    /// Called once per millisecond.
    fn on_tick(&mut self, _cluster: &mut Cluster) {}

    /// Called when a process has started.
    fn on_start(&mut self, _cluster: &Cluster, _host: Host) {}

    /// Called when a process has crashed. One that has left still owes all its results.
    fn on_crash(&mut self, _host: Host) {}

    /// Describes a result that is still missing. Called while all nodes run and no operations are
    /// issued.
    fn outstanding(&self, cluster: &Cluster) -> Option<String>;

    fn counts(&self) -> Vec<(&'static str, u64)>;
}

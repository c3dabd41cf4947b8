//! The local address at which each host first reached a node that has no seeds.
//!
//! Members join through the address that the operator gave them as their seed. That address is known
//! to work, whereas the route back to a member may leave through another network.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use crate::config::settings::Config;

/// The number of hosts that are recorded. Further members are judged by their routes.
const MAX_HOSTS: usize = 1024;

/// Written by the transports. It includes strangers, so look up only the hosts of members.
#[derive(Clone, Debug, Default)]
pub(crate) struct Arrivals(Arc<Mutex<BTreeMap<IpAddr, IpAddr>>>);

impl Arrivals {
    /// `None` if the settings or the seeds determine the address, which spares the recording.
    pub(crate) fn if_needed(config: &Config, local: SocketAddr) -> Option<Self> {
        let is_detected = config.advertise.is_none() && config.advertise_host.is_none();
        let is_seedless = config.seeds.is_empty() && config.node.seeds.is_empty();
        (local.ip().to_canonical().is_unspecified() && is_detected && is_seedless)
            .then(Self::default)
    }

    pub(crate) fn record(&self, from: IpAddr, to: IpAddr) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() < MAX_HOSTS {
            all.entry(from.to_canonical()).or_insert(to.to_canonical());
        }
    }

    pub(crate) fn of(&self, host: IpAddr) -> Option<IpAddr> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(&host).copied()
    }
}

//! Resolves the seeds' names for the nodes of a procedure, as an adapter would.

use core::time::Duration;
use std::collections::BTreeMap;

use gossip_core::{Command, SeedList};

use crate::sim::{HostId, Time, World};

/// The default time between lookups of a name, unless it is the node's turn.
const RESOLVE_EVERY: Duration = Duration::from_mins(1);

/// The resolver of one process.
pub(super) struct Lookups {
    list: SeedList,
    /// The host of each name, and when the name was last looked up.
    names: BTreeMap<String, (HostId, Time)>,
}

impl Lookups {
    /// Resolves the seeds for a process that is about to start, and configures its host.
    pub(super) fn begin(world: &mut World, host: HostId, seeds: &[HostId]) -> Self {
        let texts: Vec<String> = seeds.iter().map(|seed| format!("{seed}:7946")).collect();
        let mut list = SeedList::parse(&[], &texts).expect("hosts have valid names");
        let mut names = BTreeMap::new();
        for (name, seed) in texts.into_iter().zip(seeds) {
            let address = world.host(*seed).address();
            list.found(&name, [address], address);
            names.insert(name, (*seed, world.now()));
        }
        let mut config = world.host(host).config().clone();
        config.seeds = list.addresses();
        (world.set_config(host, config)).expect("only the seeds have changed");
        Self { list, names }
    }

    /// Does the lookups that are due. Returns the command for the node if an address has changed.
    pub(super) fn poll(&mut self, world: &World, host: HostId) -> Option<Command> {
        let node = world.host(host).node()?;
        let before = self.list.addresses();
        for (name, (seed, looked_up)) in &mut self.names {
            let delay = node.seed_lookup_period(name).unwrap_or(RESOLVE_EVERY);
            if *looked_up + delay <= world.now() {
                *looked_up = world.now();
                let address = world.host(*seed).address();
                self.list.found(name, [address], address);
            }
        }
        let seeds = self.list.addresses();
        (seeds != before).then_some(Command::SetSeeds { seeds })
    }
}

//! Creates a node from settings whose seeds may be names.

use core::net::SocketAddr;

use crate::api::config::{Config, ConfigError};
use crate::api::seed::SeedList;
use crate::api::store::RestoreError;
use crate::base::identity::Identity;
use crate::base::time::{Instant, UnixTime};
use crate::node::machine::Node;
use crate::node::storing::Setup;

/// The settings of a node, with what only its host knows. Its time starts at [`Instant::ORIGIN`].
#[derive(Debug)]
pub struct NodeSetup(Setup);

impl NodeSetup {
    /// `seeds` replace those of `config`. `bind` is the configured address, whose port is 0 if the
    /// system has picked one.
    #[must_use]
    pub fn new(mut config: Config, identity: Identity, bind: SocketAddr, seeds: SeedList) -> Self {
        config.seeds = seeds.addresses();
        config.seeds_to_come |= !seeds.names().is_empty();
        Self(Setup {
            config,
            identity,
            bind,
            seeds,
        })
    }

    /// Creates a new node.
    ///
    /// # Errors
    /// As [`Node::new`].
    pub fn start(self, random: [u8; 32], wall: UnixTime) -> Result<Node, ConfigError> {
        let Self(setup) = self;
        let mut node = Node::new(setup.config, setup.identity, random, Instant::ORIGIN, wall)?;
        prepare(&mut node, setup.bind, &setup.seeds);
        Ok(node)
    }

    /// Creates the node from its stored records.
    ///
    /// # Errors
    /// As [`Node::restore`].
    pub fn restore<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        self,
        random: [u8; 32],
        wall: UnixTime,
        records: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Node, RestoreError> {
        let Self(setup) = self;
        let (bind, seeds) = (setup.bind, setup.seeds.clone());
        let mut node = Node::restore_with(setup, random, Instant::ORIGIN, wall, records)?;
        node.forget_members_if_moved(bind);
        prepare(&mut node, bind, &seeds);
        Ok(node)
    }
}

fn prepare(node: &mut Node, bind: SocketAddr, seeds: &SeedList) {
    node.record_seed_names(seeds);
    // No member can know a port that the system has just picked.
    if bind.port() == 0 {
        node.start_alone();
    }
}

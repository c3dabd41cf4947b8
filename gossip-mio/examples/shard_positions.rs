//! Indexers publish their position in each shard as member state, and a coordinator watches all of
//! them by prefix. `docs/migrating.md` compares this with chitchat.
//!
//! `cargo run -p gossip-mio --example shard_positions`

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use gossip_mio::gossip_core::{AtomicBatch, NodeId};
use gossip_mio::{Blocking, Config, Handle, StateSnapshot, StateWatch};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const TIMEOUT: Duration = Duration::from_secs(30);
const HOUR: Duration = Duration::from_secs(3600);

fn start(name: &str, seed: Option<&Handle>) -> Result<Handle> {
    let mut config = Config::new(name, "127.0.0.1:0".parse()?);
    config.node.cluster = format!("shards-{}", std::process::id());
    config
        .seeds
        .extend(seed.map(|it| it.local_addr().to_string()));
    let (node, _) = gossip_mio::spawn(config)?;
    node.wait_ready(TIMEOUT)?;
    Ok(node)
}

/// A copy of all positions, which a watch keeps up to date.
struct Positions {
    watch: Blocking<StateWatch>,
    copy: BTreeMap<NodeId, StateSnapshot>,
}

impl Positions {
    fn describe(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for StateSnapshot { owner, entries, .. } in self.copy.values() {
            let line = |(shard, position)| format!("{} {shard}={position}", owner.name);
            lines.extend(entries.iter().map(line));
        }
        lines.sort();
        lines
    }

    fn follow_until(&mut self, expected: &[&str]) -> Result<()> {
        while self.describe() != expected {
            let update = self.watch.next_timeout(TIMEOUT)?;
            println!(
                "{} is {}: {:?}",
                update.owner.name, update.owner.status, update.change
            );
            update.apply_to(&mut self.copy);
        }
        Ok(())
    }
}

fn main() -> Result<()> {
    let coordinator = start("coordinator", None)?;
    let a = start("a", Some(&coordinator))?;
    let b = start("b", Some(&coordinator))?;

    a.member_state().put("shard/1", "100")?;
    b.member_state().put_with_ttl("shard/2", "250", HOUR)?;
    let watch = coordinator.member_state().watch_prefix("shard/");

    let mut positions = Positions {
        watch: watch.into_iter(),
        copy: BTreeMap::new(),
    };
    positions.follow_until(&["a shard/1=100", "b shard/2=250"])?;

    // No reader sees both shards on `a`, or neither.
    let switch = AtomicBatch::new()
        .delete("shard/1".parse()?)
        .put("shard/3".parse()?, "0".parse()?);
    a.member_state().apply(switch)?;
    positions.follow_until(&["a shard/3=0", "b shard/2=250"])?;

    b.leave_and_wait()?;
    positions.follow_until(&["a shard/3=0"])
}

#[test]
fn the_coordinator_follows_positions_until_their_indexer_leaves() -> Result<()> {
    main()
}

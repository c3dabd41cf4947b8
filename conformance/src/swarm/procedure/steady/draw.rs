//! Draws steady writes and their links from a seed.

use core::time::Duration;

use gossip_core::Config;
use rand_chacha::ChaCha8Rng;

use super::{Pattern, SteadyWrites};
use crate::sim::network::{Bandwidth, Delay};
use crate::sim::{HostId, Seeds, TrialStream, chance};
use crate::swarm::procedure::links::Links;
use crate::swarm::procedure::workload::Load;
use crate::swarm::procedure::{Procedure, ProcedureKind};
use crate::swarm::random::choose;

const MILLI: Duration = Duration::from_millis(1);

/// Long enough for a backlog to build up, and then to cause a standstill.
const SECONDS: u32 = 80;

pub(in crate::swarm::procedure) fn procedure(seed: u64) -> Procedure {
    use ProcedureKind::{WritesOnLossyLinks, WritesOnSlowLinks};
    let rng = &mut Seeds::new(seed).trial_rng(TrialStream::SteadyWrites);
    let kind = *choose(rng, &[WritesOnLossyLinks, WritesOnSlowLinks]);
    let hosts = *choose(rng, &[2, 3, 4]);
    let (rate, size) = match kind {
        WritesOnLossyLinks => *choose(rng, &[(50, 100), (20, 1000), (50, 900), (50, 1000)]),
        _ => *choose(rng, &[(50, 1000), (100, 500), (100, 1000)]),
    };
    let writes = SteadyWrites {
        writers: *choose(rng, &[1, 1, 2, hosts]),
        rate,
        size,
        pattern: *choose(
            rng,
            &[
                Pattern::NewKeys,
                Pattern::Overwrites,
                Pattern::Mixed,
                Pattern::Mixed,
            ],
        ),
        hot_keys: *choose(rng, &[10, 100, 1000]),
        seconds: SECONDS,
    };
    let delay = MILLI * *choose(rng, &[1, 10, 50]);
    let mut links = Links {
        bandwidths: vec![Bandwidth::UNLIMITED; hosts],
        delay: Delay::uniform(delay * 9 / 10, delay),
        distant: None,
        loss: 0.0,
        has_streams: false,
    };
    match kind {
        WritesOnLossyLinks => links.loss = *choose(rng, &[0.1, 0.2, 0.3, 0.3]),
        _ => slow_down(rng, &mut links, writes),
    }
    let mut config = Config::lan();
    config.cluster = "swarm".to_owned();
    Procedure {
        seed,
        kind,
        config,
        seeds: vec![vec![HostId::at(0)]; hosts],
        founders: hosts,
        has_stores: false,
        links,
        load: Load {
            keys: *choose(rng, &[0, 200]),
            value_size: size,
            period: None,
        },
        steps: Vec::new(),
        fleet: None,
        steady_writes: Some(writes),
    }
}

/// Limits the link of the first writer, of the last node or of all nodes to a third or a quarter of
/// the write rate. That is too slow even for a node that makes half of the writes itself.
fn slow_down(rng: &mut ChaCha8Rng, links: &mut Links, writes: SteadyWrites) {
    let rate = u64::from(writes.rate) * writes.size / *choose(rng, &[3, 4]);
    let slow = Bandwidth::symmetric(rate).with_queue(MILLI * *choose(rng, &[200, 500, 1000]));
    let hosts = links.bandwidths.len();
    let (first, count) = *choose(rng, &[(0, 1), (hosts - 1, 1), (0, hosts)]);
    for bandwidth in links.bandwidths.iter_mut().skip(first).take(count) {
        *bandwidth = slow;
    }
    links.has_streams = chance(rng, 0.2);
}

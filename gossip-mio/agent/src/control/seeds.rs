//! Adds seeds to a running agent.

use std::net::SocketAddr;

use gossip_mio::gossip_core::Command;

use super::{Control, fields};
use crate::api::Timed;
use crate::api::admin::{AddedSeed, NewSeeds, SeedOutcome, Seeds, Silence};
use crate::http::message::Request;
use crate::http::refusal::Refusal;
use crate::services::diagnosis::Outcome;

impl Control {
    /// Adds seeds to the node, until a reload changes the configured ones.
    pub(super) fn add_seeds(&self, request: &Request) -> Result<Timed<Seeds>, Refusal> {
        let mut added = Vec::new();
        for seed in fields::parse::<NewSeeds>(&request.body)?.seeds {
            let found = gossip_net::resolve(&seed).map_err(|e| {
                Refusal::with_remedy(400, format!("cannot resolve {seed}, {e}"), "use HOST:PORT")
            })?;
            extend_distinct(&mut added, found);
        }
        let (mut seeds, live) = self
            .handle
            .read(|node| (node.seeds().to_vec(), node.metrics().live));
        extend_distinct(&mut seeds, added.iter().copied());
        self.handle.command(Command::SetSeeds {
            seeds: seeds.clone(),
        })?;
        Ok(Timed::now(Seeds {
            seeds,
            peers: live.saturating_sub(1),
            outcomes: added.into_iter().map(|seed| self.outcome(seed)).collect(),
        }))
    }

    fn outcome(&self, seed: SocketAddr) -> AddedSeed {
        let (outcome, member, silent) = match self.diagnosis.outcome(seed) {
            Outcome::Own => (SeedOutcome::Own, None, None),
            Outcome::Joined(name) => (SeedOutcome::Joined, Some(name.to_string()), None),
            Outcome::Silent(one) if one.is_pending => (SeedOutcome::Pending, None, Some(one)),
            Outcome::Silent(one) => (SeedOutcome::Silent, None, Some(one)),
        };
        AddedSeed {
            seed: silent.as_ref().map_or(seed, |silent| silent.seed),
            silence: silent.map(|silent| Silence {
                cause: silent.code().to_owned(),
                reason: silent.reason(),
                remedy: silent.remedy(),
            }),
            outcome,
            member,
        }
    }
}

fn extend_distinct(seeds: &mut Vec<SocketAddr>, more: impl IntoIterator<Item = SocketAddr>) {
    for seed in more {
        if !seeds.contains(&seed) {
            seeds.push(seed);
        }
    }
}

//! Makes two members of a large datacenter responsible for each seed (rule E18d).
//!
//! Turns come rarely there, which suffices only if many members list the seed. A member cannot
//! know who else does, so those with the duty publish that they have it. A duty is for a seed as it
//! is configured, because a member that lists an address cannot follow a name.

use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;

use siphasher::sip::SipHasher13;

use crate::api::seed::SeedList;
use crate::base::identity::NodeId;
use crate::context::{Effects, Env, Members};
use crate::model::member_log::attribute::{SEED_DUTY, encode_address};

/// How many members have the duty for a seed. One of them may stop together with it.
const DUTY_HOLDERS: usize = 2;

/// A node with more seeds takes no duty. So long a list is not particular to a few members.
const MAX_DUTIES: usize = 16;

/// Identifies a seed in the published duties.
type SeedHash = [u8; 4];

type Duties = heapless::Vec<SeedHash, MAX_DUTIES>;

fn hash(bytes: &[u8]) -> SeedHash {
    let [a, b, c, d, ..] = SipHasher13::new().hash(bytes).to_le_bytes();
    [a, b, c, d]
}

fn published(members: &Members, id: NodeId) -> &[SeedHash] {
    let value = members.table.get(id).and_then(|it| it.log().get(SEED_DUTY));
    value.unwrap_or_default().as_chunks().0
}

/// The seeds that this node looks for in every round.
#[derive(Debug, Default)]
pub(super) struct SeedDuty {
    /// The seeds that are names, with their latest addresses.
    names: Vec<(String, Vec<SocketAddr>)>,
    held: Duties,
}

impl SeedDuty {
    pub(super) fn on_seeds(&mut self, list: &SeedList) {
        let names = list.named_addresses();
        let names = names.map(|(name, addresses)| (name.into(), addresses.to_vec()));
        self.names = names.collect();
    }

    pub(super) fn is_held(&self) -> bool {
        !self.held.is_empty()
    }

    pub(super) fn includes_name(&self, name: &str) -> bool {
        self.is_held() && self.held.contains(&hash(name.as_bytes()))
    }

    /// Whether this address belongs to a seed for which the node has the duty.
    pub(super) fn includes_address(&self, seed: SocketAddr) -> bool {
        let mut names = self.names.iter();
        self.held.contains(&hash(&encode_address(seed)))
            || names.any(|(name, addresses)| addresses.contains(&seed) && self.includes_name(name))
    }

    /// The configured seeds, except for those that stand for this node alone. `None` if they are
    /// too many.
    fn seeds(&self, env: &Env, is_own: impl Fn(SocketAddr) -> bool) -> Option<Duties> {
        let mut seeds = Duties::new();
        for (name, addresses) in &self.names {
            if addresses.is_empty() || !addresses.iter().all(|it| is_own(*it)) {
                seeds.push(hash(name.as_bytes())).ok()?;
            }
        }
        for seed in &env.config.seeds {
            let is_named = self.names.iter().any(|(_, it)| it.contains(seed));
            if !is_named && !is_own(*seed) {
                seeds.push(hash(&encode_address(*seed))).ok()?;
            }
        }
        Some(seeds)
    }

    /// Takes the duties that too few members have, and yields those that enough members with lower
    /// ids have. O(members × seeds).
    pub(super) fn review(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        is_own: impl Fn(SocketAddr) -> bool,
    ) {
        let mut seeds = self.seeds(env, is_own).unwrap_or_default();
        seeds.retain(|seed| {
            let is_held = self.held.contains(seed);
            let live = members.table.local_ring(env.own_id).live().iter();
            let rivals = live.filter(|id| {
                let goes_first = **id < env.own_id || (!is_held && **id != env.own_id);
                goes_first && published(members, **id).contains(seed)
            });
            rivals.take(DUTY_HOLDERS).count() < DUTY_HOLDERS
        });
        if seeds.as_slice() != published(members, env.own_id) {
            let value = (!seeds.is_empty()).then_some(seeds.as_flattened());
            effects.publish(env, members, SEED_DUTY, value);
        }
        self.held = seeds;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::context;

    #[test]
    fn the_duty_for_a_name_does_not_depend_on_its_address() {
        let mut it = context(|_| ());
        let mut list = SeedList::parse(&[], &["seed.example:1".into()]).unwrap();
        let mut duty = SeedDuty::default();
        duty.on_seeds(&list);
        duty.review(&it.env, &mut it.members, &mut it.effects, |_| false);
        assert!(duty.includes_name("seed.example:1"));
        assert!(!duty.includes_name("other.example:1"));

        let address = "10.9.0.1:1".parse().unwrap();
        list.found("seed.example:1", [address], address);
        duty.on_seeds(&list);
        it.env.config.seeds = list.addresses();
        duty.review(&it.env, &mut it.members, &mut it.effects, |_| false);
        assert!(duty.includes_address(address));
        let duties = published(&it.members, it.env.own_id);
        assert_eq!(duties, [hash(b"seed.example:1")]);
    }
}

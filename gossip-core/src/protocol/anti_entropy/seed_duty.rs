//! Makes one member of a large datacenter responsible for each seed (rule E18d).
//!
//! Turns come rarely there, which suffices only if many members list the seed. A member cannot
//! know who else does, so the one with the duty publishes that it has it.

use core::net::SocketAddr;

use siphasher::sip::SipHasher13;

use crate::base::identity::NodeId;
use crate::context::{Effects, Env, Members};
use crate::model::member_log::attribute::{SEED_DUTY, encode_address};

/// A Bloom filter of seed addresses. Its size does not depend on the number of seeds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Duty(u64);

impl Duty {
    fn for_seed(seed: SocketAddr) -> Self {
        let hash = SipHasher13::new().hash(&encode_address(seed));
        let [a, b, c, ..] = hash.to_le_bytes();
        let bit = |byte: u8| 1_u64.wrapping_shl(byte.into());
        Self(bit(a) | bit(b) | bit(c))
    }

    fn of(members: &Members, id: NodeId) -> Self {
        let value = members.table.get(id).and_then(|it| it.log().get(SEED_DUTY));
        let bytes = value.and_then(<[u8]>::first_chunk);
        Self(bytes.map_or(0, |it| u64::from_le_bytes(*it)))
    }

    const fn includes(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

/// Whether this node is responsible for any seed. O(1).
pub(super) fn has_duty(env: &Env, members: &Members) -> bool {
    Duty::of(members, env.own_id) != Duty::default()
}

/// Takes the duty for the seeds that no other member has, and yields it to members with a lower id.
/// O(members + seeds × members with a duty).
pub(super) fn review(
    env: &Env,
    members: &mut Members,
    effects: &mut Effects,
    seeds: impl Iterator<Item = SocketAddr>,
) {
    let held = Duty::of(members, env.own_id);
    let mut others = alloc::vec::Vec::new();
    for &id in members.table.local_ring(env.own_id).live() {
        let duty = Duty::of(members, id);
        if id != env.own_id && duty != Duty::default() {
            others.push((id, duty));
        }
    }
    let mut wanted = Duty::default();
    for seed in seeds.map(Duty::for_seed) {
        let is_held = held.includes(seed);
        let mut rivals = others.iter().filter(|(_, duty)| duty.includes(seed));
        if !rivals.any(|(id, _)| !is_held || *id < env.own_id) {
            wanted.0 |= seed.0;
        }
    }
    if wanted != held {
        let value = wanted.0.to_le_bytes();
        let value = (wanted != Duty::default()).then_some(value.as_slice());
        effects.publish(env, members, SEED_DUTY, value);
    }
}

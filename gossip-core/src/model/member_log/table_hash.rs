//! The table hash, which two nodes compare at the start of every exchange.
//!
//! Each origin contributes a keyed 128-bit SipHash of (origin, generation, frontier). The table
//! hash is the sum of the contributions modulo 2^128 (Bellare and Micciancio, *A New Paradigm for
//! Collision-Free Hashing*, 1997: AdHash). Therefore:
//!
//! - an update costs one subtraction and one addition, whatever the size of the table;
//! - any subset of origins has its own hash, which lets an exchange narrow down a difference.
//!
//! # Security
//!
//! Applications choose attributes, but only the number of writes is hashed. The key is derived from
//! the cluster name, so an attacker knows it if the cluster is not encrypted. The attacker can
//! forge dozens of members and find sets of logs for which two different tables collide (Wagner, *A
//! Generalized Birthday Problem*, 2002). The difference then persists until one of these logs
//! changes on one of the two nodes.
//!
//! The hashes of single origins and of regions are truncated to a few bytes on the wire. Each
//! sender does this under its own [`Salt`], which changes with its table. A collision in one
//! exchange therefore does not recur in the next, and cannot be constructed in advance.

use siphasher::sip::SipHasher13;
use siphasher::sip128::SipHasher24;

use crate::base::identity::{Generation, NodeId};

/// The key for a cluster's table hashes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HashKey(SipHasher24);

impl HashKey {
    /// Derives the key from the cluster name.
    pub(crate) fn of(cluster: &str) -> Self {
        let hasher = SipHasher24::new_with_keys(2, 3);
        let (a, b) = hasher.hash(cluster.as_bytes()).as_u64();
        Self(SipHasher24::new_with_keys(a, b))
    }

    /// What a member's log adds to the table hash, if its latest known version is `frontier`. 0 if
    /// `frontier` is 0.
    pub(crate) fn contribution(
        &self,
        origin: NodeId,
        generation: Generation,
        frontier: u64,
    ) -> u128 {
        if frontier == 0 {
            return 0;
        }
        let bytes = hash_input(origin, generation, frontier);
        self.0.hash(&bytes).as_u128()
    }
}

/// The salt for the truncated hashes in one datagram.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Salt(SipHasher13);

impl Salt {
    /// The salt of a datagram that carries this table hash.
    pub(crate) fn of(hash: &[u8; 16]) -> Self {
        Self(SipHasher13::new_with_key(hash))
    }

    /// The salt of a push, which carries no table hash.
    pub(crate) fn of_sender(id: NodeId, generation: Generation) -> Self {
        Self::of(&incarnation_bits(id, generation).to_le_bytes())
    }

    /// A 16-bit checksum that distinguishes the generations of a member, and members with the same
    /// id prefix.
    pub(crate) fn check(&self, origin: NodeId, generation: Generation) -> u16 {
        let [a, b, ..] = self.shorten(incarnation_bits(origin, generation));
        u16::from_le_bytes([a, b])
    }

    /// The two hashes that represent a member's log, at version `frontier`, in a Bloom filter.
    pub(crate) fn traces(&self, origin: NodeId, generation: Generation, frontier: u64) -> [u32; 2] {
        let bytes = hash_input(origin, generation, frontier);
        let [a, b, c, d, e, f, g, h] = self.0.hash(&bytes).to_le_bytes();
        [[a, b, c, d], [e, f, g, h]].map(u32::from_le_bytes)
    }

    /// Truncates the hash of the member logs in an id range, for the wire.
    pub(crate) fn digest(&self, hash: u128) -> [u8; REGION_DIGEST_BYTES] {
        let [a, b, c, d, ..] = self.shorten(hash);
        [a, b, c, d]
    }

    fn shorten(&self, number: u128) -> [u8; 8] {
        self.0.hash(&number.to_le_bytes()).to_le_bytes()
    }
}

/// The length on the wire of the hash of an id range, in bytes.
pub(crate) const REGION_DIGEST_BYTES: usize = 4;

/// The hash input for a log.
fn hash_input(origin: NodeId, generation: Generation, frontier: u64) -> [u8; 24] {
    let mut bytes = [0; 24];
    let numbers = [origin.as_u64(), generation.stamp().to_bits(), frontier];
    for (part, number) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(numbers) {
        *part = number.to_le_bytes();
    }
    bytes
}

/// Packs an id and a generation into one number.
fn incarnation_bits(id: NodeId, generation: Generation) -> u128 {
    u128::from(id.as_u64()) | u128::from(generation.stamp().to_bits()) << 64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hlc::Stamp;

    #[test]
    fn a_logs_hash_depends_on_its_origin_generation_frontier_and_cluster() {
        let key = HashKey::of("c");
        let generation = |bits| Generation::new(Stamp::from_bits(bits));
        let base = key.contribution(NodeId::from_u64(1), generation(1), 1);
        assert_ne!(
            base,
            key.contribution(NodeId::from_u64(2), generation(1), 1)
        );
        assert_ne!(
            base,
            key.contribution(NodeId::from_u64(1), generation(2), 1)
        );
        assert_ne!(
            base,
            key.contribution(NodeId::from_u64(1), generation(1), 2)
        );
        assert_ne!(
            base,
            HashKey::of("d").contribution(NodeId::from_u64(1), generation(1), 1)
        );
        assert_eq!(0, key.contribution(NodeId::from_u64(1), generation(1), 0));
    }
}

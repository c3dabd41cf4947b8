//! The keys and seeds by which a store recognises its cluster (rule K6a).
//!
//! Clusters without a name differ only in their keys. A store that enters another one would
//! overwrite that cluster's values with its own.
//!
//! # Invariants
//!
//! - The record holds fingerprints and hashes, never a key.
//! - Keys that share none with the cluster's are recorded only once a member has used one, and a
//!   new seed only once it is a member. A host that gets another cluster's key file while it runs, or
//!   gets the key and the seeds at two restarts, therefore keeps the record of its old cluster. The
//!   exception is a store without members: no member could confirm its new key.
//! - The record counts only beside a [marked](mark) stamp. Release 0.12.0 keeps the record without
//!   updating it, but replaces the stamp in every batch.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;

use siphasher::sip::SipHasher24;

use crate::api::config::Config;
use crate::api::seed::SeedList;
use crate::api::store::Damaged;
use crate::base::hlc::Stamp;

/// The maximum length of each list in the record.
const MAX_LISTED: usize = 64;

/// The counter of a stamp that was stored by a release that maintains the record.
const MARKED_COUNTER: u16 = u16::MAX;

/// Raises a stamp to the last one of its millisecond, to show that the record is up to date.
pub(super) fn mark(stamp: Stamp) -> Stamp {
    Stamp::from_bits(stamp.to_bits() | u64::from(MARKED_COUNTER))
}

/// The part of the `Format` record that identifies the cluster of a node with keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Affiliation {
    /// The fingerprints of the keys, primary key first.
    pub(super) keys: Vec<u32>,
    /// The hashes of the names and addresses of the seeds, except those of this node. Those say
    /// nothing about the cluster, because a host can be a seed in the next one too.
    seeds: Vec<u32>,
    /// The hashes of the seed names that resolve only to this node.
    own_names: Vec<u32>,
}

impl Affiliation {
    /// Decodes the end of a `Format` record. `None` if that is empty or outdated.
    pub(super) fn decode(mut bytes: &[u8], stamp: Stamp) -> Result<Option<Self>, Damaged> {
        if bytes.is_empty() || stamp.counter() != MARKED_COUNTER {
            return Ok(None);
        }
        let decoded = Self {
            keys: take_list(&mut bytes)?,
            seeds: take_list(&mut bytes)?,
            own_names: take_list(&mut bytes)?,
        };
        Ok((!decoded.keys.is_empty()).then_some(decoded))
    }

    pub(super) fn encode(&self, record: &mut Vec<u8>) {
        for list in [&self.keys, &self.seeds, &self.own_names] {
            let listed = list.iter().take(MAX_LISTED);
            record.push(u8::try_from(listed.len()).unwrap_or(u8::MAX));
            record.extend(listed.flat_map(|number| number.to_be_bytes()));
        }
    }

    /// Whether a node that starts with these settings is still in the recorded cluster.
    pub(super) fn continues_in(&self, start: &Start) -> bool {
        if shares(&self.keys, &start.keys) || shares(&self.seeds, &start.seeds) {
            return true;
        }
        // A node without other seeds is its own seed, which members find by its name or address.
        let is_found_as_before = if start.seeds.is_empty() {
            !start.awaits_seeds && !start.has_moved
        } else {
            start.seeds.iter().all(|seed| self.own_names.contains(seed))
        };
        self.seeds.is_empty() && is_found_as_before
    }
}

fn take_list(bytes: &mut &[u8]) -> Result<Vec<u32>, Damaged> {
    let (count, mut rest) = bytes.split_first().ok_or(Damaged)?;
    let mut list = Vec::new();
    for _ in 0..*count {
        let (number, after) = rest.split_first_chunk().ok_or(Damaged)?;
        list.push(u32::from_be_bytes(*number));
        rest = after;
    }
    *bytes = rest;
    Ok(list)
}

fn shares(some: &[u32], others: &[u32]) -> bool {
    some.iter().any(|one| others.contains(one))
}

fn hash(text: &str) -> u32 {
    let [a, b, c, d, ..] = SipHasher24::new().hash(text.as_bytes()).to_le_bytes();
    u32::from_le_bytes([a, b, c, d])
}

/// Ignores the zone and the IPv4-mapped form, which depend on the socket.
fn hash_address(address: SocketAddr) -> u32 {
    let plain = SocketAddr::new(address.ip().to_canonical(), address.port());
    hash(&format!("{plain}"))
}

/// Ignores the case and the final dot of the host.
fn hash_name(name: &str) -> u32 {
    let name: String = name.to_ascii_lowercase().replace(".:", ":");
    hash(name.trim_end_matches('.'))
}

/// What a starting node knows about its cluster before it has looked up any name.
#[derive(Debug)]
pub(super) struct Start {
    keys: Vec<u32>,
    /// The hashes of all seed names, and of the seed addresses except this node's.
    seeds: Vec<u32>,
    awaits_seeds: bool,
    has_moved: bool,
}

impl Start {
    /// `has_moved` says whether `own` differs from the node's stored address.
    pub(super) fn new(config: &Config, list: &SeedList, own: SocketAddr, has_moved: bool) -> Self {
        #[cfg(feature = "encryption")]
        let keys = config.keys.iter().map(|key| key.fingerprint()).collect();
        #[cfg(not(feature = "encryption"))]
        let keys = Vec::new();
        let names = list.named_addresses().map(|(name, _)| hash_name(name));
        let addresses = config.seeds.iter().copied().map(hash_address);
        let own = hash_address(own);
        Self {
            keys,
            seeds: names.chain(addresses).filter(|it| *it != own).collect(),
            awaits_seeds: config.seeds_to_come,
            has_moved,
        }
    }
}

/// Keeps the record up to date while the node runs.
#[derive(Debug, Default)]
pub(super) struct Tracker {
    /// What the store holds. `None` for a node without keys.
    pub(super) recorded: Option<Affiliation>,
    /// The keys that are known to be the cluster's.
    proven_keys: Vec<u32>,
    /// The seeds that are known to be the cluster's.
    proven_seeds: Vec<u32>,
    /// The seed names that are known to be this node's.
    own_names: Vec<u32>,
    /// The seed names, each with its latest addresses.
    names: Vec<(u32, Vec<SocketAddr>)>,
    /// One bit for each position in the keyring whose key is in `proven_keys`.
    #[cfg(feature = "encryption")]
    proven_positions: u8,
    /// Whether the node has a seed that is not proven.
    awaits_member: bool,
    is_changed: bool,
}

impl Tracker {
    /// A tracker that takes the node's settings for those of its cluster.
    pub(super) fn trusting(start: Start) -> Self {
        Self {
            proven_keys: start.keys,
            proven_seeds: start.seeds,
            is_changed: true,
            ..Self::default()
        }
    }

    /// A tracker for a node that [continues in](Affiliation::continues_in) its cluster.
    pub(super) fn continuing(recorded: Affiliation, start: Start, has_members: bool) -> Self {
        // Without members, no peer could ever prove a new key.
        let proven_keys = if has_members {
            recorded.keys.clone()
        } else {
            start.keys
        };
        Self {
            proven_keys,
            proven_seeds: recorded.seeds.clone(),
            own_names: recorded.own_names.clone(),
            recorded: Some(recorded),
            is_changed: true,
            ..Self::default()
        }
    }

    /// Notes that the keys, their order or the addresses of the seeds have changed.
    pub(super) const fn on_change(&mut self) {
        self.is_changed = true;
        #[cfg(feature = "encryption")]
        {
            self.proven_positions = 0;
        }
    }

    pub(super) fn on_seed_names(&mut self, list: &SeedList) {
        let names = list.named_addresses();
        self.names = names
            .map(|(name, addresses)| (hash_name(name), addresses.to_vec()))
            .collect();
        self.is_changed = true;
    }

    /// Notes that the stored members may have changed.
    pub(super) const fn on_member_scan(&mut self) {
        self.is_changed |= self.awaits_member;
    }

    /// Notes that a peer has used the key at this position of the keyring. O(1).
    #[cfg(feature = "encryption")]
    pub(super) fn on_key_used(&mut self, position: u8, fingerprint: impl FnOnce() -> Option<u32>) {
        let bit = 1_u8.unbounded_shl(position.into());
        if self.proven_positions & bit != 0 {
            return;
        }
        self.proven_positions |= bit;
        if let Some(key) = fingerprint()
            && !self.proven_keys.contains(&key)
        {
            // Only an update drops keys, and the caller may never poll.
            self.proven_keys.truncate(MAX_LISTED);
            self.proven_keys.insert(0, key);
            self.is_changed = true;
        }
    }

    /// Whether [`update`](Self::update) has anything to do.
    pub(super) const fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// Updates `recorded` from the node's keys, seeds and address. Returns whether it has changed.
    pub(super) fn update(
        &mut self,
        keys: Vec<u32>,
        seeds: &[SocketAddr],
        own: SocketAddr,
        is_member: impl Fn(SocketAddr) -> bool,
    ) -> bool {
        self.is_changed = false;
        if keys.is_empty() {
            return self.recorded.take().is_some();
        }
        if self.proven_keys.is_empty() {
            self.proven_keys.clone_from(&keys);
        }
        let seeds = self.review_seeds(seeds, own, is_member);
        let mut proven = seeds.clone();
        proven.retain(|seed| self.proven_seeds.contains(seed));
        self.awaits_member = proven.len() < seeds.len();
        // An added seed that has never answered may be another cluster's.
        let seeds = if proven.is_empty() { seeds } else { proven };
        let mut current = Affiliation {
            keys: vouched(keys, &mut self.proven_keys),
            seeds: vouched(seeds, &mut self.proven_seeds),
            own_names: self.own_names.clone(),
        };
        // DNS servers rotate their answers, which must not cost a write.
        current.seeds.truncate(MAX_LISTED);
        current.seeds.sort_unstable();
        let has_changed = self.recorded.as_ref() != Some(&current);
        self.recorded = Some(current);
        has_changed
    }

    /// Finds out which seeds are this node, and which are members. Returns the hashes of all that
    /// are not this node, names first.
    fn review_seeds(
        &mut self,
        addresses: &[SocketAddr],
        own: SocketAddr,
        is_member: impl Fn(SocketAddr) -> bool,
    ) -> Vec<u32> {
        let own = hash_address(own);
        let earlier_own_names = core::mem::take(&mut self.own_names);
        let mut others = Vec::new();
        for (name, found) in &self.names {
            let is_own = if found.is_empty() {
                earlier_own_names.contains(name)
            } else {
                found.iter().all(|address| hash_address(*address) == own)
            };
            if is_own {
                self.own_names.push(*name);
            } else {
                others.push((*name, found.as_slice()));
            }
        }
        for address in addresses {
            let seed = hash_address(*address);
            if seed != own {
                others.push((seed, core::slice::from_ref(address)));
            }
        }
        self.proven_seeds
            .retain(|seed| *seed != own && !self.own_names.contains(seed));
        for (seed, found) in &others {
            if !self.proven_seeds.contains(seed) && found.iter().copied().any(&is_member) {
                self.proven_seeds.push(*seed);
            }
        }
        others.into_iter().map(|(seed, _)| seed).collect()
    }
}

/// The keys or seeds to record: the `current` ones, unless none of them is `proven`. Drops what is
/// no longer needed from `proven`.
fn vouched(current: Vec<u32>, proven: &mut Vec<u32>) -> Vec<u32> {
    if shares(&current, proven) {
        proven.retain(|one| current.contains(one));
    } else if !current.is_empty() {
        return proven.clone();
    }
    current
}

//! Identifiers and sets of simulated hosts.

use core::fmt;

use gossip_core::{Name, NodeId};

use crate::num::{narrow, position};

/// The id of a simulated host, numbered from 0. It is stable across process restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "tools", derive(serde::Serialize, serde::Deserialize))]
pub struct HostId(u32);

impl HostId {
    /// The host with this number.
    #[must_use]
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// Its number.
    #[must_use]
    pub const fn number(self) -> u32 {
        self.0
    }

    /// The default name of its node.
    #[must_use]
    pub fn name(self) -> Name {
        Name::new(&self.to_string()).expect("a letter and a number")
    }

    /// The node id for the default name.
    #[must_use]
    pub fn node_id(self) -> NodeId {
        NodeId::of(&self.name())
    }

    pub(crate) fn at(position: usize) -> Self {
        Self(narrow(position))
    }

    pub(crate) fn position(self) -> usize {
        position(self.0)
    }
}

impl fmt::Display for HostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("n{}", self.0))
    }
}

/// A set of hosts, stored as a bit set.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct HostSet {
    bits: Vec<u64>,
}

const WORD: u32 = u64::BITS;

impl HostSet {
    /// A set with a single host.
    #[must_use]
    #[cfg(any(test, feature = "tools"))]
    pub(crate) fn one(host: HostId) -> Self {
        core::iter::once(host).collect()
    }

    /// All hosts below `count` that are not in this set.
    #[must_use]
    #[cfg(any(test, feature = "tools"))]
    pub(crate) fn others(&self, count: usize) -> Self {
        (0..count)
            .map(HostId::at)
            .filter(|&host| !self.contains(host))
            .collect()
    }

    /// Whether a host is in the set.
    #[must_use]
    pub fn contains(&self, host: HostId) -> bool {
        self.bits
            .get(position(host.0 / WORD))
            .is_some_and(|word| word >> (host.0 % WORD) & 1 == 1)
    }

    /// The hosts, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = HostId> {
        let end = narrow(self.bits.len()).saturating_mul(WORD);
        (0..end).map(HostId).filter(|&host| self.contains(host))
    }
}

#[cfg(feature = "tools")]
impl serde::Serialize for HostSet {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.iter())
    }
}

#[cfg(feature = "tools")]
impl<'de> serde::Deserialize<'de> for HostSet {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Vec::<HostId>::deserialize(from).map(Self::from_iter)
    }
}

impl FromIterator<HostId> for HostSet {
    fn from_iter<I: IntoIterator<Item = HostId>>(hosts: I) -> Self {
        let mut bits: Vec<u64> = Vec::new();
        for HostId(number) in hosts {
            let word = position(number / WORD);
            if bits.len() <= word {
                bits.resize(word.saturating_add(1), 0);
            }
            if let Some(word) = bits.get_mut(word) {
                *word |= 1 << (number % WORD);
            }
        }
        Self { bits }
    }
}

impl fmt::Display for HostSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, host) in self.iter().enumerate() {
            write!(f, "{}{host}", if i == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}

impl fmt::Debug for HostSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{{self}}}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_and_its_complement_partition_the_hosts() {
        let set: HostSet = [0, 63, 64, 99].map(HostId::new).into_iter().collect();
        let others = set.others(100);
        assert_eq!(set.iter().count() + others.iter().count(), 100);
        assert!((0..100).all(|n| set.contains(HostId::new(n)) != others.contains(HostId::new(n))));
        assert_eq!(set.to_string(), "n0,n63,n64,n99");
    }
}

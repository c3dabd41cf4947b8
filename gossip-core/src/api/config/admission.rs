//! The admission list: allowed names and address ranges.

use alloc::borrow::ToOwned;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::hash::Hasher;
use core::net::{IpAddr, Ipv6Addr, SocketAddr};
use core::str::FromStr;

use crate::base::identity::{Name, NodeId};

/// The length of an IPv6 address in bits.
const IPV6_BITS: u8 = 128;
/// The prefix length of IPv4-mapped IPv6 addresses.
const IPV4_MAPPED_PREFIX_BITS: u8 = 96;

/// An allowlist of node names and address ranges. See [`Config::admit`](super::Config::admit).
///
/// ```
/// # use gossip_core::{Config, Name};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let mut config = Config::lan();
/// config.admit.allow_range("10.0.0.0/8".parse()?);
/// config.admit.allow_name(&Name::new("node-1")?);
/// assert!(config.admit.admits_address("10.1.2.3:7946".parse()?));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Admission {
    /// The allowed names, ordered by id.
    names: Vec<(NodeId, Name)>,
    /// The ranges, ordered by first address and prefix length.
    ranges: Vec<AddressRange>,
}

impl Admission {
    /// Admits every node from every address.
    #[must_use]
    pub const fn everybody() -> Self {
        Self {
            names: Vec::new(),
            ranges: Vec::new(),
        }
    }

    /// Admits the node with this name. Once any name is listed, all unlisted names are excluded.
    pub fn allow_name(&mut self, name: &Name) {
        let id = NodeId::of(name);
        if let Err(at) = self.find(id) {
            self.names.insert(at, (id, name.clone()));
        }
    }

    /// Admits nodes in this range. Once any range is listed, all other addresses are excluded.
    pub fn allow_range(&mut self, range: AddressRange) {
        let order = |range: &AddressRange| (range.first, range.prefix);
        if let Err(at) = self.ranges.binary_search_by_key(&order(&range), order) {
            self.ranges.insert(at, range);
        }
    }

    /// Whether the list admits this name, regardless of the address.
    #[must_use]
    pub fn admits_name(&self, name: &Name) -> bool {
        self.admits_id(NodeId::of(name))
    }

    /// Whether the list admits this address, regardless of the name. O(ranges).
    #[must_use]
    pub fn admits_address(&self, address: SocketAddr) -> bool {
        let mut ranges = self.ranges.iter();
        self.ranges.is_empty() || ranges.any(|range| range.contains(address.ip()))
    }

    /// The listed names, in no particular order. If there are none, every name is admitted.
    pub fn names(&self) -> impl Iterator<Item = &Name> {
        self.names.iter().map(|(_, name)| name)
    }

    /// The listed ranges. If there are none, every address is admitted.
    #[must_use]
    pub fn ranges(&self) -> &[AddressRange] {
        &self.ranges
    }

    /// Hashes the lists in a form that depends on neither insertion order nor platform.
    pub(super) fn write_canonical(&self, hasher: &mut impl Hasher) {
        let names = u64::try_from(self.names.len()).unwrap_or(u64::MAX);
        hasher.write(&names.to_le_bytes());
        for (id, _) in &self.names {
            hasher.write(&id.as_u64().to_le_bytes());
        }
        for range in &self.ranges {
            hasher.write(&range.first.to_be_bytes());
            hasher.write(&[range.prefix]);
        }
    }

    /// Whether all addresses are admitted.
    pub(crate) const fn admits_all_addresses(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Whether the node with this id is admitted at this address.
    pub(crate) fn admits(&self, id: NodeId, address: SocketAddr) -> bool {
        self.admits_id(id) && self.admits_address(address)
    }

    /// Whether the node with this id is admitted. O(log names).
    pub(crate) fn admits_id(&self, id: NodeId) -> bool {
        self.names.is_empty() || self.find(id).is_ok()
    }

    fn find(&self, id: NodeId) -> Result<usize, usize> {
        self.names.binary_search_by_key(&id, |(id, _)| *id)
    }
}

/// A range of IP addresses with a common prefix.
///
/// It is written in CIDR notation, such as `10.0.0.0/8` or `2001:db8::/32`, or as a single address.
/// IPv4 addresses are treated as `::ffff:0:0/96`, as a dual-stack socket reports them, so `::/0`
/// contains every address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct AddressRange {
    /// The first address of the range.
    first: u128,
    /// The prefix length, as an IPv6 prefix.
    prefix: u8,
}

impl AddressRange {
    /// Creates the range of addresses that share their first `prefix` bits with `first`.
    ///
    /// # Errors
    /// [`AddressRangeError`] if `prefix` is longer than the address, or `first` has host bits set.
    pub fn new(first: IpAddr, prefix: u8) -> Result<Self, AddressRangeError> {
        let skipped = if first.is_ipv4() {
            IPV4_MAPPED_PREFIX_BITS
        } else {
            0
        };
        let prefix = prefix
            .checked_add(skipped)
            .filter(|prefix| *prefix <= IPV6_BITS)
            .ok_or(AddressRangeError::Prefix {
                most: IPV6_BITS.saturating_sub(skipped),
            })?;
        let first = bits(first);
        let range = Self { first, prefix };
        let start = first & !range.rest();
        if start != first {
            let first = start;
            return Err(AddressRangeError::NotFirst(Self { first, prefix }));
        }
        Ok(range)
    }

    /// Whether an address lies in the range.
    #[must_use]
    pub fn contains(self, address: IpAddr) -> bool {
        bits(address) & !self.rest() == self.first
    }

    /// The mask of the host bits.
    const fn rest(self) -> u128 {
        match u128::MAX.checked_shr(u32::from_le_bytes([self.prefix, 0, 0, 0])) {
            Some(rest) => rest,
            None => 0,
        }
    }
}

/// The bits of an address, with IPv4 mapped into IPv6.
const fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

impl FromStr for AddressRange {
    type Err = AddressRangeError;

    fn from_str(text: &str) -> Result<Self, AddressRangeError> {
        let refused = || AddressRangeError::NoRange(text.to_owned());
        let (first, prefix) = match text.split_once('/') {
            Some((first, prefix)) => (first, Some(prefix)),
            None => (text, None),
        };
        let first: IpAddr = first.parse().map_err(|_| refused())?;
        let all = if first.is_ipv4() { 32 } else { IPV6_BITS };
        let prefix = prefix.map_or(Ok(all), str::parse).map_err(|_| refused())?;
        Self::new(first, prefix)
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let first = Ipv6Addr::from_bits(self.first);
        match (
            first.to_ipv4_mapped(),
            self.prefix.checked_sub(IPV4_MAPPED_PREFIX_BITS),
        ) {
            (Some(first), Some(prefix)) => write!(f, "{first}/{prefix}"),
            _ => write!(f, "{first}/{}", self.prefix),
        }
    }
}

/// The error for an invalid [`AddressRange`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AddressRangeError {
    /// The text is neither an address nor a range.
    #[error("{0:?} is not an address range: use a form like 10.0.0.0/8, 2001:db8::/32 or 10.0.0.1")]
    NoRange(String),
    /// The prefix is longer than the address.
    #[error("the prefix length is too large: use at most {most}")]
    Prefix {
        /// The length of the address in bits.
        most: u8,
    },
    /// The address is not the first of its range.
    #[error("the address has host bits set: use {0}, or a longer prefix")]
    NotFirst(AddressRange),
}

#[cfg(test)]
mod tests {
    use std::string::ToString;

    use super::*;

    fn range(text: &str) -> AddressRange {
        text.parse().unwrap()
    }

    #[test]
    fn a_range_contains_addresses_with_its_prefix() {
        for (text, inside, outside) in [
            ("10.0.0.0/8", "10.255.0.1", "11.0.0.0"),
            ("10.0.0.1", "10.0.0.1", "10.0.0.2"),
            ("192.0.2.128/25", "192.0.2.128", "192.0.2.127"),
            ("0.0.0.0/0", "255.1.2.3", "2001:db8::1"),
            ("2001:db8::/32", "2001:db8:ffff::", "2001:db9::"),
            ("2000::/3", "3fff::1", "10.0.0.1"),
        ] {
            assert!(range(text).contains(inside.parse().unwrap()), "{text}");
            assert!(!range(text).contains(outside.parse().unwrap()), "{text}");
            let shown = range(text).to_string();
            assert_eq!(range(&shown), range(text), "{shown}");
        }
    }

    #[test]
    fn an_ipv4_address_is_the_same_when_it_is_mapped_into_ipv6() {
        let four = range("10.0.0.0/8");
        assert_eq!(range("::ffff:10.0.0.0/104"), four);
        assert_eq!(four.to_string(), "10.0.0.0/8");
        assert!(four.contains("::ffff:10.1.2.3".parse().unwrap()));
        assert!(range("::/0").contains("10.0.0.1".parse().unwrap()));
    }

    #[test]
    fn invalid_range_error_suggests_a_fix() {
        let refused = |text: &str| text.parse::<AddressRange>().unwrap_err().to_string();
        for text in [
            "",
            "node-1",
            "10.0.0.0/",
            "10.0.0/8",
            "10.0.0.0/-1",
            "::/300",
        ] {
            assert!(refused(text).contains("like 10.0.0.0/8"), "{text}");
        }
        assert!(refused("10.0.0.0/33").contains("at most 32"));
        assert!(refused("::/129").contains("at most 128"));
        assert!(refused("10.1.0.0/8").contains("use 10.0.0.0/8"));
    }

    #[test]
    fn only_a_nonempty_list_restricts_admission() {
        let name = |text| Name::new(text).unwrap();
        let address = |text: &str| text.parse().unwrap();
        let mut admission = Admission::everybody();
        assert!(admission.admits_name(&name("a")));
        assert!(admission.admits_address(address("10.0.0.1:1")));
        for text in ["c", "a", "b", "a"] {
            admission.allow_name(&name(text));
        }
        for (text, is_admitted) in [("a", true), ("b", true), ("c", true), ("d", false)] {
            assert_eq!(admission.admits_name(&name(text)), is_admitted, "{text}");
        }
        assert!(admission.admits_address(address("10.0.0.1:1")));
        admission.allow_range(range("10.0.0.0/8"));
        admission.allow_range(range("::1"));
        assert!(admission.admits_address(address("10.0.0.1:1")));
        assert!(admission.admits_address(address("[::1]:1")));
        assert!(!admission.admits_address(address("192.0.2.1:1")));
    }
}

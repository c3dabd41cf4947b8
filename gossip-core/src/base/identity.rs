//! Node identity: name, id, generation and address.

use alloc::boxed::Box;
use core::fmt;
use core::net::{IpAddr, SocketAddr};

use siphasher::sip::SipHasher24;

use crate::base::hlc::Stamp;

/// The maximum length of a [`Name`] in bytes. Any fully qualified DNS name fits.
pub const MAX_NAME: usize = 255;

/// The name of a node or a datacenter: 1 to [`MAX_NAME`] bytes of UTF-8 without control characters.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(Box<str>);

impl Name {
    /// Parses a name.
    ///
    /// # Errors
    /// [`NameError`] says which rule the text breaks.
    pub fn new(text: &str) -> Result<Self, NameError> {
        if text.is_empty() {
            return Err(NameError::Empty);
        }
        if text.chars().any(char::is_control) {
            return Err(NameError::Control);
        }
        if text.len() > MAX_NAME {
            return Err(NameError::TooLong(text.len()));
        }
        Ok(Self(text.into()))
    }

    /// The placeholder for a member that has published no name.
    pub(crate) fn placeholder() -> Self {
        Self("?".into())
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

/// Why a text is not a [`Name`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NameError {
    /// The text is empty.
    #[error("the name is empty: use 1 to {MAX_NAME} bytes")]
    Empty,
    /// The text is too long.
    #[error("the name is {0} bytes long: shorten it to at most {MAX_NAME}")]
    TooLong(usize),
    /// The text holds a control character.
    #[error("the name contains a control character: use printable text")]
    Control,
}

/// A node's id: a hash of its name, uniform over the 64-bit id ring.
///
/// The same name gives the same id on every machine and in every version.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(u64);

impl NodeId {
    /// The id of the node with this name: SipHash-2-4 of its bytes under the all-zero key.
    #[must_use]
    pub fn of(name: &Name) -> Self {
        Self(SipHasher24::new().hash(name.as_str().as_bytes()))
    }

    /// The id with this number.
    #[must_use]
    pub const fn from_u64(id: u64) -> Self {
        Self(id)
    }

    /// The number.
    #[must_use]
    pub const fn as_u64(self) -> u64 {
        self.0
    }

    /// The distance to another id, in the direction of increasing ids around the ring.
    pub(crate) const fn distance_to(self, other: Self) -> u64 {
        other.0.wrapping_sub(self.0)
    }

    /// The upper 32 bits, which abbreviate the id in exchanges.
    pub(crate) const fn prefix(self) -> u32 {
        let [a, b, c, d, ..] = self.0.to_be_bytes();
        u32::from_be_bytes([a, b, c, d])
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A text is not a [`NodeId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a node id must be 16 hexadecimal digits: for a name, use NodeId::of")]
#[non_exhaustive]
pub struct NodeIdError;

/// The [`Stamp`] that versions a node's state. State from a greater generation replaces all of that
/// node's state from smaller ones.
///
/// A process uses its start time as its first generation, so every restart raises the generation
/// without needing a disk.
///
/// A running process also raises its generation if its peers know state under its name that it did
/// not write, such as a greater generation from a time when its clock was ahead. A generation
/// therefore orders a member's state, but does **not** indicate when its process started.
/// [`Event::Broadcast`](crate::Event::Broadcast) includes the generation at which a process
/// started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Generation(Stamp);

impl Generation {
    /// Smaller than the generation of every node.
    pub const ZERO: Self = Self(Stamp::ZERO);

    /// The generation that begins at `stamp`.
    #[must_use]
    pub const fn new(stamp: Stamp) -> Self {
        Self(stamp)
    }

    /// The stamp at which it began.
    #[must_use]
    pub const fn stamp(self) -> Stamp {
        self.0
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// A node's name and advertised address.
///
/// The id is derived from the name, and the generation from the wall clock at startup.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Identity {
    name: Name,
    address: SocketAddr,
}

impl Identity {
    /// Creates an identity.
    ///
    /// # Errors
    /// [`IdentityError`] if `name` is not a valid [`Name`], or if peers cannot send to `address`.
    pub fn new(name: &str, address: SocketAddr) -> Result<Self, IdentityError> {
        let name = Name::new(name)?;
        if !is_reachable(&address) {
            return Err(IdentityError::Unreachable(address));
        }
        Ok(Self { name, address })
    }

    /// Creates the identity of a node whose socket is bound to `bound`. It advertises `advertise`
    /// if given, and otherwise `bound`. Port 0 in `advertise` stands for the port of `bound`.
    ///
    /// # Errors
    /// As for [`Identity::new`]. A wildcard `bound` such as `0.0.0.0` requires `advertise`.
    pub fn bound(
        name: &str,
        bound: SocketAddr,
        advertise: Option<SocketAddr>,
    ) -> Result<Self, IdentityError> {
        let mut address = advertise.unwrap_or(bound);
        if address.port() == 0 {
            address.set_port(bound.port());
        }
        Self::new(name, address)
    }

    /// The id.
    #[must_use]
    pub fn id(&self) -> NodeId {
        NodeId::of(&self.name)
    }

    /// The name.
    #[must_use]
    pub const fn name(&self) -> &Name {
        &self.name
    }

    /// The advertised address.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }
}

/// Whether peers can send to an address.
pub(crate) fn is_reachable(address: &SocketAddr) -> bool {
    let ip = address.ip();
    let broadcast = matches!(ip, IpAddr::V4(ip) if ip.is_broadcast());
    !(ip.is_unspecified() || ip.is_multicast() || broadcast || address.port() == 0)
}

/// Why an [`Identity`] is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// The name is invalid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// Peers cannot send to this address.
    #[error("peers cannot send to {0}: advertise a specific IP address and a nonzero port")]
    Unreachable(SocketAddr),
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::string::ToString;

    #[test]
    fn node_ids_are_stable_across_versions() {
        let id = NodeId::of(&Name::new("a").unwrap());
        assert_eq!(id, NodeId::of(&Name::new("a").unwrap()));
        assert_eq!(
            id.as_u64(),
            0x96c2_0860_cd93_a249,
            "changing it splits every cluster"
        );
    }

    #[test]
    fn names_are_short_and_printable() {
        assert_eq!(Name::new(""), Err(NameError::Empty));
        assert_eq!(Name::new("a\nb"), Err(NameError::Control));
        let long = "x".repeat(256);
        assert_eq!(Name::new(&long), Err(NameError::TooLong(256)));
        assert_eq!(Name::new(&long[..255]).unwrap().as_str().len(), 255);
    }

    #[test]
    fn an_address_that_cannot_be_a_destination_is_refused() {
        for address in ["0.0.0.0:7946", "[::]:7946", "127.0.0.1:0", "224.0.0.1:7946"] {
            let address = address.parse().unwrap();
            assert_eq!(
                Identity::new("a", address),
                Err(IdentityError::Unreachable(address))
            );
        }
        assert!(Identity::new("a", "127.0.0.1:7946".parse().unwrap()).is_ok());
    }

    #[test]
    fn the_bound_address_is_advertised_by_default() {
        let advertised = |bound: &str, advertise: Option<&str>| {
            let advertise = advertise.map(|text| text.parse().unwrap());
            Identity::bound("a", bound.parse().unwrap(), advertise)
                .map(|identity| identity.address().to_string())
        };
        assert_eq!(
            advertised("127.0.0.1:4000", None).unwrap(),
            "127.0.0.1:4000"
        );
        assert_eq!(
            advertised("0.0.0.0:4000", Some("10.0.0.1:5000")).unwrap(),
            "10.0.0.1:5000"
        );
        assert_eq!(
            advertised("0.0.0.0:4000", Some("10.0.0.1:0")).unwrap(),
            "10.0.0.1:4000"
        );
        assert!(advertised("0.0.0.0:4000", None).is_err());
        assert!(advertised("127.0.0.1:4000", Some("0.0.0.0:0")).is_err());
    }
}

//! Layer 6: the protocol components. Each owns its state, and takes the parts of the
//! [context](crate::context) that it needs.

pub(crate) mod anti_entropy;
#[cfg(feature = "broadcast-channel")]
pub(crate) mod broadcast;
#[cfg(any(
    feature = "queries",
    feature = "messages",
    feature = "broadcast-channel"
))]
pub(crate) mod capabilities;
pub(crate) mod clock_skew;
#[cfg(feature = "coordinates")]
pub(crate) mod coordinates;
#[cfg(feature = "messages")]
pub(crate) mod direct;
pub(crate) mod dissemination;
pub(crate) mod failure;
#[cfg(feature = "map")]
pub(crate) mod flow;
pub(crate) mod local;
pub(crate) mod member_events;
pub(crate) mod path_mtu;
#[cfg(feature = "queries")]
pub(crate) mod query;
pub(crate) mod removal;
pub(crate) mod removed_addresses;
#[cfg(feature = "map")]
pub(crate) mod shared_map;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod trust;

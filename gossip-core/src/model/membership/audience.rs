//! The kinds of traffic that have their own choice of peers (rule U1d).

/// The members that some traffic is meant for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Audience {
    /// Every member: the member logs.
    All,
    /// The members with the shared map, which also carries member state.
    #[cfg(feature = "map")]
    Map,
    /// The members with the broadcast channel.
    #[cfg(feature = "broadcast-channel")]
    Channel,
}

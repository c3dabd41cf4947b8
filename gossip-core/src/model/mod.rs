//! Layer 3: the replicated data structures. They know no peers, timers or datagrams.

pub(crate) mod member_log;
pub(crate) mod membership;
#[cfg_attr(
    not(feature = "unstable"),
    allow(
        dead_code,
        unreachable_pub,
        unused_imports,
        unnameable_types,
        reason = "some of it is for tests that take the replica apart, and little is used without a map"
    )
)]
pub mod replica;

//! Pushing: delivers new writes at once, without acknowledgements.
//!
//! This group owns the queued and the recent write batches, and the limits on the push rate. A write
//! takes these steps:
//!
//! 1. `budget` decides when it may leave, and `batches` sends it down a push tree.
//! 2. Under load, `collecting` and `compressing` let many small writes share a datagram.
//! 3. A receiver that sees a gap requests the missing versions through `repair`.
//!
//! A write that cannot be pushed is announced by `offers`, and `spreading` has its receivers fetch
//! it. `pauses` stops pushes to a member that cannot use them, and the [uplink](super::uplink)
//! stops those that overload this node's own link; `throttling` applies both.
//! [`transfer`](super::transfer) delivers whatever pushes miss.

pub(super) mod batches;
pub(super) mod budget;
pub(super) mod collecting;
#[cfg(feature = "compression")]
pub(super) mod compressing;
pub(super) mod offers;
pub(super) mod pauses;
pub(super) mod repair;
pub(super) mod spreading;
mod throttling;

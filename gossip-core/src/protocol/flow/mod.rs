//! Flows: reliable, congestion-controlled delivery of responses that take several datagrams (rules
//! J1 to J9).
//!
//! A node has at most one flow to each peer. It carries a map delta, repaired write batches, repaired
//! broadcasts, and large requests and answers, which share one window. The flow numbers each
//! datagram, retains it until it is acknowledged, and retransmits it if it is lost. It does not
//! restore the order.
//!
//! A flow is an optimisation, and may be dropped at any time: the receiver then repeats its request.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `cubic` | the congestion controller |
//! | `delay` | queueing delay, which can lower the window |
//! | `congestion` | the resulting window, pacing and timeouts |
//! | `calls` | the parts of large requests and answers |
//! | `sender` | one flow: retained datagrams, loss detection and probes |
//! | `table` | all flows of a node, and their limits |
//! | `receiver` | acknowledgements |

mod calls;
mod congestion;
mod cubic;
mod delay;
mod receiver;
mod sender;
mod table;

#[cfg(feature = "queries")]
pub(crate) use calls::{Call, Part};
pub(crate) use delay::Priority;
pub(crate) use receiver::Acknowledgements;
pub(crate) use sender::{FlowDelta, Lane, MAX_UNACKED_DATAGRAMS, Payload};
pub(crate) use table::{Flows, MAX_FLOWS, MAX_STREAMS, capabilities_of, has_flows};

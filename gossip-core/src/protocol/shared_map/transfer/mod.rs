//! Transfer: anti-entropy for the map, which delivers every write that a replica lacks.
//!
//! This group owns the deltas in progress, in both directions. A transfer takes these steps:
//!
//! 1. `exchange` compares digests, and requests a delta. `requesting` makes the requests that no
//!    digest prompts. Both first ask `sources` whether another delta is worthwhile.
//! 2. On the source, `sending` answers the request, and `backlog` chooses where the delta ends.
//!    If the [uplink](super::uplink) is full, `turns` makes the peer wait or ask another source.
//! 3. `flow_deltas` hands its chunks to a flow, which paces and retransmits them.
//! 4. On the receiver, `receiving` collects the chunks in a `fetch`, and merges the complete delta.
//!
//! For peers without flows, `chunk_windows` and `window_recovery` replace the flow.
//! `imports` and `importing` let one member fetch from another datacenter for all.
//! `overflow` reports the peers whose writes do not fit into this node's map.

pub(super) mod backlog;
mod chunk_windows;
pub(super) mod exchange;
pub(super) mod fetch;
pub(super) mod flow_deltas;
mod importing;
pub(super) mod imports;
pub(super) mod overflow;
pub(super) mod receiving;
pub(super) mod requesting;
pub(super) mod sending;
pub(super) mod sources;
mod turns;
mod window_recovery;

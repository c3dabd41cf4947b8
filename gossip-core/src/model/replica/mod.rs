//! A replica of the shared map: a delta-state CRDT in which any node can write any key.
//!
//! Every write is an entry in the log of its **origin** (a node id and a generation). Its **dot**,
//! the pair (origin, version), identifies it permanently. A replica stores only live writes. For
//! each origin it has a **frontier** (max version): it knows every version up to the frontier, and
//! a known version that it does not hold is dead. The frontiers form its version vector. A write
//! carries its causal **context**: the key's version vector as the writer knew it, including the
//! contexts of the writes that it replaces. A write that is covered by another write's context is
//! dead. Writes of one key that do not cover each other are **siblings**.
//!
//! This is an optimized observed-remove map without tombstones for replaced writes (Bieniusa et
//! al., *An Optimized Conflict-free Replicated Set*, 2012) over dotted version vectors (Preguiça et
//! al., *Dotted Version Vectors*, 2010). It replicates through causal deltas (Almeida et al.,
//! *Delta State Replicated Data Types*, 2018).
//!
//! # Rules
//!
//! 1. *Deltas are atomic.* A delta is staged in a [`DeltaReceiver`] until it is complete. Then
//!    drops, new writes, frontiers and GC watermarks take effect together, even if the merge takes
//!    many [steps](Map::work). The sender streams its writes in the order in which it applied them,
//!    until the stream has caught up. Only the same sender can resume a delta.
//! 2. *Delivery is causal.* A replica applies a pushed batch only if the batch is contiguous with
//!    its frontier and its frontiers cover the batch's contexts. Otherwise the batch is buffered.
//! 3. *A GC watermark covers every lost context.* A context lists the replaced writes and, if it
//!    stays small, the writes that those had replaced. A replica that drops a write whose context
//!    no other write carries raises the watermark of that write's log, as if it had collected a
//!    tombstone (rule 4). Dots of pruned origins are omitted.
//! 4. *Tombstones* are ordinary writes. They are collected after a grace period, or earlier under
//!    memory pressure. Collection raises the **GC watermark** (`floor`) of their log.
//! 5. *A peer below a watermark gets the live set first.* The **live set** lists the live versions
//!    of every origin, because a tombstone in one log kills writes in others. The receiver drops
//!    every unlisted write at or below the sender's frontiers. Writes that die after the live set
//!    was built are listed later in the stream.
//! 6. *Closed logs are kept* and served like any other. One without live writes is an **empty
//!    log**. After a long time, or when there are too many, an empty log leaves the version vector
//!    and becomes a **pruned origin**: all versions up to its frontier are dead, and later ones are
//!    accepted as new. The replica that prunes it writes a **prune marker**, an empty version that
//!    raises the watermark of its own log. When pruned origins are eventually forgotten, the
//!    **prune stamp** rises to their generation. An unknown origin at or below the prune stamp is
//!    rejected unless it is a pruned origin, and any writes held from it are dropped.
//!
//! # Reads
//!
//! Among [`LastWriteWins`] siblings, a read returns the one with the greatest stamp; the origin
//! breaks ties. The losers are kept until a write that has seen them replaces them, or until a
//! replica needs their space and covers them with a tombstone. A read returns
//! all [`KeepSiblings`] siblings. The siblings depend only on the known writes, so replicas that
//! know the same writes read the same values. A tombstone that hides losing siblings is not
//! collected, because they would reappear. A replica first writes another tombstone that covers
//! them.
//!
//! # Types
//!
//! [`Map`] is the replica. [`DeltaSender`] and [`DeltaReceiver`] are the two ends of a delta. A
//! [`Run`] is a pushed batch of writes, and [`RecentBatches`] buffers batches that arrived early or
//! that peers may request. None of them depends on nodes, clocks or sockets.
//!
//! # Layout
//!
//! `Map` is a set of components, each of which keeps its fields private. Operations that span
//! components are methods of `Map`, in the folder of their responsibility.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `write`, `insert`, `read` | The CRDT: which write replaces which, and what a read returns |
//! | `counter` | Folding the subtotals of departed writers |
//! | `storage` | Writes and logs in memory |
//! | `local` | This node's writes and its log |
//! | `push` | Pushed batches |
//! | `delta` | Requesting, sending, receiving and merging deltas |
//! | `gc` | Expiry, collection and pruning |
//! | `watch` | Change events, prefix watches and listings |
//! | `section`, `member_state` | Member state, under reserved keys |
//! | `store` | Persistence |
//! | `work`, `budget`, `overhead` | Limits on the work per step and the memory per datagram |
//!
//! [`LastWriteWins`]: crate::Policy::LastWriteWins
//! [`KeepSiblings`]: crate::Policy::KeepSiblings

mod budget;
mod counter;
mod delta;
mod gc;
mod insert;
mod local;
mod map;
mod member_state;
mod overhead;
mod push;
mod read;
mod section;
mod storage;
mod store;
mod watch;
mod work;
mod write;

#[cfg(test)]
mod tests;

pub use crate::base::origin::{MAX_CONFLICT_VERSIONS, Origin, Version};
pub use counter::add::{AddError, Addition, Increment};
pub use counter::marks::ReceiptLimits;
#[cfg(feature = "map")]
pub(crate) use counter::pass::is_large_group;
pub use counter::pass::{FoldPass, FoldPermit, FoldRules, Writer};
pub(crate) use counter::resets::are_receipts;
#[cfg(feature = "map")]
pub(crate) use delta::abridged::{AbridgedMark, VectorScope};
pub use delta::chunk::{ChunkEnd, ChunkHead, Cursor, DeltaPiece, LiveSegment, read_chunk};
pub use delta::codec::EncodedItems;
pub use delta::pull::{Ask, Pull, VectorItem, read_pull, write_pull};
pub use delta::receiver::{ApplyLimits, ChunkOutcome, DeltaReceiver};
pub use delta::sender::{DeltaSender, PullReply};
pub(crate) use delta::step::StepLimit;
pub use delta::version_vector::ReplicaSummary;
#[cfg(feature = "map")]
pub(crate) use delta::version_vector::VersionVector;
pub use gc::prune::PruneLimits;
pub use local::forks::LogCheck;
pub use local::own_log::OwnLog;
#[cfg(feature = "map")]
pub(crate) use local::put::Overwrite;
pub use local::put::Put;
pub use map::Map;
pub use member_state::own::OwnState;
pub use push::recent_batches::{BatchOutcome, RecentBatches, Wanted, read_wanted, write_wanted};
pub(crate) use push::recent_batches::{EARLY_BATCH_ROUNDS, RECENT_BATCH_ROUNDS};
pub use push::run::{Pushed, Run};
#[cfg(feature = "map")]
pub(crate) use push::unpushed::MIN_UNPUSHED_LIMIT;
pub use read::Reading;
pub use section::Section;
pub use storage::journal::JournalUsage;
pub use storage::logs::Frontier;
#[cfg(all(test, feature = "map", feature = "store"))]
pub(crate) use storage::paged::accesses;
#[cfg(feature = "store")]
pub use store::stored::StoredReplica;
pub use watch::change_queue::{Conflict, DroppedValue, MapChange, ValueChange};
#[cfg(feature = "unstable-hosting")]
pub use watch::key_copy::KeyCopy;
#[cfg(feature = "unstable-hosting")]
pub use watch::listing::ListingPage;
#[cfg(feature = "map")]
pub(crate) use watch::section_watches::SectionWatches;
#[cfg(feature = "unstable-hosting")]
pub use watch::watch_set::MAX_CHANGED_KEYS;
pub use write::{CausalContext, ContextDots, Replaces, Write};

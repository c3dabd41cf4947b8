//! The broadcast channel: broadcasts outside the member logs.
//!
//! Each sending process has one *stream* of numbered broadcasts. They are pushed down the trees,
//! retained by every node until they expire, and requested by range where they are missing.
//!
//! The sender's member log holds only a small *marker*: the last number, and the number up to which
//! the sender has dropped its broadcasts. Anti-entropy carries it to nodes that join or return, so
//! the channel needs no periodic traffic, and even the loss of the last broadcast is noticed.
//! A stream outlives a sender that restarts or crashes: its receivers then take over that task.
//!
//! Broadcasts that travel in the log, because a member lacks the channel, share the numbering and
//! pass through the same stream. Their order therefore survives a change of path.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`stream`] | order, deduplication and gaps of one sender's broadcasts |
//! | [`start`] | which broadcasts of a stream were sent since this process started |
//! | [`streams`] | all streams, their shared memory budget, and delivery |
//! | [`sending`] | this node's rate limit, pushes and marker |
//! | [`uplink`] | fewer copies, and then refusals, when this node's broadcasts do not get through |
//! | [`repair`] | requests for missing broadcasts, and advertisements of the latest |
//! | [`ends`] | advertisements of where a stream ends, once its sender is gone |
//! | [`hand_over`] | confirmations of this node's broadcasts, for a graceful leave |
//! | [`log_path`] | what a member's log says about its stream |
//! | [`channel`] | the component's inputs |
//! | [`output`] | queueing and encoding messages |

mod channel;
mod ends;
mod hand_over;
mod log_path;
mod output;
mod repair;
mod sending;
mod start;
mod stream;
mod streams;
mod uplink;

pub(crate) use channel::{Channel, Network};
pub(crate) use output::write_broadcasts;

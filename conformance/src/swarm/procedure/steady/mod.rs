//! Steady writes: small writes that never pause, on lossy links or on links slower than the writes.
//!
//! Replicas may fall behind without limit there, but each must keep advancing. The checks for false
//! verdicts, torn batches and lost writes are those of every procedure.

mod draw;
mod run;
mod writer;

use core::fmt;
use core::time::Duration;

pub(super) use draw::procedure as draw;
pub(super) use run::play;

/// The longest time for which a replica may read no new write of another node.
pub(super) const MAX_STANDSTILL: Duration = Duration::from_secs(25);

/// The write load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SteadyWrites {
    /// The number of nodes that write in turn, starting with the first host.
    writers: usize,
    /// The commands per second of all writers together.
    rate: u32,
    /// The bytes of a value, or of all values of a batch.
    size: u64,
    pattern: Pattern,
    /// The number of keys that each writer overwrites.
    hot_keys: u64,
    seconds: u32,
}

/// What the writers write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pattern {
    NewKeys,
    Overwrites,
    /// New keys, overwrites, deletes and atomic batches.
    Mixed,
}

impl fmt::Display for SteadyWrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "for {} s, {} writers make {} writes of {} bytes a second: ",
            self.seconds, self.writers, self.rate, self.size
        )?;
        match self.pattern {
            Pattern::NewKeys => return f.write_str("new keys"),
            Pattern::Overwrites => {}
            Pattern::Mixed => f.write_str("new keys, deletes, batches and ")?,
        }
        write!(f, "overwrites of {} keys each", self.hot_keys)
    }
}

//! The error of the handle methods that validate their own arguments.

use gossip_core::{CommandError, KeyError, ValueError};

/// Why a write through a handle failed. A failed write has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The key or topic is invalid. For a set, the key is its name and the element together.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The value or payload is too long.
    #[error(transparent)]
    Value(#[from] ValueError),
    /// The node rejected the command.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// The name of a shared set is empty or contains `#`.
    #[error("the set name is empty or contains '#', which precedes elements: use another name")]
    SetName,
    /// The name of a served topic does not fit its attribute.
    #[error("the topic is too long: use at most {max} bytes")]
    #[non_exhaustive]
    TopicTooLong {
        /// The limit in bytes.
        max: usize,
    },
}

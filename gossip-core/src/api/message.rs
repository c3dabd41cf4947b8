//! The identifiers, limits and failures of direct messages.

/// The maximum number of outgoing messages per node that are queued, unconfirmed, or finished with
/// an event that has not been polled.
///
/// It applies to one topic of one member. The node has capacity for twice as many, and each topic
/// may use half of what the others leave free, so a stalled consumer cannot block them.
pub const MAX_PENDING_MESSAGES: usize = 16_384;

/// An id that the application assigns to an acknowledged message, to match its outcome. The node
/// only echoes it: two sends with the same id are two messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct MessageId(pub u64);

/// Why an acknowledged message was not confirmed.
///
/// The message may still have been delivered, once, because its confirmation may have been lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
#[non_exhaustive]
pub enum SendFailure {
    /// No confirmation arrived in time.
    #[error("the member did not confirm the message in time")]
    TimedOut,
    /// The member was marked down.
    #[error("the member is down")]
    MemberDown,
    /// The member is leaving or has left.
    #[error("the member has left")]
    MemberLeft,
    /// The member restarted, raised its generation, or otherwise lost its record of the messages
    /// that it has delivered.
    #[error("the member has restarted")]
    MemberRestarted,
    /// This node is leaving or has left.
    #[error("this node has left the cluster")]
    Left,
    /// The member refused the message until the timeout, because the topic's queue is full or
    /// nothing consumes it. The message was not delivered.
    #[error("the member is overloaded or does not consume the topic")]
    Overloaded,
    /// The message exceeds the path MTU to the member. See
    /// [`Event::PathNarrowed`](crate::Event::PathNarrowed).
    #[error("the message exceeds the path MTU to the member: send a smaller one")]
    PathMtuExceeded,
}

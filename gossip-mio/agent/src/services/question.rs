//! The topics of the queries between agents.

use gossip_mio::gossip_core::Key;

/// A query from one agent to others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Question {
    /// Tests reachability. The answer is empty.
    Ping,
    /// Asks which members the receiver cannot reach. It pings all others to find out.
    Reach,
    /// Asks for the fingerprints of the receiver's keys.
    Keys,
    /// Like `Keys`, but the receiver first issues a new ticket for a key change.
    KeyClaim,
    /// Asks the receiver to change its keys.
    KeyChange,
    /// Asks for the hash of the receiver's member table, its wall-clock time, its version and
    /// some of its settings.
    Health,
    /// Asks the receiver to leave. It sends an empty answer first.
    Leave,
    /// Asks the receiver to forget a member.
    Forget,
    /// Asks how long ago the given members changed status.
    Since,
}

impl Question {
    pub(super) const ALL: [Self; 9] = [
        Self::Ping,
        Self::Reach,
        Self::Keys,
        Self::KeyClaim,
        Self::KeyChange,
        Self::Health,
        Self::Leave,
        Self::Forget,
        Self::Since,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Ping => "gossip/ping",
            Self::Reach => "gossip/reach",
            Self::Keys => "gossip/keys",
            Self::KeyClaim => "gossip/key-claim",
            Self::KeyChange => "gossip/key-change",
            Self::Health => "gossip/health",
            Self::Leave => "gossip/leave",
            Self::Forget => "gossip/forget",
            Self::Since => "gossip/since",
        }
    }

    pub(crate) fn of(name: &Key) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|question| question.name() == name.as_str())
    }
}

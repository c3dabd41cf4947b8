//! The log level of each event.

use core::fmt;

use super::{Event, JoinCause};

/// How much attention an [`Event`] needs, as a log level. `Debug` is the least and `Error` the
/// greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
#[non_exhaustive]
#[doc(alias = "Level")]
pub enum Severity {
    /// Application traffic, which can be frequent in a healthy cluster.
    Debug,
    /// A normal change in the cluster, or the end of a problem.
    Info,
    /// A failure elsewhere or a degraded condition. This node keeps working.
    Warn,
    /// This node cannot take part in the cluster, or has lost or lacks data.
    Error,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
        })
    }
}

impl Event {
    /// The level at which to log the event.
    ///
    /// ```
    /// use gossip_core::{Event, Severity};
    ///
    /// let event = Event::Isolated;
    /// if event.severity() >= Severity::Warn {
    ///     eprintln!("{}: {event}", event.severity());
    /// }
    /// ```
    #[must_use]
    pub const fn severity(&self) -> Severity {
        match self {
            Self::AttributeChanged { .. } | Self::Broadcast { .. } | Self::MapChanged { .. } => {
                Severity::Debug
            }
            #[cfg(feature = "queries")]
            Self::Query { .. } | Self::Answer { .. } | Self::QueryDone { .. } => Severity::Debug,
            #[cfg(feature = "messages")]
            Self::Message { .. } | Self::MessageDelivered { .. } => Severity::Debug,
            #[cfg(feature = "queries")]
            Self::QueryRefused { .. } => Severity::Warn,
            #[cfg(feature = "messages")]
            Self::MessageFailed { .. } => Severity::Warn,
            Self::Joined { cause, .. } => match cause {
                JoinCause::Learned | JoinCause::Incomplete | JoinCause::NoSeeds => Severity::Info,
                JoinCause::NoAnswer => Severity::Warn,
            },
            Self::MemberUp { .. }
            | Self::MemberMoved { .. }
            | Self::MemberSuspected { .. }
            | Self::SuspicionCleared { .. }
            | Self::MemberLeft { .. }
            | Self::MemberRemoved { .. }
            | Self::AgreementReached { .. }
            | Self::AgreementLost { .. }
            | Self::Conflict { .. }
            | Self::Rejoined
            | Self::OwnClockAgrees
            | Self::PathWidened { .. }
            | Self::LeaveCompleted
            | Self::MapSynced => Severity::Info,
            Self::MemberDown { .. }
            | Self::ReportedDown
            | Self::NameContested { .. }
            | Self::ClockSkew { .. }
            | Self::OwnClockDeviates { .. }
            | Self::SettingsDiffer { .. }
            | Self::MemberOutdated { .. }
            | Self::TableFull { .. }
            | Self::VersionMismatch { .. }
            | Self::PathNarrowed { .. }
            | Self::BroadcastsMissed { .. }
            | Self::MapLagged
            | Self::Lagged => Severity::Warn,
            #[cfg(feature = "encryption")]
            Self::EncryptionMismatch { .. } => Severity::Warn,
            Self::Isolated
            | Self::IdentityConflict { .. }
            | Self::Refused { .. }
            | Self::MapDropped { .. }
            | Self::MapDroppedSummary { .. }
            | Self::HandOverIncomplete { .. }
            | Self::AttributesNotRestored { .. }
            | Self::MapSyncStalled { .. }
            | Self::MapOverflow { .. } => Severity::Error,
        }
    }
}

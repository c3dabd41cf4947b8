//! What a command changes, as far as its host must react.

use crate::api::command::Command;

/// What a successful command has changed for local consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It has written the map or the member state. Watches see that at once, and the push may wait
    /// for further writes.
    Write,
    /// It has changed something else that watches see at once.
    Visible,
    /// It has replaced the seeds.
    Seeds,
    /// Whatever it causes shows in the event loop's next turn.
    Deferred,
}

impl Effect {
    /// Classifies a command.
    #[must_use]
    pub const fn of(command: &Command) -> Self {
        match command {
            Command::Put { .. }
            | Command::Add { .. }
            | Command::AddWithTtl { .. }
            | Command::ImportReceipts { .. }
            | Command::ImportSibling { .. }
            | Command::Delete { .. }
            | Command::Batch { .. }
            | Command::UpdateState { .. } => Self::Write,
            Command::Set { .. }
            | Command::SetMany { .. }
            | Command::Unset { .. }
            | Command::Resolve { .. }
            | Command::Leave => Self::Visible,
            Command::SetSeeds { .. } => Self::Seeds,
            Command::Broadcast { .. }
            | Command::Query { .. }
            | Command::Answer { .. }
            | Command::Send { .. }
            | Command::SendAcked { .. }
            | Command::Watch { .. }
            | Command::Unwatch { .. }
            | Command::WatchMap { .. }
            | Command::Forget { .. }
            | Command::ForgetDown
            | Command::SetAddress { .. }
            | Command::SetAdmission { .. }
            | Command::SetWallClock { .. }
            | Command::MarkSynced => Self::Deferred,
            #[cfg(feature = "encryption")]
            Command::AddKey { .. }
            | Command::UseKey { .. }
            | Command::RemoveKey { .. }
            | Command::SetEncryption { .. } => Self::Deferred,
        }
    }
}

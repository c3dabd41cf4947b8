//! External actions on the simulation, as data that can be scripted and shrunk.

use core::fmt;
use core::time::Duration;

use gossip_core::{Command, Value};

use super::forged_message::ForgedMessage;
use super::host::WallClock;
use super::hosts::HostId;
use super::network::{Fault, FaultId};

/// An external action on the simulation.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Starts a process from its disk, or without state if it has none. Does nothing if it is
    /// running.
    Start(HostId),
    /// Crashes a process.
    Crash(HostId),
    /// Pauses a process. Incoming datagrams wait in its socket buffer.
    Pause(HostId),
    /// Resumes a paused process.
    Resume(HostId),
    /// Delays a process's handling of every input.
    Slow(HostId, Duration),
    /// Sets a host's wall clock, and informs its node if that is running.
    SetClock(HostId, WallClock),
    /// Gives a host a new address. A running process does not notice, so restart it.
    Move(HostId),
    /// Submits a command to a node.
    Command(HostId, Command),
    /// Delivers a forged datagram.
    Forge(HostId, Vec<u8>),
    /// Delivers a well-formed, forged map message. Does nothing until some node has sent a
    /// datagram.
    Lie(HostId, ForgedMessage),
    /// Adds or replaces a network fault.
    Set(FaultId, Fault),
    /// Removes a network fault.
    Mend(FaultId),
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start(host) => write!(f, "{host} starts"),
            Self::Crash(host) => write!(f, "{host} crashes"),
            Self::Pause(host) => write!(f, "{host} is paused"),
            Self::Resume(host) => write!(f, "{host} resumes"),
            Self::Slow(host, lag) => write!(f, "{host} handles everything {lag:?} late"),
            Self::SetClock(host, wall) => write!(f, "{host}'s clock is {} ms ahead", wall.ahead_ms),
            Self::Move(host) => write!(f, "{host} gets another address"),
            Self::Command(host, Command::Set { key, value }) => {
                write!(f, "{host} sets {key} to {}", Short(value))
            }
            Self::Command(host, Command::Unset { key }) => write!(f, "{host} deletes {key}"),
            Self::Command(host, command) => write!(f, "{host} receives the command {command:?}"),
            Self::Forge(host, bytes) => write!(f, "{host} gets {} forged bytes", bytes.len()),
            Self::Lie(host, forgery) => write!(f, "{host} gets {forgery}"),
            Self::Set(_, fault) => write!(f, "network: {fault}"),
            Self::Mend(id) => write!(f, "network: {id:?} ends"),
        }
    }
}

/// A value, truncated for display.
struct Short<'a>(&'a Value);

impl fmt::Display for Short<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = self.0.as_bytes();
        match bytes.get(..24) {
            Some(start) => write!(f, "\"{}…\" ({} bytes)", start.escape_ascii(), bytes.len()),
            None => write!(f, "\"{}\"", bytes.escape_ascii()),
        }
    }
}

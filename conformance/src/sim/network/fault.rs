//! Network faults, as data.

use core::fmt;
use core::time::Duration;

use super::bursts::Bursts;
use super::delay::Delay;
use crate::sim::hosts::{HostId, HostSet};

/// A network fault.
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(feature = "tools", derive(serde::Serialize, serde::Deserialize))]
pub struct Fault {
    /// The affected datagrams.
    pub scope: Scope,
    /// What happens to them.
    pub effect: Effect,
}

/// The datagrams that a fault affects.
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(feature = "tools", derive(serde::Serialize, serde::Deserialize))]
pub enum Scope {
    /// All of them.
    Everywhere,
    /// Those that these hosts send.
    From(HostSet),
    /// Those sent to these hosts.
    To(HostSet),
    /// Those that these hosts send or are sent.
    Around(HostSet),
    /// Those from the first set to the second: one direction only.
    Between(HostSet, HostSet),
    /// Those between this set and the other hosts, in either direction.
    Across(HostSet),
}

/// What happens to the affected datagrams.
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(feature = "tools", derive(serde::Serialize, serde::Deserialize))]
pub enum Effect {
    /// All are lost.
    Cut,
    /// This fraction is lost, independently.
    Loss(f64),
    /// Those with a longer payload are lost, as with a low path MTU.
    Longer(u64),
    /// They are lost in bursts, independently on each link.
    Bursts(Bursts),
    /// They are delayed by this much more.
    Delay(Delay),
    /// Some are delayed, so that later ones overtake them.
    Reorder {
        /// The fraction that is delayed.
        share: f64,
        /// The additional delay.
        by: Delay,
    },
    /// This fraction arrives twice.
    Duplicate(f64),
    /// This fraction arrives with flipped bits or truncated.
    Corrupt(f64),
    /// Each sender's bandwidth is limited. For the capacity of a host's own link, see
    /// [`Bandwidth`](super::Bandwidth).
    Bandwidth {
        /// Payload bytes per second.
        bytes_per_s: u64,
        /// The maximum queueing delay, beyond which a datagram is dropped.
        buffer: Duration,
    },
}

impl Scope {
    /// Whether a datagram between these hosts is affected.
    #[must_use]
    pub(crate) fn covers(&self, from: HostId, to: HostId) -> bool {
        match self {
            Self::Everywhere => true,
            Self::From(set) => set.contains(from),
            Self::To(set) => set.contains(to),
            Self::Around(set) => set.contains(from) || set.contains(to),
            Self::Between(first, second) => first.contains(from) && second.contains(to),
            Self::Across(set) => set.contains(from) != set.contains(to),
        }
    }
}

impl Effect {
    /// Whether nothing at all gets through.
    pub(crate) fn severs(&self) -> bool {
        match self {
            Self::Cut => true,
            Self::Loss(share) => *share >= 1.0,
            _ => false,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.effect {
            Effect::Cut => f.write_str("cut")?,
            Effect::Longer(limit) => write!(f, "none over {limit} bytes")?,
            Effect::Loss(share) => write!(f, "{:.0} % loss", 100.0 * share)?,
            Effect::Bursts(bursts) => write!(
                f,
                "{:.0} % loss for {} ms every {} ms",
                100.0 * bursts.loss,
                bursts.bad.as_millis(),
                bursts.good.as_millis()
            )?,
            Effect::Delay(delay) => write!(f, "{delay} later")?,
            Effect::Reorder { share, by } => write!(f, "{:.0} % {by} later", 100.0 * share)?,
            Effect::Duplicate(share) => write!(f, "{:.0} % twice", 100.0 * share)?,
            Effect::Corrupt(share) => write!(f, "{:.0} % damaged", 100.0 * share)?,
            Effect::Bandwidth { bytes_per_s, .. } => write!(f, "{bytes_per_s} B/s at most")?,
        }
        match &self.scope {
            Scope::Everywhere => f.write_str(" everywhere"),
            Scope::From(set) => write!(f, " from {set}"),
            Scope::To(set) => write!(f, " to {set}"),
            Scope::Around(set) => write!(f, " from and to {set}"),
            Scope::Between(first, second) => write!(f, " from {first} to {second}"),
            Scope::Across(set) => write!(f, " between {set} and the others"),
        }
    }
}

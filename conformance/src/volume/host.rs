//! The three hosts of a run.

use core::net::SocketAddr;
use core::ops::{Index, IndexMut};

/// A host. `A` never restarts, so that one process takes part in the whole run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Host {
    A,
    B,
    C,
}

impl Host {
    pub(super) const ALL: [Self; 3] = [Self::A, Self::B, Self::C];

    /// The host that a number selects, modulo three.
    pub(super) const fn of(number: u64) -> Self {
        match number % 3 {
            0 => Self::A,
            1 => Self::B,
            _ => Self::C,
        }
    }

    pub(super) const fn number(self) -> u8 {
        match self {
            Self::A => 0,
            Self::B => 1,
            Self::C => 2,
        }
    }

    pub(super) fn next(self) -> Self {
        Self::of(u64::from(self.number()) + 1)
    }

    pub(super) fn address(self) -> SocketAddr {
        ([10, 0, 0, 1 + self.number()], 7946).into()
    }

    pub(super) fn at(address: SocketAddr) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.address() == address)
    }
}

/// One value for each host.
#[derive(Clone, Debug, Default)]
pub(super) struct PerHost<T>([T; 3]);

impl<T> PerHost<T> {
    pub(super) fn from_fn(value: impl FnMut(Host) -> T) -> Self {
        Self(Host::ALL.map(value))
    }
}

impl<T> Index<Host> for PerHost<T> {
    type Output = T;

    fn index(&self, host: Host) -> &T {
        let [a, b, c] = &self.0;
        match host {
            Host::A => a,
            Host::B => b,
            Host::C => c,
        }
    }
}

impl<T> IndexMut<Host> for PerHost<T> {
    fn index_mut(&mut self, host: Host) -> &mut T {
        let [a, b, c] = &mut self.0;
        match host {
            Host::A => a,
            Host::B => b,
            Host::C => c,
        }
    }
}

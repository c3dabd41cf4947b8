//! The event loop's side of a host. A [`pump`] moves datagrams between a transport and the
//! [`driver`], and [`last_turns`] completes the leave of a node that is dropped
//! ([`departure`]) or whose process exits ([`exit`]).

pub(crate) mod departure;
pub(crate) mod driver;
mod exit;
pub(crate) mod heap;
mod hold;
mod last_turns;
pub(crate) mod pump;
mod slot;
pub(crate) mod stalls;

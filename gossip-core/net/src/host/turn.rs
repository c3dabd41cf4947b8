//! The event loop's side of a host. A [`pump`] moves datagrams between a transport and the
//! [`driver`], and [`departure`] runs the last turns of a node that is dropped.

pub(crate) mod departure;
pub(crate) mod driver;
pub(crate) mod heap;
pub(crate) mod pump;
pub(crate) mod stalls;

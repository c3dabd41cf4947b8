//! The library's API, over real sockets. These tests share one binary, to save build time.

mod blocking;
#[cfg(all(feature = "async", feature = "json", feature = "serde"))]
mod first_calls;
mod manual_excerpts;
mod methods;
mod metric_list;
#[cfg(feature = "async")]
mod nonblocking;
#[cfg(feature = "store")]
mod stored;
mod views;

#[cfg(feature = "async")]
use gossip_mio::nonblocking as adapter;

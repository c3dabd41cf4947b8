//! Types and helpers shared by the adapters, which re-export the types:
//!
//! - [`Config`]: the settings for starting a node;
//! - [`SpawnError`]: the reason why it could not be started;
//! - [`Faults`]: non-fatal failures of its socket, resolver and store;
//! - [`transport`]: the interface for custom transports, and an in-memory network;
//! - [`Durations`]: histograms of event loop lag and of [`Convergence`] times.

mod advertise;
mod convergence;
mod durations;
mod faults;
#[doc(hidden)]
pub mod host;
mod items;
mod map_view;
mod paging;
mod reads;
mod shared_set;
mod spawn;
#[doc(hidden)]
pub mod stream;
mod tls;
pub mod transport;
mod write_error;

pub use advertise::{AdvertiseError, AdvertisedHost};
pub use convergence::Convergence;
pub use durations::Durations;
pub use faults::Faults;
pub use items::{
    Answer, LeaveError, MapUpdate, MemberFilter, Message, NotReady, NotReplicated, Query,
    QueryOutcome, SendError,
};
pub use map_view::{Counter, MapView};
pub use paging::{read_bounded_page, read_page};
pub use reads::{NoAgreement, agreed, entries, get, holds_value, page};
pub use shared_set::SharedSet;
pub use spawn::{Config, SpawnError};
pub use stream::{StreamLimits, StreamStatistics};
pub use tls::{TlsCause, TlsError, TlsFailure, TlsFiles, TlsStatus};
pub use transport::{TransportKind, TransportStats};
pub use write_error::WriteError;

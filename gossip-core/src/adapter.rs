//! The public types and helpers with which an adapter is built. The adapters re-export the types:
//!
//! - [`Config`]: the settings for starting a node;
//! - [`SpawnError`]: the reason why it could not be started;
//! - [`Faults`]: non-fatal failures of its socket, resolver and store;
//! - [`Clock`]: the source of its time;
//! - [`transport`]: the interface for custom transports, and an in-memory network;
//! - [`Metric`]: its metrics as data, for a registry;
//! - [`Durations`]: histograms of event loop lag and of convergence times.

mod advertise;
pub(crate) mod clock;
pub(crate) mod convergence;
pub(crate) mod durations;
pub(crate) mod entries;
pub(crate) mod faults;
pub(crate) mod items;
pub(crate) mod paging;
pub(crate) mod placement;
pub(crate) mod reads;
pub(crate) mod spawn;
mod stream_limits;
mod stream_statistics;
pub(crate) mod tls;
pub mod transport;
pub(crate) mod write_error;

pub use advertise::{AdvertiseError, AdvertisedHost};
pub use clock::Clock;
pub use durations::Durations;
pub use entries::Entries;
pub use faults::Faults;
pub use items::{
    Answer, CloseError, LeaveError, MapCopy, MapUpdate, MemberFilter, Message, NameTaken, NotReady,
    NotReplicated, Query, QueryOutcome, RequestError, SendError,
};
pub use paging::read_bounded_page;
pub use placement::Placement;
pub use reads::NoAgreement;
pub use spawn::{Config, SpawnError};
pub use stream_limits::StreamLimits;
pub use stream_statistics::StreamStatistics;
pub use tls::{TlsCause, TlsError, TlsFailure, TlsFiles, TlsStatus};
pub use transport::{TransportKind, TransportStats};
pub use write_error::WriteError;

#[cfg(feature = "json")]
pub use crate::host::JsonWatch;
pub use crate::host::metrics::{Metric, MetricKind, MetricSample};
pub use crate::host::{
    Answers, Blocking, Counter, Current, MapPage, MapView, MapWatch, MemberStateWatch, MemberWatch,
    MemberWithState, Messages, Next, NoEvent, PageWatch, Queries, Request, RingWatch, Server,
    SharedSet, StateView, StateWatch, Subscription,
};

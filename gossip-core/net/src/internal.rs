//! What this project's adapters, agent and simulator need beyond the public API.
//!
//! **Not covered by the compatibility promise.** They pin the exact version of this crate.

pub use gossip_core::hosting::{HostedMap, KeyCopy};
#[cfg(feature = "json")]
pub use serde::{Serialize, de::DeserializeOwned};

#[cfg(feature = "serde")]
pub use crate::config::file as config_file;
pub use crate::handle::views::paged_listing::PagedListing;
pub use crate::handle::views::paging::read_bounded_page;
pub use crate::host::hand_over::Replication;
pub use crate::host::park::{block_on, complete};
pub use crate::host::platform::Storage;
pub use crate::host::requests::reply::{Reply, encode_agent_error, encode_value};
pub use crate::host::state::Host;
pub use crate::host::waits::AgreementWait;
pub use crate::logging::flush as flush_log;
#[cfg(feature = "tracing")]
pub use crate::logging::queue as log_queue;
pub use crate::metrics::{beyond_grace, count, exposition, float, merged};

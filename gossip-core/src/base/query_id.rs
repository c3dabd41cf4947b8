//! The identifiers and targets of queries.

use crate::base::identity::NodeId;
use crate::base::key_value::{Key, Value};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The maximum number of open queries that a node addresses to one member alone. All its other
/// queries, with any number of targets, share one more limit of this size. While 2,048 queries are
/// open in total, each limit is 32.
///
/// To send more, wait for a [`QueryDone`](crate::Event::QueryDone).
///
/// A handle's `request` and `call` have a limit of this size for each member and topic, and wait for
/// a slot. They count only until the member's application has taken them.
pub const MAX_QUERIES: usize = 256;

/// The maximum timeout of a query or an acknowledged message.
#[cfg(any(feature = "queries", feature = "messages"))]
pub(crate) const MAX_QUERY_TIMEOUT: core::time::Duration = core::time::Duration::from_mins(1);

/// An id that the application assigns to a query, to match its events. It must be unique among the
/// node's open queries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct QueryId(pub u64);

impl core::fmt::Display for QueryId {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        self.0.fmt(f)
    }
}

/// The targets of a query. They never include the requesting node itself.
///
/// In this example, one node queries another and has the answer after one round trip:
///
/// ```
/// use core::time::Duration;
/// use gossip_core::{
///     Command, Config, Event, Identity, Instant, Key, Node, QueryId, Targets, UnixTime, Value,
/// };
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let addresses = ["10.0.0.1:7946".parse()?, "10.0.0.2:7946".parse()?];
/// # let mut nodes = Vec::new();
/// # for (name, address, random) in [("a", addresses[0], 1), ("b", addresses[1], 2)] {
/// #     let mut config = Config::lan();
/// #     config.seeds = vec![addresses[0]];
/// #     config.bootstrap = name == "a";
/// #     let wall = UnixTime::from_millis(1_767_225_600_000);
/// #     nodes.push(Node::new(config, Identity::new(name, address)?, [random; 32], Instant::ORIGIN, wall)?);
/// # }
/// let mut answer = None;
/// // Five seconds, in steps of 10 ms. Every datagram arrives at once.
/// for step in 0..500 {
///     let now = Instant::from_origin(Duration::from_millis(10 * step));
///     if step == 400 {
///         let query = Command::Query {
///             id: QueryId(1),
///             targets: Targets::All,
///             name: Key::new("load")?,
///             payload: Value::default(),
///             timeout: Duration::from_secs(2),
///         };
///         nodes[0].handle_command(now, query)?;
///     }
///     for from in [0, 1] {
///         while let Some(event) = nodes[from].poll_event() {
///             match event {
///                 Event::Query { token, name, .. } if name.as_str() == "load" => {
///                     let payload = Value::new("0.7")?;
///                     nodes[from].handle_command(now, Command::Answer { token, payload })?;
///                 }
///                 Event::Answer { payload, .. } => answer = Some(payload),
///                 Event::QueryDone { answered, missing, .. } => {
///                     assert_eq!((answered, missing.len()), (1, 0));
///                 }
///                 _ => {}
///             }
///         }
/// #       let mut buffer = [0; 1400];
/// #       nodes[from].handle_timeout(now);
/// #       while let Some(datagram) = nodes[from].poll_transmit(now, &mut buffer) {
/// #           let to = addresses.iter().position(|address| *address == datagram.to).unwrap();
/// #           nodes[to].handle_datagram(now, addresses[from], datagram.payload);
/// #       }
///     }
/// }
/// assert_eq!(answer, Some(Value::new("0.7")?));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
#[non_exhaustive]
pub enum Targets {
    /// All other members that are up.
    All,
    /// These members. Any that is not up, and the node itself, immediately counts as missing.
    Members(Vec<NodeId>),
    /// All other members that are up and have this attribute value, such as `role` = `db`.
    Showing {
        /// The attribute.
        key: Key,
        /// The value.
        value: Value,
    },
}

impl Targets {
    /// The member, if exactly one is named.
    #[cfg(feature = "queries")]
    pub(crate) fn only_member(&self) -> Option<NodeId> {
        match self {
            Self::Members(ids) if ids.len() == 1 => ids.first().copied(),
            Self::All | Self::Members(_) | Self::Showing { .. } => None,
        }
    }
}

/// Identifies an incoming query. Pass it to [`Command::Answer`](crate::Command::Answer).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AnswerToken {
    pub(crate) asker: NodeId,
    pub(crate) ticket: Ticket,
}

/// Identifies the request of a query to one of its targets. Only the target learns it, so no other
/// node can answer in its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Ticket(pub(crate) [u8; TICKET_BYTES]);

/// Identifies a large payload among those for one peer.
#[cfg(any(feature = "map", feature = "queries"))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(
    not(all(feature = "map", feature = "queries")),
    allow(dead_code, reason = "large payloads need both features")
)]
pub(crate) enum PayloadId {
    Request(Ticket),
    Answer(Ticket),
}

/// The length of a [`Ticket`]. Every heartbeat is longer, so the length identifies an empty answer.
pub(crate) const TICKET_BYTES: usize = 6;

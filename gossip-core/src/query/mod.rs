//! Queries: one member sends a request to many and gathers their answers.
//!
//! [`Queries`] is the component. The requester sends to each target directly, in paced batches, and
//! each target answers directly. The answers are therefore paced too, and no node has to trust an
//! address from a third party. There are no acknowledgements: the request is retransmitted until it
//! is answered.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`asking`] | Outgoing queries: their targets, pacing, retransmission and answers |
//! | [`answering`] | Incoming requests: each is emitted once, and its answer is cached |
//! | [`deferred`] | Incoming requests from addresses that are being validated |
//!
//! # Invariants
//!
//! - Each query ends with one [`Event::QueryDone`](crate::Event::QueryDone), at its timeout at the
//!   latest.
//! - Each target either answers once or is reported as missing.
//! - A finished query leaves no state. An incoming request is kept only while duplicates may
//!   arrive.

#[cfg(feature = "queries")]
mod answering;
#[cfg(feature = "queries")]
mod asking;
#[cfg(feature = "queries")]
mod deferred;
#[cfg(all(test, feature = "queries"))]
mod tests;

use alloc::vec::Vec;
#[cfg(feature = "queries")]
use core::time::Duration;

use crate::command::{Key, Value};
#[cfg(feature = "queries")]
use crate::context::{Env, QueryOutgoing};
use crate::identity::NodeId;
#[cfg(feature = "queries")]
use crate::time::Instant;
use crate::wire::message::Ticket;
#[cfg(feature = "queries")]
use crate::wire::{
    codec::Writer,
    datagram::{Encoder, Space},
    message::Message,
};
#[cfg(feature = "queries")]
pub(crate) use answering::{Answering, QueryRequest, Reply};
#[cfg(feature = "queries")]
pub(crate) use asking::Asking;
#[cfg(feature = "queries")]
pub(crate) use deferred::Deferred;

/// The maximum number of open queries per node. One query can have any number of targets. To send
/// more, wait for a [`QueryDone`](crate::Event::QueryDone), or contact the members through the
/// application's own transport.
pub const MAX_QUERIES: usize = 16;

/// The maximum [`timeout`](crate::Command::Query::timeout). Longer ones are clamped to it.
#[cfg(feature = "queries")]
const MAX_QUERY_TIMEOUT: Duration = Duration::from_secs(60);

/// An id that the application assigns to a query, to match its events. It must be unique among the
/// node's open queries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct QueryId(pub u64);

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

/// Identifies an incoming query. Pass it to [`Command::Answer`](crate::Command::Answer).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AnswerToken {
    pub(crate) asker: NodeId,
    pub(crate) ticket: Ticket,
}

/// The query component. See the [module](self).
#[cfg(feature = "queries")]
#[derive(Debug, Default)]
pub(crate) struct Queries {
    pub(crate) asking: Asking,
    pub(crate) answering: Answering,
    pub(crate) deferred: Deferred,
}

#[cfg(feature = "queries")]
impl Queries {
    /// Encodes a request or an answer. `None` if it is obsolete or does not fit.
    pub(crate) fn write_message(
        &self,
        env: &Env,
        now: Instant,
        message: &QueryOutgoing,
        space: Space<'_>,
    ) -> Option<usize> {
        let (sender, space) = (env.sender(), Space::all(space.buffer));
        match message {
            QueryOutgoing::Ask { ticket, .. } => {
                let (name, payload, left) = self.asking.question(now, *ticket)?;
                let ticket = *ticket;
                let (head, room) = Encoder::split(space, sender, Message::Ask { ticket, left })?;
                let mut writer = Writer::new(room);
                let fits = writer.put(&name.as_str()) && writer.append(payload.as_bytes());
                fits.then(|| head.saturating_add(writer.len()))
            }
            QueryOutgoing::Answer { asker, ticket, .. } => {
                let payload = self.answering.given(*asker, *ticket)?.as_bytes();
                if payload.is_empty() {
                    *space.buffer.first_chunk_mut()? = ticket.0;
                    return Some(ticket.0.len());
                }
                let ticket = *ticket;
                let (head, room) = Encoder::split(space, sender, Message::Answer { ticket })?;
                let mut writer = Writer::new(room);
                let fits = writer.append(payload);
                fits.then(|| head.saturating_add(writer.len()))
            }
        }
    }
}

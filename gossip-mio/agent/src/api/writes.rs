//! The request bodies that become a [`Command`].
//!
//! The CLI sends a command's serde form. The agent reads it with these types, because serde buffers
//! a tagged enum as a tree that is many times the size of its JSON.

use std::fmt::{self, Formatter};
use std::time::Duration;

use gossip_mio::gossip_core::{
    AtomicBatch, Command, Key, MAX_BATCH_BYTES, MAX_BATCH_OPERATIONS, NodeId, Policy, Targets,
};
use serde::de::{Deserializer, IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};

use super::lifecycle::Seconds;
use crate::base::entry::{JsonKey, JsonValue, WriteError};

/// The TTL of a write, which has two names.
fn ttl(
    lifetime_s: Option<Seconds>,
    ttl_s: Option<Seconds>,
) -> Result<Option<Duration>, WriteError> {
    match (lifetime_s, ttl_s) {
        (Some(one), Some(other)) if one != other => {
            let sentence = "the fields ttl_s and lifetime_s differ: remove one";
            Err(WriteError::Invalid(sentence.to_owned()))
        }
        _ => Ok(lifetime_s.or(ttl_s).map(|ttl| ttl.0)),
    }
}

#[derive(Deserialize)]
pub(crate) struct Put {
    key: JsonKey,
    value: JsonValue,
    #[serde(default)]
    policy: Policy,
    lifetime_s: Option<Seconds>,
    ttl_s: Option<Seconds>,
}

impl TryFrom<Put> for Command {
    type Error = WriteError;

    fn try_from(put: Put) -> Result<Self, Self::Error> {
        Ok(Self::Put {
            key: put.key.0?,
            value: put.value.0?,
            policy: put.policy,
            lifetime: ttl(put.lifetime_s, put.ttl_s)?,
        })
    }
}

/// The body of `batch` and `update_state`.
#[derive(Deserialize)]
pub(crate) struct Batch {
    #[serde(deserialize_with = "operations")]
    pub(crate) operations: Result<AtomicBatch, WriteError>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum OperationKind {
    Put,
    Delete,
}

/// An object, or an array of the fields in this order. The defaults let an array end early.
#[derive(Deserialize)]
struct Operation {
    operation: OperationKind,
    key: JsonKey,
    #[serde(default)]
    value: Option<JsonValue>,
    #[serde(default)]
    policy: Option<Policy>,
    #[serde(default)]
    lifetime_s: Option<Seconds>,
    #[serde(default)]
    ttl_s: Option<Seconds>,
}

impl Operation {
    /// Appends this to a batch, and adds its size to `bytes`.
    fn append(self, batch: AtomicBatch, bytes: &mut usize) -> Result<AtomicBatch, WriteError> {
        let key = self.key.0?;
        *bytes += key.as_str().len();
        let batch = match (self.operation, self.value) {
            (OperationKind::Delete, _) => batch.delete(key),
            (OperationKind::Put, Some(JsonValue(value))) => {
                let value = value?;
                let ttl = ttl(self.lifetime_s, self.ttl_s)?;
                *bytes += value.len();
                batch.put_with(key, value, self.policy.unwrap_or_default(), ttl)
            }
            (OperationKind::Put, None) => {
                let sentence = "a put has no value: add one, or use the operation delete";
                return Err(WriteError::Invalid(sentence.to_owned()));
            }
        };
        if batch.len() > MAX_BATCH_OPERATIONS || *bytes > MAX_BATCH_BYTES {
            return Err(WriteError::TooLarge(format!(
                "the batch is too large, the limits are {MAX_BATCH_OPERATIONS} operations and {MAX_BATCH_BYTES} bytes: split it"
            )));
        }
        Ok(batch)
    }
}

fn operations<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Result<AtomicBatch, WriteError>, D::Error> {
    from.deserialize_seq(BatchVisitor)
}

/// Keeps nothing after the first operation that is invalid or beyond the limits.
struct BatchVisitor;

impl<'de> Visitor<'de> for BatchVisitor {
    type Value = Result<AtomicBatch, WriteError>;

    fn expecting(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("a list of operations")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut batch = AtomicBatch::new();
        let mut bytes = 0;
        while let Some(next) = list.next_element::<Operation>()? {
            match next.append(batch, &mut bytes) {
                Ok(longer) => batch = longer,
                Err(error) => return IgnoredAny.visit_seq(list).map(|_| Err(error)),
            }
        }
        Ok(Ok(batch))
    }
}

#[derive(Deserialize)]
pub(crate) struct Resolve {
    key: JsonKey,
    value: Option<JsonValue>,
}

impl TryFrom<Resolve> for Command {
    type Error = WriteError;

    fn try_from(Resolve { key, value }: Resolve) -> Result<Self, WriteError> {
        Ok(Self::Resolve {
            key: key.0?,
            value: value.map(|value| value.0).transpose()?,
        })
    }
}

#[derive(Deserialize)]
pub(crate) struct Add {
    key: JsonKey,
    by: i64,
    lifetime_s: Option<Seconds>,
    ttl_s: Option<Seconds>,
}

impl TryFrom<Add> for Command {
    type Error = WriteError;

    fn try_from(add: Add) -> Result<Self, WriteError> {
        let (key, by) = (add.key.0?, add.by);
        Ok(match ttl(add.lifetime_s, add.ttl_s)? {
            Some(ttl) => Self::add_with_ttl(key, by, ttl),
            None => Self::Add { key, by },
        })
    }
}

#[derive(Deserialize)]
pub(crate) struct Delete {
    pub(crate) key: JsonKey,
}

#[derive(Deserialize)]
pub(crate) struct Set {
    key: Key,
    value: JsonValue,
}

impl TryFrom<Set> for Command {
    type Error = WriteError;

    fn try_from(Set { key, value }: Set) -> Result<Self, WriteError> {
        let value = value.0?;
        Ok(Self::Set { key, value })
    }
}

#[derive(Deserialize)]
pub(crate) struct Unset {
    key: Key,
}

impl From<Unset> for Command {
    fn from(Unset { key }: Unset) -> Self {
        Self::Unset { key }
    }
}

#[derive(Deserialize)]
pub(crate) struct SetMany {
    changes: Vec<(Key, Option<JsonValue>)>,
}

impl TryFrom<SetMany> for Command {
    type Error = WriteError;

    fn try_from(request: SetMany) -> Result<Self, WriteError> {
        let mut changes = Vec::new();
        for (key, value) in request.changes {
            changes.push((key, value.map(|it| it.0).transpose()?));
        }
        Ok(Self::SetMany { changes })
    }
}

#[derive(Deserialize)]
pub(crate) struct Broadcast {
    topic: Key,
    payload: JsonValue,
}

impl TryFrom<Broadcast> for Command {
    type Error = WriteError;

    fn try_from(broadcast: Broadcast) -> Result<Self, WriteError> {
        Ok(Self::Broadcast {
            name: broadcast.topic,
            payload: broadcast.payload.0?,
        })
    }
}

#[derive(Deserialize)]
pub(crate) struct Query {
    pub(crate) topic: Key,
    pub(crate) payload: Option<JsonValue>,
    /// Null is an error, so that an unset variable does not address every member.
    #[serde(default = "all_members")]
    pub(crate) targets: Targets,
    pub(crate) timeout_s: Option<Seconds>,
}

const fn all_members() -> Targets {
    Targets::All
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Forget {
    pub(crate) id: NodeId,
}

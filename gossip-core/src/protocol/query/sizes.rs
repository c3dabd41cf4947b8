//! The size limits of requests and answers (rule Q11).

use crate::api::command::{CommandError, check_small};
use crate::base::key_value::{Key, Value};
use crate::context::Env;
use crate::wire::datagram::SENDER_BYTES;
use crate::wire::frame::MAX_FRAME_OVERHEAD_BYTES;

/// Whether a payload may exceed a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SizeLimit {
    Datagram,
    MaxValue,
}

/// Whether the path to a member carries a payload in one datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Path {
    Wide,
    /// Its MTU is too low, but the member accepts parts.
    Narrow,
}

/// The most that a datagram adds to the topic and the payload of a request, with encryption.
const REQUEST_OVERHEAD_BYTES: usize = MAX_FRAME_OVERHEAD_BYTES + SENDER_BYTES + 14;

impl Path {
    /// `mtu` is the largest datagram that reaches a member which accepts parts.
    pub(crate) fn of(mtu: usize, topic: Option<&Key>, payload: &Value) -> Self {
        if entry_size(topic, payload).saturating_add(REQUEST_OVERHEAD_BYTES) <= mtu {
            Self::Wide
        } else {
            Self::Narrow
        }
    }
}

/// Whether a request, or an answer without a topic, travels in one datagram.
pub(crate) fn fits_datagram(env: &Env, topic: Option<&Key>, payload: &Value) -> bool {
    !payload.is_large() && entry_size(topic, payload) <= env.max_entry_bytes()
}

fn entry_size(topic: Option<&Key>, payload: &Value) -> usize {
    let topic_bytes = topic.map_or(0, |it| it.as_str().len());
    topic_bytes.saturating_add(payload.len())
}

/// Checks the size of a request, or of an answer without a topic.
///
/// # Errors
/// The error states the limit that applies.
pub(crate) fn check_size(
    env: &Env,
    topic: Option<&Key>,
    payload: &Value,
    limit: SizeLimit,
) -> Result<(), CommandError> {
    check_small(topic, None)?;
    if fits_datagram(env, topic, payload) {
        return Ok(());
    }
    let max_value = usize::try_from(env.config.max_value).unwrap_or(usize::MAX);
    // Large payloads travel in flows, which come with the map.
    let may_be_large = limit == SizeLimit::MaxValue && cfg!(feature = "map");
    if may_be_large && payload.len() <= max_value {
        return Ok(());
    }
    if may_be_large && max_value >= crate::base::key_value::MAX_VALUE {
        return Err(CommandError::ValueTooLarge {
            size: payload.len(),
            limit: max_value,
        });
    }
    env.check_datagram_size(topic, payload)
}

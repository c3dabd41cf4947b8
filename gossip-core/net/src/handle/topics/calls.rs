//! Calls: requests to whichever member owns a key.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use gossip_core::hosting::parse_topic;
use gossip_core::placement::Ring;
use gossip_core::{CommandError, NodeId, Value};

use crate::api::items::{RequestError, SendError};
use crate::api::placement::Placement;
use crate::handle::Handle;
use crate::handle::watches::current::Current;
use crate::host::gate::Need;

/// The first pause before a call is repeated. A new ring usually arrives within it.
const MIN_CALL_BACKOFF: Duration = Duration::from_millis(5);
const MAX_CALL_BACKOFF: Duration = Duration::from_millis(100);

/// The number of topics whose rings are kept up to date. Another one is built for each call.
const MAX_CALLED_TOPICS: usize = 256;

/// Makes calls, and keeps the rings of their topics.
///
/// It is no part of the node's state, because a watch refers to that.
#[derive(Debug, Default)]
pub(crate) struct Calls(Mutex<BTreeMap<String, Current<Ring>>>);

impl Calls {
    /// Sends a request to the owner of a key, until a member has it or may have it. Run it in
    /// `Host::counted_request`.
    ///
    /// # Errors
    /// The reason why the last attempt has no answer.
    pub(crate) async fn call(
        &self,
        handle: &Handle,
        topic: &str,
        key: &[u8],
        payload: Vec<u8>,
        timeout: Duration,
    ) -> Result<Value, RequestError> {
        let host = &handle.owner;
        let timeout = host.wait_to_send(None, topic, &payload, timeout).await?;
        let deadline = host.now() + timeout;
        let mut backoff = MIN_CALL_BACKOFF;
        loop {
            let result = match self.owner(handle, topic, key) {
                Ok(owner) => {
                    let left = deadline - host.now();
                    host.try_request(owner, topic, payload.clone(), left).await
                }
                Err(error) => Err(error),
            };
            let may_succeed_later = result.as_ref().is_err_and(|error| {
                error.is_retry_safe() && !matches!(error, RequestError::Send(_))
            });
            // An attempt without time for its answer would turn a certain outcome into an unknown one.
            if !may_succeed_later || deadline - host.now() < backoff.saturating_mul(2) {
                return result;
            }
            host.timeout(backoff, pending::<()>()).await;
            backoff = backoff.saturating_mul(2).min(MAX_CALL_BACKOFF);
        }
    }

    fn owner(&self, handle: &Handle, topic: &str, key: &[u8]) -> Result<NodeId, RequestError> {
        if let Some(owner) = self.ring(handle, topic)?.get().owner(key) {
            return Ok(owner);
        }
        let state = handle.owner.lock();
        if !state.is_running() {
            Err(SendError::from(CommandError::Stopped).into())
        } else if state.gate.is_met(Need::Map) {
            Err(RequestError::NoServer)
        } else {
            // A server joins the ring only once its node is ready, and it may be on this node.
            Err(RequestError::NotReady(state.gate.readiness()))
        }
    }

    fn ring(&self, handle: &Handle, topic: &str) -> Result<Current<Ring>, SendError> {
        let mut rings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(ring) = rings.get(topic) {
            return Ok(ring.clone());
        }
        parse_topic(topic)?;
        if rings.len() >= MAX_CALLED_TOPICS {
            rings.pop_last();
        }
        let ring = handle.watch_ring(Placement::serving(topic)).into_current();
        rings.insert(topic.into(), ring.clone());
        Ok(ring)
    }
}

//! Calls: requests to whichever member owns a key.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use gossip_core::hosting::{HostedRequests, parse_topic};
use gossip_core::placement::Ring;
use gossip_core::util::part;
use gossip_core::{CommandError, Key, Value};

use super::fallback::first_answer;
use crate::api::items::{RequestError, SendError};
use crate::api::placement::Placement;
use crate::handle::Handle;
use crate::handle::watches::current::Current;
use crate::host::gate::Need;
use crate::host::state::Host;

/// The first pause before a call is repeated. A new ring usually arrives within it.
const MIN_CALL_BACKOFF: Duration = Duration::from_millis(5);
const MAX_CALL_BACKOFF: Duration = Duration::from_millis(100);

/// The number of topics whose rings are kept up to date. Another one is built for each call.
const MAX_CALLED_TOPICS: usize = 256;

/// The members that a call may go to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Callees<'a> {
    pub(crate) topic: &'a str,
    pub(crate) key: &'a [u8],
    /// The number of the key's owners. With more than one, several may serve the call.
    pub(crate) owners: usize,
}

/// Makes calls, and keeps the rings of their topics.
///
/// It is no part of the node's state, because a watch refers to that.
#[derive(Debug, Default)]
pub(crate) struct Calls(Mutex<BTreeMap<String, Current<Ring>>>);

impl Calls {
    /// Sends a request to the owners of a key, until a member has it or may have it. Run it in
    /// `Host::counted_request`.
    ///
    /// # Errors
    /// The reason why the last attempt has no answer.
    pub(crate) async fn call(
        &self,
        handle: &Handle,
        callees: Callees<'_>,
        payload: Vec<u8>,
        timeout: Duration,
    ) -> Result<Value, RequestError> {
        let host = &handle.owner;
        let topic = Key::new(callees.topic).map_err(SendError::from)?;
        let payload = Value::new(payload).map_err(SendError::from)?;
        // The owner is not known yet, and a request to this node has the same limits.
        let own = Some(host.identity.id);
        let waited = host.wait_to_send(None, timeout, |node| {
            node.check_request(own, &topic, &payload)
        });
        let timeout = waited.await?;
        let mut began = host.now();
        let deadline = began + timeout;
        let mut backoff = MIN_CALL_BACKOFF;
        loop {
            let ring = self.ring(handle, callees.topic)?;
            let owner = ring.get().owner(callees.key);
            let result = match owner {
                None => Err(no_owner(host)),
                Some(_) if callees.owners > 1 => {
                    let owners = ring.get().owners(callees.key, callees.owners);
                    // Boxed, so that it does not enlarge the future of every call.
                    Box::pin(first_answer(host, &owners, &topic, &payload, deadline)).await
                }
                Some(owner) => {
                    let (topic, payload) = (topic.clone(), payload.clone());
                    host.request_now(owner, topic, payload, deadline - began)
                        .await
                }
            };
            let may_succeed_later = result.as_ref().is_err_and(|error| {
                error.is_retry_safe() && !matches!(error, RequestError::Send(_))
            });
            if !may_succeed_later {
                return result;
            }
            // An attempt without time for its answer would turn a certain outcome into an unknown
            // one. An overloaded server refuses late, and would hardly be faster with the rest.
            let now = host.now();
            let mut needed = backoff.saturating_mul(2);
            if result == Err(RequestError::Refused) {
                needed = needed.max(part(now - began, 2));
            }
            if deadline - now < needed {
                return result;
            }
            host.timeout(backoff, pending::<()>()).await;
            backoff = backoff.saturating_mul(2).min(MAX_CALL_BACKOFF);
            began = host.now();
            if deadline <= began {
                return result;
            }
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

/// Why a topic's ring is empty.
fn no_owner(host: &Host) -> RequestError {
    let state = host.lock();
    if !state.is_running() {
        SendError::from(CommandError::Stopped).into()
    } else if state.gate.is_met(Need::Map) {
        RequestError::NoServer
    } else {
        // A server joins the ring only once its node is ready, and it may be on this node.
        RequestError::NotReady(state.gate.readiness())
    }
}

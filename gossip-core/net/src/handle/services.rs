//! The handle methods for sharded services.

use std::pin::pin;
use std::time::Duration;

use gossip_core::Value;

use super::Handle;
use super::topics::calls::Callees;
use super::topics::server::parse_topic;
use crate::{RequestError, Server, WriteError};

/// # Services
///
/// The members that serve a topic share its keys, and a call goes to the owner of its key.
impl Handle {
    /// Serves a topic, and returns its requests. The node is in the topic's
    /// [ring](crate::Placement::serving) while it is [ready](Handle::readiness), until the result
    /// is dropped, so call this once the service is warm. A restarted node serves nothing until then.
    ///
    /// If a node has several servers for a topic, each request goes to one of them. Peers see the
    /// offer as the attribute `gossip/serves/TOPIC`, whose value is the node's weight.
    ///
    /// # Errors
    /// [`WriteError`] if the topic is invalid, the node's attributes are full, or it is leaving or
    /// has stopped.
    pub fn serve(&self, topic: impl AsRef<str>) -> Result<Server, WriteError> {
        self.serve_with(topic.as_ref(), Ok)
    }

    /// Sets this node's share of a topic's keys, relative to the other servers. With 0, the node owns
    /// no key, but still serves the requests that reach it.
    ///
    /// Call it before [`serve`](Handle::serve) to fill the node before it takes calls, and before a
    /// leave to drain it. The weight starts at 1, and returns to that when the topic's last server is
    /// dropped.
    ///
    /// # Errors
    /// As [`Handle::serve`].
    pub fn set_weight(&self, topic: impl AsRef<str>, weight: u8) -> Result<(), WriteError> {
        let (_, attribute) = parse_topic(topic.as_ref())?;
        self.owner.lock().set_offer_weight(&attribute, weight)
    }

    /// Sends a request to the member that owns `key` among those that [serve](Handle::serve) the
    /// topic, and returns its answer. That may be this node. The key only selects the member, and is
    /// not sent. The request and its answer may each have
    /// [`max_value`](gossip_core::Config::max_value) bytes.
    ///
    /// The call first waits, within `timeout`, until the node
    /// [has found its cluster](crate::Readiness::has_joined).
    ///
    /// While the topic has no server, or the owner certainly has not served the request, the call is
    /// repeated with the current owner until `timeout`, which must not exceed one minute. It is
    /// therefore served at most once, like a [`request`](Handle::request). If the owner crashes, the calls that
    /// it may have received fail.
    ///
    /// Nodes learn of a change at different times, so a key can briefly have two owners. In a
    /// partition, it has one on each side.
    ///
    /// # Errors
    /// [`RequestError::Failed`] has the error of the handler. The other variants say why there is no
    /// answer, and [whether a retry is safe](RequestError::is_retry_safe).
    #[doc(alias = "rpc", alias = "forward")]
    pub async fn call(
        &self,
        topic: impl AsRef<str>,
        key: impl AsRef<[u8]>,
        payload: impl Into<Vec<u8>>,
        timeout: Duration,
    ) -> Result<Value, RequestError> {
        self.call_any(topic, key, 1, payload, timeout).await
    }

    /// Like [`call`](Handle::call), but falls back to the key's next
    /// [owners](gossip_core::placement::Ring::owners), up to `owners` in all. **Several of them may
    /// serve the request,** so it must be safe to repeat.
    ///
    /// The next owner is asked as soon as one fails, which includes an error from its handler. It is
    /// also asked if an owner does not take the request within its share of the remaining time, or
    /// crashes or pauses after taking it. The first answer wins. An owner that is working on the
    /// request keeps it, because a second request would add to the load of busy servers.
    ///
    /// # Errors
    /// The first error after which an owner may have served the request, or else the first of all.
    pub async fn call_any(
        &self,
        topic: impl AsRef<str>,
        key: impl AsRef<[u8]>,
        owners: usize,
        payload: impl Into<Vec<u8>>,
        timeout: Duration,
    ) -> Result<Value, RequestError> {
        let callees = Callees {
            topic: topic.as_ref(),
            key: key.as_ref(),
            owners,
        };
        let call = pin!(self.calls.call(self, callees, payload.into(), timeout));
        self.owner.counted_request(call).await
    }
}

//! The handle methods that send and receive JSON documents.

use std::pin::pin;
use std::time::Duration;

use gossip_core::{Command, JsonError, Key, NodeId, Value};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Handle;
use super::topics::calls::Callees;
use crate::{RequestError, SendError, Server, WriteError};

fn encode<T: Serialize + ?Sized>(document: &T) -> Result<Value, SendError> {
    Value::from_json(document).map_err(|error| SendError::Encode(error.to_string()))
}

fn decode<T: DeserializeOwned>(answer: &Value) -> Result<T, RequestError> {
    let document = answer.parse_json();
    document.map_err(|error| RequestError::InvalidAnswer(error.to_string()))
}

/// # Requests and messages as JSON
///
/// [`Value::parse_json`] decodes the payload of a message, a broadcast or a query.
impl Handle {
    /// Like [`Handle::serve`], for requests of the type `T`. One that does not decode fails with the
    /// reason, and does not reach the handler.
    ///
    /// # Errors
    /// As [`Handle::serve`].
    pub fn serve_json<T: DeserializeOwned>(
        &self,
        topic: impl AsRef<str>,
    ) -> Result<Server<T>, WriteError> {
        self.serve_with(topic.as_ref(), |payload| {
            payload.parse_json().map_err(|error| error.to_string())
        })
    }

    /// Like [`Handle::call`], with documents as the request and the answer.
    ///
    /// # Errors
    /// As [`Handle::call`], or [`RequestError::InvalidAnswer`].
    pub async fn call_json<A: DeserializeOwned>(
        &self,
        topic: impl AsRef<str>,
        key: impl AsRef<[u8]>,
        request: &(impl Serialize + ?Sized),
        timeout: Duration,
    ) -> Result<A, RequestError> {
        let callees = Callees {
            topic: topic.as_ref(),
            key: key.as_ref(),
            owners: 1,
        };
        let payload = encode(request);
        let call = pin!(async {
            let call = self.calls.call(self, callees, payload?.into(), timeout);
            decode(&call.await?)
        });
        self.owner.counted_request(call).await
    }

    /// Like [`Handle::request`], with documents as the request and the answer.
    ///
    /// # Errors
    /// As [`Handle::request`], or [`RequestError::InvalidAnswer`].
    pub async fn request_json<A: DeserializeOwned>(
        &self,
        to: NodeId,
        topic: impl AsRef<str>,
        request: &(impl Serialize + ?Sized),
        timeout: Duration,
    ) -> Result<A, RequestError> {
        let (topic, payload) = (topic.as_ref(), encode(request));
        let request = pin!(async {
            let request = self.owner.try_request(to, topic, payload?.into(), timeout);
            decode(&request.await?)
        });
        self.owner.counted_request(request).await
    }

    /// Like [`Handle::send_acked`], with a document as the message.
    ///
    /// # Errors
    /// As [`Handle::send_acked`].
    pub async fn send_acked_json(
        &self,
        to: NodeId,
        topic: impl AsRef<str>,
        message: &(impl Serialize + ?Sized),
        timeout: Duration,
    ) -> Result<(), SendError> {
        self.send_acked(to, topic, encode(message)?, timeout).await
    }

    /// Like [`Handle::send`], with a document as the message.
    ///
    /// # Errors
    /// As [`Handle::send`].
    pub fn send_json(
        &self,
        to: NodeId,
        topic: impl AsRef<str>,
        message: &(impl Serialize + ?Sized),
    ) -> Result<(), SendError> {
        self.send(to, topic, encode(message)?)
    }

    /// Like [`Handle::broadcast`], with a document as the payload.
    ///
    /// # Errors
    /// As [`Value::from_json`] and [`Handle::broadcast`].
    pub fn broadcast_json(
        &self,
        topic: impl AsRef<str>,
        payload: &(impl Serialize + ?Sized),
    ) -> Result<(), JsonError> {
        let (name, payload) = (Key::new(topic.as_ref())?, Value::from_json(payload)?);
        Ok(self.command(Command::Broadcast { name, payload })?)
    }
}

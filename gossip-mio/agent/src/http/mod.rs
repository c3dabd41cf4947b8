//! The subset of HTTP/1.1 that the agent and its client commands speak.
//!
//! [`message`] has the requests, the limits and the client's side. [`head`], [`body`], [`response`]
//! and [`refusal`] implement the server's side on a [`connection`]. [`slots`] enforces the
//! [`limits`] on connections, [`quota`] and [`backlog`] limit what they hold, and [`pool`] has their
//! threads. [`routes`] lists the paths and methods, which [`crate::control`] answers.

pub(crate) mod backlog;
pub(crate) mod body;
pub(crate) mod connection;
pub(crate) mod head;
pub(crate) mod limits;
pub(crate) mod message;
pub(crate) mod pool;
pub(crate) mod quota;
pub(crate) mod refusal;
pub(crate) mod response;
pub(crate) mod routes;
pub(crate) mod slots;

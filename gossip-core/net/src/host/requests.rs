//! Requests, queries and messages under the lock. [`sending`] has the caller's side, and [`router`]
//! passes what arrives to its consumer.

pub(crate) mod consumers;
pub(crate) mod counts;
pub(crate) mod offers;
pub(crate) mod reply;
pub(crate) mod router;
pub(crate) mod sending;
pub(crate) mod table;

//! The requests and responses of the HTTP API, shared by the routes and the CLI.
//!
//! The CLI also talks to agents of other releases, so responses tolerate unknown fields, and have
//! defaults for those that a release lacks.

pub(crate) mod admin;
pub(crate) mod cluster;
pub(crate) mod data;
pub(crate) mod lifecycle;
pub(crate) mod writes;

use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::output::report::wall;

/// A response object, preceded by the wall-clock `time` field.
#[derive(Debug, Serialize)]
pub(crate) struct Timed<T> {
    time: String,
    #[serde(flatten)]
    pub(crate) fields: T,
}

impl<T> Timed<T> {
    pub(crate) fn now(fields: T) -> Self {
        let time = wall(SystemTime::now());
        Self { time, fields }
    }
}

/// A request or response without fields.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Empty {}

/// The body of an error response.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ErrorBody {
    pub(crate) error: String,
    pub(crate) remedy: Option<String>,
    /// Whether the request had no effect, and may succeed once the agent has synced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) unsynced: bool,
}

//! What the programs `bench`, `operations` and `scale` share.

pub mod launcher;
pub mod namespace;
pub mod process;
pub mod stats;

use std::error::Error;

/// The result of a step of a benchmark. Its error is only printed.
pub type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

//! Pushed write batches: queueing, applying and buffering them.

pub(super) mod recent_batches;
pub(super) mod run;
pub(super) mod unpushed;

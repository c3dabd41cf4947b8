//! Windows.

pub(crate) mod children;
pub(crate) mod control;
pub(crate) mod files;
pub(crate) mod signals;
pub(crate) mod system;

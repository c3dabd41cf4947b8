//! Linux, macOS and other Unix systems.

mod acl;
pub(crate) mod children;
pub(crate) mod control;
pub(crate) mod files;
mod readers;
pub(crate) mod signals;
pub(crate) mod system;

//! The subcommands that need no running agent.

mod capture;
pub(crate) mod config;
pub(crate) mod demo;
pub(crate) mod dissect;
pub(crate) mod generate;
pub(crate) mod keygen;

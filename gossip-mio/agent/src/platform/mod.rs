//! Everything in the agent that differs between operating systems.
//!
//! Both implementations have the same modules and functions. The Unix one documents them.

pub(crate) mod heap;
mod types;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

pub(crate) use types::{ControlStream, LostReader, Others, Signal};
#[cfg(unix)]
pub(crate) use unix::{children, control, files, signals, system};
#[cfg(windows)]
pub(crate) use windows::{children, control, files, signals, system};

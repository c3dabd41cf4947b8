//! The values of enumerated flags.

use clap::ValueEnum;

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum ModeArg {
    Push,
    Pull,
    PushPull,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Switch {
    On,
    Off,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum PlaceArg {
    Attribute,
    Map,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum PolicyArg {
    /// The last write wins
    Latest,
    /// Siblings are kept until a writer resolves them
    Siblings,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum CheckArg {
    Steps,
    Views,
}

//! Log levels, and the time and level with which every text line starts.

use std::time::SystemTime;

use anstyle::{AnsiColor, Style};
use serde::{Deserialize, Serialize};

use crate::output::report::wall;

/// A log level. Each includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Level {
    Error,
    #[serde(alias = "warning")]
    Warn,
    #[default]
    Info,
    Debug,
    Trace,
}

impl Level {
    /// Parses a level, in any case.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        match text.trim().to_ascii_lowercase().as_str() {
            "error" => Ok(Self::Error),
            "warn" | "warning" => Ok(Self::Warn),
            "info" => Ok(Self::Info),
            "debug" => Ok(Self::Debug),
            "trace" => Ok(Self::Trace),
            _ => Err("expected error, warn, info, debug or trace".to_owned()),
        }
    }

    /// The current time in RFC 3339 and this level, coloured.
    pub(crate) fn prefix(self) -> String {
        let style = match self {
            Self::Error => AnsiColor::Red.on_default(),
            Self::Warn => AnsiColor::Yellow.on_default(),
            Self::Info => Style::new(),
            Self::Debug | Self::Trace => Style::new().dimmed(),
        };
        let time = wall(SystemTime::now());
        format!("{time} {style}{:<5}{style:#}", self.to_tracing().as_str())
    }

    pub(super) fn to_tracing(self) -> tracing::Level {
        match self {
            Self::Error => tracing::Level::ERROR,
            Self::Warn => tracing::Level::WARN,
            Self::Info => tracing::Level::INFO,
            Self::Debug => tracing::Level::DEBUG,
            Self::Trace => tracing::Level::TRACE,
        }
    }

    pub(super) fn from_tracing(level: tracing::Level) -> Self {
        match level {
            tracing::Level::ERROR => Self::Error,
            tracing::Level::WARN => Self::Warn,
            tracing::Level::INFO => Self::Info,
            tracing::Level::DEBUG => Self::Debug,
            _ => Self::Trace,
        }
    }
}

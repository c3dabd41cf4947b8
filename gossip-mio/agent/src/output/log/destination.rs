//! Adapts lines to where a stream leads: a terminal, a file or the systemd journal.

use anstream::adapter::strip_str;

use super::level::Level;

#[derive(Clone, Copy)]
pub(super) struct Destination {
    pub(super) has_colour: bool,
    pub(super) is_journal: bool,
}

impl Destination {
    /// The journal takes a line's priority from a prefix, which it removes (sd-daemon(3)).
    pub(super) fn adapt(self, level: Level, line: String) -> String {
        let line = match self.has_colour || !line.contains('\x1b') {
            true => line,
            false => strip_str(&line).to_string(),
        };
        if !self.is_journal {
            return line;
        }
        let priority = match level {
            Level::Error => 3,
            Level::Warn => 4,
            Level::Info => 6,
            Level::Debug | Level::Trace => 7,
        };
        format!("<{priority}>{line}")
    }
}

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

/// Whether systemd has connected this stream to the journal. A redirected stream inherits the
/// variable too, so the device and inode must match (systemd.exec(5)).
#[cfg(unix)]
pub(super) fn is_journal(stream: impl std::os::fd::AsFd) -> bool {
    std::env::var("JOURNAL_STREAM").is_ok_and(|journal| {
        let file = rustix::fs::fstat(stream);
        file.is_ok_and(|file| journal == format!("{}:{}", file.st_dev, file.st_ino))
    })
}

#[cfg(not(unix))]
pub(super) fn is_journal<S>(_: S) -> bool {
    false
}

//! The progress line of long transfers.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

/// The time before the first update, so that a short transfer prints nothing, and between updates.
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

/// A line on standard error that is redrawn in place, and erased on drop. It prints nothing unless
/// standard error is a terminal.
pub(super) struct Progress {
    is_enabled: bool,
    drawn_at: Instant,
    /// The number of characters on the screen.
    width: usize,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self {
            is_enabled: io::stderr().is_terminal(),
            drawn_at: Instant::now(),
            width: 0,
        }
    }

    /// Prints nothing if the command's output goes to the terminal too.
    pub(super) fn beside_output() -> Self {
        let mut progress = Self::new();
        progress.is_enabled &= !io::stdout().is_terminal();
        progress
    }

    pub(super) fn show(&mut self, text: impl FnOnce() -> String) {
        if self.is_enabled && self.drawn_at.elapsed() >= REDRAW_INTERVAL {
            self.drawn_at = Instant::now();
            self.draw(&text());
        }
    }

    fn draw(&mut self, text: &str) {
        let line = format!("\r{text:<0$}\r", self.width);
        self.width = text.chars().count();
        // Progress is not worth failing a transfer for.
        let _ = io::stderr().write_all(line.as_bytes());
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.width > 0 {
            self.draw("");
        }
    }
}

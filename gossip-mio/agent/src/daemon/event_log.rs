//! The agent's events on standard output, as text or JSON.

use std::io;
use std::time::Instant;

use crate::output::log;
use crate::output::report::{Format, Line, Tone};

/// Formats lines and passes them to the log.
#[derive(Clone, Debug)]
pub(super) struct EventLog {
    format: Format,
    /// The name under which a line is shown if it is not about a particular member.
    agent: String,
    start: Instant,
}

impl EventLog {
    /// Starts the thread that writes to standard output.
    pub(super) fn start(format: Format, agent: &str) -> io::Result<Self> {
        let events = Self {
            format,
            agent: agent.to_owned(),
            start: Instant::now(),
        };
        let copy = events.clone();
        log::start_stdout(move |lines| {
            let line = Line::new("lagged", "lagged", Tone::Doubt).with("lost", lines);
            copy.render(&line.with_details(log::describe_gap(lines)))
        })?;
        Ok(events)
    }

    pub(super) fn format(&self) -> Format {
        self.format
    }

    /// Logs a line if its level is enabled. Never blocks.
    pub(super) fn line(&self, line: &Line) {
        if line.level <= log::level() {
            log::to_stdout(line.level, self.render(line));
        }
    }

    /// Like [`Self::line`], without application data.
    pub(super) fn redacted_line(&self, line: &Line) {
        if line.level <= log::level() {
            self.line(&line.redacted());
        }
    }

    /// Prints the reply to a command, whatever the level. Blocks while the queue is full.
    pub(super) fn reply(&self, line: &Line) {
        log::reply(self.render(line));
    }

    fn render(&self, line: &Line) -> String {
        match self.format {
            Format::Json => line.to_json(self.start.elapsed()),
            Format::Text => line.to_text(&self.agent),
        }
    }
}

//! Selects and formats `tracing` records: the agent's diagnostics and the libraries' own.

use std::fmt::{Debug, Write};

use gossip_mio::gossip_core::logging::REPORTED;
use tracing::field::{Field, Visit};
use tracing::{Event, Metadata};

use super::level::Level;
use crate::output::printable::plain;

/// The target of the agent's diagnostics, which is not shown.
pub(super) const DIAGNOSTIC: &str = "gossip";

/// The target of the store's records.
const STORE: &str = "gossip::store";

/// Whether the records of a call site are logged at `level`. Most of the libraries' need at least
/// `debug`. Those of other crates never are, because nothing keeps secrets out of them.
pub(super) fn is_enabled(metadata: &Metadata<'_>, level: Level) -> bool {
    // The agent logs an event or an error of its own for these.
    if metadata.fields().field(REPORTED).is_some() {
        return false;
    }
    let own = Level::from_tracing(*metadata.level());
    let module = metadata.module_path().unwrap_or_default();
    let needed = match module.split("::").next() {
        Some("gossip") => own,
        // No event reports that the advertised address has changed or is lost.
        _ if module == "gossip_net::address::watch" => own,
        // No event reports a disk error that the store works around.
        _ if metadata.target() == STORE && own <= Level::Warn => own,
        Some(name) if name.starts_with("gossip_") => own.max(Level::Debug),
        _ => return false,
    };
    metadata.is_event() && needed <= level
}

/// Formats a record as one line.
pub(super) fn format(event: &Event<'_>) -> String {
    let mut fields = Fields::default();
    event.record(&mut fields);
    let Fields { message, rest } = fields;
    let text = match event.metadata().target() {
        DIAGNOSTIC => format!("{message}{rest}"),
        target => format!("{target}: {message}{rest}"),
    };
    let prefix = Level::from_tracing(*event.metadata().level()).prefix();
    format!("{prefix}  {}", plain(&text))
}

#[derive(Default)]
struct Fields {
    message: String,
    rest: String,
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        // The libraries have already escaped quotes in remote text.
        self.record_debug(field, &format_args!("\"{value}\""));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            "message" if self.message.is_empty() => {
                self.message = format!("{value:?}");
            }
            // An agent has only one node.
            "node" => {}
            name => {
                let _ = write!(self.rest, " {name}={value:?}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};
    use std::time::Duration;

    use gossip_mio::gossip_core::Instant;
    use gossip_mio::gossip_core::logging::{Logger, log, log_limited};
    use tracing::span::{Attributes, Id, Record};

    use super::*;

    /// Collects the lines that the agent logs at `trace`.
    #[derive(Default)]
    struct Lines(Mutex<Vec<String>>);

    impl tracing::Subscriber for Lines {
        fn enabled(&self, metadata: &Metadata<'_>) -> bool {
            is_enabled(metadata, Level::Trace)
        }

        fn event(&self, event: &Event<'_>) {
            self.0.lock().unwrap().push(format(event));
        }

        fn new_span(&self, _: &Attributes<'_>) -> Id {
            Id::from_u64(1)
        }
        fn record(&self, _: &Id, _: &Record<'_>) {}
        fn record_follows_from(&self, _: &Id, _: &Id) {}
        fn enter(&self, _: &Id) {}
        fn exit(&self, _: &Id) {}
    }

    #[test]
    fn a_marked_record_and_its_summary_are_not_logged() {
        let lines = Arc::new(Lines::default());
        tracing::subscriber::with_default(Arc::clone(&lines), || {
            let mut logger = Logger::new("a");
            let now = Instant::from_origin(Duration::ZERO);
            log!(warn, logger, "test", "hidden" as reported, number = 1);
            for _ in 0..6 {
                log_limited!(warn, logger, now, "test", "hidden" as reported);
                log_limited!(warn, logger, now, "test", "shown");
            }
            logger.flush(now + Duration::from_mins(1));
        });
        let lines = lines.0.lock().unwrap();
        assert!(lines.iter().all(|line| line.contains("shown")), "{lines:?}");
        assert_eq!(lines.len(), 7, "six records and their summary");
    }
}

//! Logging through `tracing`, for this crate and its adapters.
//!
//! **Not covered by the compatibility promise.** This module may change in any release.
//!
//! Without the `tracing` feature, a [`Logger`] has no size, and the macros only type-check their
//! arguments. Fields must have no side effects, because they are evaluated only for a subscriber.
//! They are copied, because a [`Logger`] with a sink leaves it to call the subscriber later.
//! Text from the network goes through [`escape`]. Keys, values and secrets are never logged.

use alloc::string::String;
#[cfg(feature = "tracing")]
use alloc::{boxed::Box, sync::Arc, vec::Vec};
#[cfg(feature = "tracing")]
use core::time::Duration;

#[cfg(feature = "tracing")]
pub use {alloc::borrow::ToOwned, alloc::format, tracing};

use crate::base::time::Instant;

/// The field that marks a record whose fact the API also reports.
pub const REPORTED: &str = "reported";

/// The window of the rate limit. It starts with the first record of a kind.
#[cfg(feature = "tracing")]
const LOG_WINDOW: Duration = Duration::from_mins(1);

/// The number of records of one kind that keep their level within a [`LOG_WINDOW`].
#[cfg(feature = "tracing")]
const MAX_RECORDS_PER_WINDOW: u64 = 5;

/// The node name and the rate limits of one source of records.
#[derive(Debug, Default)]
pub struct Logger {
    #[cfg(feature = "tracing")]
    node: Option<Arc<str>>,
    /// Without one, records go to the subscriber at once.
    #[cfg(feature = "tracing")]
    sink: Option<fn(Record)>,
    /// At most one per kind. Kinds are static strings, so remote input cannot add any.
    #[cfg(feature = "tracing")]
    windows: Vec<Window>,
}

/// Passes a record to the subscriber when it is called.
#[cfg(feature = "tracing")]
pub type Record = Box<dyn FnOnce() + Send>;

/// Logs the number of suppressed records, given the node and the reason.
#[cfg(feature = "tracing")]
type Summary = fn(Option<&str>, Option<&str>, u64);

/// The open rate limit window of one kind of record.
#[cfg(feature = "tracing")]
#[derive(Debug)]
struct Window {
    /// The message and the reason.
    kind: (&'static str, Option<&'static str>),
    start: Instant,
    records: u64,
    summary: Summary,
}

#[cfg(feature = "tracing")]
impl Logger {
    /// Creates a logger whose records have the field `node`.
    #[must_use]
    pub fn new(node: &str) -> Self {
        Self {
            node: Some(escape(node).into()),
            ..Self::default()
        }
    }

    /// A logger with the same node and sink, and rate limits of its own.
    #[must_use]
    pub fn sibling(&self) -> Self {
        Self {
            node: self.node(),
            sink: self.sink,
            windows: Vec::new(),
        }
    }

    /// Hands all later records to `sink`.
    pub const fn set_sink(&mut self, sink: fn(Record)) {
        self.sink = Some(sink);
    }

    /// The value of the field `node`.
    #[must_use]
    pub fn node(&self) -> Option<Arc<str>> {
        self.node.clone()
    }

    /// Hands a record to the sink, or else to the subscriber.
    pub fn emit(&self, record: impl FnOnce() + Send + 'static) {
        match self.sink {
            Some(sink) => sink(Box::new(record)),
            None => record(),
        }
    }

    /// Counts a record, and returns whether it is within the rate limit.
    pub fn admit(
        &mut self,
        now: Instant,
        kind: (&'static str, Option<&'static str>),
        summary: Summary,
    ) -> bool {
        self.flush(now);
        if let Some(window) = self.windows.iter_mut().find(|window| window.kind == kind) {
            window.records = window.records.saturating_add(1);
            return window.records <= MAX_RECORDS_PER_WINDOW;
        }
        self.windows.push(Window {
            kind,
            start: now,
            records: 1,
            summary,
        });
        true
    }

    /// Closes the windows that have ended, and logs how many records each has suppressed.
    pub fn flush(&mut self, now: Instant) {
        let has_ended = |window: &Window| now - window.start >= LOG_WINDOW;
        while let Some(index) = self.windows.iter().position(has_ended) {
            let window = self.windows.remove(index);
            let suppressed = window.records.saturating_sub(MAX_RECORDS_PER_WINDOW);
            if suppressed > 0 {
                let node = self.node();
                self.emit(move || (window.summary)(node.as_deref(), window.kind.1, suppressed));
            }
        }
    }
}

#[cfg(not(feature = "tracing"))]
impl Logger {
    /// Creates a logger that does nothing.
    #[inline]
    #[must_use]
    pub const fn new(_node: &str) -> Self {
        Self {}
    }

    /// Does nothing.
    #[inline]
    pub const fn flush(&mut self, _now: Instant) {}
}

/// Whether a record of this level is worth building. It does not ask the subscriber, which may block.
///
/// Records at `info` and above are rare, and always built: without a subscriber, `tracing` may pass
/// them to the `log` crate.
#[cfg(feature = "tracing")]
#[must_use]
pub fn is_wanted(level: tracing::Level) -> bool {
    use tracing::level_filters::{LevelFilter, STATIC_MAX_LEVEL};
    level <= tracing::Level::INFO || (level <= STATIC_MAX_LEVEL && level <= LevelFilter::current())
}

/// Escapes line breaks, terminal escapes, quotes and invisible characters, because a subscriber may
/// write a string field verbatim.
#[must_use]
pub fn escape(text: &str) -> String {
    text.escape_debug().collect()
}

/// Whether a character is invisible although JSON does not require escaping it. Joiners and
/// variation selectors are not included, because emoji and some scripts need them.
#[must_use]
pub const fn is_invisible(c: char) -> bool {
    matches!(
        c,
        // DEL and the C1 controls.
        '\u{7f}'..='\u{9f}'
        // Line and paragraph separators.
        | '\u{2028}' | '\u{2029}'
        // The controls of the bidirectional algorithm (UAX #9, table 4).
        | '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        // The soft hyphen, zero-width spaces and the byte order mark.
        | '\u{ad}' | '\u{200b}' | '\u{2060}' | '\u{feff}'
    )
}

/// Logs a record under the target `gossip::<topic>`, without a rate limit.
///
/// `log!(debug, logger, "topic", "message", field = value, shown = %value, debugged = ?value)`
///
/// `"message" as reported` marks a record whose fact the API also reports, as an event, a status or
/// an error. The mark is the field [`REPORTED`]. It has no value, so subscribers print nothing.
#[cfg(feature = "tracing")]
#[doc(hidden)]
#[macro_export]
macro_rules! __log {
    (
        $level:ident, $logger:expr, $topic:literal, $message:literal $(as $mark:ident)?
        $(, $($fields:tt)+)?
    ) => {
        if $crate::logging::is_wanted($crate::logging::log!(@level $level)) {
            $crate::logging::log!(
                @copy ($level, $logger, $topic, $message)
                [$(, $mark = $crate::logging::tracing::field::Empty)?]
                $($($fields)+)?
            );
        }
    };
    (@level error) => { $crate::logging::tracing::Level::ERROR };
    (@level warn) => { $crate::logging::tracing::Level::WARN };
    (@level info) => { $crate::logging::tracing::Level::INFO };
    (@level debug) => { $crate::logging::tracing::Level::DEBUG };
    (@level trace) => { $crate::logging::tracing::Level::TRACE };
    // Copies one field after another into a variable that the record can own.
    (@copy $head:tt [$($copies:tt)*] $field:ident = %$value:expr $(, $($rest:tt)+)?) => {{
        let copy = $crate::logging::format!("{}", $value);
        $crate::logging::log!(@copy $head [$($copies)*, $field = %copy] $($($rest)+)?);
    }};
    (@copy $head:tt [$($copies:tt)*] $field:ident = ?$value:expr $(, $($rest:tt)+)?) => {{
        let copy = $crate::logging::format!("{:?}", $value);
        $crate::logging::log!(@copy $head [$($copies)*, $field = %copy] $($($rest)+)?);
    }};
    (@copy $head:tt [$($copies:tt)*] $field:ident = $value:expr $(, $($rest:tt)+)?) => {{
        use $crate::logging::ToOwned as _;
        let copy = $value.to_owned();
        $crate::logging::log!(@copy $head [$($copies)*, $field = copy] $($($rest)+)?);
    }};
    (@copy ($level:ident, $logger:expr, $topic:literal, $message:literal) [$($copies:tt)*]) => {{
        let logger = &$logger;
        let node = logger.node();
        logger.emit(move || {
            $crate::logging::tracing::$level!(
                target: concat!("gossip::", $topic),
                { node = node.as_deref() $($copies)* },
                $message
            );
        });
    }};
}

/// Type-checks the arguments, so that variables count as used.
#[cfg(not(feature = "tracing"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __log {
    (
        $level:ident, $logger:expr, $topic:literal, $message:literal $(as $mark:ident)?
        $(, $field:ident = $(%)? $(?)? $value:expr)*
    ) => {
        if false {
            let _ = (&$logger, $(&$value,)*);
        }
    };
}

/// As [`log`], but records beyond the rate limit are counted and demoted to `debug`. Every record
/// at `info` or above that can repeat uses it.
///
/// `log_limited!(warn, logger, now, "topic", "message", field = value)`
///
/// Each message has its own limit. With `"message" per reason`, each reason has.
#[cfg(feature = "tracing")]
#[doc(hidden)]
#[macro_export]
macro_rules! __log_limited {
    (
        $level:ident, $logger:expr, $now:expr, $topic:literal,
        $message:literal $(as $mark:ident)? $(per $reason:ident)? $(, $($fields:tt)+)?
    ) => {{
        let summary = |node: Option<&str>, reason: Option<&str>, suppressed: u64| {
            $crate::logging::tracing::$level!(
                target: concat!("gossip::", $topic),
                {
                    node, record = $message, reason, suppressed
                    $(, $mark = $crate::logging::tracing::field::Empty)?
                },
                "suppressed similar records"
            );
        };
        if $logger.admit($now, ($message, None $(.or(Some($reason)))?), summary) {
            $crate::logging::log!($level, $logger, $topic, $message $(as $mark)? $(, $($fields)+)?);
        } else {
            $crate::logging::log!(debug, $logger, $topic, $message $(as $mark)? $(, $($fields)+)?);
        }
    }};
}

/// Type-checks the arguments, so that variables count as used.
#[cfg(not(feature = "tracing"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __log_limited {
    (
        $level:ident, $logger:expr, $now:expr, $topic:literal,
        $message:literal $(as $mark:ident)? $(per $reason:ident)?
        $(, $field:ident = $(%)? $(?)? $value:expr)*
    ) => {
        if false {
            $logger.flush($now);
            let _ = ($(&$reason,)? $(&$value,)*);
        }
    };
}

pub use {__log as log, __log_limited as log_limited};

#[cfg(not(feature = "tracing"))]
const _: () = assert!(size_of::<Logger>() == 0);

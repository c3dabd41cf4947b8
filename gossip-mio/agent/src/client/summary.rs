//! Labelled lines, as `gossip status` and `gossip member` print them, and the phrases in them.

use std::fmt::Display;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::api::cluster::Usage;
use crate::output::printable::plain;
use crate::output::report::Tone;
use crate::output::table::{Cell, span};

/// The minimum width of the labels.
const MIN_LABEL_CHARS: usize = 11;

/// The number of items after which a list only counts the rest.
const MAX_LISTED: usize = 10;

/// Lines of escaped text, each with a label.
#[derive(Debug, Default)]
pub(super) struct Summary(Vec<(&'static str, Cell)>);

impl Summary {
    /// Adds a line, unless its text is empty.
    pub(super) fn add(&mut self, label: &'static str, tone: Tone, text: impl Display) {
        let text = plain(&text.to_string());
        if !text.is_empty() {
            self.0.push((label, Cell::in_tone(text, tone)));
        }
    }

    /// Adds a line for each text.
    pub(super) fn add_each(
        &mut self,
        label: &'static str,
        tone: Tone,
        texts: impl IntoIterator<Item: Display>,
    ) {
        for text in texts {
            self.add(label, tone, text);
        }
    }

    /// The lines, with their labels padded to the same width.
    pub(super) fn aligned(self) -> impl ExactSizeIterator<Item = (String, Cell)> {
        let widths = self.0.iter().map(|(label, _)| label.len());
        let width = widths.fold(MIN_LABEL_CHARS, usize::max);
        (self.0.into_iter()).map(move |(label, cell)| (format!("{label:<width$} "), cell))
    }

    /// The lines with terminal colours.
    pub(super) fn painted(self) -> Vec<String> {
        let paint = |(label, cell): (String, Cell)| label + &cell.tone.paint(cell.text);
        self.aligned().map(paint).collect()
    }
}

/// Lists the first few items, and counts the rest.
pub(super) fn list(items: impl IntoIterator<Item: Display>) -> String {
    let mut items = items.into_iter();
    let shown = items.by_ref().take(MAX_LISTED).map(|one| one.to_string());
    let shown = shown.collect::<Vec<_>>().join(", ");
    match items.count() {
        0 => shown,
        others => format!("{shown} and {others} others"),
    }
}

pub(super) fn usage_tone(usage: Usage) -> Tone {
    match usage.is_nearly_full() {
        true => Tone::Doubt,
        false => Tone::Plain,
    }
}

/// The time elapsed since a Unix time in milliseconds, or an empty string if that is unknown.
pub(super) fn age(millis: Option<u64>) -> String {
    millis.map_or_else(String::new, |millis| {
        let since = SystemTime::now().duration_since(UNIX_EPOCH + Duration::from_millis(millis));
        // The timestamp may come from a clock that is ahead.
        span(since.unwrap_or_default().as_secs())
    })
}

/// A phrase such as "down for 3m", or only the subject if the time is unknown.
pub(super) fn lasting(subject: impl Display, since_ms: Option<u64>) -> String {
    match since_ms {
        Some(_) => format!("{subject} for {}", age(since_ms)),
        None => subject.to_string(),
    }
}

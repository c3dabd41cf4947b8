//! Where an event stream starts, and what its client must know first.

use std::time::SystemTime;

use serde_json::{Value, json};

use super::Control;
use crate::base::parse;
use crate::http::message::Request;
use crate::http::refusal::{Refusal, wrong};
use crate::output::report::wall;
use crate::services::journal::{EventFilter, Selection};

/// The maximum number of unknown kinds that get a warning.
const MAX_WARNINGS: usize = 8;

/// A line that precedes the events of a stream. It repeats the `seq` after which they start.
pub(super) fn notice(after: u64, event: &str, text: &str) -> Value {
    json!({ "seq": after, "time": wall(SystemTime::now()), "event": event, "text": text })
}

impl Control {
    pub(super) fn events(&self, request: &Request) -> Result<EventFilter, Refusal> {
        let since = request.parameter("since").map(parse::duration);
        let since = since
            .transpose()
            .map_err(|e| wrong(format!("the parameter since is invalid: {e}")))?;
        let since = since.map(|ago| {
            SystemTime::now()
                .checked_sub(ago)
                .unwrap_or(SystemTime::UNIX_EPOCH)
        });
        let after = request.parameter("after").map(str::parse).transpose();
        let after = after.map_err(|_| wrong("after is not a number: use the seq of an event"))?;
        let kinds = request.parameter("kind").unwrap_or_default().split(',');
        let kinds = kinds.filter(|kind| !kind.is_empty());
        let (evicted, evicted_at) = self.journal.last_evicted();
        let (after, gap) = match (after, since) {
            // Zero requests all events that are still available.
            (Some(0), _) => (0, None),
            (Some(seq), _) if self.journal.has_issued(seq, request.parameter("process")) => {
                (seq, None)
            }
            (Some(_), _) => (
                evicted,
                Some("this position is from another agent, or from before a restart"),
            ),
            (None, Some(_)) => (
                evicted,
                (evicted_at >= since)
                    .then_some("the oldest events of this period are no longer kept"),
            ),
            (None, None) => (self.journal.latest(), None),
        };
        // Clients may read `seq` from every line, and resume from it.
        let unknown = kinds.clone().filter_map(|kind| parse::event(kind).err());
        let warnings = unknown
            .take(MAX_WARNINGS)
            .map(|text| notice(after, "warning", &text));
        let gap = gap.map(|text| notice(after, "lagged", text));
        Ok(EventFilter {
            notices: gap.into_iter().chain(warnings).collect(),
            after,
            since,
            selection: Selection {
                kinds: kinds.map(str::to_owned).collect(),
                query: None,
            },
            ..EventFilter::default()
        })
    }
}

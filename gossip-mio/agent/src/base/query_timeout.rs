//! The limit on the timeout of a query.

use std::time::Duration;

/// The protocol's limit, after which members forget a query.
pub(crate) const MAX_QUERY_TIMEOUT: Duration = Duration::from_mins(1);

/// A warning if the timeout exceeds the limit. It is no error, because the query still runs.
pub(crate) fn warning(timeout: Duration) -> Option<&'static str> {
    (timeout > MAX_QUERY_TIMEOUT).then_some(
        "the query ends after 60 s, which is the limit: give it a timeout of at most 60 s",
    )
}

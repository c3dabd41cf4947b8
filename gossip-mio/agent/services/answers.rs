//! Answers the queries of users.

use gossip_mio::Handle;
use gossip_mio::gossip_core::{Command, Event, Value};

#[cfg(unix)]
use crate::services::handlers::Handlers;

/// Answers a query with this node's attribute of that name. Without one, an empty answer
/// acknowledges the query. Other events are ignored.
pub(crate) fn respond(handle: &Handle, #[cfg(unix)] _: &Handlers, event: &Event) {
    let Event::Query { token, name, .. } = event else {
        return;
    };
    let payload = handle.read(|node| {
        let value = node.member(node.id())?.attribute(name)?;
        Value::new(value).ok()
    });
    let (token, payload) = (*token, payload.unwrap_or_default());
    // If the answer is too late, the requester lists this node as missing.
    let _ = handle.command(Command::Answer { token, payload });
}

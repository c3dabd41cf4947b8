//! Answers the queries of users. `Peers` has already taken those between agents.

use std::sync::Arc;

use gossip_mio::Handle;
use gossip_mio::gossip_core::{AnswerToken, Command, Event, Node, Value};
use gossip_net::internal::encode_value;
use serde_json::json;

use crate::base::answer::{AnswerError, ErrorKind};
use crate::output::json::timed;
use crate::output::report::{Line, Names, print_diagnostic};
use crate::services::handlers::Handlers;

/// Answers a query with the output of its handler, or else with this node's attribute of that
/// name. Without either, the answer is an error. Other events are ignored.
pub(crate) fn respond(handle: &Handle, handlers: &Arc<Handlers>, event: &Event) {
    let Event::Query { token, name, .. } = event else {
        return;
    };
    if start_handler(handle, handlers, event) {
        return;
    }
    let attribute = handle.read(|node| Some(node.member(node.id())?.attribute(name)?.to_vec()));
    answer(handle, *token, attribute.ok_or_else(AnswerError::unhandled));
}

fn answer(handle: &Handle, token: AnswerToken, outcome: Result<Vec<u8>, AnswerError>) {
    let mut bytes = outcome.map_or_else(|error| error.encode(), encode_value);
    if bytes.len() > handle.read(Node::max_answer) {
        let problem = "wrote an answer that exceeds max_datagram";
        print_diagnostic("warning", &format!("a query handler {problem}"));
        bytes = AnswerError::new(ErrorKind::TooLarge, problem).encode();
    }
    if let Ok(payload) = Value::new(bytes) {
        // If the answer is too late, the requester lists this node as missing.
        let _ = handle.command(Command::Answer { token, payload });
    }
}

/// Passes a query to its handler. Returns whether it has one.
fn start_handler(handle: &Handle, handlers: &Arc<Handlers>, event: &Event) -> bool {
    let Event::Query { token, payload, .. } = event else {
        return false;
    };
    let mut names = Names::default();
    handle.read(|node| names.learn_of(node, event));
    let fields = timed(json!(Line::of(event, &names)));
    let (handle, token) = (handle.clone(), *token);
    handlers.answer(&fields, payload.as_bytes(), move |outcome| {
        answer(&handle, token, outcome);
    })
}

//! The queries that a node answers without its application (rule Q9).

use crate::base::key_value::Key;
use crate::base::query_id::AnswerToken;
use crate::context::Env;

/// A read-only query from the agent's tools.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Diagnostic {
    Ping,
    /// A request to ping all members, which only agents carry out.
    Reach,
    Health,
    Keys,
}

impl Diagnostic {
    /// `None` if this query goes to the application.
    pub(super) fn of(env: &Env, token: AnswerToken, topic: &Key) -> Option<Self> {
        if !env.config.answer_diagnostics || token.asker == env.own_id {
            return None;
        }
        match topic.as_str() {
            "gossip/ping" => Some(Self::Ping),
            "gossip/reach" => Some(Self::Reach),
            "gossip/health" => Some(Self::Health),
            // The answer to a claim has no ticket, so the agent does not begin its key change.
            "gossip/keys" | "gossip/key-claim" => Some(Self::Keys),
            _ => None,
        }
    }
}

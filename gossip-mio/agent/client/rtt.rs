//! `gossip rtt`.

use clap::Args;
use serde_json::Value;

use super::link::encoded;
use super::print::{part, text};
use crate::base::failure::Failure;
use crate::client::options::ClientOptions;

/// Estimate the round-trip time between two members
///
/// The estimate comes from network coordinates, so both members must run with --coordinates. It is
/// ready about 10 to 30 gossip intervals after they start. To measure instead, use gossip reach.
#[derive(Args, Debug)]
pub(crate) struct Rtt {
    /// A member's name or id
    #[arg(value_name = "NAME")]
    member: String,

    /// The other member. Defaults to the agent itself
    other: Option<String>,

    #[command(flatten)]
    client: ClientOptions,
}

impl Rtt {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let member = encoded(&self.member);
        let target = match &self.other {
            Some(other) => format!("/v1/rtt?from={member}&to={}", encoded(other)),
            None => format!("/v1/rtt?to={member}"),
        };
        let answer = self.client.link()?.get(&target)?;
        let (from, to) = (text(&answer, "from"), text(&answer, "to"));
        let line = match self.client.is_json() {
            true => answer.to_string(),
            false => format!("{from} to {to}: {} (estimated)", estimate(&answer)),
        };
        Ok(self.client.report().text(&line)?)
    }
}

/// An object's `estimated_rtt_ms` with its unit, or an empty string if it has none.
pub(super) fn estimate(object: &Value) -> String {
    let millis = part(object, "estimated_rtt_ms").as_f64();
    millis.map_or_else(String::new, |millis| format!("{millis:.2} ms"))
}

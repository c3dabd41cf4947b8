//! `gossip rtt`.

use clap::Args;

use super::link::encoded;
use crate::api::admin::RttEstimate;
use crate::base::failure::Failure;
use crate::client::options::ClientOptions;
use crate::output::printable::plain;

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
        let answer = self.client.link()?.get_as::<RttEstimate>(&target)?;
        let (from, to) = (plain(&answer.from), plain(&answer.to));
        let rtt = format_estimate(answer.estimated_rtt_ms);
        let line = match self.client.is_json() {
            true => answer.to_string(),
            false => format!("{from} to {to}: {rtt} (estimated)"),
        };
        Ok(self.client.report().text(&line)?)
    }
}

/// An estimated RTT with its unit.
pub(super) fn format_estimate(millis: f64) -> String {
    format!("{millis:.2} ms")
}

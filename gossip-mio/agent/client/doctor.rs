//! `gossip doctor`.

use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use super::print::{items, part, text};
use crate::base::failure::Failure;
use crate::client::options::ClientOptions;
use crate::output::report::Tone;

/// The timeout of the `gossip doctor` request. It is long because the agent waits for the members
/// to converge.
const DOCTOR_TIMEOUT: Duration = Duration::from_secs(60);

/// Check the cluster against production recommendations
///
/// Each line shows a verdict, the check, the observed value and the recommendation, with a remedy
/// if the check fails. The agent uses its own settings and queries the other members. This takes up
/// to ten seconds if the members have not converged.
#[derive(Args, Debug)]
pub(crate) struct Doctor {
    /// Exit with 4 if any check fails
    #[arg(long)]
    strict: bool,

    #[command(flatten)]
    client: ClientOptions,
}

impl Doctor {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let link = self.client.link()?;
        // A request with the normal timeout detects a hung agent early.
        link.get("/v1/status")?;
        let link = link.with_timeout(DOCTOR_TIMEOUT.max(self.client.selector.timeout));
        let found = link.post("/v1/doctor", &json!({}))?;
        let mut report = self.client.report();
        let is_fine = |one: &&Value| part(one, "verdict") == "ok";
        let all = items(&found);
        let problems = all.len() - all.iter().filter(is_fine).count();
        if self.client.is_json() {
            report.text(&found.to_string())?;
        } else {
            for one in all {
                report.text(&line(one))?;
            }
            report.text(&match problems {
                0 => Tone::Good.paint("all checks passed"),
                _ => Tone::Doubt.paint(format_args!(
                    "{problems} of {} checks need attention",
                    all.len()
                )),
            })?;
        }
        match problems {
            1.. if self.strict => Err(Failure::UnmetReported),
            _ => Ok(()),
        }
    }
}

fn line(one: &Value) -> String {
    let (what, value, advised) = (text(one, "check"), text(one, "value"), text(one, "advised"));
    let verdict = text(one, "verdict");
    match text(one, "remedy") {
        remedy if remedy.is_empty() => format!(
            "{}  {what:<11}  {value} (recommended: {advised})",
            Tone::Good.paint(format_args!("{verdict:<4}"))
        ),
        remedy => format!(
            "{}  {what:<11}  {value} (recommended: {advised}): {remedy}",
            Tone::Doubt.paint(format_args!("{verdict:<4}"))
        ),
    }
}

//! `gossip doctor`.

use std::time::Duration;

use clap::Args;

use crate::api::Empty;
use crate::api::cluster::DoctorCheck;
use crate::base::failure::Failure;
use crate::client::options::ClientOptions;
use crate::output::printable::plain;
use crate::output::report::Tone;

/// The timeout of the `gossip doctor` request. It is long because the agent waits for the members
/// to converge.
const DOCTOR_TIMEOUT: Duration = Duration::from_mins(1);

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
        link.get_as::<Empty>("/v1/status")?;
        let link = link.with_timeout(DOCTOR_TIMEOUT.max(self.client.selector.timeout));
        let found = link.post_as::<Vec<DoctorCheck>>("/v1/doctor", &Empty {})?;
        let mut report = self.client.report();
        let problems = found.iter().filter(|one| one.verdict != "ok").count();
        if self.client.is_json() {
            report.text(&found.to_string())?;
        } else {
            for one in found.iter() {
                report.text(&line(one))?;
            }
            report.text(&match problems {
                0 => Tone::Good.paint("all checks passed"),
                _ => Tone::Doubt.paint(format_args!(
                    "{problems} of {} checks need attention",
                    found.len()
                )),
            })?;
        }
        match problems {
            1.. if self.strict => Err(Failure::UnmetReported),
            _ => Ok(()),
        }
    }
}

fn line(one: &DoctorCheck) -> String {
    let what = match one.check.as_str() {
        DoctorCheck::ATTRIBUTES => "attributes",
        DoctorCheck::FANOUT => "fanout",
        name => name,
    };
    let text = format!("{what:<12} {} (recommended: {})", one.value, one.advised);
    let (tone, text) = match &one.remedy {
        Some(remedy) => (Tone::Doubt, format!("{text}: {remedy}")),
        None => (Tone::Good, text),
    };
    let verdict = tone.paint(format_args!("{:<4}", plain(&one.verdict)));
    format!("{verdict}  {}", plain(&text))
}

//! `gossip metrics`.

use clap::Args;

use super::print::print;
use crate::api::cluster::Sample;
use crate::base::failure::Failure;
use crate::client::options::ClientOptions;
use crate::output::printable::plain;
use crate::output::report::rounded;
use crate::output::table::Cell;

/// Print the agent's metrics
///
/// Prometheus can scrape them from /metrics at the address given to gossip agent --http.
#[derive(Args, Debug)]
pub(crate) struct Metrics {
    /// Print the Prometheus text format, with help texts
    #[arg(long, conflicts_with_all = ["json", "output"])]
    prometheus: bool,

    #[command(flatten)]
    client: ClientOptions,
}

impl Metrics {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let link = self.client.link()?;
        let mut report = self.client.report();
        if self.prometheus {
            return Ok(report.text(link.text("/metrics")?.trim_end())?);
        }
        let metrics = link.get_as::<Vec<Sample>>("/v1/metrics")?;
        if self.client.is_json() {
            return Ok(report.text(&metrics.to_string())?);
        }
        let rows: Vec<_> = metrics.iter().map(row).collect();
        print(&mut report, &["METRIC", "VALUE"], &rows)
    }
}

/// A table row: the series name as written in PromQL, and its value.
fn row(metric: &Sample) -> Vec<Cell> {
    let value = metric.value.map(rounded);
    let value = value.map_or_else(String::new, |value| value.to_string());
    vec![name_of(metric).into(), value.into()]
}

/// The name of a metric with its labels.
pub(super) fn name_of(metric: &Sample) -> String {
    let labels = metric.labels.iter();
    let quoted = labels.map(|(label, value)| format!("{label}={value}"));
    plain(&match quoted.collect::<Vec<_>>().as_slice() {
        [] => metric.name.clone(),
        some => format!("{}{{{}}}", metric.name, some.join(",")),
    })
}

//! `gossip metrics`.

use clap::Args;
use serde_json::Value;

use super::print::{items, part, print, text};
use crate::base::failure::Failure;
use crate::client::options::ClientOptions;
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
        let metrics = link.get("/v1/metrics")?;
        if self.client.is_json() {
            return Ok(report.text(&metrics.to_string())?);
        }
        let rows: Vec<_> = items(&metrics).iter().map(row).collect();
        print(&mut report, &["METRIC", "VALUE"], &rows)
    }
}

/// A table row: the series name as written in PromQL, and its value.
fn row(metric: &Value) -> Vec<Cell> {
    let value = part(metric, "value").as_f64().map(rounded);
    let value = value.map_or_else(String::new, |value| value.to_string());
    vec![name_of(metric).into(), value.into()]
}

/// The name of a metric with its labels.
pub(super) fn name_of(metric: &Value) -> String {
    let labels = part(metric, "labels");
    let names = labels.as_object().into_iter().flatten();
    let quoted = names.map(|(label, _)| format!("{label}=\"{}\"", text(labels, label)));
    match quoted.collect::<Vec<_>>().as_slice() {
        [] => text(metric, "name"),
        some => format!("{}{{{}}}", text(metric, "name"), some.join(",")),
    }
}

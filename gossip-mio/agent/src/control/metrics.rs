//! The agent's metrics: those of its node, its own, and their JSON form.

use std::sync::atomic::Ordering;

use gossip_net::Metric;
pub(super) use gossip_net::internal::exposition;
use gossip_net::internal::{count, float, merged};

use super::Control;
use crate::api::Timed;
use crate::api::cluster::Sample;
use crate::output::log;
use crate::services::diagnosis::conditions::Condition;

impl Control {
    /// All metrics, each with a name of its own.
    pub(super) fn metrics(&self) -> Vec<Metric> {
        let gauge = Metric::gauge;
        let own_state = self.handle.read(|node| self.own_state_use(node));
        #[rustfmt::skip]
        let agent = [
            gauge("gossip_build_info", "Always 1, labelled with the agent version.", 1.0)
                .of("version", env!("CARGO_PKG_VERSION")),
            gauge("gossip_uptime_seconds", "Time since the agent started.", self.started.elapsed().as_secs_f64()),
            gauge("gossip_members_missing", "Members known from the previous run (with --state) that have not been seen since startup.", count(self.missing().len())),
            gauge("gossip_own_member_state_bytes", "Size of this agent's member state, as counted against max_member_state.", float(own_state.bytes)),
            gauge("gossip_own_member_state_limit_bytes", "Size limit of this agent's member state (max_member_state).", self.config.node.max_member_state.into()),
        ];
        let handlers = self.reload.iter().flat_map(|reload| {
            let counts = &reload.handlers().counts;
            [
                ("done", &counts.done),
                ("failed", &counts.failed),
                ("killed", &counts.killed),
                ("skipped", &counts.skipped),
            ]
            .map(|(result, count)| {
                let help =
                    "Handler runs, by result. Skipped runs were superseded or exceeded a limit.";
                let count = float(count.load(Ordering::Relaxed));
                Metric::counter("gossip_handlers_total", help, count).of("result", result)
            })
        });
        let delays = self.journal.propagation().map(|(kind, times)| {
            let help = "Time from a remote write until this agent received it, by both wall clocks. Excludes writes from before the join and keys outside --watch-map.";
            Metric::histogram("gossip_propagation_delay_seconds", help, times).of("kind", kind)
        });
        let present = self.diagnosis.conditions();
        let conditions = Condition::ALL.iter().map(|one| {
            let help = "1 while this agent has the health condition.";
            let value = u8::from(present.contains(one));
            gauge("gossip_condition", help, value.into()).of("condition", one.name)
        });
        let parts = agent
            .into_iter()
            .chain(self.handle.metric_list())
            .chain(conditions)
            .chain(handlers)
            .chain(dropped_log_lines())
            .chain(delays);
        merged(parts)
    }
}

fn dropped_log_lines() -> [Metric; 2] {
    let help = "Log lines dropped because their stream was blocked or a write failed.";
    log::dropped().map(|(stream, lines)| {
        Metric::counter("gossip_log_lines_dropped_total", help, float(lines)).of("stream", stream)
    })
}

/// The response of `/v1/metrics`.
pub(super) fn list(metrics: &[Metric]) -> Vec<Timed<Sample>> {
    let mut objects = Vec::new();
    for metric in metrics {
        for sample in &metric.samples {
            let labels = sample.labels.iter();
            let labels = labels.map(|(label, value)| ((*label).to_owned(), value.as_str().into()));
            objects.push(Timed::now(Sample {
                name: format!("{}{}", metric.name, sample.suffix),
                labels: labels.collect(),
                value: Some(sample.value),
                kind: metric.kind.to_string(),
                help: metric.help.to_owned(),
            }));
        }
    }
    objects
}

#[cfg(test)]
mod tests {
    use crate::output::report::rounded;

    #[test]
    fn a_table_shows_a_hash_metric_exactly() {
        for whole in [79_592_191_037_385.0, 281_474_976_710_654.0] {
            assert_eq!(rounded(whole), whole);
        }
        assert_eq!(rounded(1.234_56), 1.235);
    }
}

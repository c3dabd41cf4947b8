//! The lines of the table.
//!
//! To add a row, write a [`Trial`] that returns named figures for a side, add a variant to [`Row`],
//! and list the comparisons in [`LINES`]. Lines that share a trial and a side share its runs.

use clap::ValueEnum;

use crate::agents::AGENTS;
use crate::api::API;
use crate::replication::{BUSY, CATCH_UP, CATCH_UP_LARGE, CPU, MAX_RATE, READS};
use crate::trial::Side::{self, Baseline, Redis, Serf, Tcp, Udp};
use crate::trial::Trial;

/// A group of lines that the command line can select.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Row {
    /// CPU per write and node, beside Redis with two replicas
    Cpu,
    /// Catch-up of 50 MB, beside a Redis full sync
    CatchUp,
    /// The highest rate of one writer with p99 <= 50 ms
    Rate,
    /// The same rate over TCP, beside UDP
    Tcp,
    /// Reads from two threads, beside one
    Reads,
    /// Latency and delivered rate while other processes keep every core busy
    Busy,
    /// Latency, crash detection and idle cost of agents, beside Serf
    Agents,
    /// Writes per second through the control socket, beside unpipelined Redis SET
    Api,
}

/// One comparison. `subject` and `reference` each name a figure of the trial and a side.
pub(crate) struct Line {
    pub(crate) row: Row,
    pub(crate) trial: &'static Trial,
    pub(crate) label: &'static str,
    pub(crate) subject: (&'static str, Side),
    pub(crate) reference: (&'static str, Side),
    /// The goal for the ratio, or empty.
    pub(crate) target: &'static str,
}

pub(crate) const LINES: &[Line] = &[
    Line {
        row: Row::Cpu,
        trial: &CPU,
        label: "CPU per write and node, 3 nodes (µs)",
        subject: ("cpu", Udp),
        reference: ("cpu", Redis),
        target: "≤ 1.5",
    },
    Line {
        row: Row::Cpu,
        trial: &CPU,
        label: "CPU per write and node, 3 nodes (µs)",
        subject: ("cpu", Udp),
        reference: ("cpu", Baseline),
        target: "",
    },
    Line {
        row: Row::Cpu,
        trial: &CPU,
        label: "The same, counting the Redis client (µs)",
        subject: ("cpu", Udp),
        reference: ("cpu_with_client", Redis),
        target: "",
    },
    Line {
        row: Row::Cpu,
        trial: &CPU,
        label: "The same, with change events on our replicas and no client counted (µs)",
        subject: ("cpu_with_events", Udp),
        reference: ("cpu", Redis),
        target: "",
    },
    Line {
        row: Row::CatchUp,
        trial: &CATCH_UP,
        label: "Catch-up of 50 MB, 100-byte values (MB/s)",
        subject: ("catch_up", Udp),
        reference: ("catch_up", Redis),
        target: "≥ 0.7",
    },
    Line {
        row: Row::CatchUp,
        trial: &CATCH_UP,
        label: "Catch-up of 50 MB, 100-byte values (MB/s)",
        subject: ("catch_up", Udp),
        reference: ("catch_up", Baseline),
        target: "",
    },
    Line {
        row: Row::CatchUp,
        trial: &CATCH_UP_LARGE,
        label: "Catch-up of 50 MB, 1,000-byte values (MB/s)",
        subject: ("catch_up_large", Udp),
        reference: ("catch_up_large", Redis),
        target: "",
    },
    Line {
        row: Row::Rate,
        trial: &MAX_RATE,
        label: "Highest rate with p99 ≤ 50 ms (writes/s)",
        subject: ("max_rate", Udp),
        reference: ("max_rate", Baseline),
        target: "≥ 3",
    },
    Line {
        row: Row::Tcp,
        trial: &MAX_RATE,
        label: "Highest rate with p99 ≤ 50 ms, over TCP (writes/s)",
        subject: ("max_rate", Tcp),
        reference: ("max_rate", Udp),
        target: "≥ 0.7",
    },
    Line {
        row: Row::Reads,
        trial: &READS,
        label: "Reads from two threads, to one thread (million/s)",
        subject: ("reads_2", Udp),
        reference: ("reads_1", Udp),
        target: "≥ 1.5",
    },
    Line {
        row: Row::Reads,
        trial: &READS,
        label: "The same, for the baseline (million/s)",
        subject: ("reads_2", Baseline),
        reference: ("reads_1", Baseline),
        target: "",
    },
    Line {
        row: Row::Busy,
        trial: &BUSY,
        label: "Busy cores, 10,000 writes/s: p99 (ms)",
        subject: ("p99_10k", Udp),
        reference: ("p99_10k", Baseline),
        target: "≤ 1",
    },
    Line {
        row: Row::Busy,
        trial: &BUSY,
        label: "Busy cores, 10,000 writes/s: delivered (writes/s)",
        subject: ("delivered_10k", Udp),
        reference: ("delivered_10k", Baseline),
        target: "≥ 1",
    },
    Line {
        row: Row::Busy,
        trial: &BUSY,
        label: "Busy cores, 30,000 writes/s: p99 (ms)",
        subject: ("p99_30k", Udp),
        reference: ("p99_30k", Baseline),
        target: "≤ 1",
    },
    Line {
        row: Row::Busy,
        trial: &BUSY,
        label: "Busy cores, 30,000 writes/s: delivered (writes/s)",
        subject: ("delivered_30k", Udp),
        reference: ("delivered_30k", Baseline),
        target: "≥ 1",
    },
    Line {
        row: Row::Agents,
        trial: &AGENTS,
        label: "Agents: a tag reaches all (ms)",
        subject: ("tag", Udp),
        reference: ("tag", Serf),
        target: "",
    },
    Line {
        row: Row::Agents,
        trial: &AGENTS,
        label: "Agents: a tag reaches all (ms)",
        subject: ("tag", Udp),
        reference: ("tag", Baseline),
        target: "",
    },
    Line {
        row: Row::Agents,
        trial: &AGENTS,
        label: "Agents: a crash is known to all (s)",
        subject: ("crash", Udp),
        reference: ("crash", Serf),
        target: "",
    },
    Line {
        row: Row::Agents,
        trial: &AGENTS,
        label: "Agents: a crash is known to all (s)",
        subject: ("crash", Udp),
        reference: ("crash", Baseline),
        target: "",
    },
    Line {
        row: Row::Agents,
        trial: &AGENTS,
        label: "Agents: idle CPU (µs/s)",
        subject: ("idle_cpu", Udp),
        reference: ("idle_cpu", Serf),
        target: "",
    },
    Line {
        row: Row::Agents,
        trial: &AGENTS,
        label: "Agents: idle CPU (µs/s)",
        subject: ("idle_cpu", Udp),
        reference: ("idle_cpu", Baseline),
        target: "≤ 1",
    },
    Line {
        row: Row::Agents,
        trial: &AGENTS,
        label: "Agents: resident memory (MB)",
        subject: ("rss", Udp),
        reference: ("rss", Serf),
        target: "",
    },
    Line {
        row: Row::Agents,
        trial: &AGENTS,
        label: "Agents: resident memory (MB)",
        subject: ("rss", Udp),
        reference: ("rss", Baseline),
        target: "",
    },
    Line {
        row: Row::Agents,
        trial: &AGENTS,
        label: "Agents: idle packets sent per second",
        subject: ("idle_packets", Udp),
        reference: ("idle_packets", Serf),
        target: "",
    },
    Line {
        row: Row::Agents,
        trial: &AGENTS,
        label: "Agents: idle packets sent per second",
        subject: ("idle_packets", Udp),
        reference: ("idle_packets", Baseline),
        target: "≤ 1",
    },
    Line {
        row: Row::Agents,
        trial: &AGENTS,
        label: "Agents: idle bytes sent per second",
        subject: ("idle_bytes", Udp),
        reference: ("idle_bytes", Serf),
        target: "",
    },
    Line {
        row: Row::Agents,
        trial: &AGENTS,
        label: "Agents: idle bytes sent per second",
        subject: ("idle_bytes", Udp),
        reference: ("idle_bytes", Baseline),
        target: "≤ 1",
    },
    Line {
        row: Row::Api,
        trial: &API,
        label: "Control socket, 8 clients (writes/s)",
        subject: ("requests", Udp),
        reference: ("requests", Redis),
        target: "≥ 0.5",
    },
    Line {
        row: Row::Api,
        trial: &API,
        label: "The same, without an event and a log line per write (writes/s)",
        subject: ("requests_unwatched", Udp),
        reference: ("requests", Redis),
        target: "",
    },
];

/// The trials that these lines need, each with its selected sides.
pub(crate) fn plan(
    lines: &[&Line],
    is_selected: impl Fn(Side) -> bool,
) -> Vec<(&'static Trial, Vec<Side>)> {
    let mut plan: Vec<(&Trial, Vec<Side>)> = Vec::new();
    for line in lines {
        let needed = [line.subject.1, line.reference.1];
        match plan
            .iter_mut()
            .find(|(trial, _)| trial.name == line.trial.name)
        {
            Some((_, sides)) => sides.extend(needed),
            None => plan.push((line.trial, needed.to_vec())),
        }
    }
    for (_, sides) in &mut plan {
        sides.retain(|side| is_selected(*side));
        sides.sort();
        sides.dedup();
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_rows_with_the_same_setup_share_their_benchmark_runs() {
        let is_rate = |line: &&Line| matches!(line.row, Row::Rate | Row::Tcp);
        let lines: Vec<&Line> = LINES.iter().filter(is_rate).collect();
        let all = plan(&lines, |_| true);
        assert_eq!(all.len(), 1);
        assert_eq!(all[0].1, [Udp, Tcp, Baseline]);
        assert_eq!(plan(&lines, |side| side != Baseline)[0].1, [Udp, Tcp]);
    }
}

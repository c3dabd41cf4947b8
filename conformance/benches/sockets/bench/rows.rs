//! The lines of the tables.
//!
//! To add a row, write a [`Trial`] that returns named figures for a side, add a variant to [`Row`],
//! and list the comparisons in [`LINES`]. Adjacent lines of one trial and variant share their runs.

use std::collections::BTreeSet;

use clap::ValueEnum;

use crate::agents::AGENTS;
use crate::api::API;
use crate::api_cpu::API_CPU;
use crate::replication::{BUSY, CATCH_UP, CPU, MAX_RATE, READS};
use crate::trial::Side::{self, Baseline, LowTraffic, Redis, RedisTls, Serf, Tcp, Udp};
use crate::trial::{Results, Trial};
use crate::variant::Variant::{self, Encrypted, Events, Plain, Stored, Writers};

/// A group of lines that the command line can select.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Row {
    /// CPU per write and node, beside Redis with two replicas
    Cpu,
    /// Catch-up of 200,000 keys, beside a Redis full sync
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
    /// The agent's CPU per write through the control socket, with and without event streams
    ApiCpu,
}

/// One measurement, which appears in the table of each of its peers.
#[derive(Clone, Copy)]
pub(crate) struct Line {
    pub(crate) row: Row,
    trial: &'static Trial,
    pub(crate) variant: Variant,
    pub(crate) label: &'static str,
    pub(crate) side: Side,
    pub(crate) figure: &'static str,
    pub(crate) peer_figure: &'static str,
    /// Each with the goal for the ratio, which may be empty.
    pub(crate) peers: &'static [(Side, &'static str)],
}

const fn line(row: Row, trial: &'static Trial, figure: &'static str, label: &'static str) -> Line {
    Line {
        row,
        trial,
        variant: Plain,
        label,
        side: Udp,
        figure,
        peer_figure: figure,
        peers: &[],
    }
}

impl Line {
    const fn variant(self, variant: Variant) -> Self {
        Self { variant, ..self }
    }

    const fn side(self, side: Side) -> Self {
        Self { side, ..self }
    }

    const fn peer_figure(self, peer_figure: &'static str) -> Self {
        Self {
            peer_figure,
            ..self
        }
    }

    const fn beside(self, peers: &'static [(Side, &'static str)]) -> Self {
        Self { peers, ..self }
    }
}

pub(crate) const LINES: &[Line] = &[
    line(Row::Cpu, &CPU, "cpu", "CPU per write and node (µs)")
        .variant(Encrypted)
        .beside(&[(Redis, ""), (RedisTls, "≤ 1"), (Baseline, "")]),
    line(Row::Cpu, &CPU, "cpu", "CPU, counting the Redis client (µs)")
        .variant(Encrypted)
        .peer_figure("cpu_with_client")
        .beside(&[(Redis, "")]),
    line(Row::Cpu, &CPU, "cpu", "CPU over TCP (µs)")
        .variant(Encrypted)
        .side(Tcp)
        .beside(&[(RedisTls, "")]),
    line(Row::Cpu, &CPU, "cpu", "CPU, three writers (µs)")
        .variant(Writers)
        .beside(&[(Redis, ""), (RedisTls, "")]),
    line(Row::Cpu, &CPU, "cpu", "CPU, stored on disk (µs)")
        .variant(Stored)
        .beside(&[(Redis, ""), (RedisTls, "")]),
    line(
        Row::Cpu,
        &CPU,
        "cpu",
        "CPU, with events on our replicas (µs)",
    )
    .variant(Events)
    .beside(&[(Redis, "")]),
    line(Row::Cpu, &CPU, "cpu", "CPU, plaintext, 100 bytes (µs)")
        .beside(&[(Redis, ""), (Baseline, "")]),
    line(Row::CatchUp, &CATCH_UP, "catch_up", "Catch-up (MB/s)")
        .variant(Encrypted)
        .beside(&[(Redis, ""), (RedisTls, "≥ 1.2"), (Baseline, "")]),
    line(
        Row::CatchUp,
        &CATCH_UP,
        "catch_up",
        "Catch-up over TCP (MB/s)",
    )
    .variant(Encrypted)
    .side(Tcp)
    .beside(&[(RedisTls, "")]),
    line(
        Row::CatchUp,
        &CATCH_UP,
        "catch_up",
        "Catch-up, stored on disk (MB/s)",
    )
    .variant(Stored)
    .beside(&[(Redis, ""), (RedisTls, "")]),
    line(
        Row::CatchUp,
        &CATCH_UP,
        "catch_up",
        "Catch-up, plaintext, 100 bytes (MB/s)",
    )
    .beside(&[(Redis, ""), (Baseline, "")]),
    line(
        Row::Rate,
        &MAX_RATE,
        "max_rate",
        "Highest rate with p99 ≤ 50 ms (writes/s)",
    )
    .beside(&[(Baseline, "≥ 3")]),
    line(
        Row::Tcp,
        &MAX_RATE,
        "max_rate",
        "Highest rate over TCP, beside UDP (writes/s)",
    )
    .side(Tcp)
    .beside(&[(Udp, "≥ 0.7")]),
    line(
        Row::Reads,
        &READS,
        "reads_2",
        "Reads from two threads, beside one (million/s)",
    )
    .peer_figure("reads_1")
    .beside(&[(Udp, "≥ 1.5")]),
    line(
        Row::Reads,
        &READS,
        "reads_2",
        "Reads from two threads (million/s)",
    )
    .beside(&[(Baseline, "")]),
    line(
        Row::Busy,
        &BUSY,
        "p99_10k",
        "Busy cores, 10,000 writes/s: p99 (ms)",
    )
    .beside(&[(Baseline, "≤ 1")]),
    line(
        Row::Busy,
        &BUSY,
        "delivered_10k",
        "Busy cores, 10,000 writes/s: delivered (writes/s)",
    )
    .beside(&[(Baseline, "≥ 1")]),
    line(
        Row::Busy,
        &BUSY,
        "p99_30k",
        "Busy cores, 30,000 writes/s: p99 (ms)",
    )
    .beside(&[(Baseline, "≤ 1")]),
    line(
        Row::Busy,
        &BUSY,
        "delivered_30k",
        "Busy cores, 30,000 writes/s: delivered (writes/s)",
    )
    .beside(&[(Baseline, "≥ 1")]),
    line(Row::Agents, &AGENTS, "tag", "A tag reaches all agents (ms)")
        .beside(&[(Serf, ""), (Baseline, "")]),
    line(
        Row::Agents,
        &AGENTS,
        "crash",
        "All agents know of a crash (s)",
    )
    .beside(&[(Serf, ""), (Baseline, "")]),
    line(Row::Agents, &AGENTS, "idle_cpu", "Idle CPU (µs/s)")
        .beside(&[(Serf, ""), (Baseline, "≤ 1")]),
    line(Row::Agents, &AGENTS, "rss", "Resident memory (MB)").beside(&[(Serf, ""), (Baseline, "")]),
    line(Row::Agents, &AGENTS, "idle_packets", "Idle packets/s")
        .beside(&[(Serf, ""), (Baseline, "≤ 1")]),
    line(Row::Agents, &AGENTS, "idle_bytes", "Idle bytes/s")
        .beside(&[(Serf, ""), (Baseline, "≤ 1")]),
    line(
        Row::Agents,
        &AGENTS,
        "crash",
        "`low_traffic`: all know of a crash (s)",
    )
    .side(LowTraffic)
    .beside(&[(Serf, "≤ 1")]),
    line(
        Row::Agents,
        &AGENTS,
        "idle_packets",
        "`low_traffic`: idle packets/s",
    )
    .side(LowTraffic)
    .beside(&[(Serf, "≤ 1")]),
    line(
        Row::Agents,
        &AGENTS,
        "idle_bytes",
        "`low_traffic`: idle bytes/s",
    )
    .side(LowTraffic)
    .beside(&[(Serf, "≤ 1")]),
    line(
        Row::Api,
        &API,
        "requests",
        "Control socket, 8 clients (writes/s)",
    )
    .beside(&[(Redis, "≥ 0.5")]),
    line(
        Row::Api,
        &API,
        "requests_unwatched",
        "Control socket, without events and log lines (writes/s)",
    )
    .peer_figure("requests")
    .beside(&[(Redis, "")]),
    line(
        Row::ApiCpu,
        &API_CPU,
        "api_cpu",
        "Agent CPU per write, 16 clients (µs)",
    )
    .beside(&[(Baseline, "≤ 1")]),
    line(
        Row::ApiCpu,
        &API_CPU,
        "api_cpu_streams",
        "The same, beside 100 event streams (µs)",
    )
    .beside(&[(Baseline, "≤ 1")]),
];

/// The runs of one variant of a trial.
pub(crate) struct Series {
    pub(crate) trial: &'static Trial,
    pub(crate) variant: Variant,
    pub(crate) sides: Vec<Side>,
    pub(crate) lines: Vec<&'static Line>,
    pub(crate) results: Results,
}

/// The series that these lines need, each with its selected sides.
pub(crate) fn plan(lines: &[&'static Line], is_selected: impl Fn(Side) -> bool) -> Vec<Series> {
    let groups = lines.chunk_by(|a, b| a.trial.name == b.trial.name && a.variant == b.variant);
    let series = groups.filter_map(|lines| {
        let first = lines.first()?;
        let sides: BTreeSet<Side> = lines
            .iter()
            .flat_map(|line| line.peers.iter().flat_map(|&(peer, _)| [line.side, peer]))
            .filter(|side| is_selected(*side))
            .collect();
        Some(Series {
            trial: first.trial,
            variant: first.variant,
            sides: Vec::from_iter(sides),
            lines: lines.to_vec(),
            results: Results::default(),
        })
    });
    series.collect()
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
        assert_eq!(all[0].sides, [Udp, Tcp, Baseline]);
        assert_eq!(plan(&lines, |side| side != Baseline)[0].sides, [Udp, Tcp]);
    }
}

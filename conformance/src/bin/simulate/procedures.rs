//! The swarm's operator procedures on the command line.

use std::collections::BTreeMap;

use conformance::scenario::Report;
use conformance::stats::Sample;
use conformance::swarm::{Procedure, ProcedureKind, ProcedureOutcome};

use super::args::Swarm;
use super::saved;

/// The procedure of a seed.
pub(crate) fn draw(swarm: &Swarm, seed: u64) -> Procedure {
    let procedure = match swarm {
        Swarm { fleet: true, .. } => Procedure::draw_fleet(seed),
        Swarm { steady: true, .. } => Procedure::draw_steady_writes(seed),
        _ => Procedure::draw(seed),
    };
    #[cfg(feature = "encryption")]
    if swarm.encrypt {
        return procedure.encrypted();
    }
    procedure
}

/// The JSON line of a seed under `--procedures`, `--fleet` or `--steady`.
pub(crate) fn json(swarm: &Swarm, procedure: &Procedure, outcome: &ProcedureOutcome) -> Report {
    Report::default()
        .with("scenario", "swarm".to_owned())
        .with("nodes", procedure.hosts())
        .with("seed", procedure.seed())
        .with("runs", swarm.seeds)
        .with("procedure", procedure.kind().to_string())
        .with("virtual_s", outcome.ended.as_secs_f64())
        .with("steps", outcome.steps)
        .with("catch_up_time_used", outcome.catch_up_time_used)
        .with("standstill_s", standstill_s(outcome))
        .with("violations", outcome.findings.len())
        .with("trace", outcome.trace.to_string())
}

fn standstill_s(outcome: &ProcedureOutcome) -> Option<f64> {
    outcome.longest_standstill.map(|time| time.as_secs_f64())
}

pub(crate) fn print_failure(swarm: &Swarm, procedure: &Procedure, outcome: &ProcedureOutcome) {
    let seed = procedure.seed();
    eprintln!("seed {seed} fails in its {}:", procedure.kind());
    for line in procedure.describe(outcome).lines().take(20) {
        eprintln!("  {line}");
    }
    if swarm.trace {
        return;
    }
    if swarm.fleet || swarm.steady {
        let (kind, flags) = (swarm.kind_flag(), swarm.encrypt_flag());
        saved::print_replay(&format!("{kind} --seed {seed} --seeds 1{flags}"));
    } else {
        saved::save(
            swarm,
            &format!("procedure-{seed}"),
            procedure,
            " --procedures",
        );
    }
}

/// What the procedures of a sweep have covered.
#[derive(Default)]
pub(crate) struct Coverage {
    kinds: BTreeMap<ProcedureKind, u64>,
    successful_leaves: u64,
    incomplete_leaves: u64,
    ready_time_used: f64,
    excused_seeds: u64,
    standstills: Vec<f64>,
}

impl Coverage {
    pub(crate) fn add(&mut self, procedure: &Procedure, outcome: &ProcedureOutcome) {
        *self.kinds.entry(procedure.kind()).or_default() += 1;
        self.successful_leaves += u64::from(outcome.successful_leaves);
        self.incomplete_leaves += u64::from(outcome.incomplete_leaves);
        self.ready_time_used = self.ready_time_used.max(outcome.ready_time_used);
        self.excused_seeds += u64::from(outcome.excused_waits > 0);
        self.standstills.extend(standstill_s(outcome));
    }

    pub(crate) fn print(&self) {
        if self.kinds.is_empty() {
            return;
        }
        let kinds = self.kinds.iter();
        let kinds: Vec<String> = kinds.map(|(kind, n)| format!("{kind} {n}")).collect();
        println!(
            "seeds by procedure: {}; {} successful leaves, {} incomplete hand-overs",
            kinds.join(", "),
            self.successful_leaves,
            self.incomplete_leaves
        );
        let standstills: Sample = self.standstills.iter().copied().collect();
        if let [Some(p50), Some(p95), Some(max)] =
            [50, 95, 100].map(|it| standstills.percentile(it))
        {
            println!("longest standstill: {p50} s (p50), {p95} s (p95), {max} s (max)");
        }
        if self.ready_time_used > 0.0 {
            println!(
                "the slowest pod used {:.0} % of its time to become ready; {} seeds had an excused wait",
                100.0 * self.ready_time_used,
                self.excused_seeds
            );
        }
    }
}

//! The command `volume`, which checks the results of millions of operations.

use clap::Args;
use conformance::volume::{Soak, Workload};
use cpu_time::ThreadTime;

use super::sweep::fresh_seed;

/// The flags of `volume`.
#[derive(Debug, Args)]
pub(crate) struct VolumeArgs {
    /// Operations of each workload
    #[arg(long, default_value_t = 10_000_000)]
    operations: u64,
    /// Run only these comma-separated workloads [default: all]
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Workload>,
    /// Seed of the run [default: one that was never run]
    #[arg(long)]
    seed: Option<u64>,
    /// Encrypt with a shared key
    #[cfg(feature = "encryption")]
    #[arg(long)]
    encrypt: bool,
}

impl VolumeArgs {
    /// Runs the workloads, and returns whether all have passed.
    pub(crate) fn run(&self) -> bool {
        let seed = self.seed.unwrap_or_else(fresh_seed);
        let mut has_passed = true;
        for workload in Workload::ALL {
            if self.only.is_empty() || self.only.contains(&workload) {
                has_passed &= self.run_one(workload, seed);
            }
        }
        has_passed
    }

    fn run_one(&self, workload: Workload, seed: u64) -> bool {
        let (name, operations) = (workload.name(), self.operations);
        let (soak, flag) = self.with_keys(Soak::new(workload, seed, operations));
        // Printed first, so that a run that panics or hangs can be replayed too.
        println!("simulate volume --only {name} --operations {operations} --seed {seed}{flag}");
        let started = ThreadTime::now();
        let outcome = soak.run();
        let has_passed = outcome.violations.is_empty();
        let verdict = if has_passed { "passed" } else { "failed" };
        let seconds = started.elapsed().as_secs_f64();
        println!("{outcome}  {verdict} in {seconds:.1} CPU-seconds\n");
        has_passed
    }

    /// Applies `--encrypt`. Also returns the flag that a replay needs, with a leading space.
    fn with_keys(&self, soak: Soak) -> (Soak, &'static str) {
        #[cfg(feature = "encryption")]
        if self.encrypt {
            let mut soak = soak;
            soak.config.keys = vec![gossip_core::SecretKey::new([7; 32])];
            return (soak, " --encrypt");
        }
        (soak, "")
    }
}

//! Groups the failed seeds of a sweep by invariant.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use conformance::invariant::Violation;
use conformance::swarm::{Failure, ProcedureFailure};

/// The seeds that violate each invariant. A seed may violate several.
#[derive(Default)]
pub(crate) struct Failures(BTreeMap<String, BTreeSet<u64>>);

impl Failures {
    pub(crate) fn add_trial(&mut self, seed: u64, failure: &Failure) {
        match failure {
            Failure::Panic(_) => self.add(seed, variant(failure)),
            Failure::Violations(findings) => {
                for finding in findings {
                    self.add(seed, invariant(&finding.violation));
                }
            }
        }
    }

    pub(crate) fn add_procedure(&mut self, seed: u64, failure: &ProcedureFailure) {
        let name = match failure {
            ProcedureFailure::Invariant(violation) => invariant(violation),
            ProcedureFailure::Missing(write) => format!("Missing{}", variant(write)),
            other => variant(other),
        };
        self.add(seed, format!("procedure/{name}"));
    }

    fn add(&mut self, seed: u64, invariant: String) {
        self.0.entry(invariant).or_default().insert(seed);
    }

    pub(crate) fn seeds(&self) -> BTreeSet<u64> {
        self.0.values().flatten().copied().collect()
    }

    pub(crate) fn print(&self) {
        println!("failed: {}", list(&self.seeds()));
        for (invariant, seeds) in &self.0 {
            println!("  {invariant} ({}): {}", seeds.len(), list(seeds));
        }
    }
}

fn list(seeds: &BTreeSet<u64>) -> String {
    let seeds: Vec<String> = seeds.iter().map(u64::to_string).collect();
    seeds.join(" ")
}

fn invariant(violation: &Violation) -> String {
    match violation {
        Violation::Map(inner) => format!("map/{}", variant(inner)),
        Violation::Query(inner) => format!("query/{}", variant(inner)),
        other => variant(other),
    }
}

/// The name of an enum's variant, which leads to its documentation and its check.
fn variant(value: &impl Debug) -> String {
    let text = format!("{value:?}");
    text.chars().take_while(|it| it.is_alphanumeric()).collect()
}

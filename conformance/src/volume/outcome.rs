//! What a run counted, and the rules that it saw broken.

use core::fmt;

/// The result of a [`Soak`](super::Soak).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outcome {
    /// What the run counted, by name.
    pub counts: Vec<(&'static str, u64)>,
    /// One entry for each rule that was broken. The run has passed if there is none.
    pub violations: Vec<Violation>,
}

/// A rule that a run saw broken.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Violation {
    /// What went wrong.
    pub what: &'static str,
    /// How often it did.
    pub count: u64,
    /// The time and details of the first occurrence.
    pub first: String,
}

impl Outcome {
    /// The count with this name.
    #[must_use]
    pub fn count(&self, name: &str) -> Option<u64> {
        let (_, count) = self.counts.iter().find(|(it, _)| *it == name)?;
        Some(*count)
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, count) in &self.counts {
            writeln!(f, "  {name:<22}{count:>12}")?;
        }
        for Violation { what, count, first } in &self.violations {
            writeln!(f, "  FAILED: {what}: {count}, first at {first}")?;
        }
        Ok(())
    }
}

//! The mutation table.

use core::fmt;
use core::ops::Range;
use std::fs;

use serde::Deserialize;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::tree::Tree;

/// The path of the table, relative to the repository root.
const TABLE_PATH: &str = "conformance/mutations/faults.toml";

/// One mutation.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Fault {
    /// Its position in the table, starting at 1.
    #[serde(skip)]
    pub(crate) number: usize,
    /// The bug that it introduces.
    pub(crate) name: String,
    /// The file to mutate, relative to the repository root.
    pub(crate) file: String,
    old: String,
    new: String,
    /// The test binary that must catch it.
    pub(crate) target: Target,
    /// The name of the test, or a substring that matches no other test.
    pub(crate) test: String,
}

/// A test binary.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(from = "String")]
pub(crate) struct Target {
    package: String,
    /// The name of an integration test, or `None` for the unit tests.
    test: Option<String>,
}

impl From<String> for Target {
    fn from(text: String) -> Self {
        match text.split_once("::") {
            Some((package, test)) => Self {
                package: package.to_owned(),
                test: Some(test.to_owned()),
            },
            None => Self {
                package: text,
                test: None,
            },
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.test {
            Some(test) => f.pad(&format!("{}::{test}", self.package)),
            None => f.pad(&self.package),
        }
    }
}

impl Target {
    /// The cargo arguments that select this binary.
    pub(crate) fn arguments(&self) -> Vec<&str> {
        // Only the features that contain mutated code are enabled, to keep the builds short.
        let features = match self.package.as_str() {
            "gossip-core" => "--all-features",
            "gossip-net" => "--features=tls",
            _ => "--no-default-features",
        };
        let mut arguments = vec!["-p", &self.package, features];
        if self.package == "gossip-conformance" {
            arguments.push("--features=tools");
        }
        match &self.test {
            Some(test) => arguments.extend(["--test", test]),
            None => arguments.push("--lib"),
        }
        arguments
    }
}

impl Fault {
    /// The lines to replace.
    pub(crate) fn old(&self) -> &str {
        &self.old
    }

    /// The byte range in `text` that the mutation replaces.
    pub(crate) fn find(&self, text: &str) -> Option<Range<usize>> {
        find(text, &self.old)
    }

    /// Applies the mutation to `text`. Returns `None` if it does not match.
    pub(crate) fn apply(&self, text: &str) -> Option<String> {
        let Range { start, end } = self.find(text)?;
        let (before, after) = (text.get(..start)?, text.get(end..)?);
        Some([before, self.new.trim_matches('\n'), after].concat())
    }
}

/// Finds `old` in `text`. Each run of whitespace in `old` matches any run of whitespace.
fn find(text: &str, old: &str) -> Option<Range<usize>> {
    let first = old.split_whitespace().next()?;
    text.match_indices(first).find_map(|(start, _)| {
        let mut rest = text.get(start..)?.strip_prefix(first)?;
        for word in old.split_whitespace().skip(1) {
            let next = rest.trim_start();
            if next.len() == rest.len() {
                return None;
            }
            rest = next.strip_prefix(word)?;
        }
        Some(start..text.len().saturating_sub(rest.len()))
    })
}

/// A random sample of at most `size` faults, in list order. Faults are ranked by a hash of their
/// name, so a seed selects nearly the same sample after the list has changed.
pub(crate) fn sample(mut faults: Vec<Fault>, size: usize, seed: u64) -> Vec<Fault> {
    faults.sort_by_key(|fault| xxh3_64_with_seed(fault.name.as_bytes(), seed));
    faults.truncate(size);
    faults.sort_by_key(|fault| fault.number);
    faults
}

/// The width of the longest name.
pub(crate) fn width(faults: &[Fault]) -> usize {
    let widths = faults.iter().map(|fault| fault.name.chars().count());
    widths.max().unwrap_or(0)
}

/// The parsed table and its source text.
#[derive(Debug)]
pub(crate) struct List {
    faults: Vec<Fault>,
    text: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Toml {
    fault: Vec<Fault>,
}

impl List {
    /// Reads the table.
    pub(crate) fn read(tree: &Tree) -> Result<Self, String> {
        let text = tree
            .read(TABLE_PATH)
            .map_err(|error| format!("{TABLE_PATH}: {error}"))?;
        let toml: Toml = toml::from_str(&text).map_err(|error| format!("{TABLE_PATH}: {error}"))?;
        let mut faults = toml.fault;
        for (fault, number) in faults.iter_mut().zip(1..) {
            fault.number = number;
        }
        Ok(Self { faults, text })
    }

    /// The mutations numbered `from` or higher whose name contains `word`.
    pub(crate) fn pick(&self, word: &str, from: usize) -> Vec<Fault> {
        let rest = self.faults.iter().filter(|fault| fault.number >= from);
        rest.filter(|fault| fault.name.contains(word))
            .cloned()
            .collect()
    }

    /// Rewrites the `file` field of the given mutations, and preserves the rest of the table's
    /// text.
    pub(crate) fn update_files(
        &self,
        tree: &Tree,
        moved: &[(usize, String)],
    ) -> Result<(), String> {
        let mut number = 0;
        let lines = self.text.lines().map(|line| {
            number += usize::from(line == "[[fault]]");
            let file = moved.iter().find(|(of, _)| *of == number);
            match file.filter(|_| line.starts_with("file = ")) {
                Some((_, file)) => format!("file = \"{file}\"\n"),
                None => format!("{line}\n"),
            }
        });
        let text: String = lines.collect();
        fs::write(tree.path(TABLE_PATH), text).map_err(|error| format!("{TABLE_PATH}: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whitespace_matches_any_other_whitespace() {
        let text = "if a\n    && b\n{";
        assert_eq!(find(text, "a && b {"), Some(3..text.len()));
        assert_eq!(find(text, "\n  && b"), Some(9..13));
        assert_eq!(find(text, "a&& b"), None);
        assert_eq!(find("aa b", "a b"), Some(1..4));
    }

    #[test]
    fn a_mutation_replaces_only_its_own_lines() {
        let fault = Fault {
            number: 1,
            name: String::new(),
            file: String::new(),
            old: "b\n c".to_owned(),
            new: "x".to_owned(),
            target: Target::from("p".to_owned()),
            test: String::new(),
        };
        assert_eq!(fault.apply("a b c d").as_deref(), Some("a x d"));
        assert_eq!(fault.apply("a b d"), None);
    }

    #[test]
    fn a_sample_has_distinct_faults_and_depends_on_the_seed() {
        let fault = |number| Fault {
            number,
            name: format!("fault {number}"),
            file: String::new(),
            old: String::new(),
            new: String::new(),
            target: Target::from("p".to_owned()),
            test: String::new(),
        };
        let numbers = |size, seed| -> Vec<usize> {
            let chosen = sample((1..=100).map(fault).collect(), size, seed);
            chosen.iter().map(|fault| fault.number).collect()
        };
        assert_eq!(numbers(10, 1).len(), 10);
        assert!(numbers(10, 1).is_sorted_by(|a, b| a < b));
        assert_ne!(numbers(10, 1), numbers(10, 2));
        assert_eq!(numbers(101, 1), Vec::from_iter(1..=100));
    }
}

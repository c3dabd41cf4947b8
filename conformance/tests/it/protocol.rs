//! Checks the rules in `gossip-core/docs/protocol/` against `conformance/tests/traceability.md`,
//! and that page against the source tree.

use std::collections::BTreeSet;
use std::collections::HashSet;
use std::fs;
use std::path::Path;

use super::documents::{code_spans, manuals, root};

const TRACEABILITY: &str = "conformance/tests/traceability.md";

const CLASSES: [&str; 3] = ["(wire contract)", "(safety invariant)", "(local policy)"];

fn page(name: &str) -> String {
    fs::read_to_string(root().join(name)).unwrap()
}

/// The concatenated text of all files with this extension below a folder.
fn read_all(folder: &Path, extension: &str) -> String {
    let mut text = String::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.ends_with("target") {
            text += &read_all(&path, extension);
        } else if path.extension().is_some_and(|found| found == extension) {
            text += &fs::read_to_string(&path).unwrap();
        }
    }
    text
}

fn protocol() -> String {
    read_all(&root().join("gossip-core/docs/protocol"), "md")
}

/// Whether a word has the form of a rule number, such as `E3` or `M14a`.
fn is_rule(word: &str) -> bool {
    let number = word.strip_prefix(|letter: char| letter.is_ascii_uppercase());
    number.is_some_and(|number| {
        let digits = number.strip_suffix(|letter: char| letter.is_ascii_lowercase());
        digits.unwrap_or(number).parse::<u8>().is_ok()
    })
}

/// Each rule's number, with the rest of the line that defines it.
fn rules(text: &str) -> Vec<(&str, &str)> {
    text.lines()
        .filter_map(|line| line.strip_prefix("**")?.split_once("**"))
        .filter(|(number, _)| is_rule(number))
        .collect()
}

/// The cells of each table row.
fn rows(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines()
        .filter_map(|line| line.strip_prefix('|')?.strip_suffix('|'))
        .map(|row| row.split('|').map(str::trim).collect())
}

fn unique<'a>(numbers: impl Iterator<Item = &'a str>, place: &str) -> BTreeSet<&'a str> {
    let mut seen = BTreeSet::new();
    for number in numbers {
        assert!(seen.insert(number), "{number} appears twice in {place}");
    }
    seen
}

#[test]
fn every_rule_has_a_class() {
    let protocol = protocol();
    let rules = rules(&protocol);
    assert!(rules.len() > 200, "only {} rules were found", rules.len());
    for (number, text) in rules {
        let text = text.trim_start();
        assert!(
            CLASSES.iter().any(|class| text.starts_with(class)),
            "**{number}** must be followed by one of {CLASSES:?}"
        );
    }
}

#[test]
fn rules_and_traceability_rows_match() {
    let (protocol, traceability) = (protocol(), page(TRACEABILITY));
    let defined = rules(&protocol).into_iter().map(|(number, _)| number);
    let defined = unique(defined, "gossip-core/docs/protocol");
    let traced = rows(&traceability).map(|cells| cells[0]);
    let traced = unique(traced.filter(|cell| is_rule(cell)), TRACEABILITY);
    let unmatched: Vec<_> = defined.symmetric_difference(&traced).collect();
    assert!(
        unmatched.is_empty(),
        "{unmatched:?} must be both in gossip-core/docs/protocol and in {TRACEABILITY}"
    );
}

#[test]
#[ignore = "long"]
fn every_rule_that_the_protocol_cites_exists() {
    // The encoding specification defines the X and H rules.
    let pages = protocol() + &page("gossip-core/docs/ENCODING.md");
    let protocol = protocol();
    let words = protocol.split(|letter: char| !letter.is_alphanumeric());
    for number in words.filter(|word| is_rule(word)) {
        assert!(
            pages.contains(&format!("**{number}**")),
            "gossip-core/docs/protocol cites {number}, which does not exist"
        );
    }
}

#[test]
fn every_traced_file_exists() {
    let traceability = page(TRACEABILITY);
    let folders = [root(), root().join("gossip-core/src")];
    let files: Vec<&str> = traceability
        .lines()
        .flat_map(code_spans)
        .filter(|name| name.ends_with(".rs"))
        .collect();
    assert!(files.len() > 100, "{TRACEABILITY} names only {files:?}");
    for file in files {
        let exists = folders.iter().any(|folder| folder.join(file).exists());
        assert!(exists, "{TRACEABILITY} names {file}, which does not exist");
    }
}

#[test]
#[ignore = "long"]
fn every_cited_test_exists() {
    let traceability = page(TRACEABILITY);
    let traced = rows(&traceability).filter_map(|mut cells| cells.pop());
    // Other pages cite tests in lines that begin with an arrow.
    let others: String = manuals()
        .iter()
        .map(|path| fs::read_to_string(path).unwrap())
        .collect();
    let cited = others.lines().filter(|line| line.starts_with('→'));
    let tests: Vec<&str> = traced
        .chain(cited)
        .flat_map(code_spans)
        .filter(|name| name.contains('_') && !name.ends_with(".rs"))
        .collect();
    assert!(tests.len() > 200, "the pages name only {tests:?}");

    let sources = ["gossip-core", "gossip-mio", "conformance"]
        .map(|package| read_all(&root().join(package), "rs"))
        .concat();
    // A test with a custom harness has its name in a string literal.
    let functions = sources
        .split("fn ")
        .filter_map(|rest| Some(rest.split_once('(')?.0));
    let names: HashSet<&str> = functions.chain(sources.split('"')).collect();
    for test in tests {
        let exists = names.contains(test);
        assert!(exists, "a page names {test}, which does not exist");
    }
}

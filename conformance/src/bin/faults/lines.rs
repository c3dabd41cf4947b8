//! Checks that every mutation still applies to the code.

use core::cmp::Reverse;
use std::collections::BTreeSet;

use crate::list::{Fault, List};
use crate::tree::Tree;

/// Why a mutation cannot be applied or tested.
#[derive(Debug, PartialEq, Eq)]
enum Problem {
    /// No file contains the lines to replace.
    Gone,
    /// The lines are in another file.
    Moved(String),
    /// The lines are in several other files.
    Ambiguous(Vec<String>),
    /// There is no such test.
    NoTest,
}

/// Checks that each mutation applies and that its test exists, and prints those that do not. With
/// `fix`, updates the table for lines that have moved. Returns `true` if no problem remains.
pub(crate) fn check(tree: &Tree, list: &List, faults: &[Fault], fix: bool) -> Result<bool, String> {
    let code = tree.code();
    let width = crate::list::width(faults);
    let (mut moved, mut unresolved) = (Vec::new(), 0_usize);
    for fault in faults {
        for problem in problems(fault, &code) {
            let message = match problem {
                Problem::Gone => format!(
                    "the lines were not found; they were in {}\n     {}",
                    fault.file,
                    nearest(fault, &code).unwrap_or_default()
                ),
                Problem::Moved(to) if fix => {
                    moved.push((fault.number, to.clone()));
                    unresolved = unresolved.saturating_sub(1);
                    format!("updated: {to}, was {}", fault.file)
                }
                Problem::Moved(to) => format!("the lines are in {to}, not in {}", fault.file),
                Problem::Ambiguous(files) => format!(
                    "the lines are not in {}, and match several files: {}",
                    fault.file,
                    files.join(", ")
                ),
                Problem::NoTest => format!("test {} does not exist", fault.test),
            };
            unresolved = unresolved.saturating_add(1);
            println!("{:>3}  {:<width$}  {message}", fault.number, fault.name);
        }
    }
    if !moved.is_empty() {
        list.update_files(tree, &moved)?;
    }
    if unresolved == 0 {
        println!("all {} faults apply", faults.len());
    }
    Ok(unresolved == 0)
}

fn problems(fault: &Fault, code: &[(&str, String)]) -> Vec<Problem> {
    let mut problems = Vec::new();
    let holds = |(_, text): &&(&str, String)| fault.find(text).is_some();
    let applies = code.iter().any(|it| it.0 == fault.file && holds(&it));
    let elsewhere = code.iter().filter(|it| !applies && holds(it));
    let files: Vec<&str> = elsewhere.map(|(file, _)| *file).collect();
    match files.as_slice() {
        [] if applies => {}
        [] => problems.push(Problem::Gone),
        [file] => problems.push(Problem::Moved((*file).to_owned())),
        files => {
            let files = files.iter().map(|file| (*file).to_owned());
            problems.push(Problem::Ambiguous(files.collect()));
        }
    }
    let name = fault.test.rsplit("::").next().unwrap_or_default();
    let is_there = |(_, code): &(&str, String)| names_test(code, name);
    if !code.iter().any(is_there) {
        problems.push(Problem::NoTest);
    }
    problems
}

/// Describes the source line that shares the most words with the lines to replace.
fn nearest(fault: &Fault, code: &[(&str, String)]) -> Option<String> {
    let wanted: BTreeSet<&str> = words(fault.old()).collect();
    let lines = code.iter().flat_map(|(file, text)| {
        let lines = text.lines().zip(1_usize..);
        lines.map(move |(line, number)| (*file, number, line))
    });
    let common = |line: &str| {
        let words: BTreeSet<&str> = words(line).collect();
        let common = words.intersection(&wanted).count();
        // Ties go to the line with the fewest words.
        (common, Reverse(words.len()))
    };
    let (file, number, line) = lines.max_by_key(|(_, _, line)| common(line))?;
    Some(format!("closest match {file}:{number}: {}", line.trim()))
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.len() > 2)
}

/// Whether `code` defines a test whose name contains `name`. The test is a function, or a string
/// literal in a custom harness.
fn names_test(code: &str, name: &str) -> bool {
    code.match_indices(name).any(|(at, _)| {
        let before = code.get(..at).unwrap_or_default();
        let before = before.trim_end_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
        before.ends_with("fn ") || before.ends_with('"')
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_is_found_by_a_part_of_its_name() {
        assert!(names_test("fn all_is_well() {", "is_well"));
        assert!(names_test("(\"all_is_well\", test)", "all_is"));
        assert!(!names_test("// all_is_well", "all_is_well"));
    }
}

//! Checks that the documentation matches the repository: links, code excerpts, file names, test
//! names and alerts. The saved failures of property tests must match it too.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

pub(super) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn book() -> PathBuf {
    root().join("docs")
}

/// All files with this extension below a directory.
fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.ends_with("target") && !path.ends_with(".git") {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|found| found == extension) {
            found.push(path);
        }
    }
    found
}

fn pages(directory: &Path) -> Vec<PathBuf> {
    files(directory, "md")
}

/// The book, the specification and the pages at the root of the repository.
pub(super) fn manuals() -> Vec<PathBuf> {
    let mut found = pages(&book());
    found.extend(pages(&root().join("gossip-core/docs/protocol")));
    for entry in fs::read_dir(root()).unwrap() {
        let path = entry.unwrap().path();
        let is_page = path.extension().is_some_and(|extension| extension == "md");
        // The changelog may show code for another release.
        if is_page && !path.ends_with("CHANGELOG.md") {
            found.push(path);
        }
    }
    found
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// Drops indentation and `pub(crate)`, which excerpts leave out.
fn normalized(code: &str) -> String {
    let lines: Vec<&str> = code.lines().map(str::trim).collect();
    lines.join("\n").replace("pub(crate) ", "")
}

/// All Rust code in the repository.
fn sources() -> String {
    let sources = files(&root(), "rs").into_iter();
    sources.map(|file| normalized(&read(&file))).collect()
}

pub(super) fn code_spans(line: &str) -> impl Iterator<Item = &str> {
    line.split('`').skip(1).step_by(2)
}

/// The lines outside code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    text.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// All links of a page, as (label, target).
fn links(text: &str) -> Vec<(String, String)> {
    let mut links = Vec::new();
    for line in prose(text) {
        // Code spans contain no links, but may appear in a label.
        let line: String = line.split('`').step_by(2).collect();
        let parts: Vec<&str> = line.split("](").collect();
        for pair in parts.windows(2) {
            let label = pair[0].rsplit('[').next().unwrap_or_default();
            let target = pair[1].split(')').next().unwrap_or_default();
            links.push((label.to_owned(), target.to_owned()));
        }
    }
    links
}

/// The URL fragment of a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().chars().filter_map(|letter| match letter {
        ' ' => Some('-'),
        _ if letter.is_alphanumeric() || "-_".contains(letter) => Some(letter),
        _ => None,
    });
    kept.flat_map(char::to_lowercase).collect()
}

/// Each heading's anchor, with the text below it.
fn sections(text: &str) -> Vec<(String, String)> {
    let mut sections = vec![(String::new(), String::new())];
    for line in prose(text) {
        match line.strip_prefix('#') {
            Some(heading) => {
                sections.push((anchor(heading.trim_start_matches('#')), String::new()))
            }
            None => {
                let (_, below) = sections.last_mut().unwrap();
                below.push_str(line);
                below.push('\n');
            }
        }
    }
    sections
}

/// Whether a link's text names a rule of the protocol, such as `F14`.
fn is_rule(label: &str) -> bool {
    let digits = label.trim_start_matches(|letter: char| letter.is_ascii_uppercase());
    label.len() > digits.len() && digits.starts_with(|letter: char| letter.is_ascii_digit())
}

#[test]
fn every_link_resolves() {
    let root = root().canonicalize().unwrap();
    let (mut wrong, mut seen) = (Vec::new(), 0);
    for page in pages(&root) {
        let text = read(&page);
        for (label, target) in links(&text) {
            if target.contains("://") {
                continue;
            }
            seen += 1;
            let (file, anchor) = target.split_once('#').unwrap_or((&target, ""));
            let path = match file {
                "" => page.clone(),
                _ => page.with_file_name("").join(file),
            };
            let Ok(path) = path.canonicalize() else {
                wrong.push(format!("{}: {target} does not exist", page.display()));
                continue;
            };
            if anchor.is_empty() {
                continue;
            }
            match sections(&read(&path))
                .iter()
                .find(|(name, _)| name == anchor)
            {
                None => wrong.push(format!("{}: {target} names no heading", page.display())),
                Some((_, below)) => {
                    for rule in label.split(", ").filter(|label| is_rule(label)) {
                        if !below.contains(&format!("**{rule}**")) {
                            wrong.push(format!("{}: {rule} is not under {target}", page.display()));
                        }
                    }
                }
            }
        }
    }
    assert!(seen > 100, "only {seen} links were found");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_chapter_is_listed_in_the_summary() {
    let summary = fs::read_to_string(book().join("SUMMARY.md")).unwrap();
    let listed: BTreeSet<PathBuf> = links(&summary)
        .into_iter()
        .map(|(_, target)| book().join(target))
        .collect();
    let chapters = pages(&book())
        .into_iter()
        .filter(|page| !page.ends_with("SUMMARY.md"));
    assert_eq!(listed, chapters.collect());
}

#[test]
fn the_book_stays_short_and_cites_no_rule() {
    let mut chapters = pages(&book());
    chapters.retain(|page| !page.ends_with("SUMMARY.md"));
    assert!(chapters.len() <= 25, "{} pages", chapters.len());
    for page in chapters {
        for (label, _) in links(&read(&page)) {
            assert!(!is_rule(&label), "{} cites {label}", page.display());
        }
    }
}

#[test]
fn every_rust_block_is_an_excerpt_of_compiled_code() {
    let (sources, mut seen) = (sources(), 0);
    let readme = root().join("README.md");
    for page in manuals() {
        for block in read(&page).split("```rust\n").skip(1) {
            let (code, _) = block.split_once("```").unwrap();
            // The test of the manual compiles and runs the README's whole programs.
            if page == readme && (code.contains("fn main") || code.starts_with("#[test]")) {
                continue;
            }
            let is_excerpt = sources.contains(&normalized(code));
            assert!(is_excerpt, "{}: no source has\n{code}", page.display());
            seen += 1;
        }
    }
    assert!(seen >= 5, "only {seen} blocks were found");
}

/// An error that `main` returns is printed in its `Debug` form, which lacks the remedy.
#[test]
fn no_program_in_the_manual_returns_its_error_from_main() {
    for page in manuals() {
        let returns_error = read(&page).contains("fn main() -> Result");
        assert!(!returns_error, "{}", page.display());
    }
}

/// The lines of all shell blocks, in Markdown or in doc comments.
fn shell_lines(text: &str) -> impl Iterator<Item = &str> {
    let mut is_shell = false;
    let lines = text.lines().map(|line| {
        let line = line.trim_start();
        let line = line.trim_start_matches("//!").trim_start_matches("///");
        line.trim_start()
    });
    lines.filter(move |line| match line.strip_prefix("```") {
        Some(language) => {
            is_shell = ["sh", "bash", "zsh", "shell"].contains(&language);
            false
        }
        None => is_shell,
    })
}

/// Why a line of a script would go wrong in an interactive bash or zsh with default options.
fn paste_hazard(line: &str) -> Option<&'static str> {
    let (mut quote, mut previous) = (None, ' ');
    let mut letters = line.chars().peekable();
    while let Some(letter) = letters.next() {
        let ends_word = letters.peek().is_none_or(|next| next.is_whitespace());
        match (quote, letter) {
            (Some(open), _) if open == letter => quote = None,
            (Some('\''), _) => {}
            (_, '\\') => _ = letters.next(),
            (None, '\'' | '"') => quote = Some(letter),
            (None, '#') if previous.is_whitespace() => {
                return Some("zsh passes the comment to the command: move it out of the block");
            }
            _ if previous == '$' || ends_word => {}
            (None, '?' | '[') => return Some("zsh fails on an unmatched pattern: quote it"),
            (_, '!') if letters.peek() != Some(&'=') => {
                return Some("`!` expands the history: use single quotes");
            }
            _ => {}
        }
        previous = letter;
    }
    None
}

#[test]
fn paste_hazards_are_found_only_where_the_shell_sees_them() {
    for line in ["a # b", "# a", "a 'b' # c", "a b?c", "a [::]:1", "a \"!b\""] {
        assert!(paste_hazard(line).is_some(), "{line}");
    }
    for line in ["a b#c", "a ' # ?b !c'", "a \\#", "a $!; b", "[ a != b ]"] {
        assert_eq!(paste_hazard(line), None, "{line}");
    }
}

#[test]
fn every_shell_block_can_be_pasted_into_bash_and_zsh() {
    let (mut wrong, mut seen) = (Vec::new(), 0);
    for file in [pages(&root()), files(&root(), "rs")].concat() {
        for line in shell_lines(&read(&file)) {
            seen += 1;
            if let Some(hazard) = paste_hazard(line) {
                wrong.push(format!("{}: {line}\n  {hazard}", file.display()));
            }
        }
    }
    assert!(seen > 100, "only {seen} lines were found");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_file_in_the_architecture_page_exists() {
    let page = read(&root().join("ARCHITECTURE.md"));
    let directories = ["", "gossip-core/src", "gossip-core/net/src"].map(|it| root().join(it));
    let spans = prose(&page).flat_map(code_spans);
    let names: Vec<&str> = spans.filter(|span| span.ends_with(".rs")).collect();
    assert!(names.len() > 20, "only {names:?} were found");
    for name in names {
        let exists = directories.iter().any(|base| base.join(name).exists());
        assert!(exists, "ARCHITECTURE.md names {name}, which does not exist");
    }
}

#[test]
#[ignore = "long"]
fn every_test_in_the_hostile_input_page_exists() {
    let page = read(&root().join("conformance/tests/hostile-input.md"));
    let sources = sources();
    let last_cells = page.lines().filter_map(|row| row.rsplit('|').nth(1));
    let tests: Vec<&str> = last_cells.flat_map(code_spans).collect();
    assert!(tests.len() > 40, "only {tests:?} were found");
    for test in tests {
        // Tests with a custom harness have their names in string literals.
        let forms = [format!("fn {test}("), format!("\"{test}\"")];
        let exists = forms.iter().any(|form| sources.contains(form));
        assert!(
            exists,
            "hostile-input.md names {test}, which does not exist"
        );
    }
}

/// librsvg, which many image viewers use, would draw such a figure in solid black.
#[test]
fn no_figure_uses_css_variables() {
    let figures = files(&book(), "svg");
    assert!(figures.len() > 5, "only {figures:?} were found");
    for figure in figures {
        assert!(!read(&figure).contains("var(--"), "{}", figure.display());
    }
}

#[test]
fn the_root_pages_stay_short() {
    for name in ["README.md", "CONTRIBUTING.md"] {
        let bytes = read(&root().join(name)).len();
        assert!(
            bytes <= 8000,
            "{name} has {bytes} bytes: move detail to another page"
        );
    }
}

#[test]
fn every_alert_has_a_remedy() {
    let rules = fs::read_to_string(root().join("gossip-mio/ops/alerts.yml")).unwrap();
    let names = rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "));
    let rules: BTreeSet<&str> = names.collect();
    let page = fs::read_to_string(book().join("operations/troubleshooting.md")).unwrap();
    let words = page.split(|letter: char| !letter.is_alphanumeric());
    let documented: BTreeSet<&str> = words
        .filter(|word| word.len() > "Gossip".len() && word.starts_with("Gossip"))
        .collect();
    assert_eq!(documented, rules);
}

/// Proptest finds saved failures by the path of the test's source, and silently ignores the rest.
#[test]
fn every_saved_proptest_failure_belongs_to_a_property_test() {
    let mut checked = 0;
    for saved in files(&root(), "txt") {
        let mut directories = saved.ancestors();
        let Some(directory) = directories.find(|it| it.ends_with("proptest-regressions")) else {
            continue;
        };
        let module = saved.strip_prefix(directory).unwrap().with_extension("rs");
        // The directory is a sibling of the one that holds `lib.rs` or `main.rs`.
        let siblings = fs::read_dir(directory.parent().unwrap()).unwrap();
        let mut sources = siblings.flat_map(|it| fs::read_to_string(it?.path().join(&module)));
        assert!(
            sources.any(|source| source.contains("proptest!")),
            "{} is never replayed: give it the path of its test's module",
            saved.display()
        );
        checked += 1;
    }
    assert!(checked > 0, "no saved failure was found");
}

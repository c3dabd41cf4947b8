//! Links in the documents and in the book lead somewhere, and the book shows only code that is compiled.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn book() -> PathBuf {
    root().join("docs")
}

/// Appends all pages below a folder.
fn append_pages(folder: &Path, pages: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if path.is_dir() && name != "target" && name != ".git" {
            append_pages(&path, pages);
        } else if name.ends_with(".md") {
            pages.push(path);
        }
    }
}

fn pages(folder: &Path) -> Vec<PathBuf> {
    let mut pages = Vec::new();
    append_pages(folder, &mut pages);
    pages
}

/// What stands between `{{#include` and its end, in each line that has one.
fn included(text: &str) -> impl Iterator<Item = &str> {
    let ends = |rest: &'_ str| rest.find("}}");
    text.split("{{#include ")
        .skip(1)
        .filter_map(move |rest| rest.get(..ends(rest)?))
}

/// The text of a page with the pages that it includes.
fn read(page: &Path) -> String {
    let text =
        fs::read_to_string(page).unwrap_or_else(|error| panic!("{}: {error}", page.display()));
    let pages: Vec<String> = included(&text)
        .filter(|name| name.ends_with(".md"))
        .map(str::to_owned)
        .collect();
    pages.iter().fold(text, |text, name| {
        let part = read(&page.with_file_name("").join(name));
        text.replace(&format!("{{{{#include {name}}}}}"), &part)
    })
}

/// The lines that are no code.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    text.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// All links of a page, as (what is read, where it leads).
fn links(text: &str) -> Vec<(String, String)> {
    let mut links = Vec::new();
    for line in prose(text) {
        // Code font holds no links, but may stand in the text of one.
        let line: String = line.split('`').step_by(2).collect();
        let parts: Vec<&str> = line.split("](").collect();
        for pair in parts.windows(2) {
            let said = pair[0].rsplit('[').next().unwrap_or_default();
            let target = pair[1].split(')').next().unwrap_or_default();
            links.push((said.to_owned(), target.to_owned()));
        }
    }
    links
}

/// The name by which a link finds a heading.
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
fn is_rule(said: &str) -> bool {
    let digits = said.trim_start_matches(|letter: char| letter.is_ascii_uppercase());
    said.len() > digits.len() && digits.starts_with(|letter: char| letter.is_ascii_digit())
}

#[test]
fn every_link_leads_somewhere() {
    let root = root().canonicalize().unwrap();
    let (mut wrong, mut seen) = (Vec::new(), 0);
    for page in pages(&root) {
        let text = read(&page);
        for (said, target) in links(&text) {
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
                    for rule in said.split(", ").filter(|said| is_rule(said)) {
                        if !below.contains(&format!("**{rule}**")) {
                            wrong.push(format!(
                                "{}: {rule} does not stand below {target}",
                                page.display()
                            ));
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
        .filter(|page| !page.ends_with("SUMMARY.md") && !page.starts_with(book().join("figures")));
    assert_eq!(listed, chapters.collect());
}

#[test]
fn the_book_shows_only_code_that_is_compiled() {
    let mut seen = 0;
    for page in pages(&book()) {
        let text = fs::read_to_string(&page).unwrap();
        for block in text.split("```rust\n").skip(1) {
            let code = block.split("```").next().unwrap_or_default().trim();
            let source = included(code).next().unwrap_or_default();
            assert_eq!(
                code,
                format!("{{{{#include {source}}}}}"),
                "{}",
                page.display()
            );
            let (file, part) = source.split_once(':').unwrap_or((source, ""));
            let source = fs::read_to_string(page.with_file_name("").join(file));
            let source =
                source.unwrap_or_else(|error| panic!("{}: {file}: {error}", page.display()));
            let begins = format!("// ANCHOR: {part}\n");
            assert!(
                part.is_empty() || source.contains(&begins),
                "{file} has no part {part}"
            );
            seen += 1;
        }
    }
    assert!(seen > 5, "only {seen} pieces of code were found");
}

#[test]
fn the_book_says_what_to_do_about_every_alarm() {
    let rules = fs::read_to_string(root().join("gossip-mio/ops/alerts.yml")).unwrap();
    let names = rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "));
    let rules: BTreeSet<&str> = names.collect();
    let page = fs::read_to_string(book().join("operations/troubleshooting.md")).unwrap();
    let words = page.split(|letter: char| !letter.is_alphanumeric());
    let told: BTreeSet<&str> = words
        .filter(|word| word.len() > "Gossip".len() && word.starts_with("Gossip"))
        .collect();
    assert_eq!(told, rules);
}

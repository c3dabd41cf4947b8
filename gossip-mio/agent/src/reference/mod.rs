//! Generates the tables in `docs/reference/` from the code, and fails when they are out of date.
//!
//! A page keeps its prose; only the parts between `<!-- generated: NAME -->` and `<!-- end -->` are
//! generated. To rewrite them, run the command in [`REGENERATE_COMMAND`].

mod api;
mod cli;
mod configuration;

use std::path::Path;
use std::{env, fs};

use crate::help::COMMAND_GROUPS;

const REGENERATE_COMMAND: &str =
    "UPDATE_REFERENCE=1 cargo test -p gossip-agent --bin gossip reference";

/// Reads a file by its path from the root of the repository.
fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|e| panic!("cannot read {path}: {e}"))
}

fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
}

/// Compares the generated parts of a page with `parts`, or rewrites them.
fn check(page: &str, parts: &[(&str, String)]) {
    let path = format!("docs/reference/{page}.md");
    let old = read(&path);
    let mut new = old.clone();
    for (name, part) in parts {
        let start = format!("<!-- generated: {name} -->\n");
        let (before, rest) = new.split_once(&start).expect("the page has the part");
        let (_, after) = rest
            .split_once("<!-- end -->")
            .expect("the part has an end");
        new = format!("{before}{start}\n{}\n\n<!-- end -->{after}", part.trim());
    }
    if env::var_os("UPDATE_REFERENCE").is_some() {
        fs::write(root().join(&path), new).unwrap();
    } else {
        let differing = new.lines().zip(old.lines()).find(|(new, old)| new != old);
        assert!(
            new == old,
            "{path} is out of date at {differing:#?}\nRun: {REGENERATE_COMMAND}"
        );
    }
}

/// A Markdown table. Columns that are empty in every row are omitted.
fn table<const N: usize>(titles: [&str; N], rows: &[[String; N]]) -> String {
    let used: Vec<_> = (0..N)
        .filter(|at| rows.iter().any(|row| !row[*at].is_empty()))
        .collect();
    let line = |cell: &dyn Fn(usize) -> String| {
        let cells: Vec<_> = used
            .iter()
            .map(|at| cell(*at).replace('|', "\\|"))
            .collect();
        format!("| {} |\n", cells.join(" | "))
    };
    let mut text = line(&|at| titles[at].to_owned()) + &line(&|_| "---".to_owned());
    text.extend(rows.iter().map(|row| line(&|at| row[at].clone())));
    text
}

/// Each item as inline code, separated by commas.
fn codes<T: AsRef<str>>(items: impl IntoIterator<Item = T>) -> String {
    let items = items.into_iter().map(|item| format!("`{}`", item.as_ref()));
    items.collect::<Vec<_>>().join(", ")
}

/// Plain help text as Markdown: commands, flags, paths and identifiers become inline code.
fn markdown(text: &str) -> String {
    let bare = |word: &str| {
        word.trim_start_matches('(')
            .trim_end_matches(['.', ',', ';', ':', ')'])
            .to_owned()
    };
    let is_command = |word: &str| {
        let mut groups = COMMAND_GROUPS.iter();
        word == "help" || groups.any(|(_, names)| names.contains(&&*bare(word)))
    };
    let mut words = text.split(' ').peekable();
    let mut marked = Vec::new();
    while let Some(word) = words.next() {
        let mut span = word.to_owned();
        let command = words.next_if(|next| word == "gossip" && is_command(next));
        if let Some(command) = command {
            let rest = words.next_if(|next| {
                let is_argument = next.starts_with("--") || bare(next) == "list";
                command == "help" || bare(command) == command && is_argument
            });
            span = [word, command]
                .into_iter()
                .chain(rest)
                .collect::<Vec<_>>()
                .join(" ");
        }
        let code = bare(&span);
        let is_path = code.len() > 1 && code.starts_with(['/', '$', '%', '[']);
        let is_code = command.is_some()
            || is_path
            || code.starts_with("--")
            || code.contains(['_', '*', '?', '<', '=']);
        marked.push(match is_code && !span.contains('`') {
            true => span.replacen(&code, &format!("`{code}`"), 1),
            false => span,
        });
    }
    marked.join(" ")
}

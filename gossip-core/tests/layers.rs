//! The architecture of `src`: imports go one way, no import cycle spans more than two files, and
//! constants have unique names. It has no lock, waker or thread. The first three rules also apply to
//! `gossip-net`'s host, and the first to all of it and to the agent. Comments, literals and
//! `#[cfg(test)]` items are ignored.

use std::collections::{BTreeMap, BTreeSet};

/// The top-level modules, lowest layer first. A module may import from its own layer and below.
const LAYERS: &[&[&str]] = &[
    &["base"],
    &["api"],
    &["model"],
    &["wire"],
    &["context"],
    &["protocol"],
    &["node"],
    &[
        "json",
        "map",
        "member_state",
        "placement",
        "serde_repr",
        "split",
        "util",
    ],
];

/// The same for `gossip-core/net/src`.
const NET_LAYERS: &[&[&str]] = &[
    &["api", "logging", "reactor"],
    &["address", "config", "seeds", "transport"],
    &["host"],
    &["network"],
    &["handle", "metrics"],
    &["builder", "event_loop"],
    &["adapter_builder", "internal", "tokio"],
];

/// The names of locks, wakers and threads, which belong in `gossip-net`.
const RUNTIME_NAMES: &[&str] = &[
    "Condvar", "Mutex", "RwLock", "Wake", "Waker", "task", "thread",
];

/// The same for `gossip-mio/agent/src`.
const AGENT_LAYERS: &[&[&str]] = &[
    &["platform"],
    &["base"],
    &["output"],
    &["storage"],
    &["settings"],
    &["services"],
    &["api"],
    &["http"],
    &["control"],
    &["server"],
    &["client"],
    &["daemon"],
    &["tools"],
    &["arguments", "help"],
];

/// Two files may import each other, such as a type and a file that extends it.
const MAX_CYCLE_FILES: usize = 2;

/// The segments of a path. A module's path starts below the crate root.
type Path = Vec<String>;

/// The length of the comment or literal at the start of `text`, if there is one.
fn ignored_len(text: &str) -> Option<usize> {
    let through = |from: usize, end: &str| Some(from + text.get(from..)?.find(end)? + end.len());
    let raw = text.trim_start_matches(['b', 'c']).strip_prefix('r');
    if text.starts_with("//") {
        through(2, "\n").or(Some(text.len()))
    } else if text.starts_with("/*") {
        through(2, "*/")
    } else if let Some(raw) = raw.filter(|raw| raw.trim_start_matches('#').starts_with('"')) {
        let closing = format!("\"{}", "#".repeat(raw.find('"')?));
        through(text.find('"')? + 1, &closing)
    } else if text.starts_with('"') {
        let mut at = 1;
        loop {
            match text.as_bytes().get(at)? {
                b'"' => return Some(at + 1),
                b'\\' => at += 2,
                _ => at += 1,
            }
        }
    } else if text.starts_with("'\\") {
        through(3, "'")
    } else if text.starts_with('\'') && text.chars().nth(2) == Some('\'') {
        through(1, "'")
    } else {
        None
    }
}

fn is_word_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Splits source code into words, `::` and single punctuation characters.
fn tokenize(mut text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    while let Some(first) = text.chars().next() {
        let ignored = ignored_len(text);
        let len = ignored.unwrap_or_else(|| match first {
            ':' if text.starts_with("::") => 2,
            _ if is_word_char(first) => text.find(|c| !is_word_char(c)).unwrap_or(text.len()),
            _ => first.len_utf8(),
        });
        let (token, rest) = text.split_at(len);
        if ignored.is_none() && !first.is_whitespace() {
            tokens.push(token);
        }
        text = rest;
    }
    tokens
}

/// Returns the tokens after the item, field or statement with which `tokens` starts.
fn skip_item<'a>(mut tokens: &'a [&'a str]) -> &'a [&'a str] {
    let (mut depth, mut is_item) = (0, false);
    while let [token, rest @ ..] = tokens {
        match (*token, depth) {
            (")" | "]" | "}", 0) => break,
            ("}", 1) | (";", 0) => return rest,
            (",", 0) if !is_item => return rest,
            ("(" | "[" | "{", _) => depth += 1,
            (")" | "]" | "}", _) => depth -= 1,
            ("const" | "enum" | "fn" | "impl" | "static" | "struct" | "type", 0) => is_item = true,
            _ => {}
        }
        tokens = rest;
    }
    tokens
}

/// Consumes a path or a `use` tree. Adds each of its paths, with the name that it binds.
fn read_tree(tokens: &mut &[&str], mut path: Path, found: &mut Vec<(Path, String)>) {
    while let [token, rest @ ..] = *tokens {
        if *token == "{" {
            while let ["{" | ",", rest @ ..] = *tokens {
                *tokens = rest;
                if rest.first() != Some(&"}") {
                    read_tree(tokens, path.clone(), found);
                }
            }
            *tokens = tokens.get(1..).unwrap_or_default();
            return;
        }
        if *token != "self" || path.is_empty() {
            path.push((*token).to_owned());
        }
        *tokens = rest;
        let ["::", rest @ ..] = rest else { break };
        *tokens = rest;
    }
    let name = match *tokens {
        ["as", alias, rest @ ..] => {
            *tokens = rest;
            (*alias).to_owned()
        }
        _ => path.last().cloned().unwrap_or_default(),
    };
    found.push((path, name));
}

/// What one source file declares and refers to.
#[derive(Default)]
struct File {
    name: String,
    /// Every path as written, with the module that it is relative to.
    paths: Vec<(Path, Path)>,
    /// The paths that module-level `use` items import, by the name that they bind.
    imports: BTreeMap<String, Path>,
    constants: BTreeSet<String>,
    /// The modules that it declares and other files define.
    children: Vec<Path>,
}

impl File {
    fn parse(name: String, module: &Path, text: &str) -> Self {
        let mut file = Self {
            name,
            ..Self::default()
        };
        let tokens = tokenize(text);
        let mut tokens = tokens.as_slice();
        // The open braces, with the names of those that belong to inline modules.
        let mut scopes: Vec<Option<String>> = Vec::new();
        while let [_, next @ ..] = tokens {
            let here = || -> Path {
                module
                    .iter()
                    .chain(scopes.iter().flatten())
                    .cloned()
                    .collect()
            };
            tokens = match tokens {
                ["#", "[", "cfg", "(", "test", ..]
                | ["#", "[", "cfg", "(", "all", "(", "test", ..] => skip_item(tokens),
                ["mod", name, ";", rest @ ..] => {
                    file.children
                        .push([here(), vec![(*name).to_owned()]].concat());
                    rest
                }
                ["mod", name, "{", rest @ ..] => {
                    scopes.push(Some((*name).to_owned()));
                    rest
                }
                ["{", ..] => {
                    scopes.push(None);
                    next
                }
                ["}", ..] => {
                    scopes.pop();
                    next
                }
                // A visibility is not an import.
                ["pub", "(", "in", rest @ ..] => {
                    let end = rest.iter().position(|token| *token == ")");
                    rest.split_at(end.unwrap_or(0)).1
                }
                // A const generic parameter is not a constant.
                ["<" | ",", "const", rest @ ..] => rest,
                ["const", name, ":", ..] if *name != "_" && !scopes.contains(&None) => {
                    file.constants.insert((*name).to_owned());
                    next
                }
                [first @ "use", ..] | [first, "::", ..] if first.starts_with(is_word_char) => {
                    let mut rest = if *first == "use" { next } else { tokens };
                    let mut found = Vec::new();
                    read_tree(&mut rest, Path::new(), &mut found);
                    for (path, name) in found {
                        if *first == "use" && scopes.is_empty() {
                            file.imports.insert(name, path.clone());
                        }
                        file.paths.push((here(), path));
                    }
                    rest
                }
                _ => next,
            };
        }
        file
    }
}

/// The files of a crate, by module.
struct Crate(BTreeMap<Path, File>);

impl Crate {
    /// Reads the crate in a directory, relative to this package.
    fn read(directory: &str, root: &str) -> Self {
        let directory = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(directory);
        Self::load(root, |name| {
            std::fs::read_to_string(directory.join(name)).ok()
        })
    }

    /// Follows the `mod` declarations from the root, so files of test modules are never read.
    fn load(root: &str, read: impl Fn(&str) -> Option<String>) -> Self {
        let mut files = BTreeMap::new();
        let mut pending = vec![Path::new()];
        while let Some(module) = pending.pop() {
            let stem = if module.is_empty() {
                root.to_owned()
            } else {
                module.join("/")
            };
            let file = [format!("{stem}.rs"), format!("{stem}/mod.rs")]
                .into_iter()
                .find_map(|name| read(&name).map(|text| File::parse(name, &module, &text)))
                .unwrap_or_else(|| panic!("cannot read {stem}.rs or {stem}/mod.rs"));
            pending.extend(file.children.iter().cloned());
            files.insert(module, file);
        }
        Self(files)
    }

    /// The path from the crate root, or `None` if it starts with a type or another crate.
    fn absolute(&self, module: &[String], path: &[String]) -> Option<Path> {
        let (first, rest) = path.split_first()?;
        match first.as_str() {
            "crate" => Some(rest.to_vec()),
            "self" => Some([module, rest].concat()),
            "super" => {
                let ups = path.iter().take_while(|part| *part == "super").count();
                let ancestor = module.get(..module.len().checked_sub(ups)?)?;
                Some([ancestor, path.get(ups..)?].concat())
            }
            _ => {
                let child = [module, path.get(..1)?].concat();
                self.0.contains_key(&child).then(|| [module, path].concat())
            }
        }
    }

    /// The module of the last file on an absolute path. A re-export of the crate root counts as its
    /// definition; any other re-export counts as a dependency on the file that makes it.
    fn target(&self, path: &[String], follow: bool) -> Option<&Path> {
        let mut prefixes = (0..=path.len()).rev().map(|len| path.split_at(len));
        let ((module, file), rest) =
            prefixes.find_map(|(module, rest)| Some((self.0.get_key_value(module)?, rest)))?;
        if (follow || module.is_empty())
            && let [name, rest @ ..] = rest
            && let Some(import) = file.imports.get(name)
            && let Some(import) = self.absolute(module, import)
        {
            return self.target(&[&import, rest].concat(), true);
        }
        Some(module)
    }

    /// Every dependency of one file on another, with a line that describes it.
    fn edges(&self) -> BTreeMap<(&Path, &Path), String> {
        let mut edges = BTreeMap::new();
        for (from, file) in &self.0 {
            for (module, path) in &file.paths {
                let to = self
                    .absolute(module, path)
                    .and_then(|path| self.target(&path, false));
                if let Some((to, target)) = to.and_then(|to| self.0.get_key_value(to))
                    && to != from
                {
                    let line = format!("{} uses {} ({})", file.name, path.join("::"), target.name);
                    edges.entry((from, to)).or_insert(line);
                }
            }
        }
        edges
    }

    fn layer_violations(&self, layers: &[&[&str]]) -> Vec<String> {
        let layer = |module: &Path| match module.first() {
            Some(top) => layers
                .iter()
                .position(|layer| layer.contains(&top.as_str())),
            None => Some(layers.len() - 1),
        };
        let unknown = self.0.iter().filter(|(module, _)| layer(module).is_none());
        let upward = (self.edges().into_iter())
            .filter(|((from, to), _)| layer(from).is_some_and(|from| Some(from) < layer(to)));
        (unknown.map(|(_, file)| format!("{} is in no layer", file.name)))
            .chain(upward.map(|(_, line)| line))
            .collect()
    }

    fn uses_of_a_runtime(&self) -> Vec<String> {
        let mut uses = Vec::new();
        for file in self.0.values() {
            for (_, path) in &file.paths {
                if path.iter().any(|it| RUNTIME_NAMES.contains(&it.as_str())) {
                    uses.push(format!("{} uses {}", file.name, path.join("::")));
                }
            }
        }
        uses
    }

    /// The edges of each strongly connected component that has too many files.
    fn cycles(&self) -> Vec<String> {
        let edges = self.edges();
        let mut successors = BTreeMap::<_, Vec<_>>::new();
        for (from, to) in edges.keys() {
            successors.entry(*from).or_default().push(*to);
        }
        let mut reaches = BTreeSet::new();
        for start in self.0.keys() {
            let mut pending = vec![start];
            while let Some(module) = pending.pop() {
                if reaches.insert((start, module)) {
                    pending.extend(successors.get(module).into_iter().flatten());
                }
            }
        }
        let mut components = BTreeMap::<Vec<&Path>, String>::new();
        for ((from, _), line) in edges.iter().filter(|((a, b), _)| reaches.contains(&(b, a))) {
            let is_member =
                |m: &&Path| reaches.contains(&(from, m)) && reaches.contains(&(m, from));
            let members = self.0.keys().filter(is_member).collect();
            *components.entry(members).or_default() += &format!("\n  {line}");
        }
        (components
            .iter()
            .filter(|(members, _)| members.len() > MAX_CYCLE_FILES))
        .map(|(members, lines)| format!("a cycle of {} files:{lines}", members.len()))
        .collect()
    }

    fn duplicate_constants(&self) -> Vec<String> {
        let mut places = BTreeMap::<_, Vec<_>>::new();
        for file in self.0.values() {
            for name in &file.constants {
                places.entry(name).or_default().push(file.name.as_str());
            }
        }
        (places.iter().filter(|(_, files)| files.len() > 1))
            .map(|(name, files)| format!("{name} is in {}", files.join(", ")))
            .collect()
    }
}

fn check(rule: fn(&Crate) -> Vec<String>, advice: &str) {
    let problems = rule(&Crate::read("src", "lib"));
    assert!(problems.is_empty(), "{advice}\n\n{}\n", problems.join("\n"));
}

#[test]
fn no_module_imports_from_a_higher_layer() {
    let advice = format!(
        "Move what is shared to a lower layer, or pass it in as an argument. A new top-level \
         module needs an entry in LAYERS, which is, lowest first: {LAYERS:?}"
    );
    check(|core| core.layer_violations(LAYERS), &advice);
}

#[test]
fn no_module_of_the_agent_imports_from_a_higher_layer() {
    let problems = Crate::read("../gossip-mio/agent/src", "main").layer_violations(AGENT_LAYERS);
    assert!(
        problems.is_empty(),
        "{problems:#?}\nLowest first: {AGENT_LAYERS:?}"
    );
}

#[test]
fn no_module_of_gossip_net_imports_from_a_higher_layer() {
    let problems = Crate::read("net/src", "lib").layer_violations(NET_LAYERS);
    assert!(
        problems.is_empty(),
        "{problems:#?}\nLowest first: {NET_LAYERS:?}"
    );
}

#[test]
fn the_host_follows_the_rules_of_the_core() {
    let mut host = Crate::read("net/src", "lib");
    host.0.retain(|_, file| file.name.starts_with("host"));
    assert!(!host.0.is_empty());
    assert_eq!(host.cycles(), [""; 0]);
    assert_eq!(host.duplicate_constants(), [""; 0]);
}

#[test]
fn the_core_has_no_lock_waker_or_thread() {
    let advice = "Move this to gossip-net, and give it a method in node/hosting.";
    check(Crate::uses_of_a_runtime, advice);
}

#[test]
fn no_import_cycle_spans_more_than_two_files() {
    let advice = "Move shared types and constants to a file that imports none of these, and \
                  import from the defining file instead of a parent's re-export.";
    check(Crate::cycles, advice);
}

#[test]
fn the_connection_pool_is_sans_io_and_follows_the_rules_of_the_core() {
    let mut pool = Crate::read("net/src", "lib");
    pool.0
        .retain(|_, file| file.name.starts_with("transport/connection_pool"));
    assert!(!pool.0.is_empty());
    assert_eq!(pool.cycles(), [""; 0]);
    assert_eq!(pool.duplicate_constants(), [""; 0]);
    for file in pool.0.values() {
        for (_, path) in &file.paths {
            let path: Vec<&str> = path.iter().map(String::as_str).collect();
            let is_pure = match path.as_slice() {
                ["std", "net", name, ..] => name.ends_with("Addr"),
                ["std", "time", name, ..] => *name == "Duration",
                [
                    "std",
                    "cmp" | "collections" | "error" | "fmt" | "iter" | "mem",
                    ..,
                ] => true,
                ["crate", .., "StreamLimits" | "StreamStatistics"] => true,
                ["std" | "crate", ..] => false,
                _ => true,
            };
            assert!(is_pure, "{} uses {}", file.name, path.join("::"));
        }
    }
}

#[test]
fn constants_have_unique_names() {
    let advice = "Share one constant, or name each for what it bounds and its unit.";
    check(Crate::duplicate_constants, advice);
}

/// A crate with `code` in `base/a.rs`.
fn example(code: &str) -> Crate {
    let files = BTreeMap::from([
        (
            "lib.rs",
            "mod base; mod node; pub use node::{Node as Alias}; pub use base::C;",
        ),
        (
            "base/mod.rs",
            "mod a; mod b; mod c; pub use c::C; #[cfg(test)] mod absent;",
        ),
        ("base/a.rs", code),
        ("base/b.rs", "use super::a::A;"),
        ("base/c.rs", "use crate::base::b::B;"),
        (
            "node.rs",
            "use crate::base::a::A; const LIMIT: u8 = 1; const _: () = ();",
        ),
    ]);
    Crate::load("lib", |name| files.get(name).map(|text| (*text).to_owned()))
}

#[test]
fn every_spelling_of_an_upward_import_is_found() {
    for code in [
        "use crate::node::Node;",
        "use crate::node::*;",
        "use crate::*;",
        "use crate::Alias;",
        "use super::super::node;",
        "use {core::fmt, crate::{base::{self, b::B as Other,}, node::{self}}};",
        "mod inner { use super::super::super::node::Node; }",
        "fn f<'a>(_: &'a u8) { let _ = ('\"', '\\'', \"\\\\\", crate::node::f::<u8>()); }",
        "#[cfg(any(test, feature = \"map\"))] use crate::node::Node;",
        "#[cfg(test)] use a::{b, c}; use crate::node::Node;",
        "struct S { #[cfg(test)] a: u8, b: crate::Alias }",
    ] {
        assert_eq!(example(code).layer_violations(LAYERS).len(), 1, "{code}");
    }
}

#[test]
fn comments_literals_and_test_code_are_ignored() {
    for code in [
        "// crate::node\n/* crate::node */",
        r###"const TEXT: [&str; 2] = ["\" crate::node", r#"" crate::node"#];"###,
        "#[cfg(test)] mod tests { fn f() {} use crate::node::Node; }",
        "#[cfg(all(test, unix))] #[inline] fn f() -> Result<u8, crate::Alias> { crate::node::f() }",
        "mod inner { use super::super::node::Node; }",
        "use crate::C;",
        "pub(in crate::node) fn f() {}",
    ] {
        assert_eq!(example(code).layer_violations(LAYERS), [""; 0], "{code}");
    }
}

#[test]
fn an_unknown_top_level_module_is_reported() {
    let read = |name: &str| Some(if name == "lib.rs" { "mod extra;" } else { "" }.to_owned());
    assert_eq!(
        Crate::load("lib", read).layer_violations(LAYERS),
        ["extra.rs is in no layer"]
    );
}

#[test]
fn every_spelling_of_a_lock_a_waker_or_a_thread_is_found() {
    for code in [
        "use std::sync::{Arc, Mutex as Lock};",
        "use core::task::*;",
        "fn f(_: &core::task::Waker) {}",
        "fn f() { std::thread::yield_now(); }",
    ] {
        assert_eq!(example(code).uses_of_a_runtime().len(), 1, "{code}");
    }
}

#[test]
fn a_cycle_counts_the_files_that_it_passes_through() {
    assert_eq!(example("use super::b::B;").cycles(), [""; 0]);
    for (code, start) in [
        ("use super::c::C;", "a cycle of 3 files"),
        ("use crate::C;", "a cycle of 3 files"),
        ("use super::C;", "a cycle of 4 files"),
    ] {
        assert!(example(code).cycles().concat().starts_with(start), "{code}");
    }
}

#[test]
fn only_module_level_constants_must_be_unique() {
    let duplicate = example("pub const LIMIT: u8 = 2;").duplicate_constants();
    assert_eq!(duplicate, ["LIMIT is in base/a.rs, node.rs"]);
    let scoped = "impl<const LIMIT: usize> A { const LIMIT: u8 = 2; } const _: () = ();";
    assert_eq!(example(scoped).duplicate_constants(), [""; 0]);
}

//! Release builds of the working tree and of the baseline.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use gossip_bench::Outcome;
use gossip_bench::process::output;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");
const NODE_SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/bench_node");
/// The profile of the shipped agent, which a baseline may lack.
const DIST: [&str; 4] = [
    "inherits='release'",
    "codegen-units=1",
    "debug=false",
    "lto=true",
];

/// What to build. The agent is slow to compile, and most rows do not need it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Node,
    NodeAndAgent,
}

/// The programs of one version.
pub(crate) struct Programs {
    pub(crate) agent: PathBuf,
    pub(crate) node: PathBuf,
}

impl Programs {
    fn in_directory(directory: &Path) -> Self {
        Self {
            agent: directory.join("gossip"),
            node: directory.join("bench_node"),
        }
    }

    pub(crate) fn prebuilt(directory: &Path) -> Outcome<Self> {
        let programs = Self::in_directory(directory);
        if !programs.node.is_file() {
            let directory = directory.display();
            return Err(format!("{directory} has no `bench_node`: copy it there").into());
        }
        Ok(programs)
    }

    pub(crate) fn current(scope: Scope) -> Outcome<Self> {
        Self::build(Path::new(ROOT), &target_directory()?, scope)
    }

    /// Builds a commit, by default the last release, and also returns its short hash.
    pub(crate) fn baseline(revision: Option<&str>, scope: Scope) -> Outcome<(String, Self)> {
        let revision = revision.map_or_else(last_release, |revision| Ok(revision.to_owned()))?;
        let commit = output(
            git()
                .args([
                    "rev-parse",
                    "--quiet",
                    "--verify",
                    "--short=8",
                    "--end-of-options",
                ])
                .arg(format!("{revision}^{{commit}}")),
        )
        .map_err(|_| {
            format!(
                "{revision} is not in this clone: check --baseline, or run git fetch --unshallow"
            )
        })?;
        let cache = target_directory()?.join("bench");
        let source = cache.join(&commit);
        if !source.is_dir() {
            fs::create_dir_all(&cache)?;
            // The directory gets its final name only when it is complete.
            let partial = tempfile::tempdir_in(&cache)?;
            let (archive, tree) = (partial.path().join("tar"), partial.path().join("tree"));
            fs::create_dir(&tree)?;
            output(git().args(["archive", &commit, "-o"]).arg(&archive))?;
            output(
                Command::new("tar")
                    .arg("-xf")
                    .arg(&archive)
                    .current_dir(&tree),
            )?;
            fs::rename(tree, &source)?;
        }
        let programs = Self::build(&source, &source.join("target"), scope)?;
        Ok((commit, programs))
    }

    fn build(source: &Path, target: &Path, scope: Scope) -> Outcome<Self> {
        if scope == Scope::NodeAndAgent {
            // Up to 0.12.0, the agent is a feature of the library's package.
            let agent: &[&str] = if source.join("gossip-mio/agent/Cargo.toml").exists() {
                &["--package=gossip-agent"]
            } else {
                &["--package=gossip-mio", "--features=cli"]
            };
            let mut build = dist_build(source, target);
            output(build.args(agent).args(["--locked", "--bin=gossip"]))?;
        }
        output(&mut dist_build(&node_package(source, target)?, target))?;
        Ok(Self::in_directory(&target.join("dist")))
    }
}

fn dist_build(directory: &Path, target: &Path) -> Command {
    let mut command = cargo();
    command
        .current_dir(directory)
        .args(["build", "--profile=dist"])
        .args(DIST.map(|setting| format!("--config=profile.dist.{setting}")))
        .arg("--target-dir")
        .arg(target);
    command
}

/// Generates a package of the working tree's node program and the library in `source`, with the
/// agent's features. A baseline thus runs the same program.
fn node_package(source: &Path, target: &Path) -> Outcome<PathBuf> {
    let directory = target.join("bench-node");
    // A string of JSON is also one of TOML.
    let program = serde_json::to_string(&Path::new(NODE_SOURCE).join("main.rs"))?;
    let library = serde_json::to_string(&source.join("gossip-mio"))?;
    let manifest = format!(
        r#"[workspace]

[package]
name = "bench-node"
edition = "2024"

[[bin]]
name = "bench_node"
path = {program}

[dependencies.gossip-mio]
path = {library}
features = ["fast-encryption", "serde", "srv", "store", "tls", "tracing"]
"#
    );
    fs::create_dir_all(&directory)?;
    fs::write(directory.join("Cargo.toml"), manifest)?;
    fs::copy(source.join("Cargo.lock"), directory.join("Cargo.lock"))?;
    Ok(directory)
}

fn cargo() -> Command {
    let mut command = Command::new(env!("CARGO"));
    command.current_dir(ROOT);
    // `cargo run` sets these for this package. Build scripts that watch them would run again
    // whenever the benchmark and a shell take turns building.
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

fn git() -> Command {
    let mut command = Command::new("git");
    command.current_dir(ROOT);
    command
}

fn target_directory() -> Outcome<PathBuf> {
    let metadata = output(cargo().args(["metadata", "--no-deps", "--format-version=1"]))?;
    let metadata: serde_json::Value = serde_json::from_str(&metadata)?;
    let directory = metadata
        .get("target_directory")
        .and_then(|path| path.as_str());
    Ok(directory.ok_or("cargo names no target directory")?.into())
}

fn last_release() -> Outcome<String> {
    let releases = fs::read_to_string(Path::new(ROOT).join(".ci/releases"))
        .map_err(|error| format!("cannot read .ci/releases ({error}): pass --baseline"))?;
    let commit = releases
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split_whitespace().nth(1))
        .next_back();
    Ok(commit
        .ok_or(".ci/releases is empty: pass --baseline")?
        .to_owned())
}

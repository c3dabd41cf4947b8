//! Locates the agents under test and the recordings of each release.

use std::path::{Path, PathBuf};
use std::{env, fs};

/// The agent built from the working tree.
pub(crate) fn current_agent() -> PathBuf {
    env!("CARGO_BIN_EXE_gossip").into()
}

/// The agent of an earlier release, which `.ci/compat` builds.
pub(crate) fn released_agent() -> PathBuf {
    required("COMPAT_AGENT").into()
}

/// The version of the release under test.
pub(crate) fn released_version() -> String {
    required("COMPAT_VERSION")
}

/// Whether a release has large values, batches, direct messages and the commands for counters.
pub(crate) fn has_capabilities(version: &str) -> bool {
    version != "0.2.0"
}

/// Whether the store of a release has a journal, and so opens format 4.
pub(crate) fn has_journal(version: &str) -> bool {
    numbers(Path::new(version)) >= vec![0, 10]
}

/// The directory to save new recordings in, if `.ci/compat record` asks for them.
pub(crate) fn record_into() -> Option<PathBuf> {
    env::var_os("COMPAT_RECORD").map(|_| releases().join(released_version()))
}

/// The example `device`, built without default features.
pub(crate) fn device() -> PathBuf {
    required("COMPAT_DEVICE").into()
}

fn required(variable: &str) -> String {
    env::var(variable)
        .unwrap_or_else(|_| panic!("{variable} is not set: run this test through .ci/compat"))
}

fn releases() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compat/releases")
}

/// The version of a directory of recordings. As text, 0.10.0 would sort before 0.9.0.
fn numbers(dir: &Path) -> Vec<u32> {
    let version = dir.file_name().unwrap().to_str().unwrap();
    version.split('.').map(|it| it.parse().unwrap()).collect()
}

/// An agent, and the releases whose recordings it has to satisfy.
pub(crate) struct Subject {
    pub(crate) program: PathBuf,
    releases: Vec<PathBuf>,
}

impl Subject {
    /// The current agent, with all releases, oldest first.
    pub(crate) fn current() -> Self {
        let entries = fs::read_dir(releases()).unwrap();
        let mut releases: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        assert!(!releases.is_empty(), "no release is recorded");
        releases.sort_by_key(|dir| numbers(dir));
        let program = current_agent();
        Self { program, releases }
    }

    /// The agent of a release, with its own recordings.
    pub(crate) fn released() -> Self {
        Self {
            program: released_agent(),
            releases: vec![releases().join(released_version())],
        }
    }

    pub(crate) fn versions(&self) -> impl Iterator<Item = &str> {
        let names = self.releases.iter().map(|dir| dir.file_name().unwrap());
        names.map(|name| name.to_str().unwrap())
    }

    /// The recording with this file name, for each release.
    pub(crate) fn recordings(&self, file: &str) -> Vec<PathBuf> {
        self.releases.iter().map(|dir| dir.join(file)).collect()
    }

    /// Groups the listings with this file name, so that a test need only play the first of each
    /// group. That one has all the lines of the others, in their order.
    pub(crate) fn grouped_listings(&self, file: &str) -> Vec<Vec<PathBuf>> {
        let mut groups: Vec<Vec<PathBuf>> = Vec::new();
        for listing in self.recordings(file).into_iter().rev() {
            match groups.iter_mut().find(|it| includes(&it[0], &listing)) {
                Some(group) => group.push(listing),
                None => groups.push(vec![listing]),
            }
        }
        groups
    }
}

/// Whether the lines of `part` are a subsequence of those of `whole`.
fn includes(whole: &Path, part: &Path) -> bool {
    let mut rest = lines(whole).into_iter();
    lines(part).iter().all(|line| rest.any(|it| it == *line))
}

/// The lines of a listing, without comments and blank lines.
pub(crate) fn lines(file: &Path) -> Vec<String> {
    let text = fs::read_to_string(file).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
    let lines = text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let lines: Vec<_> = lines.map(str::to_owned).collect();
    assert!(!lines.is_empty(), "{} is empty", file.display());
    lines
}

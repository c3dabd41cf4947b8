//! Locates the agents under test and the recordings of each release.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// The agent built from the working tree.
pub(crate) fn current_agent() -> PathBuf {
    env!("CARGO_BIN_EXE_gossip").into()
}

/// The agent of the last release, which `.ci/compat` builds.
pub(crate) fn released_agent() -> PathBuf {
    required("COMPAT_AGENT").into()
}

/// The agent of a release that is too old, which `.ci/compat refusal` builds.
pub(crate) fn outdated_agent() -> PathBuf {
    required("COMPAT_OUTDATED_AGENT").into()
}

/// The directory to save new recordings in, if `.ci/compat record` asks for them.
pub(crate) fn record_into() -> Option<PathBuf> {
    env::var_os("COMPAT_RECORD").map(PathBuf::from)
}

/// The example `device`, built without default features.
pub(crate) fn device() -> PathBuf {
    required("COMPAT_DEVICE").into()
}

fn required(variable: &str) -> String {
    env::var(variable)
        .unwrap_or_else(|_| panic!("{variable} is not set: run this test through .ci/compat"))
}

/// The recordings of one release.
pub(crate) struct Release {
    pub(crate) version: String,
    dir: PathBuf,
}

impl Release {
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    pub(crate) fn is_at_least(&self, major: u32, minor: u32) -> bool {
        self.numbers() >= vec![major, minor]
    }

    /// As text, 1.10.0 would sort before 1.9.0.
    fn numbers(&self) -> Vec<u32> {
        let parts = self.version.split('.');
        parts.map(|it| it.parse().unwrap()).collect()
    }
}

/// All recorded releases, oldest first.
pub(crate) fn releases() -> Vec<Release> {
    let parent = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compat/releases");
    let mut releases = Vec::new();
    for entry in fs::read_dir(parent).unwrap() {
        let entry = entry.unwrap();
        releases.push(Release {
            version: entry.file_name().into_string().unwrap(),
            dir: entry.path(),
        });
    }
    assert!(!releases.is_empty(), "no release is recorded");
    releases.sort_by_key(Release::numbers);
    releases
}

/// The only release that has listings of its interface.
pub(crate) fn last_release() -> Release {
    releases().pop().unwrap()
}

pub(crate) fn tar(mode: &str, archive: &Path, dir: &Path, members: &[&str]) {
    let mut tar = Command::new("tar");
    tar.arg(mode).arg(archive).arg("-C").arg(dir).args(members);
    assert!(tar.status().unwrap().success(), "{tar:?}");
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

//! Loads the trials, procedures and map schedules in `tests/regressions`.

use std::fs;
use std::path::{Path, PathBuf};

use conformance::map::Schedule;
use conformance::swarm::file;
use serde::de::DeserializeOwned;

/// The files of a folder whose names start with `prefix`, in alphabetical order.
fn files(folder: &str, prefix: &str) -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/regressions");
    let entries = fs::read_dir(root.join(folder)).unwrap().map(Result::unwrap);
    let mut paths: Vec<PathBuf> = entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix))
        .map(|entry| entry.path())
        .collect();
    assert!(!paths.is_empty(), "no file matches {folder}/{prefix}*");
    paths.sort();
    paths
}

/// Reads a file and prints its path, so the last path before a failure identifies the file.
fn read(path: &Path) -> String {
    println!("{}", path.display());
    fs::read_to_string(path).unwrap()
}

/// The saved trials or procedures whose names start with `prefix`.
pub(crate) fn load<T: DeserializeOwned>(
    folder: &str,
    prefix: &str,
) -> impl Iterator<Item = T> + use<T> {
    let paths = files(folder, prefix).into_iter();
    paths.map(|path| file::from_json(&read(&path)).unwrap())
}

/// The schedules in the files whose names start with `prefix`.
pub(crate) fn schedules(prefix: &str) -> impl Iterator<Item = Schedule> + use<> {
    let paths = files("schedules", prefix).into_iter();
    paths.flat_map(|path| Schedule::parse_lines(&read(&path)).unwrap())
}

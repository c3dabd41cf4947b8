//! Finds the config files, and merges them in order.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::{fs, io};

use toml::{Table, Value};
use zeroize::Zeroizing;

use super::file::{File, comment_out};
use super::{Settings, protection};
use crate::base::failure::Failure;
use crate::base::{parse, text};

/// The maximum number of entries in a config directory, including those that are skipped.
const MAX_DIRECTORY_ENTRIES: usize = 4096;

/// The maximum number of config files in a directory.
const MAX_CONFIG_FILES: usize = 256;

/// The maximum size of all config files together.
const MAX_CONFIG_MIB: usize = 4;

/// The endings of files that were probably meant as configuration.
const FOREIGN_ENDINGS: [&str; 7] = [
    ".conf",
    ".hcl",
    ".json",
    ".tml",
    ".toml.txt",
    ".yaml",
    ".yml",
];

/// The path and the text of a config file that is a pipe. Reading it again would block, or find it
/// empty.
#[derive(Clone, Debug, Default)]
pub(super) struct Piped(OnceLock<(PathBuf, Zeroizing<String>)>);

impl Piped {
    /// Reads any config file, but a pipe only once.
    fn read(&self, path: &Path) -> io::Result<Zeroizing<String>> {
        if let Some((_, text)) = self.0.get().filter(|(pipe, _)| pipe == path)
            && !path.is_file()
        {
            return Ok(text.clone());
        }
        let is_pipe = fs::metadata(path).is_ok_and(|it| !it.is_file());
        // A link to /dev/null masks a file, and may be replaced by one.
        let is_masked = fs::canonicalize(path).is_ok_and(|it| it == Path::new("/dev/null"));
        let text = text::read(path, text::SETTINGS_LIMIT)?;
        if is_pipe && !is_masked {
            self.0.get_or_init(|| (path.to_owned(), text.clone()));
        }
        Ok(text)
    }
}

/// The merged contents of the config files.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sources {
    pub(super) table: Table,
    /// The place that last set each key, such as `line 3 of a.toml`.
    pub(super) origins: BTreeMap<String, String>,
    pub(super) warnings: Vec<String>,
    /// The blank files and the directories without a config file. A secret that fails to mount
    /// looks like this.
    pub(super) empty: Vec<PathBuf>,
}

impl Sources {
    /// Reads files and directories in the given order.
    pub(crate) fn read(paths: &[PathBuf]) -> Result<Self, String> {
        Self::read_with(paths, &Piped::default())
    }

    /// Like [`Self::read`], for a caller that reads the same paths again later.
    pub(super) fn read_with(paths: &[PathBuf], piped: &Piped) -> Result<Self, String> {
        // Kubernetes updates a ConfigMap by replacing this link. Reading again avoids a mix of old
        // and new files.
        let versions =
            || Vec::from_iter(paths.iter().map(|p| fs::read_link(p.join("..data")).ok()));
        let before = versions();
        let sources = Self::read_once(paths, piped);
        match versions() == before {
            true => sources,
            false => Self::read_once(paths, piped),
        }
    }

    fn read_once(paths: &[PathBuf], piped: &Piped) -> Result<Self, String> {
        let mut sources = Self::default();
        let mut files = Vec::new();
        for path in paths {
            let found = match path.is_dir() {
                true => list(path, &mut sources.warnings)?,
                false => vec![path.clone()],
            };
            if found.is_empty() {
                sources.empty.push(path.clone());
            }
            files.extend(found);
        }
        if let (true, Some(directory)) = (files.is_empty(), paths.first()) {
            sources.warnings.push(format!(
                "the config directory {} has no *.toml files: add one, or check the path",
                directory.display()
            ));
        }
        // `--config` may name a file in the directory, whose handlers must not run twice.
        let mut seen = BTreeSet::new();
        files.retain(|path| seen.insert(fs::canonicalize(path).unwrap_or_else(|_| path.clone())));
        let mut bytes = 0;
        for path in files {
            let shown = path.display();
            let text = piped.read(&path).map_err(|e| {
                format!(
                    "cannot read the config file {}: {e}",
                    parse::explain_path(&path)
                )
            })?;
            bytes += text.len();
            if bytes > MAX_CONFIG_MIB << 20 {
                return Err(format!(
                    "with {shown}, the config files exceed the limit of {MAX_CONFIG_MIB} MiB in total: remove some"
                ));
            }
            if text.trim().is_empty() && path != Path::new("/dev/null") {
                sources.empty.push(path.clone());
            }
            let file = File::parse(&text, &path)?;
            merge(&mut sources.table, file.table);
            sources.origins.extend(file.origins);
            sources.warnings.extend(file.warnings);
        }
        Ok(sources)
    }

    /// The settings of the files alone, with their ranges checked.
    pub(crate) fn checked(&self) -> Result<Settings, Failure> {
        let settings = self.settings().map_err(Failure::Usage)?;
        settings.check_ranges(&self.origins)?;
        protection::check_empty_sources(self, &settings)?;
        Ok(settings)
    }

    /// The settings of the files as TOML, with the defaults as comments.
    pub(crate) fn printed(&self) -> Result<String, String> {
        let text = self.settings()?.to_string();
        Ok(comment_out(&text, |key| !self.origins.contains_key(key)))
    }

    /// The settings of the files alone.
    pub(crate) fn settings(&self) -> Result<Settings, String> {
        let mut settings = Settings::from_table(&self.table).map_err(|error| error.sentence)?;
        settings.notes.clone_from(&self.warnings);
        Ok(settings)
    }
}

/// The config files of a directory, in the byte order of their names.
fn list(directory: &Path, warnings: &mut Vec<String>) -> Result<Vec<PathBuf>, String> {
    let shown = directory.display();
    let entries = fs::read_dir(directory).and_then(|entries| {
        let entries = entries.take(MAX_DIRECTORY_ENTRIES + 1);
        entries.map(|entry| Ok(entry?.file_name())).collect()
    });
    let mut names: Vec<_> =
        entries.map_err(|e| format!("cannot read the config directory {shown}: {e}"))?;
    if names.len() > MAX_DIRECTORY_ENTRIES {
        return Err(format!(
            "the config directory {shown} exceeds the limit of {MAX_DIRECTORY_ENTRIES} entries: use a directory that holds only configuration"
        ));
    }
    names.sort();
    let mut files = Vec::new();
    for name in names {
        let path = directory.join(&name);
        let name = name.to_string_lossy().to_ascii_lowercase();
        // Lock files and backups of editors, and the internals of a ConfigMap volume.
        if name.starts_with(['.', '#', '~']) || path.is_dir() {
            continue;
        }
        if FOREIGN_ENDINGS.iter().any(|ending| name.ends_with(ending)) {
            warnings.push(format!(
                "{} is ignored because only *.toml files are read: convert or rename it, or move it elsewhere",
                path.display()
            ));
        } else if name.ends_with(".toml") {
            // Opening a pipe would block. A broken link fails when it is read.
            if path.exists() && !path.is_file() {
                let path = path.display();
                return Err(format!("{path} is not a regular file: remove it"));
            }
            files.push(path);
        }
    }
    if files.len() > MAX_CONFIG_FILES {
        return Err(format!(
            "the config directory {shown} exceeds the limit of {MAX_CONFIG_FILES} files: combine some"
        ));
    }
    Ok(files)
}

/// Merges tables by key, appends lists without repeating a string, and replaces other values.
fn merge(all: &mut Table, later: Table) {
    for (key, value) in later {
        match (all.get_mut(&key), value) {
            (Some(Value::Table(all)), Value::Table(later)) => merge(all, later),
            (Some(Value::Array(all)), Value::Array(mut later)) => {
                let known: BTreeSet<_> = all.iter().filter_map(Value::as_str).collect();
                later.retain(|item| item.as_str().is_none_or(|text| !known.contains(text)));
                all.extend(later);
            }
            (_, value) => drop(all.insert(key, value)),
        }
    }
}

//! The agent's state directory, and the `gossip store` command.

use std::io::{self, ErrorKind, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, SystemTime};
use std::{fs, panic, thread};

use clap::{Args, Subcommand};
use gossip_mio::gossip_core::{self, Identity, Instant, Name, Node, NodeId, RestoreError};
use gossip_mio::{CloseError, OpenError, SpawnError, Store};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use serde::{Serialize, Serializer};
use serde_json::{Map, json};

use crate::base::access::{self, Others};
use crate::base::durable;
use crate::base::durable::MAX_FILE_NAME_BYTES;
use crate::base::export_marks::ExportWriter;
use crate::base::failure::Failure;
use crate::base::invisible::EscapingWriter;
use crate::base::records::{INCOMPLETE_MARKER, export_lines};
use crate::output::printable::count;
use crate::output::report::{Format, Output, Report, print_diagnostic};
use crate::platform::system;

/// Characters of a node name that are percent-encoded in a file name, besides all non-ASCII ones.
const STORE_NAME_ESCAPES: &AsciiSet = &CONTROLS.add(b'/').add(b'\\').add(b'%');

pub(super) const STORE_SUFFIX: &str = ".redb";
const ROSTER_SUFFIX: &str = ".members";
const CONTACT_SUFFIX: &str = ".contact";

/// How many characters of an overlong name remain in its file name.
const SHORTENED_NAME_CHARS: usize = 64;

/// The first bytes of a store with an intact header.
const STORE_MAGIC: [u8; 9] = *b"redb\x1A\x0A\xA9\x0D\x0A";

/// The delay before a second attempt to open a locked store. Another agent that starts in the same
/// directory holds the lock for a moment, to find unused stores.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(250);

/// The time between commits while no flush is pending. Even the smallest costs a page and a sync.
const COMMIT_PACE: Duration = Duration::from_secs(1);

/// The name of a store's node and cluster until they have been read.
const UNKNOWN_OWNER: &str = "?";

/// The warning after a leave that was asked to remove the store, and did not.
pub(crate) const KEPT_WARNING: &str = "the store was kept, because no member has confirmed its \
    data: start the agent and leave again while a member is up, or run gossip store reset";

/// The path of a node's store in a state directory.
pub(crate) fn file(directory: &Path, name: &Name) -> PathBuf {
    let stem = utf8_percent_encode(name.as_str(), STORE_NAME_ESCAPES).to_string();
    directory.join(file_name(&stem, name, STORE_SUFFIX))
}

/// The name of the node whose store has this file name, unless that is shortened.
pub(super) fn owner(file_name: &str) -> Option<String> {
    let stem = file_name.strip_suffix(STORE_SUFFIX)?;
    if stem.contains("%-") {
        return None;
    }
    Some(percent_decode_str(stem).decode_utf8().ok()?.into_owned())
}

/// The path of the saved member list, which lies beside the store.
pub(crate) fn roster_file(store: &Path) -> PathBuf {
    beside(store, ROSTER_SUFFIX)
}

/// The path of the file that records a `mark-synced`, or the members that a minority has lost.
pub(crate) fn contact_file(store: &Path) -> PathBuf {
    beside(store, CONTACT_SUFFIX)
}

fn beside(store: &Path, suffix: &str) -> PathBuf {
    let file = store.file_name().and_then(|file| file.to_str());
    let stem = file.and_then(|file| Name::new(file.strip_suffix(STORE_SUFFIX)?).ok());
    match stem {
        Some(stem) => store.with_file_name(file_name(stem.as_str(), &stem, suffix)),
        None => store.with_extension(suffix.trim_start_matches('.')),
    }
}

/// Joins `stem` and `suffix`. If that is too long, the id of `name` replaces most of the stem.
fn file_name(stem: &str, name: &Name, suffix: &str) -> String {
    if stem.len() + suffix.len() <= MAX_FILE_NAME_BYTES {
        return format!("{stem}{suffix}");
    }
    let start: String = stem.chars().take(SHORTENED_NAME_CHARS).collect();
    // Percent-encoding never produces `%-`, so this is not the file of a shorter name.
    format!("{start}%-{}{suffix}", NodeId::of(name))
}

/// Opens a node's store, and creates it and its directory if necessary.
pub(crate) fn open(directory: &Path, name: &Name) -> Result<Store, Failure> {
    let file = file(directory, name);
    if !file.exists() {
        durable::create_private_dir(directory).map_err(|e| {
            Failure::Runtime(format!(
                "cannot create the state directory {}: {e}; choose another with --state",
                directory.display()
            ))
        })?;
    }
    // The mode of an existing store stays, because a backup job may rely on it.
    if access::others(directory) != Others::Nothing
        && let Some(warning) = access::warning("the store", &file)
    {
        print_diagnostic("warning", &warning);
    }
    let open = || quietly(|| Store::open(&file, COMMIT_PACE).map(Store::with_urgent_commits));
    let mut opened = open();
    if matches!(opened, Err(OpenError::Locked(_))) {
        thread::sleep(LOCK_RETRY_DELAY);
        opened = open();
    }
    opened.map_err(open_failure)
}

/// Removes a store that is not in use, and the files beside it.
pub(crate) fn remove(file: &Path) -> Result<(), Failure> {
    Store::remove(file).map_err(open_failure)?;
    for path in [roster_file(file), contact_file(file)] {
        durable::remove(&path)
            .map_err(|e| Failure::Runtime(format!("cannot remove {}: {e}", path.display())))?;
    }
    Ok(())
}

/// Converts a failure to start a node, and adds the remedy if its store is the cause.
pub(crate) fn explain(error: SpawnError, file: Option<&Path>) -> Failure {
    match (error, file) {
        (SpawnError::Restore(error), Some(file)) => restore_failure(&error, file),
        (error, _) => error.into(),
    }
}

/// Describes the error with which a store was closed, with its consequence and its remedy.
pub(crate) fn close_error(error: &CloseError, file: &Path) -> String {
    let check = format!("gossip store check {}", shell_argument(file));
    match error {
        CloseError::Removed => format!(
            "{error}, so its writes are lost unless a peer holds them: if it was moved, put it \
             back and run {check}; then start the agent, which fetches what its peers hold"
        ),
        CloseError::Checkpoint(_) => format!(
            "{error}; the journal keeps every acknowledged write: fix the disk, and run {check}"
        ),
        _ => format!(
            "{error}; fix the disk, run {check}, and start the agent, which fetches what its \
             peers hold"
        ),
    }
}

fn restore_failure(error: &RestoreError, file: &Path) -> Failure {
    match error {
        RestoreError::Config(_) => Failure::Runtime(error.to_string()),
        RestoreError::Damaged => with_reset_hint(format!("{}: {error}", file.display()), file),
        // The store is sound. A mistyped cluster name must not lead anyone to remove it.
        _ => Failure::Runtime(format!("{}: {error}", file.display())),
    }
}

fn open_failure(error: OpenError) -> Failure {
    match &error {
        OpenError::Damaged { path, .. } => with_reset_hint(error.to_string(), path),
        _ => Failure::Runtime(error.to_string()),
    }
}

/// Appends the command that removes the store, if `gossip store reset` accepts the file.
fn with_reset_hint(message: String, file: &Path) -> Failure {
    if !is_store(file) {
        return Failure::Runtime(message);
    }
    let file = shell_argument(file);
    Failure::Runtime(format!(
        "{message}; to remove it, run: gossip store reset {file} --yes"
    ))
}

/// A path as one shell word that cannot be taken for an option.
fn shell_argument(path: &Path) -> String {
    let text = path.to_string_lossy();
    let prefix = if text.starts_with('-') { "./" } else { "" };
    shell_word(&format!("{prefix}{text}"))
}

/// Quotes a text for the shell, if it needs that.
pub(super) fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "%+,-./:@_".contains(c);
    if text.chars().all(is_plain) {
        text.to_owned()
    } else {
        system::shell_quote(text)
    }
}

/// Whether a file has a store's suffix or its magic bytes. The suffix is enough, because a damaged
/// store can contain anything.
fn is_store(file: &Path) -> bool {
    let mut start = [0; STORE_MAGIC.len()];
    file.to_string_lossy().ends_with(STORE_SUFFIX)
        || fs::File::open(file)
            .and_then(|mut file| file.read_exact(&mut start))
            .is_ok_and(|()| start == STORE_MAGIC)
}

/// Suppresses panic messages. The store turns redb's panics on a corrupt file into errors.
fn quietly<T>(work: impl FnOnce() -> T) -> T {
    let hook = panic::take_hook();
    panic::set_hook(Box::new(|_| {}));
    let result = work();
    panic::set_hook(hook);
    result
}

/// Inspect, export or remove the store of a stopped agent
#[derive(Args, Debug)]
#[command(after_help = "\
An agent with --state DIR keeps its attributes, the shared map and the addresses of members in
DIR/NAME.redb, so they survive a restart of the whole cluster. A name that is too long for a file
name is shortened. Only reset writes to the file; the other commands work on a read-only backup.")]
pub(crate) struct Options {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Verify a store, and print its owner and a summary of its contents
    ///
    /// The second line says whether the journal is open, which is `open_journal` in JSON. A crash
    /// leaves it open, and loses no acknowledged write.
    Check {
        /// The store file: DIR/NAME.redb
        file: PathBuf,
        #[command(flatten)]
        output: Output,
    },
    /// Print the contents of a store as JSON
    Dump {
        /// The store file: DIR/NAME.redb
        file: PathBuf,
    },
    /// Print the map of a store as JSON Lines, for gossip import
    Export {
        /// The store file: DIR/NAME.redb
        file: PathBuf,
        /// Only keys with this prefix
        #[arg(default_value = "")]
        prefix: String,
    },
    /// Remove a store, even a damaged one; its node then fetches the map from its peers
    Reset {
        /// The store file: DIR/NAME.redb
        file: PathBuf,
        /// Confirm that data which no other node holds is lost
        #[arg(long)]
        yes: bool,
    },
}

pub(crate) fn run(options: &Options) -> Result<ExitCode, Failure> {
    let mut report = Report::new(Format::Text);
    match &options.what {
        What::Check { file, output } => report.text(&check(file, output.format())?)?,
        What::Dump { file } => dump(file)?,
        What::Export { file, prefix } => export(file, prefix).inspect_err(|_| {
            if !io::stdout().is_terminal() {
                // The next command of a pipeline does not see the exit code.
                let _ = writeln!(io::stdout(), "{INCOMPLETE_MARKER}");
            }
        })?,
        What::Reset { file, yes: true } => reset(file)?,
        What::Reset { yes: false, .. } => {
            return Err(Failure::Usage(
                "data that no other node holds would be lost: confirm with --yes".to_owned(),
            ));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Verifies a store, and returns its summary.
fn check(file: &Path, format: Format) -> Result<String, Failure> {
    let Contents {
        node,
        cluster,
        has_open_journal,
    } = read(file)?;
    let keys = node.entries("").count();
    let own = node.member(node.id());
    let attributes = own.map_or(0, |own| own.attributes().count());
    let name = own.map(|own| own.name().to_string()).unwrap_or_default();
    if format == Format::Json {
        let summary = json!({
            "name": name,
            "cluster": cluster,
            "attributes": attributes,
            "keys": keys,
            "open_journal": has_open_journal,
        });
        return Ok(summary.to_string());
    }
    let journal = if has_open_journal {
        "open, because the store was not closed; the agent recovers it at its next start"
    } else {
        "closed"
    };
    Ok(format!(
        "sound: node {name} of cluster {cluster:?}, {}, {} of the shared map\n\
         journal: {journal}",
        count(attributes, "attribute"),
        count(keys, "key"),
    ))
}

/// The output of `gossip store dump`.
#[derive(Serialize)]
struct Dump<'a> {
    name: Option<Name>,
    cluster: &'a str,
    attributes: Map<String, serde_json::Value>,
    #[serde(serialize_with = "serialize_map")]
    map: &'a Node,
}

/// Copies one value at a time, because a copy of the map takes several times the node's memory.
fn serialize_map<S: Serializer>(node: &Node, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(node.entries("").map(|(key, read)| (key, read.to_value())))
}

fn dump(file: &Path) -> Result<(), Failure> {
    let Contents { node, cluster, .. } = read(file)?;
    let own = node.member(node.id());
    let attributes = own
        .into_iter()
        .flat_map(|own| own.attributes())
        .map(|(key, bytes)| (key.to_owned(), json!(gossip_core::Value::new(bytes).ok())));
    let dump = Dump {
        name: own.map(|own| own.name()),
        cluster: &cluster,
        attributes: attributes.collect(),
        map: &node,
    };
    let mut out = EscapingWriter(io::BufWriter::new(io::stdout().lock()));
    serde_json::to_writer_pretty(&mut out, &dump).map_err(io::Error::from)?;
    writeln!(out)?;
    Ok(out.flush()?)
}

fn export(file: &Path, prefix: &str) -> Result<(), Failure> {
    let node = read(file)?.node;
    let mut entries = node.entries(prefix).peekable();
    if entries.peek().is_none() {
        print_diagnostic("warning", "the store has no keys to export");
    }
    let mut out = io::BufWriter::new(io::stdout().lock());
    let lines = entries.filter_map(|(key, newest)| export_lines(&node, key, &newest));
    let mut writer = ExportWriter::default();
    for line in lines.flatten() {
        writer.push(&mut out, &line)?;
    }
    writer.finish(&mut out)?;
    Ok(out.flush()?)
}

/// Removes a store, sound or damaged, but refuses any other file.
fn reset(file: &Path) -> Result<(), Failure> {
    require_file(file)?;
    if !is_store(file) {
        return Err(Failure::Usage(format!(
            "{} is not a store and was not removed: specify DIR/NAME.redb",
            file.display()
        )));
    }
    remove(file)
}

fn require_file(file: &Path) -> Result<(), Failure> {
    let problem = match fs::metadata(file) {
        Ok(found) if found.is_file() => return Ok(()),
        Ok(found) if found.is_dir() => "is a directory",
        Ok(_) => "is not a regular file",
        Err(e) if e.kind() == ErrorKind::PermissionDenied => {
            let message = format!("cannot access {}: {e}", file.display());
            return Err(Failure::Runtime(message));
        }
        Err(_) => "does not exist",
    };
    Err(Failure::Usage(format!(
        "{} {problem}: specify the store of one agent, DIR/NAME.redb",
        file.display()
    )))
}

/// What a store holds.
struct Contents {
    /// An offline node that was restored from the store.
    node: Node,
    cluster: String,
    has_open_journal: bool,
}

fn read(file: &Path) -> Result<Contents, Failure> {
    require_file(file)?;
    let inspection = quietly(|| Store::scan(file)).map_err(open_failure)?;
    let mut records = inspection.records.peekable();
    let Some(first) = records.peek().cloned() else {
        return Err(Failure::Runtime(format!(
            "{} is empty: no node has written to it yet",
            file.display()
        )));
    };
    // The first record names the owner, which a restore under another name reveals.
    let (name, cluster) = match restore(identity(UNKNOWN_OWNER)?, UNKNOWN_OWNER, [first]) {
        Err(RestoreError::Foreign { name, cluster }) => (name, cluster),
        // The next restore meets any other error again.
        _ => (UNKNOWN_OWNER.to_owned(), UNKNOWN_OWNER.to_owned()),
    };
    let node = restore(identity(&name)?, &cluster, records)
        .map_err(|error| restore_failure(&error, file))?;
    Ok(Contents {
        node,
        cluster,
        has_open_journal: inspection.has_open_journal,
    })
}

fn identity(name: &str) -> Result<Identity, Failure> {
    Identity::new(name, ([127, 0, 0, 1], 1).into()).map_err(|e| Failure::Runtime(e.to_string()))
}

/// Restores an offline node.
fn restore(
    identity: Identity,
    cluster: &str,
    records: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
) -> Result<Node, RestoreError> {
    let mut config = gossip_core::Config::lan();
    cluster.clone_into(&mut config.cluster);
    // The store does not record its node's limits, and lower ones would hide some of its contents.
    config.max_state = 1 << 20;
    config.max_datagram = 8192;
    config.max_map = u32::MAX;
    let wall = SystemTime::now().into();
    Node::restore(config, identity, [0; 32], Instant::ORIGIN, wall, records)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn files(name: &str) -> [String; 2] {
        let store = file(Path::new("state"), &Name::new(name).unwrap());
        [&store, &roster_file(&store)].map(|path| {
            assert_eq!(path.parent(), Some(Path::new("state")));
            path.file_name().unwrap().to_str().unwrap().to_owned()
        })
    }

    #[test]
    fn every_valid_name_has_its_own_files_with_valid_names() {
        let units = ["n", ".", "/", "%", "é", "語"];
        let names = units.iter().flat_map(|unit| {
            let counts = 1..=254 / unit.len();
            counts.flat_map(|count| ["", "a", "b"].map(|end| unit.repeat(count) + end))
        });
        let mut seen = BTreeSet::new();
        for file in names.flat_map(|name| files(&name)) {
            assert!(file.len() <= MAX_FILE_NAME_BYTES, "{file}");
            assert!(seen.insert(file.clone()), "{file}");
        }
    }

    /// A changed file name would make an upgraded agent start without its data.
    #[test]
    fn file_names_are_stable() {
        assert_eq!(
            files("a/b.é"),
            ["a%2Fb.%C3%A9.redb", "a%2Fb.%C3%A9.members"]
        );
        let n = |count| "n".repeat(count);
        assert_eq!(files(&n(247))[1], n(247) + ".members");
        assert_eq!(files(&n(250))[0], n(250) + ".redb");
        let id = NodeId::of(&Name::new(&n(251)).unwrap());
        assert_eq!(files(&n(251))[0], format!("{}%-{id}.redb", n(64)));
        assert_eq!(owner(&files("a/b.é")[0]).unwrap(), "a/b.é");
        assert_eq!(owner(&files(&n(251))[0]), None);
    }
}

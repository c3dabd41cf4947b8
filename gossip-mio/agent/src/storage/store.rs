//! The agent's state directory, and the `gossip store` command.

use std::io::{self, ErrorKind, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{self, Duration, SystemTime};
use std::{fs, panic, thread};

use clap::{Args, Subcommand};
use gossip_mio::gossip_core::{
    self, Identity, Instant, Name, Node, NodeId, RestoreError, StoreSummary,
};
use gossip_mio::{CloseError, Config, OpenError, SpawnError, Store};
use gossip_net::internal::HostedMap;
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

/// The delay before another attempt to open a locked store.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(250);

/// How long a starting agent waits for readers of its store. Another agent that starts in the same
/// directory reads it, to find unused stores.
const READER_TIMEOUT: Duration = Duration::from_secs(30);

/// The time between commits while no flush is pending. Even the smallest costs a page and a sync.
const COMMIT_PACE: Duration = Duration::from_secs(1);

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
    let deadline = time::Instant::now() + READER_TIMEOUT;
    let mut opened = open();
    while matches!(opened, Err(OpenError::Locked(_))) {
        let is_last_attempt = !has_no_writer(&file) || time::Instant::now() >= deadline;
        thread::sleep(LOCK_RETRY_DELAY);
        opened = open();
        if is_last_attempt {
            break;
        }
    }
    opened.map_err(open_failure)
}

/// Whether a store can be read, and no agent has it open.
pub(super) fn has_no_writer(file: &Path) -> bool {
    fs::File::open(file).is_ok_and(|file| file.try_lock_shared().is_ok())
}

/// Describes a store that is not in use. `None` if no node has written to it.
pub(super) fn summary(file: &Path) -> Result<Option<StoreSummary>, Failure> {
    let inspection = quietly(|| Store::scan(file)).map_err(open_failure)?;
    StoreSummary::read(inspection.records).map_err(|error| restore_failure(&error, file))
}

/// The errors with which an agent with these settings would refuse its store. Empty also if the
/// store cannot be read, for example because its agent is running.
pub(crate) fn rehearse(file: &Path, config: &Config) -> Vec<String> {
    let Ok(Some(summary)) = summary(file) else {
        return Vec::new();
    };
    let Ok(inspection) = quietly(|| Store::scan(file)) else {
        return Vec::new();
    };
    let mut config = config.clone();
    let mut local = config.bind;
    // Only a start finds out these parts of the address, so assume that they stay.
    let last = summary.address.unwrap_or(([127, 0, 0, 1], 1).into());
    if local.port() == 0 {
        local.set_port(last.port());
    }
    if config.advertise_host.is_some() {
        config.advertise.get_or_insert(last);
    } else if local.ip().to_canonical().is_unspecified() {
        config.advertise.get_or_insert((last.ip(), 0).into());
    }
    match config.restore(local, [0; 32], SystemTime::now().into(), inspection.records) {
        Err(SpawnError::Restore(RestoreError::OtherCluster { key, .. })) => {
            other_cluster_lines(file, key).into()
        }
        Err(SpawnError::Restore(error)) => vec![restore_failure(&error, file).to_string()],
        _ => Vec::new(),
    }
}

/// Removes a store that is not in use, and the files beside it.
pub(crate) fn remove(file: &Path) -> Result<(), Failure> {
    Store::remove(file).map_err(open_failure)?;
    remove_files_beside(file)
}

/// Removes the files in which an agent keeps what it knows about its members.
pub(crate) fn remove_files_beside(file: &Path) -> Result<(), Failure> {
    for path in [roster_file(file), contact_file(file)] {
        durable::remove(&path)
            .map_err(|e| Failure::Runtime(format!("cannot remove {}: {e}", path.display())))?;
    }
    Ok(())
}

/// Converts a failure to start a node, and adds the remedy if its store is the cause.
pub(crate) fn explain(error: SpawnError, file: Option<&Path>) -> Failure {
    match (error, file) {
        (SpawnError::Restore(RestoreError::OtherCluster { key, .. }), Some(file)) => {
            Failure::Choice(other_cluster_lines(file, key))
        }
        (SpawnError::Restore(error), Some(file)) => restore_failure(&error, file),
        (error, _) => error.into(),
    }
}

/// How to keep a store that may be another cluster's, and how to discard it.
fn other_cluster_lines(file: &Path, key: u32) -> [String; 2] {
    let file = shell_argument(file);
    [
        format!(
            "the cluster of {file} was last seen with other keys and other seeds: if this is still the same cluster, keep it by starting once with --former-key {key:08x}"
        ),
        format!(
            "if this host has moved to another cluster, discard the store: gossip store reset {file} --yes"
        ),
    ]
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
    /// leaves it open, and loses no acknowledged write. If the node last ran with keys, a third
    /// line has their fingerprints, which are `key_fingerprints` in JSON.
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
        key_fingerprints,
        has_open_journal,
    } = read(file)?;
    let key_fingerprints: Vec<_> = key_fingerprints
        .iter()
        .map(|key| format!("{key:08x}"))
        .collect();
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
            "key_fingerprints": key_fingerprints,
            "open_journal": has_open_journal,
        });
        return Ok(summary.to_string());
    }
    let journal = if has_open_journal {
        "open, because the store was not closed; the agent recovers it at its next start"
    } else {
        "closed"
    };
    // Such a store looks empty, but a start treats it as one with data.
    let has_only_deletes =
        keys == 0 && attributes == 0 && summary(file)?.is_some_and(|it| it.has_data);
    let deletes = if has_only_deletes {
        ", but deletes"
    } else {
        ""
    };
    let mut text = format!(
        "sound: node {name} of cluster {cluster:?}, {}, {} of the shared map{deletes}\n\
         journal: {journal}",
        count(attributes, "attribute"),
        count(keys, "key"),
    );
    if !key_fingerprints.is_empty() {
        text.push_str("\ncluster keys: ");
        text.push_str(&key_fingerprints.join(", "));
    }
    Ok(text)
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
    let copies = entries.filter_map(|(key, _)| node.copy_key(key));
    let mut writer = ExportWriter::default();
    for line in copies.flat_map(|copy| export_lines(&copy)) {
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
    key_fingerprints: Vec<u32>,
    has_open_journal: bool,
}

fn read(file: &Path) -> Result<Contents, Failure> {
    require_file(file)?;
    let inspection = quietly(|| Store::scan(file)).map_err(open_failure)?;
    let mut records = inspection.records;
    // The first two records identify the owner.
    let head: Vec<_> = records.by_ref().take(2).collect();
    let owner = StoreSummary::read(head.clone()).map_err(|error| restore_failure(&error, file))?;
    let Some(owner) = owner else {
        return Err(Failure::Runtime(format!(
            "{} is empty: no node has written to it yet",
            file.display()
        )));
    };
    let node = restore(
        identity(&owner.name)?,
        &owner,
        head.into_iter().chain(records),
    )
    .map_err(|error| restore_failure(&error, file))?;
    Ok(Contents {
        node,
        cluster: owner.cluster,
        key_fingerprints: owner.key_fingerprints,
        has_open_journal: inspection.has_open_journal,
    })
}

fn identity(name: &str) -> Result<Identity, Failure> {
    Identity::new(name, ([127, 0, 0, 1], 1).into()).map_err(|e| Failure::Runtime(e.to_string()))
}

/// Restores an offline node.
fn restore(
    identity: Identity,
    owner: &StoreSummary,
    records: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
) -> Result<Node, RestoreError> {
    let mut config = gossip_core::Config::lan();
    config.cluster.clone_from(&owner.cluster);
    // This node has no keys, and meets no cluster.
    config.former_key = owner.key_fingerprints.first().copied();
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

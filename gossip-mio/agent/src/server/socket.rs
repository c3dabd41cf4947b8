//! Creates the agent's control socket, and finds it for client commands.

use std::env;
use std::ffi::OsStr;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use gossip_mio::gossip_core::{Name, NodeId};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

use crate::base::failure::Failure;
use crate::output::printable::plain;
use crate::output::report::print_diagnostic;
use crate::platform::control::{self, Listener, directories, is_socket, is_trusted, prepare};
use crate::settings::{Control, group};

/// The environment variable that sets the socket path if no flag does.
const SOCKET_VARIABLE: &str = "GOSSIP_SOCKET";

/// Characters of a node name that are percent-encoded in a file name.
const SOCKET_NAME_ESCAPES: &AsciiSet = &CONTROLS.add(b'/').add(b'%');

/// The longest encoded name used as a file name. A socket path has at most 103 bytes.
const MAX_SOCKET_NAME_BYTES: usize = 63;

/// The file name of an agent's socket. The node id replaces a name that is too long.
fn file_of(name: &str) -> String {
    let mut file =
        control::escape_reserved(utf8_percent_encode(name, SOCKET_NAME_ESCAPES).to_string());
    if file.len() > MAX_SOCKET_NAME_BYTES
        && let Ok(name) = Name::new(name)
    {
        file = NodeId::of(&name).to_string();
    }
    file + ".sock"
}

fn name_of(file: &OsStr) -> Option<String> {
    let encoded = file.to_str()?.strip_suffix(".sock")?;
    let name = percent_decode_str(encoded).decode_utf8().ok()?;
    Some(name.into_owned())
}

/// The socket path from the flag or the environment, if any.
fn chosen(option: Option<&Path>) -> Option<PathBuf> {
    let variable = env::var_os(SOCKET_VARIABLE).filter(|path| !path.is_empty());
    option.map(Path::to_owned).or(variable.map(PathBuf::from))
}

/// An agent's control socket. Dropping it does not remove the file.
#[derive(Debug)]
pub(crate) struct Socket {
    pub(crate) listener: Listener,
    pub(crate) path: PathBuf,
}

/// Creates the control socket. Call it before spawning threads, because it changes the umask. Warns
/// and returns `None` if no default directory is usable.
pub(crate) fn open(name: &Name, control: &Control) -> Result<Option<Socket>, Failure> {
    let group = group::resolve(control.group.as_deref())?;
    if let Some(path) = chosen(control.socket.as_deref()) {
        let listener = listen(&path, name, group)?;
        return Ok(Some(Socket { listener, path }));
    }
    let mut reasons = Vec::new();
    for directory in directories() {
        match prepare(&directory, group) {
            Ok(()) => {
                let path = directory.join(file_of(name.as_str()));
                let listener = listen(&path, name, group)?;
                return Ok(Some(Socket { listener, path }));
            }
            Err(reason) => reasons.push(format!("{}: {reason}", directory.display())),
        }
    }
    let reasons = reasons.join("; ");
    print_diagnostic(
        "warning",
        &format!(
            "running without a control socket because no directory is usable ({reasons}): set a path with --socket"
        ),
    );
    Ok(None)
}

fn listen(path: &Path, name: &Name, group: Option<u32>) -> Result<Listener, Failure> {
    let shown = path.display();
    match control::connect(path) {
        Ok(_) => {
            return Err(Failure::Runtime(format!(
                "agent {name} is already running at {shown}: stop it, or choose another --name or --socket; each agent on a host needs its own --name and --bind"
            )));
        }
        // A stale socket of a killed agent.
        Err(e) if e.kind() == ErrorKind::ConnectionRefused && is_socket(path) => {
            // If this fails, `bind` reports the problem.
            let _ = fs::remove_file(path);
        }
        Err(_) => {}
    }
    Listener::bind(path, group).map_err(|e| {
        let remedy = match e.kind() {
            ErrorKind::AddrInUse => "the path exists: remove the file, or choose another --socket",
            ErrorKind::NotFound => "create its directory, or choose another --socket",
            ErrorKind::PermissionDenied if group.is_some() => {
                "choose another --socket, or a group to which the agent's user belongs"
            }
            _ => "choose another --socket, or disable it with --no-control",
        };
        Failure::Runtime(format!(
            "cannot create the control socket {shown}: {e}; {remedy}"
        ))
    })
}

/// Finds the control socket that a client command should use.
pub(crate) fn find(agent: Option<&str>, option: Option<&Path>) -> Result<PathBuf, Failure> {
    // `--agent` overrides the environment variable.
    let spelled_as_key = env::var_os("GOSSIP_CONTROL_SOCKET").filter(|path| !path.is_empty());
    let chosen = chosen(option).or(spelled_as_key.map(PathBuf::from));
    let chosen = chosen.filter(|_| agent.is_none());
    let directories = directories()
        .into_iter()
        .filter(|directory| is_trusted(directory));
    let paths: Vec<_> = match (chosen, agent) {
        (Some(path), _) => vec![path],
        (None, Some(name)) => directories
            .map(|directory| directory.join(file_of(name)))
            .collect(),
        (None, None) => return find_only(&directories.collect::<Vec<_>>()),
    };
    let mut denied = None;
    for path in &paths {
        match control::connect(path) {
            Ok(_) => return Ok(path.clone()),
            Err(e) if e.kind() == ErrorKind::PermissionDenied => denied = Some(path.as_path()),
            Err(_) => {}
        }
    }
    Err(no_agent_error(&paths, denied, agent))
}

/// Finds the only running agent in these directories.
fn find_only(directories: &[PathBuf]) -> Result<PathBuf, Failure> {
    let mut found = running_in(directories);
    if found.len() > 1 {
        let names: Vec<_> = found.into_iter().map(|(name, _)| plain(&name)).collect();
        return Err(Failure::Usage(format!(
            "several agents are running: choose one of {} with --agent",
            names.join(", ")
        )));
    }
    found.pop().map(|(_, path)| path).ok_or_else(|| {
        let denied = directories.iter().find(|directory| {
            fs::read_dir(directory).is_err_and(|e| e.kind() == ErrorKind::PermissionDenied)
        });
        let paths: Vec<_> = directories
            .iter()
            .map(|directory| directory.join("*.sock"))
            .collect();
        no_agent_error(&paths, denied.map(PathBuf::as_path), None)
    })
}

/// The names and sockets of the running agents in these directories, sorted by name.
fn running_in(directories: &[PathBuf]) -> Vec<(String, PathBuf)> {
    let files = directories
        .iter()
        .filter_map(|directory| fs::read_dir(directory).ok());
    let files = files.flatten().flatten();
    let named = files.filter_map(|file| Some((name_of(&file.file_name())?, file.path())));
    let mut found: Vec<_> = named
        .filter(|(_, path)| control::connect(path).is_ok())
        .collect();
    found.sort();
    // Two of the directories can be the same, as with `XDG_RUNTIME_DIR=/run`.
    found.dedup_by_key(|(_, path)| fs::canonicalize(&path).unwrap_or_else(|_| path.clone()));
    found
}

/// The error for when no agent accepts at `paths`. `denied` is a path that was not accessible.
fn no_agent_error(paths: &[PathBuf], denied: Option<&Path>, agent: Option<&str>) -> Failure {
    if let Some(path) = denied {
        return Failure::NoAgent(format!(
            "{} belongs to another user: run as that user, or with sudo",
            path.display()
        ));
    }
    let paths: Vec<_> = paths
        .iter()
        .map(|path| path.display().to_string())
        .collect();
    let paths = paths.join(", ");
    let name = agent.unwrap_or("NAME");
    Failure::NoAgent(format!(
        "no agent is listening at {paths}: start one with gossip agent --name {name}, or pass its --socket"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_maps_to_a_distinct_file_in_the_directory() {
        for name in ["a", "..", "../etc/a", "a%2Fb", "a b", "é", "a:b\\c", "nul"] {
            let file = file_of(name);
            assert!(!file.contains('/') && file != "..", "{file}");
            assert_eq!(name_of(OsStr::new(&file)).as_deref(), Some(name));
        }
        assert_eq!(name_of(OsStr::new("a.txt")), None);
        let long = ["a", "b"].map(|end| file_of(&format!("{}{end}", "x".repeat(254))));
        assert_ne!(long[0], long[1]);
        let id = name_of(OsStr::new(&long[0])).unwrap();
        assert_eq!(file_of(&id), long[0], "its id finds it, too");
    }

    #[test]
    fn finds_only_running_agents() {
        let directory = env::temp_dir().join(format!("gossip-find-{}", std::process::id()));
        fs::create_dir(&directory).unwrap();
        let listen = |name: &str| Listener::bind(&directory.join(file_of(name)), None).unwrap();
        let running = [listen("b"), listen("a/1")];
        // A killed agent leaves its socket file behind.
        drop(listen("killed"));
        let found = running_in(std::slice::from_ref(&directory));
        let names: Vec<_> = found.iter().map(|(name, _)| name.as_str()).collect();
        drop(running);
        fs::remove_dir_all(&directory).unwrap();
        assert_eq!(names, ["a/1", "b"]);
    }

    #[test]
    fn an_agent_is_found_once_if_its_directory_has_two_names() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("inner")).unwrap();
        let _running = Listener::bind(&directory.path().join(file_of("a")), None).unwrap();
        let names = ["", "inner/.."].map(|name| directory.path().join(name));
        assert!(find_only(&names).is_ok());
    }
}

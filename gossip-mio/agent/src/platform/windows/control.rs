//! The control socket: a loopback TCP port, and a private file with that port and a bearer token.
//!
//! Every HTTP client can use this. Wine, which tests it, has no Unix sockets, and named pipes lack
//! the timeouts and the half-close that the server relies on.
//!
//! The agent keeps the file open for writing. Clients check that, because the port of a killed
//! agent may since have gone to another user.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::windows::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, fmt, thread};

use percent_encoding::percent_encode_byte;
use serde::{Deserialize, Serialize};
use socket2::Socket;

use super::files;
use crate::platform::types::ControlStream;

const FILE_SHARE_READ: u32 = 1;
const FILE_SHARE_DELETE: u32 = 4;
const ERROR_SHARING_VIOLATION: i32 = 32;

const TOKEN_BYTES: usize = 32;
const MAX_FILE_BYTES: u64 = 1024;

/// The limit on connecting, and on waiting for another process to close the file.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
const OPEN_RETRY_DELAY: Duration = Duration::from_millis(5);

/// The contents of the file.
#[derive(PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Endpoint {
    port: u16,
    token: String,
}

impl Endpoint {
    fn read(path: &Path) -> io::Result<Self> {
        let text = io::read_to_string(File::open(path)?.take(MAX_FILE_BYTES))?;
        Ok(serde_json::from_str(&text)?)
    }

    /// Reads the file, unless its agent has exited.
    fn read_live(path: &Path) -> io::Result<Self> {
        match excluding_writers().read(true).open(path) {
            Err(e) if is_in_use(&e) => Self::read(path),
            Err(e) => Err(e),
            Ok(_) => Err(ErrorKind::ConnectionRefused.into()),
        }
    }

    /// Writes the new file, and reopens it so that clients can read it.
    fn publish(&self, mut file: File, path: &Path) -> io::Result<File> {
        // Setting an ACL can succeed without effect, as it does under Wine.
        if !files::is_private(&file)? {
            return Err(io::Error::other("its file system lets other users read it"));
        }
        file.write_all(&serde_json::to_vec(self)?)?;
        // After a power loss, the next agent replaces only a file that it recognises.
        file.sync_all()?;
        drop(file);
        let deadline = Instant::now() + OPEN_TIMEOUT;
        loop {
            match excluding_writers().write(true).open(path) {
                // A client or a virus scanner is reading it.
                Err(e) if is_in_use(&e) && Instant::now() < deadline => {
                    thread::sleep(OPEN_RETRY_DELAY)
                }
                opened => return opened,
            }
        }
    }
}

fn excluding_writers() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.share_mode(FILE_SHARE_READ | FILE_SHARE_DELETE);
    options
}

fn is_in_use(error: &io::Error) -> bool {
    error.raw_os_error() == Some(ERROR_SHARING_VIOLATION)
}

pub(crate) struct Listener {
    _file: File,
    tcp: TcpListener,
    token: String,
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.tcp.fmt(f)
    }
}

impl Listener {
    pub(crate) fn bind(path: &Path, _group: Option<u32>) -> io::Result<Self> {
        let tcp = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let mut random = [0; TOKEN_BYTES];
        getrandom::fill(&mut random)?;
        let endpoint = Endpoint {
            port: tcp.local_addr()?.port(),
            token: data_encoding::HEXLOWER.encode(&random),
        };
        let file = files::create_private(path).map_err(|e| match e.kind() {
            ErrorKind::AlreadyExists => ErrorKind::AddrInUse.into(),
            _ => e,
        })?;
        let published = endpoint.publish(file, path);
        Ok(Self {
            _file: published.inspect_err(|_| drop(fs::remove_file(path)))?,
            tcp,
            token: endpoint.token,
        })
    }

    pub(crate) fn accept(&self) -> io::Result<Socket> {
        Ok(without_delay(self.tcp.accept()?.0))
    }

    pub(crate) fn token(&self) -> Option<String> {
        Some(self.token.clone())
    }
}

pub(crate) fn connect(path: &Path) -> io::Result<ControlStream> {
    let endpoint = Endpoint::read_live(path)?;
    let address = (Ipv4Addr::LOCALHOST, endpoint.port).into();
    let stream = TcpStream::connect_timeout(&address, OPEN_TIMEOUT)?;
    // The agent may have exited in between.
    if Endpoint::read_live(path)? != endpoint {
        return Err(ErrorKind::ConnectionAborted.into());
    }
    Ok(ControlStream {
        socket: without_delay(stream),
        token: Some(endpoint.token),
    })
}

fn without_delay(stream: TcpStream) -> Socket {
    // The peer may have disconnected.
    let _ = stream.set_nodelay(true);
    stream.into()
}

pub(crate) fn group_id(_: &str) -> Result<u32, String> {
    Err("groups are not available on Windows: remove group from the [control] section".to_owned())
}

/// A device name such as `nul` is reserved whatever its extension.
pub(crate) fn escape_reserved(stem: String) -> String {
    let first = stem.split(['.', ' ']).next().unwrap_or_default();
    let is_device = matches!(
        first.to_ascii_lowercase().as_bytes(),
        b"con"
            | b"prn"
            | b"aux"
            | b"nul"
            | b"conin$"
            | b"conout$"
            | [b'c', b'o', b'm', b'0'..=b'9']
            | [b'l', b'p', b't', b'0'..=b'9']
    );
    let mut escaped = String::new();
    for c in stem.chars() {
        let is_reserved = r#"\:*?"<>|"#.contains(c) || is_device && escaped.is_empty();
        match u8::try_from(c) {
            Ok(byte) if is_reserved => escaped += percent_encode_byte(byte),
            _ => escaped.push(c),
        }
    }
    escaped
}

pub(crate) fn directories() -> Vec<PathBuf> {
    let local = env::var_os("LOCALAPPDATA").filter(|directory| !directory.is_empty());
    let local = local
        .map(PathBuf::from)
        .or_else(|| Some(env::home_dir()?.join(r"AppData\Local")));
    local.iter().map(|local| local.join("gossip")).collect()
}

pub(crate) fn prepare(directory: &Path, _group: Option<u32>) -> io::Result<()> {
    files::create_private_dir(directory)
}

pub(crate) fn is_socket(path: &Path) -> bool {
    Endpoint::read(path).is_ok()
}

/// The only default directory is in the user's profile.
pub(crate) fn is_trusted(_: &Path) -> bool {
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_of_an_exited_agent_is_not_used_even_if_it_is_open() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.sock");
        let listener = Listener::bind(&path, None).unwrap();
        assert_eq!(connect(&path).unwrap().token, listener.token());
        drop(listener._file);
        let error = connect(&path).err().unwrap();
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
    }

    #[test]
    fn reserved_names_and_characters_are_escaped() {
        for (name, file) in [
            ("NUL", "%4EUL"),
            ("aux.eu", "%61ux.eu"),
            ("console", "console"),
            (r"..\a:b", "..%5Ca%3Ab"),
        ] {
            assert_eq!(escape_reserved(name.to_owned()), file);
        }
    }
}

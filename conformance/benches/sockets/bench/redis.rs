//! A Redis server on loopback.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use gossip_bench::Outcome;
use gossip_bench::process::{Process, scratch_directory, wait_until};
use tempfile::TempDir;

use crate::trial::{Bench, Side};
use crate::variant::Variant;

/// No snapshots, and a full sync without delay, disk or compression. An AOF is not compacted,
/// because the CPU time of the child process that does so would not be counted.
const SETTINGS: [[&str; 2]; 8] = [
    ["--bind", "127.0.0.1"],
    ["--save", ""],
    ["--appendfsync", "everysec"],
    ["--auto-aof-rewrite-percentage", "0"],
    ["--rdbcompression", "no"],
    ["--repl-diskless-sync", "yes"],
    ["--repl-diskless-sync-delay", "0"],
    ["--repl-diskless-load", "on-empty-db"],
];

const START_ATTEMPTS: u32 = 3;
const REPLY_TIMEOUT: Duration = Duration::from_mins(1);

/// What the servers of a deployment have in common.
pub(crate) struct Setup {
    variant: Variant,
    /// A self-signed certificate and its key, if replication uses TLS.
    pem: Option<String>,
}

impl Setup {
    pub(crate) fn new(side: Side, variant: Variant) -> Outcome<Self> {
        let identity = (side == Side::RedisTls)
            .then(|| rcgen::generate_simple_self_signed([String::from("localhost")]))
            .transpose()?;
        let pem =
            identity.map(|identity| identity.cert.pem() + &identity.signing_key.serialize_pem());
        Ok(Self { variant, pem })
    }
}

pub(crate) struct Redis {
    pub(crate) process: Process,
    /// For clients. It never uses TLS, since the writer of a node needs no connection at all.
    address: SocketAddr,
    replication_address: SocketAddr,
    connection: BufReader<TcpStream>,
    _directory: TempDir,
}

impl Redis {
    /// Redis cannot choose a port itself, and another process may take the one chosen for it.
    pub(crate) fn start(setup: &Setup) -> Outcome<Self> {
        (1..START_ATTEMPTS).fold(Self::try_start(setup), |redis, _| {
            redis.or_else(|_| Self::try_start(setup))
        })
    }

    fn try_start(setup: &Setup) -> Outcome<Self> {
        let free_address = || TcpListener::bind("127.0.0.1:0")?.local_addr();
        let address = free_address()?;
        let directory = TempDir::new_in(scratch_directory()?)?;
        let mut command = Command::new("redis-server");
        command
            .current_dir(&directory)
            .args(["--port", &address.port().to_string()])
            .args(SETTINGS.as_flattened());
        if setup.variant.is_stored() {
            command.args(["--appendonly", "yes"]);
        }
        let mut replication_address = address;
        if let Some(pem) = &setup.pem {
            replication_address = free_address()?;
            fs::write(directory.path().join("tls.pem"), pem)?;
            command.args(["--tls-port", &replication_address.port().to_string()]);
            command.args(["--tls-replication", "yes"]);
            for flag in ["--tls-cert-file", "--tls-key-file", "--tls-ca-cert-file"] {
                command.args([flag, "tls.pem"]);
            }
        }
        let process = Process::start(&mut command)?;
        // Only this line proves that the port belongs to this server.
        process.wait_for("it listened", |line| {
            line.contains("Ready to accept connections")
        })?;
        let connection = TcpStream::connect(address)?;
        connection.set_read_timeout(Some(REPLY_TIMEOUT))?;
        Ok(Self {
            process,
            address,
            replication_address,
            connection: BufReader::new(connection),
            _directory: directory,
        })
    }

    /// Starts a `bench_node` process that writes to this server.
    pub(crate) fn client(&self, bench: &Bench) -> Outcome<Process> {
        let address = self.address.to_string();
        let client = Process::start(Command::new(&bench.current.node).args(["redis", &address]))?;
        client.answer()?;
        Ok(client)
    }

    /// Makes this server a replica, and waits until it has loaded the primary's data.
    pub(crate) fn replicate(&mut self, primary: &Self) -> Outcome<()> {
        let address = primary.replication_address;
        self.call(&format!("REPLICAOF {} {}", address.ip(), address.port()))?;
        wait_until("the Redis replica has synchronised", || {
            Ok(self
                .call("INFO replication")?
                .contains("master_link_status:up"))
        })?;
        // After a full sync, a replica writes its AOF anew in the background.
        wait_until("the Redis replica has written its AOF", || {
            let state = self.call("INFO persistence")?;
            Ok(state.contains("aof_rewrite_in_progress:0")
                && state.contains("aof_rewrite_scheduled:0"))
        })
    }

    pub(crate) fn wait_for_keys(&mut self, keys: u32) -> Outcome<()> {
        wait_until("Redis has all keys", || {
            Ok(self.call("DBSIZE")? == keys.to_string())
        })
    }

    /// Sends an inline command whose reply is a string or an integer.
    pub(crate) fn call(&mut self, command: &str) -> Outcome<String> {
        let request = format!("{command}\r\n");
        self.connection.get_mut().write_all(request.as_bytes())?;
        let mut line = String::new();
        self.connection.read_line(&mut line)?;
        match line.trim_end().split_at_checked(1) {
            Some(("+" | ":", reply)) => Ok(reply.to_owned()),
            Some(("$", length)) => {
                let mut reply = vec![0; length.parse::<usize>()? + "\r\n".len()];
                self.connection.read_exact(&mut reply)?;
                Ok(String::from_utf8(reply)?)
            }
            _ => Err(format!("Redis answered {command} with {line:?}").into()),
        }
    }
}

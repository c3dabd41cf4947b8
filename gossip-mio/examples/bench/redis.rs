//! A Redis server on loopback.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use crate::Outcome;
use crate::process::{Process, scratch_directory, wait_until};
use crate::trial::Bench;

/// No persistence, and a full sync without delay, disk or compression.
const SETTINGS: [[&str; 2]; 7] = [
    ["--bind", "127.0.0.1"],
    ["--save", ""],
    ["--appendonly", "no"],
    ["--rdbcompression", "no"],
    ["--repl-diskless-sync", "yes"],
    ["--repl-diskless-sync-delay", "0"],
    ["--repl-diskless-load", "on-empty-db"],
];

const START_ATTEMPTS: u32 = 3;
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Redis {
    pub(crate) process: Process,
    address: SocketAddr,
    connection: BufReader<TcpStream>,
}

impl Redis {
    /// Redis cannot choose a port itself, and another process may take the one chosen for it.
    pub(crate) fn start() -> Outcome<Self> {
        (1..START_ATTEMPTS).fold(Self::try_start(), |redis, _| {
            redis.or_else(|_| Self::try_start())
        })
    }

    fn try_start() -> Outcome<Self> {
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        let process = Process::start(
            Command::new("redis-server")
                .current_dir(scratch_directory()?)
                .args(["--port", &address.port().to_string()])
                .args(SETTINGS.as_flattened()),
        )?;
        // Only this line proves that the port belongs to this server.
        process.wait_for("it listened", |line| {
            line.contains("Ready to accept connections")
        })?;
        let connection = TcpStream::connect(address)?;
        connection.set_read_timeout(Some(REPLY_TIMEOUT))?;
        Ok(Self {
            process,
            address,
            connection: BufReader::new(connection),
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
        let address = primary.address;
        self.call(&format!("REPLICAOF {} {}", address.ip(), address.port()))?;
        wait_until("the Redis replica has synchronised", || {
            Ok(self
                .call("INFO replication")?
                .contains("master_link_status:up"))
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

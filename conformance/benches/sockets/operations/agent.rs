//! The interfaces of the agent: HTTP on its control socket, and the command line.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use gossip_bench::Outcome;
use gossip_bench::launcher::{Launched, Launcher, Log, Network};
use gossip_bench::process::{Process, output, wait_until};
use percent_encoding::{NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde_json::{Value, json};

use crate::api::{Api, TTL, Write};
use crate::case::{Case, Interface, Probe, TIMEOUT};
use crate::embedded::MAX_MAP;
use crate::shape::Shape;

/// Precedes each key in a response. Generated keys and values need no escapes.
const KEY_FIELD: &str = r#""key":""#;

/// The largest page of `/v1/map`.
const MAX_PAGE: usize = 1000;

/// A persistent HTTP connection.
pub(crate) struct Connection(BufReader<UnixStream>);

impl Connection {
    fn open(socket: &Path) -> Outcome<Self> {
        let stream = UnixStream::connect(socket)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(Self(BufReader::with_capacity(1 << 16, stream)))
    }

    fn line(&mut self) -> Outcome<String> {
        let mut line = String::new();
        if self.0.read_line(&mut line)? == 0 {
            return Err("the agent closed the connection".into());
        }
        Ok(line.trim_end().to_ascii_lowercase())
    }

    /// Sends a request, and returns the status line of the response.
    fn send(&mut self, method: &str, target: &str, body: &[u8]) -> Outcome<String> {
        let length = body.len();
        let head = format!(
            "{method} {target} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n"
        );
        self.0
            .get_mut()
            .write_all(&[head.as_bytes(), body].concat())?;
        self.line()
    }

    /// Returns the body of a successful response.
    pub(crate) fn request(&mut self, method: &str, target: &str, body: &[u8]) -> Outcome<String> {
        let status = self.send(method, target, body)?;
        let mut length = None;
        loop {
            let header = self.line()?;
            if header.is_empty() {
                break;
            }
            if let Some(value) = header.strip_prefix("content-length: ") {
                length = Some(value.parse()?);
            }
        }
        let mut body = Vec::new();
        match length {
            Some(length) => _ = self.0.by_ref().take(length).read_to_end(&mut body)?,
            None => while self.read_chunk(&mut body)? > 0 {},
        }
        let body = String::from_utf8(body)?;
        if !is_success(&status) {
            return Err(format!("{method} {target}: {status}: {body}").into());
        }
        Ok(body)
    }

    fn read_chunk(&mut self, body: &mut Vec<u8>) -> Outcome<usize> {
        let length = u64::from_str_radix(&self.line()?, 16)?;
        let length = self.0.by_ref().take(length).read_to_end(body)?;
        self.line()?;
        Ok(length)
    }

    pub(crate) fn post(&mut self, path: &str, body: &Value) -> Outcome<()> {
        self.request("POST", path, body.to_string().as_bytes())
            .map(drop)
    }
}

fn is_success(status: &str) -> bool {
    status.starts_with("http/1.1 200")
}

fn encoded(text: &str) -> PercentEncode<'_> {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}

/// An agent without peers.
pub(crate) struct Agent {
    pub(crate) http: Connection,
    is_cli: bool,
    program: PathBuf,
    socket: PathBuf,
    _process: Process,
}

impl Agent {
    pub(crate) fn start(case: &Case<'_>) -> Outcome<Self> {
        Self::with_flags(case, &[])
    }

    pub(crate) fn with_flags(case: &Case<'_>, flags: &[&str]) -> Outcome<Self> {
        let program = case.setup.agent.clone();
        if !program.is_file() {
            return Err(format!("{} is missing; see `--agent`", program.display()).into());
        }
        let Launched { process, socket } =
            Launcher::new(&program, "agent", Network::Loopback, Log::Discarded)?
                .config(&format!("[protocol]\nmax_map = {MAX_MAP}\n"))?
                .flags(flags)
                .start()?;
        wait_until("the agent listens", || {
            Ok(UnixStream::connect(&socket).is_ok())
        })?;
        let agent = Self {
            http: Connection::open(&socket)?,
            is_cli: case.interface == Interface::Cli,
            program,
            socket,
            _process: process,
        };
        agent.run(&["wait", "--ready"])?;
        Ok(agent)
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.env_clear().env("GOSSIP_SOCKET", &self.socket);
        command.args(arguments);
        command
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> Outcome<String> {
        output(&mut self.command(arguments))
    }

    /// A further connection, for another thread.
    pub(crate) fn connect(&self) -> Outcome<Connection> {
        Connection::open(&self.socket)
    }

    /// Opens a stream, which lasts as long as the result.
    pub(crate) fn stream(&self, target: &str) -> Outcome<Connection> {
        let mut connection = Connection::open(&self.socket)?;
        let status = connection.send("GET", target, &[])?;
        if !is_success(&status) {
            return Err(format!("GET {target}: {status}").into());
        }
        Ok(connection)
    }

    /// Prepares a file for [`Self::import`].
    pub(crate) fn import_file(&self, keys: &[String], shape: &Shape) -> Outcome<PathBuf> {
        let path = self.socket.with_file_name("import.jsonl");
        let mut file = io::BufWriter::new(fs::File::create(&path)?);
        for (number, key) in keys.iter().enumerate() {
            writeln!(
                file,
                r#"{{"key":"{key}","value":"{}"}}"#,
                shape.value(number)
            )?;
        }
        file.flush()?;
        Ok(path)
    }

    pub(crate) fn import(&mut self, file: &Path) -> Outcome<()> {
        if self.is_cli {
            self.run(&["import", "--json", &file.to_string_lossy()])?;
        } else {
            self.http.request("POST", "/v1/import", &fs::read(file)?)?;
        }
        Ok(())
    }

    /// Returns the number of exported keys.
    pub(crate) fn export(&self) -> Outcome<usize> {
        let text = if self.is_cli {
            self.run(&["export"])?
        } else {
            // The agent closes the connection after an export.
            Connection::open(&self.socket)?.request("GET", "/v1/export", &[])?
        };
        Ok(text.lines().filter(|line| line.contains(KEY_FIELD)).count())
    }

    fn write_by_cli(&self, write: Write<'_>) -> Outcome<String> {
        let ttl = format!("--ttl={}s", TTL.as_secs());
        match write {
            Write::Put(key, value) => self.run(&["put", key, value]),
            Write::PutWithTtl(key, value) => self.run(&["put", key, value, &ttl]),
            Write::Batch(keys, value) => {
                let pairs: Vec<_> = keys.iter().map(|key| format!("{key}={value}")).collect();
                let mut arguments = vec!["batch"];
                arguments.extend(pairs.iter().map(String::as_str));
                self.run(&arguments)
            }
            Write::Delete(key) => self.run(&["delete", key]),
            Write::DeletePrefix(prefix) => self.run(&["delete", "--json", "--prefix", prefix]),
            Write::Increment(key) => self.run(&["add", key, "1"]),
            Write::IncrementWithTtl(key) => self.run(&["add", key, "1", &ttl]),
            Write::State(key, value) => self.run(&["state", "put", key, value]),
            Write::Attribute(key, value) => self.run(&["set", key, value]),
            Write::Broadcast(topic, payload) => self.run(&["broadcast", topic, payload]),
        }
    }

    fn read_page(&mut self, prefix: &str, after: &str, limit: usize) -> Outcome<String> {
        let (prefix, after) = (encoded(prefix), encoded(after));
        let target = format!("/v1/map?prefix={prefix}&after={after}&limit={limit}");
        self.http.request("GET", &target, &[])
    }
}

fn puts(keys: &[impl AsRef<str>], value: &str) -> Value {
    let puts = keys
        .iter()
        .map(|key| json!({"operation": "put", "key": key.as_ref(), "value": value}));
    json!({"operations": puts.collect::<Value>()})
}

impl Api for Agent {
    fn write(&mut self, write: Write<'_>) -> Outcome<()> {
        if self.is_cli {
            return self.write_by_cli(write).map(drop);
        }
        let ttl = TTL.as_secs();
        let (path, body) = match write {
            Write::Put(key, value) => ("/v1/put", json!({"key": key, "value": value})),
            Write::PutWithTtl(key, value) => (
                "/v1/put",
                json!({"key": key, "value": value, "lifetime_s": ttl}),
            ),
            Write::Batch(keys, value) => ("/v1/batch", puts(keys, value)),
            Write::Delete(key) => ("/v1/delete", json!({"key": key})),
            Write::DeletePrefix(prefix) => ("/v1/delete_prefix", json!({"prefix": prefix})),
            Write::Increment(key) => ("/v1/add", json!({"key": key, "by": 1})),
            Write::IncrementWithTtl(key) => {
                ("/v1/add", json!({"key": key, "by": 1, "lifetime_s": ttl}))
            }
            Write::State(key, value) => ("/v1/update_state", puts(&[key], value)),
            Write::Attribute(key, value) => ("/v1/set", json!({"key": key, "value": value})),
            Write::Broadcast(topic, payload) => {
                ("/v1/broadcast", json!({"topic": topic, "payload": payload}))
            }
        };
        self.http.post(path, &body)
    }

    fn get(&mut self, key: &str) -> Outcome<bool> {
        let text = if self.is_cli {
            self.run(&["get", key])?
        } else {
            self.http
                .request("GET", &format!("/v1/map/{}", encoded(key)), &[])?
        };
        Ok(!text.is_empty())
    }

    fn page(&mut self, prefix: &str, after: &str, limit: usize) -> Outcome<usize> {
        Ok(self
            .read_page(prefix, after, limit)?
            .matches(KEY_FIELD)
            .count())
    }

    fn list(&mut self, prefix: &str) -> Outcome<usize> {
        if self.is_cli {
            let table = self.run(&["ls", prefix])?;
            return Ok(table
                .lines()
                .filter(|line| line.starts_with(prefix))
                .count());
        }
        let mut total = 0;
        let mut after = String::new();
        loop {
            let page = self.read_page(prefix, &after, MAX_PAGE)?;
            let length = page.matches(KEY_FIELD).count();
            total += length;
            match page
                .rsplit_once(KEY_FIELD)
                .and_then(|(_, rest)| rest.split_once('"'))
            {
                Some((last, _)) if length == MAX_PAGE => last.clone_into(&mut after),
                _ => return Ok(total),
            }
        }
    }

    fn load(&mut self, keys: &[String], shape: &Shape) -> Outcome<()> {
        let mut batches = keys.chunks(2000).enumerate();
        batches.try_for_each(|(number, keys)| {
            self.http
                .post("/v1/batch", &puts(keys, shape.value(number)))
        })
    }

    fn probe(&self) -> Outcome<Option<Probe>> {
        let mut connection = Connection::open(&self.socket)?;
        let body = json!({"key": "probe"});
        Ok(Some(Box::new(move || connection.post("/v1/unset", &body))))
    }
}

//! Fixtures: a CA, nodes with their files and clock, and connections over in-memory pipes.

mod files;
mod handshakes;
mod reloads;

use std::collections::VecDeque;
use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
};
use rustls::pki_types::UnixTime;
use rustls::time_provider::TimeProvider;
use tempfile::TempDir;

use super::{Session, Shared, Tls};
use crate::config::tls::{TlsCause, TlsError, TlsFiles};

const NAME: &str = "gossip.test";

/// The first second of a year.
fn year(year: i32) -> u64 {
    let seconds = date_time_ymd(year, 1, 1).unix_timestamp();
    seconds.try_into().unwrap()
}

#[derive(Debug)]
struct Clock(AtomicU64);

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        let seconds = Duration::from_secs(self.0.load(Ordering::Relaxed));
        Some(UnixTime::since_unix_epoch(seconds))
    }
}

struct Ca(CertifiedIssuer<'static, KeyPair>);

/// A certificate and its key, as PEM.
struct Leaf {
    cert: String,
    key: String,
}

impl Ca {
    fn params(name: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    }

    fn new(name: &str) -> Self {
        let key = KeyPair::generate().unwrap();
        Self(CertifiedIssuer::self_signed(Self::params(name), key).unwrap())
    }

    fn intermediate(&self, expires: i32) -> Self {
        let (mut params, key) = (Self::params("intermediate"), KeyPair::generate().unwrap());
        params.not_after = date_time_ymd(expires, 1, 1);
        Self(CertifiedIssuer::signed_by(params, key, &self.0).unwrap())
    }

    fn pem(&self) -> String {
        self.0.pem()
    }

    /// A certificate for [`NAME`] and 127.0.0.1, valid from 2020 to 2040.
    fn leaf(&self) -> Leaf {
        self.leaf_with(|_| {})
    }

    fn leaf_with(&self, change: impl FnOnce(&mut CertificateParams)) -> Leaf {
        let mut params = CertificateParams::new([NAME.into(), "127.0.0.1".into()]).unwrap();
        params.not_before = date_time_ymd(2020, 1, 1);
        params.not_after = date_time_ymd(2040, 1, 1);
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        Leaf {
            cert: params.signed_by(&key, &self.0).unwrap().pem(),
            key: key.serialize_pem(),
        }
    }
}

/// A node's files, and its clock, which starts in 2030.
struct Disk {
    folder: TempDir,
    files: TlsFiles,
    clock: Arc<Clock>,
}

impl Disk {
    fn new(ca: &str, leaf: &Leaf) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = |name| folder.path().join(name);
        let mut files = TlsFiles::new(path("ca.pem"), path("cert.pem"), path("key.pem"));
        files.check_every = Duration::ZERO;
        let clock = Arc::new(Clock(year(2030).into()));
        let disk = Self {
            folder,
            files,
            clock,
        };
        disk.write(ca, leaf);
        disk
    }

    fn of(ca: &Ca) -> Self {
        Self::new(&ca.pem(), &ca.leaf())
    }

    fn named(mut self, name: &str) -> Self {
        self.files.name = Some(name.to_owned());
        self
    }

    fn write(&self, ca: &str, leaf: &Leaf) {
        fs::write(&self.files.ca, ca).unwrap();
        fs::write(&self.files.cert, &leaf.cert).unwrap();
        fs::write(&self.files.key, &leaf.key).unwrap();
    }

    fn set_time(&self, seconds: u64) {
        self.clock.0.store(seconds, Ordering::Relaxed);
    }

    fn try_start(&self) -> Result<Tls, TlsError> {
        Shared::with_clock(&self.files, "a", self.clock.clone()).map(Tls)
    }

    fn start(&self) -> Tls {
        self.try_start().unwrap()
    }
}

/// One end of a nonblocking connection.
#[derive(Default)]
struct Pipe {
    incoming: VecDeque<u8>,
    outgoing: Vec<u8>,
    is_closed: bool,
    is_full: bool,
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.incoming.read(buffer)? {
            0 if !self.is_closed => Err(ErrorKind::WouldBlock.into()),
            length => Ok(length),
        }
    }
}

impl Write for Pipe {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        match (self.is_closed, self.is_full) {
            (true, _) => Err(ErrorKind::BrokenPipe.into()),
            (_, true) => Err(ErrorKind::WouldBlock.into()),
            _ => self.outgoing.write(data),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct End {
    session: Session,
    pipe: Pipe,
    received: Vec<u8>,
    error: Option<io::Error>,
}

impl End {
    fn new(session: io::Result<Session>) -> Self {
        Self {
            session: session.unwrap(),
            pipe: Pipe::default(),
            received: Vec::new(),
            error: None,
        }
    }

    fn send(&mut self, data: &[u8]) -> io::Result<usize> {
        self.session.write(&mut self.pipe, data)
    }

    /// Reads until the input is drained or the session fails.
    fn drain(&mut self) {
        let mut buffer = [0; 1000];
        while self.error.is_none() {
            match self.session.read(&mut self.pipe, &mut buffer) {
                Ok(0) => return,
                Ok(length) => self.received.extend(&buffer[..length]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => self.error = Some(error),
            }
        }
    }
}

struct Link {
    client: End,
    server: End,
    /// All bytes in both directions.
    wire: Vec<u8>,
}

fn address(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

impl Link {
    /// Connects to 127.0.0.1 from an address that no certificate carries, and sends a greeting each
    /// way.
    fn new(client: &Tls, server: &Tls) -> Self {
        Self::to("127.0.0.1:7946", client, server)
    }

    fn to(dialled: &str, client: &Tls, server: &Tls) -> Self {
        let mut link = Self {
            client: End::new(client.connect(address(dialled))),
            server: End::new(server.accept(address("127.0.0.9:40000"))),
            wire: Vec::new(),
        };
        link.exchange();
        link
    }

    fn run(&mut self) {
        for _ in 0..4 {
            self.client.drain();
            self.wire.extend(&self.client.pipe.outgoing);
            let sent = self.client.pipe.outgoing.drain(..);
            self.server.pipe.incoming.extend(sent);
            self.server.drain();
            self.wire.extend(&self.server.pipe.outgoing);
            let sent = self.server.pipe.outgoing.drain(..);
            self.client.pipe.incoming.extend(sent);
        }
    }

    /// Sends a greeting each way. Returns whether the client and the server received theirs.
    fn exchange(&mut self) -> [bool; 2] {
        for end in [&mut self.client, &mut self.server] {
            end.received.clear();
            if end.error.is_none() {
                end.error = end.send(b"a greeting").err();
            }
        }
        self.run();
        self.delivered()
    }

    fn delivered(&self) -> [bool; 2] {
        [&self.client, &self.server].map(|end| end.received == b"a greeting")
    }
}

fn causes(tls: &Tls) -> Vec<TlsCause> {
    tls.status().recent.iter().map(|one| one.cause).collect()
}

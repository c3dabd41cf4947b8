//! Clients that each send one write at a time over a Unix socket, to an agent or to Redis.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::thread;
use std::time::{Duration, Instant};

use crate::workload::now_micros;
use crate::{Outcome, serve};

const VALUE_BYTES: usize = 100;

/// Each client cycles through this many keys of its own.
const KEYS_PER_CLIENT: u64 = 1000;

const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// All that differs between the two sides.
pub(crate) struct Protocol {
    encode: fn(to: &mut Vec<u8>, key: &str, value: &str) -> io::Result<()>,
    success: &'static [u8],
    end: &'static [u8],
}

pub(crate) const HTTP: Protocol = Protocol {
    encode: |to, key, value| {
        let length = r#"{"key":"","value":""}"#.len() + key.len() + value.len();
        write!(to, "POST /v1/put HTTP/1.1\r\nHost: localhost\r\n")?;
        write!(to, "Content-Length: {length}\r\n\r\n")?;
        write!(to, r#"{{"key":"{key}","value":"{value}"}}"#)
    },
    success: b"HTTP/1.1 200 ",
    end: b"}\n",
};

pub(crate) const RESP: Protocol = Protocol {
    encode: |to, key, value| {
        write!(to, "*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n", key.len())?;
        write!(to, "${}\r\n{value}\r\n", value.len())
    },
    success: b"+OK",
    end: b"\r\n",
};

/// Answers `requests CLIENTS MILLIS PAUSE_MICROS` with the successful requests per second.
/// `follow STREAMS` opens event streams of an agent, and reads them until the process ends.
pub(crate) fn run(protocol: &Protocol, socket: &str) -> Outcome<()> {
    serve(|command, numbers| match (command, numbers) {
        ("requests", &[clients, millis, pause]) => {
            let began = Instant::now();
            let schedule = (
                began + Duration::from_millis(millis),
                Duration::from_micros(pause),
            );
            let requests = write_from(clients, |client| {
                write_until(schedule, protocol, socket, client)
            })?;
            Ok((f64::from(requests) / began.elapsed().as_secs_f64()).to_string())
        }
        ("follow", &[streams]) => {
            for _ in 0..streams {
                let mut stream = UnixStream::connect(socket)?;
                stream.write_all(b"GET /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n")?;
                let mut status = vec![0; protocol.success.len()];
                stream.read_exact(&mut status)?;
                if status != protocol.success {
                    return Err("the agent refused an event stream".into());
                }
                thread::spawn(move || io::copy(&mut stream, &mut io::sink()));
            }
            Ok(String::from("following"))
        }
        _ => Err(format!("invalid command: {command} {numbers:?}").into()),
    })
}

/// Runs each client on its own thread, and adds up their requests.
fn write_from(clients: u64, write: impl Fn(u64) -> io::Result<u32> + Sync) -> io::Result<u32> {
    thread::scope(|scope| {
        let write = &write;
        let start = |client| scope.spawn(move || write(client));
        let threads: Vec<_> = (0..clients).map(start).collect();
        let panicked = |_| io::Error::other("a client panicked");
        threads
            .into_iter()
            .map(|thread| thread.join().map_err(panicked)?)
            .sum()
    })
}

fn write_until(
    (end, pause): (Instant, Duration),
    protocol: &Protocol,
    socket: &str,
    client: u64,
) -> io::Result<u32> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    let (mut message, mut buffer, mut requests) = (Vec::new(), [0; 1024], 0);
    let padding = "v".repeat(VALUE_BYTES - 20);
    while Instant::now() < end {
        let key = client * KEYS_PER_CLIENT + u64::from(requests) % KEYS_PER_CLIENT;
        // Every write changes its value, also one of an earlier command, and so causes an event.
        let (key, value) = (
            format!("key/{key:07}"),
            format!("{:020}{padding}", now_micros()),
        );
        (protocol.encode)(&mut message, &key, &value)?;
        stream.write_all(&message)?;
        message.clear();
        while !message.ends_with(protocol.end) {
            match stream.read(&mut buffer)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                length => message.extend_from_slice(buffer.split_at(length).0),
            }
        }
        if !message.starts_with(protocol.success) {
            return Err(io::Error::other(String::from_utf8_lossy(&message)));
        }
        message.clear();
        requests += 1;
        thread::sleep(pause);
    }
    Ok(requests)
}

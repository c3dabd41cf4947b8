//! A child process that runs a whole cluster, in a network namespace of its own.
//!
//! Both implementations read one command per line. Times are microseconds on the child's clock.
//!
//! | Command | Effect | Answer |
//! |---|---|---|
//! | `start N` | Starts N nodes at once, with the first as their seed | The time of the command |
//! | `update I` | Changes an attribute of node I | The same |
//! | `crash I` | Stops node I without leaving | The same |
//! | `status` | | The fields of [`Status`] |

use std::ffi::OsString;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use gossip_bench::Outcome;
use gossip_bench::process::Process;

/// Events are timed in the child, so polling can be slow enough not to disturb it.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Totals over the events of all nodes.
pub(crate) struct Status {
    /// The peers that running nodes see as up.
    pub(crate) up: u64,
    pub(crate) downs: u64,
    pub(crate) updates: u64,
    pub(crate) last_event: Duration,
}

pub(crate) struct Cluster {
    pub(crate) process: Process,
    pub(crate) running: u32,
    pub(crate) timeout: Duration,
}

impl Cluster {
    /// Starts the process, without any nodes.
    pub(crate) fn new(program: &[OsString], timeout: Duration) -> Outcome<Self> {
        let script = r#"ulimit -n "$(ulimit -Hn)" && ip link set lo up && exec "$@""#;
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "sh", "-c", script, "sh"]);
        let cluster = Self {
            process: Process::start(command.args(program))?,
            running: 0,
            timeout,
        };
        cluster.status().map_err(|error| {
            format!("{error}; install iproute2 and allow unprivileged user namespaces")
        })?;
        Ok(cluster)
    }

    /// Returns the time at which the child read the command.
    pub(crate) fn command(&self, name: &str, number: u32) -> Outcome<Duration> {
        let answer = self.process.ask(&format!("{name} {number}"))?;
        Ok(Duration::from_micros(answer.parse()?))
    }

    pub(crate) fn status(&self) -> Outcome<Status> {
        let answer = self.process.ask("status")?;
        let numbers: Result<Vec<u64>, _> = answer.split(' ').map(str::parse).collect();
        let &[up, downs, updates, last_event] = numbers?.as_slice() else {
            return Err(format!("unexpected status {answer:?}").into());
        };
        Ok(Status {
            up,
            downs,
            updates,
            last_event: Duration::from_micros(last_event),
        })
    }

    /// Whether every running node sees as many peers up as are running.
    pub(crate) fn has_converged(&self, status: &Status) -> bool {
        status.up == u64::from(self.running) * u64::from(self.running - 1)
    }

    /// Returns the seconds from `began` to the event that met a condition, or infinity on timeout.
    pub(crate) fn time(&self, began: Duration, is_done: impl Fn(&Status) -> bool) -> Outcome<f64> {
        let deadline = Instant::now() + self.timeout;
        while Instant::now() < deadline {
            thread::sleep(POLL_INTERVAL);
            let status = self.status()?;
            if is_done(&status) {
                return Ok(status.last_event.saturating_sub(began).as_secs_f64());
            }
        }
        Ok(f64::INFINITY)
    }

    /// CPU seconds, IP packets and bytes so far. The kernel counts them, so headers and
    /// memberlist's TCP exchanges are included.
    pub(crate) fn usage(&self) -> Outcome<[f64; 3]> {
        let devices = fs::read_to_string(format!("/proc/{}/net/dev", self.process.id()))?;
        let (_, loopback) = devices.split_once(" lo:").ok_or("no loopback device")?;
        let mut counters = loopback.split_whitespace();
        let mut next = || counters.next().unwrap_or_default().parse();
        let (bytes, packets) = (next()?, next()?);
        Ok([self.process.cpu_time()?.as_secs_f64(), packets, bytes])
    }

    #[cfg(unix)]
    pub(crate) fn suspend(&self, duration: Duration) -> Outcome<()> {
        use rustix::process::{Pid, Signal, kill_process};

        let id = Pid::from_raw(self.process.id().try_into()?).ok_or("invalid process id")?;
        kill_process(id, Signal::STOP)?;
        thread::sleep(duration);
        Ok(kill_process(id, Signal::CONT)?)
    }

    #[cfg(not(unix))]
    pub(crate) fn suspend(&self, _: Duration) -> Outcome<()> {
        Err("suspending a process needs Unix signals".into())
    }
}

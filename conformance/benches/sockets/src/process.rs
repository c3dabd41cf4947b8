//! Child processes, which end when they are dropped or the benchmark is interrupted.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use tempfile::TempDir;

use crate::Outcome;

/// The limit for every wait.
const TIMEOUT: Duration = Duration::from_secs(90);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Everything that must not outlive the benchmark.
struct Resources {
    children: BTreeMap<u32, Child>,
    scratch: Option<TempDir>,
}

static RESOURCES: Mutex<Resources> = Mutex::new(Resources {
    children: BTreeMap::new(),
    scratch: None,
});

fn resources() -> MutexGuard<'static, Resources> {
    RESOURCES.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Resources {
    fn release(&mut self) {
        std::mem::take(&mut self.children)
            .into_values()
            .for_each(end);
        self.scratch = None;
    }
}

fn end(mut child: Child) {
    // It may have exited already. Its id is not reused before `wait`.
    let _ = child.kill();
    let _ = child.wait();
}

/// Ends all children and removes the scratch directory.
pub fn clean_up() {
    resources().release();
}

/// Calls [`clean_up`] and exits when a signal would end the benchmark.
#[cfg(unix)]
pub fn clean_up_on_signal() -> Outcome<()> {
    use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};

    let mut signals = signal_hook::iterator::Signals::new([SIGHUP, SIGINT, SIGQUIT, SIGTERM])?;
    thread::spawn(move || {
        if let Some(signal) = signals.forever().next() {
            // Holding the lock keeps other threads from starting further children.
            let mut resources = resources();
            resources.release();
            std::process::exit(128 + signal);
        }
    });
    Ok(())
}

/// A new, empty directory that is removed when the benchmark ends.
pub fn scratch_directory() -> Outcome<PathBuf> {
    let mut resources = resources();
    let root = match resources.scratch.take() {
        Some(root) => root,
        None => TempDir::with_prefix("gossip-bench-")?,
    };
    Ok(TempDir::new_in(resources.scratch.insert(root))?.keep())
}

/// A command whose environment has only `PATH`, because agents take settings from theirs.
pub fn clean_command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command
        .env_clear()
        .envs(env::var_os("PATH").map(|path| ("PATH", path)));
    command
}

/// Whether a program is in `PATH`.
pub fn is_installed(program: &str) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).any(|directory| directory.join(program).is_file())
}

/// Runs a command to completion and returns its output.
pub fn output(command: &mut Command) -> Outcome<String> {
    let output = command
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| format!("cannot run {command:?}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{command:?} failed with {}", output.status).into());
    }
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Polls a condition until it holds or the wait times out.
pub fn wait_until(what: &str, mut is_done: impl FnMut() -> Outcome<bool>) -> Outcome<()> {
    let began = Instant::now();
    while !is_done()? {
        if began.elapsed() > TIMEOUT {
            return Err(format!("timed out after {TIMEOUT:?} waiting until {what}").into());
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// A child process with line-based input and output.
#[derive(Debug)]
pub struct Process {
    id: u32,
    program: String,
    input: ChildStdin,
    /// Each line of output, with the time at which it was read.
    lines: Receiver<(Instant, String)>,
}

impl Process {
    /// Starts a command. Its standard error is that of the benchmark.
    pub fn start(command: &mut Command) -> Outcome<Self> {
        let program = command.get_program().to_string_lossy().into_owned();
        let mut resources = resources();
        let child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| format!("cannot start {program}: {error}"))?;
        let id = child.id();
        let child = resources.children.entry(id).or_insert(child);
        let input = child.stdin.take().ok_or("no standard input")?;
        let output = child.stdout.take().ok_or("no standard output")?;
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            let mut lines = BufReader::new(output).lines().map_while(Result::ok);
            lines.try_for_each(|line| sender.send((Instant::now(), line)))
        });
        Ok(Self {
            id,
            program,
            input,
            lines,
        })
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.id
    }

    /// Writes a line to its standard input.
    pub fn send(&self, line: &str) -> Outcome<()> {
        Ok((&self.input).write_all(format!("{line}\n").as_bytes())?)
    }

    /// Skips output until a line matches, and returns that line and its time.
    pub fn wait_for(
        &self,
        what: &str,
        mut matches: impl FnMut(&str) -> bool,
    ) -> Outcome<(Instant, String)> {
        let deadline = Instant::now() + TIMEOUT;
        let mut last = String::new();
        let problem = loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            match self.lines.recv_timeout(remaining) {
                Ok((time, line)) if matches(&line) => return Ok((time, line)),
                Ok((_, line)) => last = line,
                Err(RecvTimeoutError::Timeout) => break "timed out",
                Err(RecvTimeoutError::Disconnected) => break "exited",
            }
        };
        Err(format!(
            "{} {problem} before {what}; last output: {last:?}",
            self.program
        )
        .into())
    }

    /// The next line of output.
    pub fn answer(&self) -> Outcome<String> {
        Ok(self.wait_for("it answered", |_| true)?.1)
    }

    /// Sends a line, and returns the next line of output.
    pub fn ask(&self, command: &str) -> Outcome<String> {
        self.send(command)?;
        self.answer()
    }

    /// User and system time of the threads that are still running. Unlike the totals in
    /// `/proc/PID/stat`, it is precise enough for an idle process.
    pub fn cpu_time(&self) -> Outcome<Duration> {
        let mut total = Duration::ZERO;
        for thread in fs::read_dir(format!("/proc/{}/task", self.id))? {
            let times = fs::read_to_string(thread?.path().join("schedstat"))?;
            total += Duration::from_nanos(times.split(' ').next().unwrap_or_default().parse()?);
        }
        Ok(total)
    }

    /// Its resident set size.
    pub fn resident_bytes(&self) -> Outcome<f64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.id))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kibibytes = line.and_then(|line| line.split_whitespace().next());
        Ok(kibibytes.ok_or("a process has exited")?.parse::<f64>()? * 1024.0)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(child) = resources().children.remove(&self.id) {
            end(child);
        }
    }
}

/// The total CPU time of these processes.
pub fn cpu_time<'a>(processes: impl IntoIterator<Item = &'a Process>) -> Outcome<Duration> {
    processes.into_iter().map(Process::cpu_time).sum()
}

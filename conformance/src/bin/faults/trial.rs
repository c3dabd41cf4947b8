//! Applies one mutation and runs its test.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::list::Fault;
use crate::tree::Tree;

/// The result of testing a mutation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Its test fails.
    Caught,
    /// Its test passes.
    Missed,
    /// Its test timed out.
    TimedOut,
    /// The run failed, but not in the named test.
    Elsewhere,
    /// There is no such test.
    NoTest,
    /// The lines to replace were not found.
    Gone,
    /// The mutated code does not compile. Holds the compiler's first error.
    Broken(String),
}

impl Outcome {
    pub(crate) fn describe(&self) -> &str {
        match self {
            Self::Caught => "caught",
            Self::Missed => "NOT CAUGHT",
            Self::TimedOut => "TIMED OUT",
            Self::Elsewhere => "FAILS ELSEWHERE",
            Self::NoTest => "NO SUCH TEST",
            Self::Gone => "LINES NOT FOUND",
            Self::Broken(_) => "DOES NOT COMPILE",
        }
    }
}

/// A working copy of the code, with its own build directory.
#[derive(Debug)]
pub(crate) struct Bench {
    code: PathBuf,
    built: PathBuf,
    log: PathBuf,
    jobs: usize,
}

impl Bench {
    /// Creates or updates the working copy in `folder`.
    pub(crate) fn new(tree: &Tree, folder: &Path, jobs: usize) -> io::Result<Self> {
        let bench = Self {
            code: folder.join("code"),
            built: folder.join("built"),
            log: folder.join("log"),
            jobs,
        };
        fs::create_dir_all(&bench.code)?;
        tree.copy_to(&bench.code)?;
        Ok(bench)
    }

    /// Applies a mutation, runs its test and restores the file.
    pub(crate) fn run(&self, fault: &Fault, limit: Duration) -> io::Result<Outcome> {
        let file = self.code.join(&fault.file);
        let Ok(original) = fs::read_to_string(&file) else {
            return Ok(Outcome::Gone);
        };
        let Some(mutated) = fault.apply(&original) else {
            return Ok(Outcome::Gone);
        };
        fs::write(&file, mutated)?;
        let outcome = self.test(fault, limit);
        fs::write(&file, original)?;
        outcome
    }

    fn test(&self, fault: &Fault, limit: Duration) -> io::Result<Outcome> {
        let log = File::create(&self.log)?;
        let mut cargo = Command::new(env!("CARGO"));
        cargo
            .args(["test", "--profile", "long"])
            .args(fault.target.arguments())
            .args(["--color", "never", "--", "--include-ignored", &fault.test])
            .current_dir(&self.code)
            .env("CARGO_TARGET_DIR", &self.built)
            .env("CARGO_BUILD_JOBS", self.jobs.to_string())
            .env("CARGO_INCREMENTAL", "1")
            .stderr(log.try_clone()?)
            .stdout(log);
        if std::env::var_os("PROPTEST_CASES").is_none() {
            // Some mutations fail only one in several hundred cases.
            cargo.env("PROPTEST_CASES", "2000");
        }
        let Some(status) = wait(spawn(&mut cargo)?, limit)? else {
            return Ok(Outcome::TimedOut);
        };
        let output = String::from_utf8_lossy(&fs::read(&self.log)?).into_owned();
        Ok(classify(status.success(), &output, &fault.test))
    }

    /// The path of the last test's output.
    pub(crate) fn log(&self) -> &Path {
        &self.log
    }
}

/// Derives the outcome from cargo's exit status and output.
fn classify(succeeds: bool, output: &str, test: &str) -> Outcome {
    let any = |begin: &str| {
        let mut lines = output.lines();
        lines.any(|line| line.starts_with(begin) && line.contains(test))
    };
    let is_there = any("test ");
    // libtest prints a heading for each failure, unless a signal killed the test.
    let fails = any("---- ");
    let dies = is_there && output.contains("(signal: ");
    match (succeeds, is_there) {
        (true, true) => Outcome::Missed,
        (true, false) => Outcome::NoTest,
        (false, _) if fails || dies => Outcome::Caught,
        (false, _) => match output.lines().find(|line| line.starts_with("error")) {
            Some(error) if output.contains("could not compile") => {
                Outcome::Broken(error.to_owned())
            }
            _ => Outcome::Elsewhere,
        },
    }
}

/// The ids of the running tests, or `None` once the program is exiting.
static RUNNING: Mutex<Option<Vec<u32>>> = Mutex::new(Some(Vec::new()));

fn running() -> MutexGuard<'static, Option<Vec<u32>>> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Kills the running tests and prevents new ones. A mutated test may never end by itself.
pub(crate) fn kill_all() {
    for id in running().take().into_iter().flatten() {
        // The test may have ended just now.
        let _ = kill_group(id);
    }
}

fn kill_group(id: u32) -> io::Result<()> {
    let group = format!("-{id}");
    Command::new("kill")
        .args(["-KILL", "--", &group])
        .output()?;
    Ok(())
}

/// Starts a process in a group of its own, so that its descendants can be killed with it.
fn spawn(command: &mut Command) -> io::Result<Child> {
    #[cfg(unix)]
    std::os::unix::process::CommandExt::process_group(command, 0);
    let mut running = running();
    let running = running.as_mut().ok_or(io::ErrorKind::Interrupted)?;
    command.spawn().inspect(|child| running.push(child.id()))
}

/// The exit status of a process, or `None` if it was killed at the time limit.
fn wait(mut child: Child, limit: Duration) -> io::Result<Option<ExitStatus>> {
    let began = Instant::now();
    let mut status = child.try_wait()?;
    while status.is_none() && began.elapsed() < limit {
        std::thread::sleep(Duration::from_millis(20));
        status = child.try_wait()?;
    }
    if let Some(running) = running().as_mut() {
        running.retain(|&id| id != child.id());
    }
    if status.is_none() {
        if cfg!(unix) {
            kill_group(child.id())?;
        } else {
            child.kill()?;
        }
        child.wait()?;
    }
    Ok(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_failures_are_distinguished_from_compile_errors() {
        let cases = [
            (true, "test a::it_is_so ... ok", Outcome::Missed),
            (true, "running 0 tests", Outcome::NoTest),
            (
                false,
                "test a::it_is_so ... FAILED\n---- a::it_is_so stdout ----",
                Outcome::Caught,
            ),
            // A test that prints output between its name and its result.
            (
                false,
                "test it_is_so ... why\nFAILED\n---- it_is_so ----",
                Outcome::Caught,
            ),
            (
                false,
                "test it_is_so ...\n(signal: 6, SIGABRT)",
                Outcome::Caught,
            ),
            (
                false,
                "test other ... FAILED\n---- other ----",
                Outcome::Elsewhere,
            ),
            (
                false,
                "error[E0425]: what?\nerror: could not compile",
                Outcome::Broken("error[E0425]: what?".to_owned()),
            ),
        ];
        for (succeeds, output, expected) in cases {
            assert_eq!(classify(succeeds, output, "it_is_so"), expected, "{output}");
        }
    }
}

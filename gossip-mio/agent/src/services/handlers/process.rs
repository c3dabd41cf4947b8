//! Runs a handler's program once, within its time and output limits.

use std::io::{self, PipeWriter, Read, Write};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use std::{env, thread};

use gossip_mio::gossip_core::MAX_VALUE;

use crate::base::answer::{AnswerError, ErrorKind};
use crate::base::duration::format_duration;
use crate::platform::{children, heap};
use crate::settings::rule::Rule;

/// The bounds of the interval at which a running program is polled. It starts short because the
/// rule's next event waits for this one.
const MIN_POLL_INTERVAL: Duration = Duration::from_micros(500);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Where a program's standard output goes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stdout {
    Log,
    /// It is returned, up to `MAX_VALUE` bytes.
    Answer,
}

/// Why a handler failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failed {
    #[error("cannot start: {0}")]
    Start(io::Error),
    #[error("failed: {0}")]
    Io(#[from] io::Error),
    #[error("failed: {0}")]
    Status(ExitStatus),
    #[error("was killed after {}", format_duration(*.0))]
    Timeout(Duration),
    #[error("wrote more than the {MAX_VALUE} bytes that an answer can hold")]
    TooLarge,
    #[error("wrote an answer that starts with the reserved error prefix")]
    Reserved,
}

impl Failed {
    /// The error for the requester of a query. It does not reveal the command.
    pub(super) fn to_answer(&self) -> AnswerError {
        let kind = match self {
            Self::Timeout(_) => ErrorKind::Timeout,
            Self::TooLarge => ErrorKind::TooLarge,
            Self::Start(_) | Self::Io(_) | Self::Status(_) | Self::Reserved => ErrorKind::Failed,
        };
        AnswerError::new(kind, &self.to_string())
    }
}

/// One run of a rule's program.
pub(super) struct Invocation<'a> {
    pub(super) rule: &'a Rule,
    pub(super) variables: Vec<(String, String)>,
    pub(super) socket: Option<&'a Path>,
    pub(super) input: &'a [u8],
    pub(super) stdout: Stdout,
}

impl Invocation<'_> {
    /// Runs the program to its end. Returns its answer, which is empty with `Stdout::Log`.
    pub(super) fn run(&self, log: &PipeWriter) -> Result<Vec<u8>, Failed> {
        let mut child = self.spawn(log).map_err(Failed::Start)?;
        match self.supervise(&mut child) {
            Ok((status, _)) if !status.success() => Err(Failed::Status(status)),
            Ok((_, answer)) if answer.len() > MAX_VALUE => Err(Failed::TooLarge),
            Ok((_, answer)) if AnswerError::decode(&answer).is_some() => Err(Failed::Reserved),
            Ok((_, answer)) => Ok(answer),
            Err(failed) => {
                children::kill(child);
                Err(failed)
            }
        }
    }

    fn spawn(&self, log: &PipeWriter) -> io::Result<Child> {
        let mut command = Command::new(self.rule.run.program());
        command.args(self.rule.run.arguments());
        command.stdin(Stdio::piped()).stderr(log.try_clone()?);
        match self.stdout {
            Stdout::Log => command.stdout(log.try_clone()?),
            Stdout::Answer => command.stdout(Stdio::piped()),
        };
        for (name, _) in env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"GOSSIP_") {
                command.env_remove(name);
            }
        }
        // These address the agent. A program such as systemctl would notify in its name.
        for name in ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"] {
            command.env_remove(name);
        }
        heap::hide_variables(&mut command);
        command.envs(self.variables.iter().cloned());
        command.envs(self.socket.map(|path| ("GOSSIP_SOCKET", path)));
        children::spawn(&mut command)
    }

    /// Feeds the input and collects the answer until the program exits. Neither blocks, because the
    /// program may never read, and a background process may keep its pipes open.
    fn supervise(&self, child: &mut Child) -> Result<(ExitStatus, Vec<u8>), Failed> {
        let (begun, timeout) = (Instant::now(), self.rule.timeout());
        let (mut stdin, mut stdout) = (child.stdin.take(), child.stdout.take());
        if let Some(pipe) = &stdin {
            children::set_nonblocking(pipe)?;
        }
        if let Some(pipe) = &stdout {
            children::set_nonblocking(pipe)?;
        }
        let (mut input, mut answer) = (self.input, Vec::new());
        let mut interval = MIN_POLL_INTERVAL;
        loop {
            if let Some(pipe) = &mut stdin {
                match pipe.write(input) {
                    Ok(written) => {
                        input = input.get(written..).unwrap_or_default();
                        interval = MIN_POLL_INTERVAL;
                    }
                    Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                    // The program has closed its input.
                    Err(_) => input = &[],
                }
            }
            if input.is_empty() {
                stdin = None;
            }
            // Checked before the read, so that the last read sees everything the program wrote.
            let status = children::try_wait(child)?;
            if let Some(pipe) = &mut stdout {
                read_available(pipe, &mut answer);
            }
            match status {
                Some(status) => return Ok((status, answer)),
                None if answer.len() > MAX_VALUE => return Err(Failed::TooLarge),
                None if begun.elapsed() >= timeout => return Err(Failed::Timeout(timeout)),
                None => thread::sleep(interval),
            }
            interval = (interval * 3 / 2).min(MAX_POLL_INTERVAL);
        }
    }
}

/// Appends what a nonblocking pipe holds, up to one byte more than `MAX_VALUE` in all.
fn read_available(pipe: impl Read, answer: &mut Vec<u8>) {
    let space = (MAX_VALUE + 1).saturating_sub(answer.len());
    let mut limited = pipe.take(space.try_into().unwrap_or_default());
    // An empty pipe ends the read with `WouldBlock`, which keeps the bytes read so far.
    let _ = limited.read_to_end(answer);
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// Runs a script, and returns its outcome and a reader of its log.
    fn run(script: &str, timeout: &str, input: &[u8]) -> (Result<Vec<u8>, Failed>, io::PipeReader) {
        let rule = format!("query = 'q'\ntimeout = '{timeout}'\nrun = ['sh', '-c', '{script}']");
        let invocation = Invocation {
            rule: &toml::from_str(&rule).unwrap(),
            variables: Vec::new(),
            socket: None,
            input,
            stdout: Stdout::Answer,
        };
        let (reader, writer) = io::pipe().unwrap();
        (invocation.run(&writer), reader)
    }

    #[test]
    fn a_hung_handler_that_never_reads_is_killed_with_its_children() {
        let script = "(sleep 30; echo survived >&2) & wait";
        let (outcome, log) = run(script, "300ms", &vec![0; 1 << 20]);
        assert_matches!(outcome, Err(Failed::Timeout(_)), "{outcome:?}");
        // The log ends when the last process that holds it has exited.
        assert_eq!(io::read_to_string(log).unwrap(), "");
    }

    #[test]
    fn an_answer_is_the_exact_output_up_to_the_limit() {
        let bytes: Vec<u8> = (0..=u8::MAX).cycle().take(MAX_VALUE + 1).collect();
        let fitting = &bytes[..MAX_VALUE];
        assert_eq!(run("cat", "40s", fitting).0.unwrap(), fitting);
        assert_matches!(run("cat", "40s", &bytes).0, Err(Failed::TooLarge));
        assert_matches!(run("yes", "40s", b"").0, Err(Failed::TooLarge));
        let forged = AnswerError::new(ErrorKind::Busy, "").encode();
        let (outcome, _) = run("cat", "40s", &forged);
        assert_matches!(outcome, Err(Failed::Reserved));
    }

    #[test]
    fn a_background_process_does_not_delay_the_answer() {
        // The loop holds standard output until the log's reader is dropped.
        let script = "while echo >&2; do sleep 1; done & echo ok";
        assert_eq!(run(script, "40s", b"").0.unwrap(), b"ok\n");
    }
}

//! Copies the output of a rule's programs to the agent's log.
//!
//! A program that inherited the agent's standard error would block whenever that does. It writes
//! to a pipe instead. The pipe outlives each run, because a background process that the program
//! leaves behind would otherwise die of SIGPIPE.

use std::io::{self, BufRead, BufReader, PipeReader, PipeWriter, Read, Write};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use crate::output::printable::plain_bytes;
use crate::output::report::print_diagnostic;
use crate::platform::children;

/// The length at which a line is split.
const MAX_LINE_BYTES: u64 = 4096;

/// The number of lines logged per rule and `RATE_WINDOW`, so that one program cannot crowd the
/// agent's own lines out of the log.
const MAX_LINES_PER_WINDOW: usize = 100;

const RATE_WINDOW: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Pipe {
    /// The prefix of its lines in the log.
    label: String,
    writer: Arc<PipeWriter>,
    reader: PipeReader,
}

/// The output pipe of a rule. It is opened on first use.
#[derive(Debug, Default)]
pub(super) struct OutputLog(Mutex<Option<Pipe>>);

impl OutputLog {
    /// Calls `run` with the pipe for a program's output.
    pub(super) fn capture<T>(
        &self,
        label: String,
        run: impl FnOnce(&PipeWriter) -> T,
    ) -> io::Result<T> {
        let pipe = self.open(label)?;
        let outcome = run(&pipe);
        // Ends an unterminated last line. The reader skips empty ones.
        let _ = pipe.as_ref().write_all(b"\n");
        Ok(outcome)
    }

    /// Passes the pipe to `cat`, which copies it to standard error until its last writer exits.
    /// Programs that outlive the agent would otherwise die of SIGPIPE.
    pub(super) fn hand_over(&self) {
        let pipe = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Some(pipe) = pipe else {
            return;
        };
        let mut cat = Command::new("cat");
        cat.stdin(pipe.reader).stdout(io::stderr());
        // Nothing more can be done on a system without `cat`.
        let _ = children::spawn(cat.stderr(Stdio::null()));
    }

    fn open(&self, label: String) -> io::Result<Arc<PipeWriter>> {
        let mut current = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(pipe) = current.as_ref().filter(|pipe| pipe.label == label) {
            return Ok(Arc::clone(&pipe.writer));
        }
        let (reader, writer) = io::pipe()?;
        let writer = Arc::new(writer);
        let name = label.clone();
        let log = move |kind: &str, text: &str| print_diagnostic(kind, &format!("{name}: {text}"));
        let thread = thread::Builder::new().name("handler-output".to_owned());
        let source = reader.try_clone()?;
        thread.spawn(move || forward(source, Instant::now, log))?;
        *current = Some(Pipe {
            label,
            writer: Arc::clone(&writer),
            reader,
        });
        Ok(writer)
    }
}

/// Logs lines until every writer has closed the pipe.
fn forward(source: impl Read, now: impl Fn() -> Instant, mut log: impl FnMut(&str, &str)) {
    let mut source = BufReader::new(source);
    let (mut window_start, mut count) = (now(), 0);
    let mut line = Vec::new();
    loop {
        line.clear();
        let mut limited = source.by_ref().take(MAX_LINE_BYTES);
        if !matches!(limited.read_until(b'\n', &mut line), Ok(1..)) {
            return;
        }
        let text = line.trim_ascii_end();
        if text.is_empty() {
            continue;
        }
        if now().duration_since(window_start) >= RATE_WINDOW {
            (window_start, count) = (now(), 0);
        }
        count += 1;
        if count <= MAX_LINES_PER_WINDOW {
            log("output", &plain_bytes(text));
        } else if count == MAX_LINES_PER_WINDOW + 1 {
            let notice = format!("output beyond {MAX_LINES_PER_WINDOW} lines a second is dropped");
            log("warning", &notice);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logged(output: &str) -> Vec<String> {
        let (now, mut lines) = (Instant::now(), Vec::new());
        forward(output.as_bytes(), || now, |_, line| lines.push(line.into()));
        lines
    }

    #[test]
    fn handler_output_is_escaped_split_and_rate_limited() {
        let lines = logged("one\r\n\n\x1b[2Jtwo");
        assert!(lines.len() == 2 && lines[0] == "one", "{lines:?}");
        assert!(lines[1].ends_with("two") && !lines[1].contains('\x1b'));
        let lengths: Vec<_> = logged(&"x".repeat(5000)).iter().map(String::len).collect();
        assert_eq!(lengths, [4096, 904]);
        let lines = logged(&"y\n".repeat(1000));
        assert_eq!(lines.len(), MAX_LINES_PER_WINDOW + 1);
        assert!(lines[MAX_LINES_PER_WINDOW].contains("dropped"));
    }
}

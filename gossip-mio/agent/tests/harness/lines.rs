//! The output of a child process.

use std::io::{BufRead, BufReader, Read};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Instant;

/// All complete lines of a pipe. A thread reads them, so that the writer never blocks.
pub(super) struct Lines(Arc<(Mutex<Received>, Condvar)>);

#[derive(Default)]
struct Received {
    lines: Vec<String>,
    has_ended: bool,
}

impl Lines {
    pub(super) fn collect(pipe: impl Read + Send + 'static) -> Self {
        let lines = Self(Arc::default());
        let shared = Arc::clone(&lines.0);
        thread::spawn(move || {
            let (received, changed) = &*shared;
            let (mut pipe, mut line) = (BufReader::new(pipe), Vec::new());
            // A killed process may leave an incomplete line.
            while pipe.read_until(b'\n', &mut line).is_ok() && line.ends_with(b"\n") {
                let text = String::from_utf8_lossy(&line).into_owned();
                received.lock().unwrap().lines.push(text);
                changed.notify_all();
                line.clear();
            }
            received.lock().unwrap().has_ended = true;
            changed.notify_all();
        });
        lines
    }

    /// Everything that has arrived so far.
    pub(super) fn text(&self) -> String {
        let (received, _) = &*self.0;
        received.lock().unwrap().lines.concat()
    }

    /// The line with this index, or `None` if the pipe ends or the deadline passes first.
    pub(super) fn wait_for_line(&self, index: usize, deadline: Instant) -> Option<String> {
        let (received, changed) = &*self.0;
        let timeout = deadline.checked_duration_since(Instant::now())?;
        let is_pending = |it: &mut Received| it.lines.len() <= index && !it.has_ended;
        let waited = changed.wait_timeout_while(received.lock().unwrap(), timeout, is_pending);
        waited.unwrap().0.lines.get(index).cloned()
    }

    pub(super) fn wait_for_end(&self, deadline: Instant) {
        self.wait_for_line(usize::MAX, deadline);
    }
}

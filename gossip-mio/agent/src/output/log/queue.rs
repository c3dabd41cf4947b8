//! A bounded queue of lines, with a thread that writes them. Producers never wait for the reader.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{mem, thread};

/// The maximum size of a write that holds several lines. Linux writes this much to a pipe
/// atomically, so the lines of two streams that share a pipe do not mix.
const MAX_BATCH_BYTES: usize = 4096;

/// The pause before retrying a write to a full stream that was inherited in non-blocking mode.
const NONBLOCKING_RETRY: Duration = Duration::from_millis(10);

/// While lines keep arriving, the writer lets them gather for this long instead of being woken for
/// each.
const COALESCING_PERIOD: Duration = Duration::from_millis(1);

/// What is specific to one stream.
pub(crate) struct Hooks {
    /// Formats the line that stands in for a number of dropped lines.
    pub(crate) gap: Box<dyn Fn(u64) -> String + Send>,
    /// Reports the first of a series of failed writes.
    pub(crate) on_error: fn(&io::Error),
}

/// The producers' side of the queue.
#[derive(Clone, Debug)]
pub(crate) struct Queue(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// The queue accepts a line of any size while it holds fewer bytes than this.
    limit: usize,
    state: Mutex<State>,
    filled: Condvar,
    drained: Condvar,
}

#[derive(Debug, Default)]
struct State {
    entries: VecDeque<Entry>,
    bytes: usize,
    /// The lines dropped since the queue filled up. While there are any, it accepts no others, so
    /// a slow reader sees a few long gaps.
    gap: u64,
    /// All lines dropped so far.
    dropped: u64,
    /// Whether the writer holds entries that it has not written yet.
    is_writing: bool,
    /// Whether the reader may be waiting for a queued line before it sends its next command.
    has_reply: bool,
}

#[derive(Debug)]
enum Entry {
    /// Text without its final line break.
    Line(String),
    /// A number of dropped lines.
    Gap(u64),
}

impl Queue {
    /// Starts a thread that writes the queued lines to `out`, which must be unbuffered.
    pub(crate) fn spawn(
        name: &str,
        limit: usize,
        out: impl Write + Send + 'static,
        hooks: Hooks,
    ) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            limit,
            state: Mutex::default(),
            filled: Condvar::new(),
            drained: Condvar::new(),
        });
        let writer = Writer {
            shared: Arc::clone(&shared),
            out,
            hooks,
            unfinished: Vec::new(),
            lost: 0,
            has_failed: false,
        };
        let thread = thread::Builder::new().name(name.to_owned());
        thread.spawn(move || writer.run())?;
        Ok(Self(shared))
    }

    /// Queues a line, or drops and counts it if the queue is full.
    pub(crate) fn push(&self, line: String) {
        let mut state = self.0.lock();
        if self.0.is_full(&state) {
            state.gap += 1;
            state.dropped += 1;
        } else {
            self.0.append(state, line);
        }
    }

    /// Queues a line, and waits for space if the queue is full.
    pub(crate) fn push_or_wait(&self, line: String) {
        let shared = &self.0;
        let state = (shared.drained).wait_while(shared.lock(), |state| shared.is_full(state));
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        state.has_reply = true;
        shared.append(state, line);
        shared.filled.notify_one();
    }

    /// The number of lines dropped because the queue was full or a write failed.
    pub(crate) fn dropped(&self) -> u64 {
        self.0.lock().dropped
    }

    /// Waits at most `timeout` until all lines are written. Returns whether they are.
    pub(crate) fn flush(&self, timeout: Duration) -> bool {
        let is_busy = |state: &mut State| state.is_writing || !state.entries.is_empty();
        let waited = (self.0.drained).wait_timeout_while(self.0.lock(), timeout, is_busy);
        !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_full(&self, state: &State) -> bool {
        state.gap > 0 || state.bytes >= self.limit
    }

    fn append(&self, mut state: MutexGuard<'_, State>, mut line: String) {
        line.shrink_to_fit();
        state.bytes += cost(&line);
        state.entries.push_back(Entry::Line(line));
        let is_writer_idle = !state.is_writing;
        drop(state);
        if is_writer_idle {
            self.filled.notify_one();
        }
    }

    /// Waits briefly for more lines, unless there are enough for a write or a reply arrives.
    fn gather(&self) {
        let state = self.lock();
        if state.bytes < MAX_BATCH_BYTES && !state.has_reply {
            drop(self.filled.wait_timeout(state, COALESCING_PERIOD));
        }
    }

    /// Waits for entries, and takes as many as fit one write.
    fn next_batch(&self) -> Vec<Entry> {
        let mut state = self.lock();
        state.is_writing = false;
        self.drained.notify_all();
        let state = self.filled.wait_while(state, |s| s.entries.is_empty());
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        state.is_writing = true;
        let (mut batch, mut size) = (Vec::new(), 0);
        while let Some(entry) = state.entries.front() {
            let bytes = match entry {
                Entry::Line(line) => cost(line),
                Entry::Gap(_) => 0,
            };
            size += bytes;
            if size > MAX_BATCH_BYTES && !batch.is_empty() {
                break;
            }
            state.bytes -= bytes;
            batch.extend(state.entries.pop_front());
        }
        state.has_reply &= !state.entries.is_empty();
        if state.gap > 0 && state.bytes <= self.limit / 2 {
            let gap = mem::take(&mut state.gap);
            state.entries.push_back(Entry::Gap(gap));
        }
        batch
    }
}

/// The memory that a queued line takes.
fn cost(line: &str) -> usize {
    line.len() + size_of::<Entry>()
}

struct Writer<W> {
    shared: Arc<Shared>,
    out: W,
    hooks: Hooks,
    /// The rest of a line that a failed write cut short. It goes first, so that lines stay whole.
    unfinished: Vec<u8>,
    /// The dropped lines that failed writes have left unreported.
    lost: u64,
    has_failed: bool,
}

impl<W: Write> Writer<W> {
    fn run(mut self) {
        let mut written_at = Instant::now();
        loop {
            let mut batch = self.shared.next_batch();
            if self.lost > 0 {
                batch.insert(0, Entry::Gap(mem::take(&mut self.lost)));
            }
            self.write_batch(&batch);
            let previous = mem::replace(&mut written_at, Instant::now());
            if written_at - previous < 2 * COALESCING_PERIOD {
                self.shared.gather();
            }
        }
    }

    fn write_batch(&mut self, batch: &[Entry]) {
        let mut bytes = mem::take(&mut self.unfinished);
        bytes.reserve(MAX_BATCH_BYTES);
        let mut starts = Vec::with_capacity(batch.len());
        for entry in batch {
            starts.push(bytes.len());
            match entry {
                Entry::Line(line) => bytes.extend(line.as_bytes()),
                Entry::Gap(lines) => bytes.extend((self.hooks.gap)(*lines).as_bytes()),
            }
            bytes.push(b'\n');
        }
        let Err((written, error)) = write_all(&mut self.out, &bytes) else {
            self.has_failed = false;
            return;
        };
        let begun = starts.partition_point(|start| *start < written);
        bytes.truncate(starts.get(begun).copied().unwrap_or(bytes.len()));
        self.unfinished = bytes.split_off(written);
        for entry in batch.iter().skip(begun) {
            match entry {
                Entry::Line(_) => {
                    self.lost += 1;
                    self.shared.lock().dropped += 1;
                }
                Entry::Gap(lines) => self.lost += lines,
            }
        }
        if !mem::replace(&mut self.has_failed, true) {
            (self.hooks.on_error)(&error);
        }
    }
}

/// Like [`Write::write_all`], but an error comes with the number of bytes written before it.
fn write_all(out: &mut impl Write, bytes: &[u8]) -> Result<(), (usize, io::Error)> {
    let mut written = 0;
    while let Some(rest @ [_, ..]) = bytes.get(written..) {
        match out.write(rest) {
            Ok(0) => return Err((written, ErrorKind::WriteZero.into())),
            Ok(count) => written += count,
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            Err(e) if e.kind() == ErrorKind::WouldBlock => thread::sleep(NONBLOCKING_RETRY),
            Err(e) => return Err((written, e)),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(30);

    /// A file on a disk with limited space. Writes block while a test holds its lock.
    #[derive(Clone)]
    struct Disk(Arc<Mutex<(String, usize)>>);

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let (text, space) = &mut *self.0.lock().unwrap();
            let fits = bytes.get(..*space).unwrap_or(bytes);
            *space -= fits.len();
            text.push_str(str::from_utf8(fits).unwrap());
            match fits.len() {
                0 => Err(ErrorKind::StorageFull.into()),
                count => Ok(count),
            }
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn queue(limit: usize, space: usize) -> (Queue, Disk) {
        let disk = Disk(Arc::new(Mutex::new((String::new(), space))));
        let hooks = Hooks {
            gap: Box::new(|lines| format!("gap {lines}")),
            on_error: |_| {},
        };
        let queue = Queue::spawn("test", limit, disk.clone(), hooks).unwrap();
        (queue, disk)
    }

    fn written(queue: &Queue, disk: &Disk) -> String {
        assert!(queue.flush(PATIENCE));
        disk.0.lock().unwrap().0.clone()
    }

    #[test]
    fn a_blocked_stream_drops_lines_and_reports_each_gap_in_place() {
        let (queue, disk) = queue(1000, usize::MAX);
        let blocked = disk.0.lock().unwrap();
        (0..500).for_each(|n| queue.push(n.to_string()));
        assert!(!queue.flush(Duration::ZERO));
        assert!(queue.0.lock().bytes < 1100);
        drop(blocked);
        let (mut next, mut gaps) = (0, 0);
        for line in written(&queue, &disk).lines() {
            if let Some(lines) = line.strip_prefix("gap ") {
                gaps += lines.parse::<u64>().unwrap();
            } else {
                assert_eq!(line, (next + gaps).to_string());
                next += 1;
            }
        }
        assert_eq!((next + gaps, queue.dropped()), (500, gaps));
        assert!(gaps > 400, "{gaps}");
        queue.push("resumed".to_owned());
        assert!(written(&queue, &disk).ends_with("\nresumed\n"));
    }

    #[test]
    fn a_waiting_producer_loses_nothing() {
        let (queue, disk) = queue(1, usize::MAX);
        (0..500).for_each(|n| queue.push_or_wait(n.to_string()));
        let expected: String = (0..500).map(|n| format!("{n}\n")).collect();
        assert_eq!(written(&queue, &disk), expected);
    }

    #[test]
    fn a_full_disk_leaves_whole_lines_and_a_count_once_there_is_space() {
        for (space, expected, dropped) in [
            (0, "gap 3\nlast\n", 3),
            (4, "one\ngap 2\nlast\n", 2),
            (5, "one\ntwo\ngap 1\nlast\n", 1),
        ] {
            let (queue, disk) = queue(1000, space);
            for line in ["one", "two", "three"] {
                queue.push(line.to_owned());
            }
            assert_eq!(written(&queue, &disk).len(), space);
            disk.0.lock().unwrap().1 = usize::MAX;
            queue.push("last".to_owned());
            assert_eq!(written(&queue, &disk), expected);
            assert_eq!(queue.dropped(), dropped);
        }
    }
}

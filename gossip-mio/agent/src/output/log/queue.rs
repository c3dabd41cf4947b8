//! A thread that writes the lines of a bounded queue. Producers never wait for the stream's reader.

use std::io::{self, ErrorKind, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{mem, thread};

use gossip_net::internal::log_queue::{Entry, LogQueue, MAX_BATCH_BYTES};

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

/// The producers' side of the queue. A line has no final line break.
#[derive(Clone, Debug)]
pub(crate) struct Queue(Arc<LogQueue<String>>);

impl Queue {
    /// Starts a thread that writes the queued lines to `out`, which must be unbuffered.
    pub(crate) fn spawn(
        name: &str,
        limit: usize,
        out: impl Write + Send + 'static,
        hooks: Hooks,
    ) -> io::Result<Self> {
        let shared = Arc::new(LogQueue::new(limit));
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
    pub(crate) fn push(&self, mut line: String) {
        line.shrink_to_fit();
        let bytes = line.len();
        self.0.push(line, bytes);
    }

    /// Queues a line, and waits for space if the queue is full.
    pub(crate) fn push_or_wait(&self, mut line: String) {
        line.shrink_to_fit();
        let bytes = line.len();
        self.0.push_or_wait(line, bytes);
    }

    /// The number of lines dropped because the queue was full or a write failed.
    pub(crate) fn dropped(&self) -> u64 {
        self.0.dropped()
    }

    /// Waits at most `timeout` until all lines are written. Returns whether they are.
    pub(crate) fn flush(&self, timeout: Duration) -> bool {
        self.0.flush(timeout)
    }
}

struct Writer<W> {
    shared: Arc<LogQueue<String>>,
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
                self.shared.gather(COALESCING_PERIOD);
            }
        }
    }

    fn write_batch(&mut self, batch: &[Entry<String>]) {
        let mut bytes = mem::take(&mut self.unfinished);
        bytes.reserve(MAX_BATCH_BYTES);
        let mut starts = Vec::with_capacity(batch.len());
        for entry in batch {
            starts.push(bytes.len());
            match entry {
                Entry::Item(line) => bytes.extend(line.as_bytes()),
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
                Entry::Item(_) => {
                    self.lost += 1;
                    self.shared.on_dropped();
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
    use std::sync::Mutex;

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
        assert!(queue.0.bytes() < 1100);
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

//! The thread that calls the subscriber.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};

use gossip_core::logging::{Logger, Record, log};

use super::queue::{Entry, LogQueue};

/// The memory that a record with its fields takes, roughly.
const RECORD_BYTES: usize = 256;

/// The size of the queue, which all nodes of the process share. It holds about 15,000 records.
const MAX_QUEUED_BYTES: usize = 4 << 20;

/// Created with its thread by the first record.
pub(super) static QUEUE: OnceLock<Arc<LogQueue<Record>>> = OnceLock::new();

pub(super) fn push(record: Record) {
    let queue = QUEUE.get_or_init(|| {
        let queue = Arc::new(LogQueue::new(MAX_QUEUED_BYTES));
        let reader = Arc::clone(&queue);
        let thread = std::thread::Builder::new().name("gossip-log".to_owned());
        // Without the thread, the queue fills up and drops records, as with a blocked output.
        let _ = thread.spawn(move || run(&reader));
        queue
    });
    queue.push(record, RECORD_BYTES);
}

fn run(queue: &LogQueue<Record>) -> ! {
    loop {
        for entry in queue.next_batch() {
            // The panic of a subscriber has been printed, and costs only this record.
            let _ = catch_unwind(AssertUnwindSafe(|| emit(entry)));
        }
    }
}

fn emit(entry: Entry<Record>) {
    match entry {
        Entry::Item(record) => record(),
        Entry::Gap(records) => {
            log!(
                warn,
                Logger::default(),
                "log",
                "dropped log records because the subscriber was blocked",
                records = records
            );
        }
    }
}

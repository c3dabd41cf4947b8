//! Grows the event loop's heap in larger steps while data arrives.
//!
//! On any thread but the main one, glibc extends the heap by just the pages that an allocation
//! needs, with one `mprotect` call each time. In a catch-up that is a system call per 4 KiB stored.
//! Allocating and freeing one larger block makes it extend the heap once. The block is never
//! touched, so it adds no resident memory.

/// Below the 128 KiB from which glibc maps a block separately, or returns free space to the system.
const HEAP_STEP_BYTES: usize = 60 << 10;

/// Counts the bytes received since the last step.
#[derive(Debug, Default)]
pub(crate) struct HeapGrowth(usize);

impl HeapGrowth {
    pub(crate) fn on_received(&mut self, bytes: usize) {
        self.0 = self.0.saturating_add(bytes);
        // Stored writes take more space than their encoding.
        if cfg!(all(target_os = "linux", target_env = "gnu")) && self.0 >= HEAP_STEP_BYTES >> 1 {
            self.0 = 0;
            std::hint::black_box(Vec::<u8>::with_capacity(HEAP_STEP_BYTES));
        }
    }
}

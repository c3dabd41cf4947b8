//! Arbitrary contents of a store's journal: recovery is bounded, and returns only whole changes.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| gossip_store::fuzz::journal(bytes));

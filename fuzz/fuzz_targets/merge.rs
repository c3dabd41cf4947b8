//! Log updates that are delayed, duplicated or lost: the replicas must converge.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| conformance::fuzz::merge(bytes));

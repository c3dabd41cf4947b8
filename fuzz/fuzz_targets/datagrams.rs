//! Real datagrams, corrupted, forged and reordered, delivered to a running cluster.
#![no_main]

libfuzzer_sys::fuzz_target!(|script: &[u8]| conformance::fuzz::datagrams(script));

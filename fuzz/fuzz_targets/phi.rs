//! Arbitrary heartbeat times: phi is finite and never falls during silence.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| conformance::fuzz::phi(bytes));

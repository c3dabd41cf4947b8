//! Commands, faults, restarts and clock steps on a few nodes, which must converge.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| conformance::fuzz::script(bytes));

//! Arbitrary bytes on a TCP stream: decoding is bounded and does not depend on the chunking.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| conformance::fuzz::stream(bytes));

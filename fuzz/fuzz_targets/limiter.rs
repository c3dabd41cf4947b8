//! The example service under the faults and the calls that the fuzzer chooses.
#![no_main]

#[path = "../../gossip-mio/examples/limiter/faults.rs"]
mod faults;
#[path = "../../gossip-mio/examples/limiter/service.rs"]
mod service;

use conformance::service::{explain, mutate};
use libfuzzer_sys::{fuzz_mutator, fuzz_target};

fuzz_target!(|input: &[u8]| explain(input, faults::check));
fuzz_mutator!(|data: &mut [u8], size: usize, max: usize, seed: u32| {
    mutate(data, size, max, seed)
});

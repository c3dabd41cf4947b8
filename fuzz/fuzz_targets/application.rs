//! The example scheduler under process pauses that the fuzzer chooses.
#![no_main]

#[path = "../../conformance/examples/application.rs"]
#[allow(dead_code, reason = "the example's main is not called here")]
mod application;

libfuzzer_sys::fuzz_target!(|script: &[u8]| {
    let wrong = application::play(1, script).expect("the application's commands are valid");
    assert!(wrong.is_empty(), "not run by exactly one member: {wrong:?}");
});

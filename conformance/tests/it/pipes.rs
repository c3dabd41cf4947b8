//! The binaries when their output has no reader, as in `map --schedules 10 | head -0`.

use std::io;
use std::process::{Command, Output, Stdio};

use conformance::pipe::EXIT_CODE;

fn broken_pipe() -> Stdio {
    io::pipe().unwrap().1.into()
}

fn run(program: &str, arguments: &str, stdout: Stdio, stderr: Stdio) -> Output {
    let mut command = Command::new(program);
    command.args(arguments.split(' '));
    // An offset is reported on standard error.
    command.env_remove("GOSSIP_SEED_OFFSET");
    command.stdout(stdout).stderr(stderr).output().unwrap()
}

#[test]
fn binaries_exit_quietly_when_standard_output_is_closed() {
    for (program, arguments) in [
        (env!("CARGO_BIN_EXE_map"), "--schedules 10"),
        (env!("CARGO_BIN_EXE_simulate"), "join --nodes 3"),
        (env!("CARGO_BIN_EXE_simulate"), "join --nodes 3 --json"),
        #[cfg(feature = "encryption")]
        (env!("CARGO_BIN_EXE_attack"), "--plans 0 --hours 0"),
        #[cfg(feature = "faults")]
        (env!("CARGO_BIN_EXE_faults"), "--list"),
    ] {
        let output = run(program, arguments, broken_pipe(), Stdio::piped());
        let errors = String::from_utf8(output.stderr).unwrap();
        let outcome = (output.status.code(), errors.as_str());
        assert_eq!(outcome, (Some(EXIT_CODE), ""), "{program} {arguments}");
    }
}

#[test]
fn a_closed_standard_error_causes_no_panic() {
    let corpus = env!("CARGO_BIN_EXE_corpus");
    let output = run(corpus, "no-such-action", Stdio::null(), broken_pipe());
    assert_eq!(output.status.code(), Some(EXIT_CODE));
}

#[test]
#[cfg(target_os = "linux")]
fn other_write_errors_are_still_reported() {
    let full = std::fs::File::options().write(true).open("/dev/full");
    let map = env!("CARGO_BIN_EXE_map");
    let output = run(map, "--schedules 10", full.unwrap().into(), Stdio::piped());
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(errors.contains("No space left"), "{errors}");
    assert!(!output.status.success());
}

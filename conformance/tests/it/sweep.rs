//! How `simulate swarm --sweep` chooses, ends and reports its range.

use std::process::Command;

fn swarm(arguments: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_simulate"));
    command.arg("swarm").args(arguments.split_whitespace());
    command
}

/// The summary of a sweep, and the flags that run its range again.
fn split(stdout: &[u8]) -> (&str, &str) {
    let text = str::from_utf8(stdout).unwrap();
    text.split_once("range: simulate swarm").unwrap()
}

#[test]
fn each_sweep_starts_at_a_new_seed() {
    let [one, other] = [(); 2].map(|()| swarm("--sweep 0s").output().unwrap().stdout);
    assert_ne!(split(&one).1, split(&other).1);
}

#[test]
#[ignore = "long"]
fn the_range_of_a_sweep_reproduces_its_summary() {
    let sweep = swarm("--fleet --sweep 500ms --seed 1 --jobs 2")
        .output()
        .unwrap();
    let (summary, range) = split(&sweep.stdout);
    let replay = swarm(range).output().unwrap();
    assert_eq!(str::from_utf8(&replay.stdout).unwrap(), summary);
    assert_eq!(replay.status, sweep.status);
}

#[test]
#[cfg(unix)]
fn a_signal_ends_a_sweep_with_its_summary() {
    use std::io::{BufRead, BufReader};
    use std::process::Stdio;

    for signal in ["INT", "TERM"] {
        let mut command = swarm("--procedures --sweep 2m --seed 1 --jobs 1");
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut errors = BufReader::new(child.stderr.take().unwrap()).lines();
        assert!(errors.next().unwrap().unwrap().starts_with("sweeping"));
        let kill = format!("kill -{signal} {}", child.id());
        Command::new("sh").args(["-c", &kill]).status().unwrap();
        assert!(errors.any(|line| line.unwrap().starts_with("stopped")));
        let output = child.wait_with_output().unwrap();
        assert!(split(&output.stdout).1.contains("--procedures --seed 1 "));
    }
}

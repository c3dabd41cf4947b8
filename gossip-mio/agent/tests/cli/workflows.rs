//! The GitHub workflows, which no local check runs.

use std::fs;

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../.github/workflows");

#[test]
fn workflows_name_their_runner_images_and_use_actions_for_node_24() {
    for file in fs::read_dir(DIRECTORY).unwrap() {
        let path = file.unwrap().path();
        let text = fs::read_to_string(&path).unwrap();
        // Such a label moves to another system without a commit.
        assert!(!text.contains("-latest"), "{}", path.display());
        for (action, first) in [("checkout", 5), ("cache", 5), ("upload-artifact", 6)] {
            for rest in text.split(&format!("actions/{action}@v")).skip(1) {
                let major = rest.split(|c: char| !c.is_ascii_digit()).next().unwrap();
                let major: u32 = major.parse().unwrap();
                assert!(major >= first, "{action} in {}", path.display());
            }
        }
    }
}

#[test]
fn every_job_with_a_checkout_selects_the_compiler_before_it_runs_a_command() {
    for file in fs::read_dir(DIRECTORY).unwrap() {
        let path = file.unwrap().path();
        let text = fs::read_to_string(&path).unwrap();
        for job in text.split("actions/checkout@").skip(1) {
            let (setup, _) = job.split_once("- run:").unwrap();
            assert!(setup.contains("actions/rust"), "{}", path.display());
        }
    }
}

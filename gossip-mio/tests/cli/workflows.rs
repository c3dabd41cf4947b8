//! The GitHub workflows, which no local check runs.

use std::fs;

#[test]
fn workflows_name_their_runner_images_and_use_actions_for_node_24() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../.github/workflows");
    for file in fs::read_dir(directory).unwrap() {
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

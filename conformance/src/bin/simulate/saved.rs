//! Saves the trials and procedures that fail, and loads them for a replay.

use std::fs;
use std::path::Path;

use conformance::swarm::file;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::args::Swarm;

pub(crate) fn load<T: DeserializeOwned>(path: &Path) -> Result<T, String> {
    let text = fs::read_to_string(path).map_err(|error| error.to_string())?;
    file::from_json(&text).map_err(|error| error.to_string())
}

/// Writes a file, and prints the command that replays it with the flag `kind`.
pub(crate) fn save(swarm: &Swarm, name: &str, case: &impl Serialize, kind: &str) {
    let path = swarm.save.join(format!("{name}.json"));
    let text = file::to_json(case);
    match fs::create_dir_all(&swarm.save).and_then(|()| fs::write(&path, &text)) {
        Ok(()) => print_replay(&format!("{kind} --replay {}", path.display())),
        Err(error) => eprintln!("cannot write {}: {error}\n{text}", path.display()),
    }
}

/// Prints the command that replays a failure. Each flag has a leading space.
pub(crate) fn print_replay(flags: &str) {
    let features = match cfg!(feature = "encryption") {
        true => " --features encryption",
        false => "",
    };
    eprintln!(
        "replay: cargo run --release -p gossip-conformance{features} --bin simulate -- swarm{flags} --trace\n"
    );
}

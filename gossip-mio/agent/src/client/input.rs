//! Files and standard input as the source of values and imports.

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::path::Path;

use gossip_mio::gossip_core::{MAX_MAP_VALUE, Value};

use crate::base::failure::Failure;
use crate::base::text;

/// The path as it appears in messages.
pub(super) fn label(path: &Path) -> String {
    match path == Path::new("-") {
        true => "standard input".to_owned(),
        false => path.display().to_string(),
    }
}

/// Opens a file, or standard input for `-`.
pub(super) fn open(path: &Path) -> Result<Box<dyn BufRead>, Failure> {
    if path == Path::new("-") {
        return Ok(Box::new(io::stdin().lock()));
    }
    if path.is_dir() {
        return Err(unreadable(path, &ErrorKind::IsADirectory.into()));
    }
    let file = File::open(path).map_err(|e| unreadable(path, &e))?;
    Ok(Box::new(BufReader::new(file)))
}

/// Reads a value, and stops at the first byte beyond the limit.
pub(super) fn read_value(path: &Path) -> Result<Value, Failure> {
    match text::read_bytes(open(path)?, MAX_MAP_VALUE) {
        Ok(bytes) => Value::new(bytes.to_vec()).map_err(|e| Failure::Usage(e.to_string())),
        Err(error) if error.kind() == ErrorKind::FileTooLarge => Err(Failure::Usage(format!(
            "{} is larger than {MAX_MAP_VALUE} bytes: shorten it, or store a reference to the data",
            label(path)
        ))),
        Err(error) => Err(unreadable(path, &error)),
    }
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    Failure::Usage(format!(
        "cannot read {}, {error}: give a readable file, or - for standard input",
        label(path)
    ))
}

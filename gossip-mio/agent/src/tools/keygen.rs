//! `gossip keygen`.

use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use zeroize::Zeroizing;

use crate::base::durable;
use crate::base::failure::Failure;
use crate::storage::keys::KeyBytes;

/// Generate an encryption key
///
/// The key is 32 random bytes, written as 64 hexadecimal digits. Give every member the same key
/// with gossip agent --key-file.
#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Write the key to this new file, which only its owner can read, instead of standard output
    file: Option<PathBuf>,
}

pub(crate) fn run(options: &Options) -> Result<ExitCode, Failure> {
    let key = KeyBytes::generate()
        .map_err(|e| Failure::Runtime(format!("the system has no random numbers: {e}")))?;
    let line = Zeroizing::new([key.digits().as_bytes(), b"\n"].concat());
    match options.file.as_ref().filter(|path| path.as_os_str() != "-") {
        None => io::stdout().write_all(&line)?,
        Some(path) => durable::create_private(path, &line).map_err(|error| {
            let shown = path.display();
            match error.kind() {
                ErrorKind::AlreadyExists => {
                    Failure::Usage(format!("{shown} already exists: name a new file"))
                }
                _ => Failure::Runtime(format!("cannot write {shown}: {error}")),
            }
        })?,
    }
    Ok(ExitCode::SUCCESS)
}

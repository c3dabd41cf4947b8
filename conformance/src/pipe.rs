//! Quiet exits on a broken pipe, for this repository's tools.
//!
//! Rust ignores `SIGPIPE`, so `println!` panics once its reader is gone, as in `map | head`.
//! Restoring the signal needs `unsafe`, and would also end a program that writes to a dead child.
//! A panic hook affects only the print macros, in every thread and module.

use std::io::{Error, ErrorKind};
use std::{panic, process};

/// The status that a shell reports after `SIGPIPE`. An interrupted check must not look successful.
pub const EXIT_CODE: i32 = 141;

/// Makes the process exit silently with [`EXIT_CODE`] when a print macro meets a broken pipe.
pub fn exit_when_broken() {
    clean_up_and_exit_when_broken(|| {});
}

/// Like [`exit_when_broken`], but first calls `clean_up`, because no destructors run.
pub fn clean_up_and_exit_when_broken(clean_up: fn()) {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        let message = info.payload_as_str();
        if message.and_then(print_error) == Some(ErrorKind::BrokenPipe) {
            clean_up();
            process::exit(EXIT_CODE);
        }
        report(info);
    }));
}

/// The error in the panic message of a print macro. Only its number is the same in every locale.
fn print_error(message: &str) -> Option<ErrorKind> {
    let cause = message.strip_prefix("failed printing to std")?;
    let (_, number) = cause.strip_suffix(')')?.rsplit_once("(os error ")?;
    Some(Error::from_raw_os_error(number.parse().ok()?).kind())
}

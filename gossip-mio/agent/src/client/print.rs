//! Prints tables.

use std::io::IsTerminal;
use std::thread;
use std::time::Duration;

use crate::base::failure::Failure;
use crate::client::options::ClientOptions;
use crate::output::report::{Format, Report, Tone};
use crate::output::table;
use crate::output::table::Cell;
use crate::platform::system;

/// The refresh interval of `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The colour of a member status.
pub(super) fn tone_of(status: &str) -> Tone {
    match status {
        "up" => Tone::Good,
        "down" => Tone::Bad,
        "left" => Tone::Plain,
        _ => Tone::Doubt,
    }
}

/// The width available to a table, in terminal columns.
pub(super) fn screen() -> usize {
    match std::io::stdout().is_terminal().then(system::terminal_size) {
        Some(Ok((width @ 1.., _))) => width.into(),
        Some(_) => 80,
        // Piped output is never truncated.
        None => usize::MAX,
    }
}

pub(super) fn print(
    report: &mut Report,
    titles: &[&str],
    rows: &[Vec<Cell>],
) -> Result<(), Failure> {
    for line in table::lines(titles, rows, screen()) {
        report.text(&line)?;
    }
    Ok(())
}

/// Prints a table once, or repeatedly if `watch` is set. `fetch` returns the rows both as JSON and
/// as cells.
pub(super) fn show(
    client: &ClientOptions,
    watch: bool,
    titles: &[&str],
    mut fetch: impl FnMut() -> Result<(Vec<String>, Vec<Vec<Cell>>), Failure>,
) -> Result<(), Failure> {
    let mut report = client.report();
    loop {
        let (found, rows) = fetch()?;
        match report.format() {
            Format::Json => report.text(&format!("[{}]", found.join(",")))?,
            Format::Text if watch && report.is_live() => {
                report.draw(&table::lines(titles, &rows, screen()))?;
            }
            Format::Text => print(&mut report, titles, &rows)?,
        }
        if !watch {
            return Ok(());
        }
        thread::sleep(WATCH_INTERVAL);
    }
}

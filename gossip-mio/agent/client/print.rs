//! Formats JSON responses as text.

use std::io::IsTerminal;
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::base::failure::Failure;
use crate::client::options::ClientOptions;
pub(super) use crate::output::json::display_value;
use crate::output::report::{Format, Report, Tone};
use crate::output::table;
use crate::output::table::{Cell, span};

/// The refresh interval of `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// A field of an object, or null if it is absent.
pub(super) fn part<'a>(object: &'a Value, field: &str) -> &'a Value {
    object.get(field).unwrap_or(&Value::Null)
}

/// A field as display text, or an empty string if it is absent.
pub(super) fn text(object: &Value, field: &str) -> String {
    display_value(part(object, field))
}

/// The elements of an array, or an empty slice for any other value.
pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Lists the first few members by name, or by id if the name is unknown, and counts the rest.
pub(super) fn names(members: &Value) -> String {
    const MAX_PRINTED_NAMES: usize = 10;
    let members = items(members);
    let name = |one: &Value| match text(one, "name") {
        name if name.is_empty() => text(one, "id"),
        name => name,
    };
    let shown = members.iter().take(MAX_PRINTED_NAMES).map(name);
    let shown = shown.collect::<Vec<_>>().join(", ");
    match members.len().saturating_sub(MAX_PRINTED_NAMES) {
        0 => shown,
        others => format!("{shown} and {others} others"),
    }
}

/// A number with its noun, such as "1 key" or "2 keys".
pub(super) fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// The colour of a member status.
pub(super) fn tone_of(status: &str) -> Tone {
    match status {
        "up" => Tone::Good,
        "down" => Tone::Bad,
        "left" => Tone::Plain,
        _ => Tone::Doubt,
    }
}

/// The time elapsed since the Unix timestamp in `field`.
pub(super) fn age(object: &Value, field: &str) -> String {
    let Some(then) = object.get(field).and_then(Value::as_u64) else {
        return String::new();
    };
    let since = UNIX_EPOCH + Duration::from_millis(then);
    let since = SystemTime::now().duration_since(since);
    // The timestamp may come from a clock that is ahead.
    span(since.unwrap_or_default().as_secs())
}

/// A suffix such as " for 3m" with the age of a member's status, or an empty string if unknown.
pub(super) fn lasting(member: &Value) -> String {
    match age(member, "since_ms") {
        age if age.is_empty() => age,
        age => format!(" for {age}"),
    }
}

/// The width available to a table, in terminal columns.
pub(super) fn screen() -> usize {
    let out = std::io::stdout();
    let size = out
        .is_terminal()
        .then(|| rustix::termios::tcgetwinsize(&out));
    match size {
        Some(Ok(size)) if size.ws_col > 0 => size.ws_col.into(),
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

/// Prints a table once, or repeatedly if `watch` is set.
pub(super) fn show(
    client: &ClientOptions,
    watch: bool,
    titles: &[&str],
    mut fetch: impl FnMut() -> Result<(Vec<Value>, Vec<Vec<Cell>>), Failure>,
) -> Result<(), Failure> {
    let mut report = client.report();
    loop {
        let (found, rows) = fetch()?;
        match report.format() {
            Format::Json => report.text(&Value::from(found).to_string())?,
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

/// Why the sync of the shared map has stalled, according to an agent's status.
pub(crate) fn stall(status: &Value) -> Option<String> {
    let holders = items(part(status, "missing_map_holders")).iter();
    crate::output::map::describe_stall(&holders.map(display_value).collect::<Vec<_>>())
}

//! The amplification table in `SECURITY-ANALYSIS.md`, which `attack --write` regenerates.

use core::fmt;
use core::time::Duration;

use super::reflection::{Liar, advertised};

/// The marker lines above and below the table of traffic amplification figures in the
/// documentation.
pub const MARKS: [&str; 2] = ["<!-- figures -->", "<!-- end of figures -->"];

const HOUR: Duration = Duration::from_hours(1);

/// The parameters of one row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    /// How the attacker advertises a member at the victim's address.
    pub by: Liar,
    /// The number of nodes.
    pub nodes: usize,
    /// How long the victim's traffic is counted, in hours.
    pub hours: u32,
}

/// All rows, in the order of the table.
pub const ROWS: [Row; 7] = [
    row(Liar::Blind, 3, 1),
    row(Liar::Blind, 3, 24),
    row(Liar::Posing, 3, 1),
    row(Liar::Proven, 3, 1),
    row(Liar::Proven, 3, 24),
    row(Liar::Proven, 10, 1),
    row(Liar::Proven, 30, 1),
];

const fn row(by: Liar, nodes: usize, hours: u32) -> Row {
    Row { by, nodes, hours }
}

impl fmt::Display for Row {
    /// Runs the measurement and formats the row.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tally = advertised(self.by, self.nodes, HOUR.saturating_mul(self.hours));
        let who = match self.by {
            Liar::Blind => "spoofs the victim's address",
            Liar::Posing => "spoofs a member's address, and knows its id and generation",
            Liar::Proven => "has validated its own address",
        };
        write!(
            f,
            "| {who} | {} | {} | {} | {} | {} | ×{:.1} |",
            self.nodes,
            self.hours,
            tally.forged,
            tally.reflected,
            tally.datagrams,
            tally.factor()
        )
    }
}

/// Replaces the text between the markers with `table`. Returns `None` if they are missing.
#[must_use]
pub fn write(page: &str, table: &str) -> Option<String> {
    let [begins, ends] = MARKS;
    let (before, rest) = page.split_once(begins)?;
    let (_, after) = rest.split_once(ends)?;
    Some(format!("{before}{begins}\n{table}{ends}{after}"))
}

/// Measures all rows and returns the table. This takes half a minute in a release build.
#[must_use]
pub fn table() -> String {
    let head = "| Attacker | Nodes | Hours | Bytes sent | Bytes to victim | Datagrams | Factor |\n|---|---|---|---|---|---|---|\n";
    ROWS.iter()
        .fold(head.to_owned(), |table, row| format!("{table}{row}\n"))
}

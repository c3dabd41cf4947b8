//! The amplification table in `docs/operations/security.md`, which `attack --write` regenerates.

use core::fmt;
use core::time::Duration;

use super::reflection::{Liar, told};

/// The line of the page above the table, and the one below it.
pub const MARKS: [&str; 2] = ["<!-- figures -->", "<!-- end of figures -->"];

const HOUR: Duration = Duration::from_secs(3600);

/// What is measured in a row: who tells of a member at the victim's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    /// Who tells.
    pub by: Liar,
    /// How many nodes there are.
    pub nodes: usize,
    /// For how many hours the victim is watched.
    pub hours: u32,
}

/// All rows, in the order of the page.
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
    /// Measures the row, and writes it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tally = told(self.by, self.nodes, HOUR.saturating_mul(self.hours));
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

/// The page with this table between its marks. `None` if it has no marks.
#[must_use]
pub fn write(page: &str, table: &str) -> Option<String> {
    let [begins, ends] = MARKS;
    let (before, rest) = page.split_once(begins)?;
    let (_, after) = rest.split_once(ends)?;
    Some(format!("{before}{begins}\n{table}{ends}{after}"))
}

/// Measures all rows, and gives the table. This takes half a minute in a release build.
#[must_use]
pub fn table() -> String {
    let head = "| Attacker | Nodes | Hours | Bytes sent | Bytes to victim | Datagrams | Factor |\n|---|---|---|---|---|---|---|\n";
    ROWS.iter()
        .fold(head.to_owned(), |table, row| format!("{table}{row}\n"))
}

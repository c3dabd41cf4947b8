//! The result table.

use std::collections::BTreeMap;
use std::fmt;

/// A table with a row per measurement and a column per library.
#[derive(Default)]
pub struct Table {
    libraries: Vec<&'static str>,
    rows: Vec<Row>,
}

struct Row {
    label: String,
    /// The samples of each library.
    figures: BTreeMap<&'static str, Vec<f64>>,
}

impl Table {
    /// Adds a sample to a cell.
    pub fn note(&mut self, label: impl Into<String>, library: &'static str, figure: f64) {
        if !self.libraries.contains(&library) {
            self.libraries.push(library);
        }
        let label = label.into();
        let row = self
            .rows
            .iter()
            .position(|row| row.label == label)
            .unwrap_or_else(|| {
                self.rows.push(Row {
                    label,
                    figures: BTreeMap::new(),
                });
                self.rows.len() - 1
            });
        self.rows[row]
            .figures
            .entry(library)
            .or_default()
            .push(figure);
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| | {} |", self.libraries.join(" | "))?;
        writeln!(f, "|---|{}", "---|".repeat(self.libraries.len()))?;
        for Row { label, figures } in &self.rows {
            write!(f, "| {label} |")?;
            for library in &self.libraries {
                write!(f, " {} |", median(&figures[library]))?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

/// The median, with two significant digits.
fn median(figures: &[f64]) -> String {
    let mut sorted = figures.to_vec();
    sorted.sort_by(f64::total_cmp);
    let median = sorted[sorted.len() / 2];
    if median.is_infinite() {
        return "never".into();
    }
    let rounded: f64 = format!("{median:.1e}")
        .parse()
        .expect("a number was printed");
    let digits = rounded.to_string();
    grouped(&digits)
}

/// Inserts thousands separators into an integer.
fn grouped(digits: &str) -> String {
    if digits.contains('.') || digits.len() < 4 {
        return digits.into();
    }
    let (head, tail) = digits.split_at(digits.len() - 3);
    format!("{},{tail}", grouped(head))
}

//! Prints listings of any length in bounded memory.

use std::env;
use std::io::{self, BufRead};

use super::spool::{MAX_HELD_BYTES, Spool, SpooledOutput};
use crate::output::printable::{escaped, width};
use crate::output::table::{self, Cell};

/// A table with the layout of [`table::lines`]. The last row can still fill or widen a column, so
/// all rows are spooled before the first is printed.
pub(super) struct LongTable<'a, const N: usize> {
    titles: [&'a str; N],
    /// The widest cell of each column, or `None` while it is empty.
    widths: [Option<usize>; N],
    /// One JSON array per line.
    rows: Spool,
}

impl<'a, const N: usize> LongTable<'a, N> {
    pub(super) fn new(titles: [&'a str; N]) -> Self {
        Self {
            titles,
            // The first column is never omitted.
            widths: std::array::from_fn(|at| (at == 0).then_some(0)),
            rows: Spool::new(env::temp_dir(), MAX_HELD_BYTES),
        }
    }

    pub(super) fn push(&mut self, row: &[String; N]) -> io::Result<()> {
        for (widest, text) in self.widths.iter_mut().zip(row) {
            *widest = (!text.is_empty()).then(|| width(text)).max(*widest);
        }
        self.rows.push(&serde_json::to_vec(row.as_slice())?);
        self.rows.push(b"\n");
        Ok(())
    }

    pub(super) fn print(
        self,
        screen: usize,
        mut print: impl FnMut(&str) -> io::Result<()>,
    ) -> io::Result<()> {
        let all = self.widths.into_iter().zip(self.titles).enumerate();
        let (used, mut widths): (Vec<_>, Vec<_>) = all
            .filter_map(|(at, (widest, title))| Some((at, widest?.max(width(title)))))
            .unzip();
        table::fit(&mut widths, screen);
        let columns: Vec<_> = used.into_iter().zip(widths).collect();
        let mut print_row =
            |row: &[Cell]| table::row_lines(row, &columns).try_for_each(|line| print(&line));
        print_row(&self.titles.map(Cell::from))?;
        for line in self.rows.into_reader()?.lines() {
            let row: Vec<String> = serde_json::from_str(&line?)?;
            print_row(&Vec::from_iter(row.into_iter().map(Cell::from)))?;
        }
        Ok(())
    }
}

/// One JSON array on standard output, built a page at a time.
pub(super) struct LongArray {
    out: SpooledOutput,
    is_open: bool,
}

impl LongArray {
    pub(super) fn new() -> Self {
        Self {
            out: SpooledOutput::new(),
            is_open: false,
        }
    }

    /// Appends the objects of a JSON array that is not empty.
    pub(super) fn extend(&mut self, page: &str) -> io::Result<()> {
        let separator = if self.is_open { b"," } else { b"[" };
        self.is_open = true;
        let objects = escaped(page.trim_matches(['[', ']']));
        self.out.push(separator)?;
        self.out.push(objects.as_bytes())
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
        let end = if self.is_open { "]\n" } else { "[]\n" };
        self.out.push(end.as_bytes())?;
        self.out.print()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spooled_table_has_the_layout_of_a_short_one() {
        let titles = ["KEY", "VALUE", "SIZE", "TTL"];
        let rows = [
            ["k", "a \"value\" that is wider than the screen", "", ""],
            ["日本語", "", "", ""],
            ["the longest", "v", "", "9s"],
        ];
        for (count, screen) in [(0, 40), (2, 40), (3, 40), (3, usize::MAX)] {
            let mut table = LongTable::new(titles);
            table.rows = Spool::new(env::temp_dir(), 16);
            let (mut cells, mut lines) = (Vec::new(), Vec::new());
            for row in &rows[..count] {
                table.push(&row.map(String::from)).unwrap();
                cells.push(row.map(Cell::from).into());
            }
            let collect = |line: &str| {
                lines.push(line.to_owned());
                Ok(())
            };
            table.print(screen, collect).unwrap();
            assert_eq!(lines, table::lines(&titles, &cells, screen));
        }
    }
}

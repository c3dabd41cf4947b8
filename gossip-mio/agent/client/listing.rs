//! Prints listings of any length in bounded memory.

use std::io::{self, BufWriter, StdoutLock, Write};

use crate::output::printable::escaped;
use crate::output::table::{self, Cell};

/// The size of the rows that are held back to align their columns.
pub(super) const MAX_HELD_BYTES: usize = 4 << 20;

/// A table that is printed in blocks if it exceeds [`MAX_HELD_BYTES`]. It then keeps its empty
/// columns, because a later row may fill them, and a later block may widen a column.
pub(super) struct LongTable<'a, P> {
    titles: &'a [&'a str],
    screen: usize,
    print: P,
    held: Vec<Vec<Cell>>,
    held_bytes: usize,
    /// `None` until the first block is printed.
    widths: Option<Vec<usize>>,
}

impl<'a, P: FnMut(&str) -> io::Result<()>> LongTable<'a, P> {
    pub(super) const fn new(titles: &'a [&'a str], screen: usize, print: P) -> Self {
        Self {
            titles,
            screen,
            print,
            held: Vec::new(),
            held_bytes: 0,
            widths: None,
        }
    }

    pub(super) fn push(&mut self, row: Vec<Cell>) -> io::Result<()> {
        let text_bytes: usize = row.iter().map(|cell| cell.text.len()).sum();
        self.held_bytes += text_bytes + size_of_val(row.as_slice());
        self.held.push(row);
        if self.held_bytes > MAX_HELD_BYTES {
            self.print_block()?;
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
        if self.widths.is_some() {
            return self.print_block();
        }
        let lines = table::lines(self.titles, &self.held, self.screen);
        lines.iter().try_for_each(|line| (self.print)(line))
    }

    fn print_block(&mut self) -> io::Result<()> {
        let widths = self.widths.get_or_insert_with(|| {
            self.held.insert(0, table::header(self.titles));
            vec![0; self.titles.len()]
        });
        table::widen(widths, &self.held);
        table::fit(widths, self.screen);
        let columns: Vec<_> = widths.iter().copied().enumerate().collect();
        self.held_bytes = 0;
        for row in self.held.drain(..) {
            table::row_lines(&row, &columns).try_for_each(|line| (self.print)(&line))?;
        }
        Ok(())
    }
}

/// One JSON array on standard output, printed a page at a time.
pub(super) struct LongArray {
    out: BufWriter<StdoutLock<'static>>,
    is_open: bool,
}

impl LongArray {
    pub(super) fn new() -> Self {
        Self {
            out: BufWriter::new(io::stdout().lock()),
            is_open: false,
        }
    }

    /// Appends the objects of a JSON array that is not empty.
    pub(super) fn extend(&mut self, page: &str) -> io::Result<()> {
        let separator = if self.is_open { ',' } else { '[' };
        self.is_open = true;
        let objects = escaped(page.trim_matches(['[', ']']));
        write!(self.out, "{separator}{objects}")
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
        writeln!(self.out, "{}", if self.is_open { "]" } else { "[]" })?;
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_table_holds_one_block_and_shows_a_column_that_fills_late() {
        let mut lines = Vec::new();
        let mut table = LongTable::new(&["KEY", "VALUE", "TTL"], 40, |line: &str| {
            lines.push(line.to_owned());
            Ok(())
        });
        let value = "v".repeat(MAX_HELD_BYTES / 4);
        for _ in 0..4 {
            table
                .push(["k", &value, ""].map(Cell::from).into())
                .unwrap();
        }
        assert!(table.held.is_empty());
        table
            .push(["longer", "v", "9s"].map(Cell::from).into())
            .unwrap();
        table.finish().unwrap();
        let words = |at: usize| lines[at].split_whitespace().collect::<Vec<_>>();
        assert_eq!(lines.len(), 6);
        assert_eq!(words(0), ["KEY", "VALUE", "TTL"]);
        assert_eq!(words(5), ["longer", "v", "9s"]);
        assert!(lines.iter().all(|line| line.chars().count() <= 40));
    }
}

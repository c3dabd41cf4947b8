//! Tables: a header and aligned columns, without borders.

use crate::output::report::Tone;

/// The space between two columns.
const COLUMN_GAP_CHARS: usize = 2;

/// The width below which a column is not shrunk.
const MIN_COLUMN_CHARS: usize = 8;

/// A table cell. An empty one is shown as a dash.
#[derive(Clone, Debug)]
pub(crate) struct Cell {
    pub(crate) text: String,
    pub(crate) tone: Tone,
}

impl Cell {
    pub(crate) fn in_tone(text: impl Into<String>, tone: Tone) -> Self {
        let text = text.into();
        Self { text, tone }
    }

    fn width(&self) -> usize {
        self.text.chars().count().max(1)
    }
}

impl<T: Into<String>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self::in_tone(text, Tone::Plain)
    }
}

/// Renders a table, shrunk to `screen` characters if possible. Empty columns other than the first
/// are omitted.
pub(crate) fn lines(titles: &[&str], rows: &[Vec<Cell>], screen: usize) -> Vec<String> {
    let is_used = |at: usize| {
        let mut cells = rows.iter().filter_map(|row| row.get(at));
        at == 0 || cells.any(|cell| !cell.text.is_empty())
    };
    let used: Vec<usize> = (0..titles.len()).filter(|at| is_used(*at)).collect();
    let header: Vec<Cell> = titles.iter().map(|title| Cell::from(*title)).collect();
    let all = || std::iter::once(&header).chain(rows);
    let widest = |at: &usize| all().filter_map(|row| row.get(*at)).map(Cell::width).max();
    let mut widths: Vec<usize> = used.iter().map(|at| widest(at).unwrap_or(0)).collect();
    fit(&mut widths, screen);
    let line = |row: &Vec<Cell>| {
        let mut line = String::new();
        let mut space = 0;
        for (at, width) in used.iter().zip(&widths) {
            let Some(cell) = row.get(*at) else { continue };
            let text = shortened(&cell.text, *width);
            line.push_str(&" ".repeat(space));
            line.push_str(&cell.tone.paint(&text));
            space = width - text.chars().count().min(*width) + COLUMN_GAP_CHARS;
        }
        line
    };
    all().map(line).collect()
}

/// Shrinks the widest columns until all fit. Returns whether they do.
pub(crate) fn fit(widths: &mut [usize], screen: usize) -> bool {
    let gaps = COLUMN_GAP_CHARS * widths.len().saturating_sub(1);
    while widths.iter().sum::<usize>() + gaps > screen {
        match widths.iter_mut().max() {
            Some(widest) if *widest > MIN_COLUMN_CHARS => *widest -= 1,
            _ => return false,
        }
    }
    true
}

/// Truncates text to `width` characters with an ellipsis. Empty text becomes a dash.
pub(crate) fn shortened(text: &str, width: usize) -> String {
    match text.chars().count() {
        0 => "-".to_owned(),
        length if length <= width => text.to_owned(),
        _ => text
            .chars()
            .take(width.saturating_sub(1))
            .chain(['…'])
            .collect(),
    }
}

/// Formats a duration with a single unit, such as `12s`, `3m`, `5h` or `2d`.
pub(crate) fn span(seconds: u64) -> String {
    match seconds {
        0..=119 => format!("{seconds}s"),
        120..=7199 => format!("{}m", seconds / 60),
        7200..=172_799 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86400),
    }
}

/// Formats a byte count in B, kB or MB.
pub(crate) fn amount(bytes: f64) -> String {
    match bytes {
        ..1000.0 => format!("{bytes:.0} B"),
        ..1e6 => format!("{:.1} kB", bytes / 1e3),
        _ => format!("{:.1} MB", bytes / 1e6),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(names: &[[&str; 3]]) -> Vec<Vec<Cell>> {
        let row = |cells: &[&str; 3]| cells.iter().map(|cell| Cell::from(*cell)).collect();
        names.iter().map(row).collect()
    }

    #[test]
    fn columns_are_aligned_and_those_without_text_left_out() {
        let rows = rows(&[["a", "", "up"], ["long-name", "", ""]]);
        let lines = lines(&["NAME", "DC", "STATUS"], &rows, 80);
        assert_eq!(
            lines,
            ["NAME       STATUS", "a          up", "long-name  -"]
        );
    }

    #[test]
    fn a_table_fits_the_screen() {
        let long = "x".repeat(60);
        let rows = rows(&[[&long, "10.0.0.1:7946", "up"]]);
        for screen in [80, 40] {
            let lines = lines(&["NAME", "ADDRESS", "STATUS"], &rows, screen);
            assert!(lines.iter().all(|line| line.chars().count() <= screen));
            assert!(lines[1].contains("10.0.0.1:7946") && lines[1].contains('…'));
        }
    }

    #[test]
    fn a_span_has_one_unit() {
        let spans = [0, 119, 180, 7200, 200_000].map(span);
        assert_eq!(spans, ["0s", "119s", "3m", "2h", "2d"]);
        let amounts = [0.0, 999.0, 1024.0, 64e6].map(amount);
        assert_eq!(amounts, ["0 B", "999 B", "1.0 kB", "64.0 MB"]);
    }
}

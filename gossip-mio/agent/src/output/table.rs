//! Tables: a header and aligned columns, without borders. Widths are in terminal columns.

use unicode_segmentation::UnicodeSegmentation;

use crate::output::printable::width;
use crate::output::report::Tone;

/// The space between two columns.
const COLUMN_GAP_CHARS: usize = 2;

/// The width below which a column is not shrunk.
const MIN_COLUMN_CHARS: usize = 8;

/// The width below which a wrapping column is shrunk only together with the others.
const MIN_WRAPPED_CHARS: usize = 20;

/// A table cell. An empty one is shown as a dash.
#[derive(Clone, Debug)]
pub(crate) struct Cell {
    pub(crate) text: String,
    pub(crate) tone: Tone,
    /// Whether long text continues on further lines instead of being truncated.
    wraps: bool,
}

impl Cell {
    pub(crate) fn in_tone(text: impl Into<String>, tone: Tone) -> Self {
        Self {
            text: text.into(),
            tone,
            wraps: false,
        }
    }

    /// A cell that continues on further lines if it is too wide.
    pub(crate) fn wrapping(text: String) -> Self {
        Self {
            wraps: true,
            ..text.into()
        }
    }

    fn width(&self) -> usize {
        width(&self.text).max(1)
    }

    /// The cell's lines in a column of this width.
    fn lines(&self, columns: usize) -> Vec<String> {
        let (mut lines, mut rest) = (Vec::new(), self.text.as_str());
        while self.wraps && width(rest) > columns {
            let head = head(rest, columns);
            let ends_word = rest.get(head.len()..).is_some_and(|at| at.starts_with(' '));
            let line = match head.rsplit_once(' ') {
                Some((words, _)) if !ends_word && !words.is_empty() => words,
                _ if head.is_empty() => break,
                _ => head,
            };
            lines.push(line.to_owned());
            rest = rest.get(line.len()..).unwrap_or_default();
            rest = rest.trim_prefix(' ');
        }
        if lines.is_empty() || !rest.is_empty() {
            lines.push(shortened(rest, columns));
        }
        lines
    }
}

impl<T: Into<String>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self::in_tone(text, Tone::Plain)
    }
}

/// Renders a table, shrunk to `screen` columns if possible. Empty columns other than the first
/// are omitted.
pub(crate) fn lines(titles: &[&str], rows: &[Vec<Cell>], screen: usize) -> Vec<String> {
    let header = header(titles);
    let mut widths = vec![0; titles.len()];
    widen(&mut widths, std::iter::once(&header).chain(rows));
    let is_used = |at: usize| {
        let mut cells = rows.iter().filter_map(|row| row.get(at));
        at == 0 || cells.any(|cell| !cell.text.is_empty())
    };
    let columns = widths.into_iter().enumerate();
    let (used, mut widths): (Vec<_>, Vec<_>) = columns.filter(|(at, _)| is_used(*at)).unzip();
    // Wrapping loses nothing, so that column gives way first.
    let wraps = |at: &usize| {
        rows.iter()
            .filter_map(|row| row.get(*at))
            .any(|cell| cell.wraps)
    };
    let total = widths.iter().sum::<usize>() + COLUMN_GAP_CHARS * widths.len().saturating_sub(1);
    if let Some((_, width)) = used.iter().zip(&mut widths).find(|(at, _)| wraps(at)) {
        let remaining = width.saturating_sub(total.saturating_sub(screen));
        *width = remaining.max(MIN_WRAPPED_CHARS).min(*width);
    }
    fit(&mut widths, screen);
    let columns: Vec<_> = used.into_iter().zip(widths).collect();
    let all = std::iter::once(&header).chain(rows);
    all.flat_map(|row| row_lines(row, &columns)).collect()
}

fn header(titles: &[&str]) -> Vec<Cell> {
    titles.iter().map(|title| Cell::from(*title)).collect()
}

/// Raises the width of each column to that of its widest cell.
fn widen<'a>(widths: &mut [usize], rows: impl IntoIterator<Item = &'a Vec<Cell>>) {
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.width().max(*width);
        }
    }
}

/// Renders one row. `columns` has the index and the width of each column that is shown.
pub(crate) fn row_lines(row: &[Cell], columns: &[(usize, usize)]) -> impl Iterator<Item = String> {
    // Each line, with the number of columns that it fills.
    let mut lines: Vec<(String, usize)> = Vec::new();
    let mut start = 0;
    for &(at, chars) in columns {
        let Some(cell) = row.get(at) else { continue };
        let texts = cell.lines(chars);
        lines.resize(lines.len().max(texts.len()), Default::default());
        for ((line, filled), text) in lines.iter_mut().zip(texts) {
            line.push_str(&" ".repeat(start - start.min(*filled)));
            line.push_str(&cell.tone.paint(&text));
            *filled = start + width(&text);
        }
        start += chars + COLUMN_GAP_CHARS;
    }
    lines.into_iter().map(|(line, _)| line)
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

/// Truncates text to `columns` with an ellipsis. Empty text becomes a dash.
pub(crate) fn shortened(text: &str, columns: usize) -> String {
    match text {
        "" => "-".to_owned(),
        _ if width(text) <= columns => text.to_owned(),
        _ => format!("{}…", head(text, columns.saturating_sub(1))),
    }
}

/// The longest prefix that fits `columns` and does not split a grapheme.
pub(crate) fn head(text: &str, columns: usize) -> &str {
    let bytes = fitting_bytes(text.graphemes(true), columns);
    text.get(..bytes).unwrap_or_default()
}

/// The longest suffix that fits `columns` and does not split a grapheme.
pub(crate) fn tail(text: &str, columns: usize) -> &str {
    let bytes = fitting_bytes(text.graphemes(true).rev(), columns);
    text.get(text.len() - bytes..).unwrap_or_default()
}

fn fitting_bytes<'a>(graphemes: impl Iterator<Item = &'a str>, columns: usize) -> usize {
    let mut used = 0;
    let fitting = graphemes.take_while(|grapheme| {
        used += width(grapheme);
        used <= columns
    });
    fitting.map(str::len).sum()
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

/// A number of bytes in binary units, such as "64 MiB".
pub(crate) fn binary_amount(bytes: f64) -> String {
    let (number, unit) = match bytes {
        ..1024.0 => (bytes, "B"),
        ..1_048_576.0 => (bytes / 1024.0, "KiB"),
        _ => (bytes / 1_048_576.0, "MiB"),
    };
    format!("{} {unit}", (number * 10.0).round() / 10.0)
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
    fn columns_are_aligned_by_display_width() {
        let names = ["東京", "e\u{301}", "👩\u{200d}💻", "abcde"];
        let rows = rows(&names.map(|name| [name, "", "up"]));
        assert_eq!(
            lines(&["NAME", "DC", "STATUS"], &rows, 80)[1..],
            [
                "東京   up",
                "e\u{301}      up",
                "👩\u{200d}💻     up",
                "abcde  up"
            ]
        );
    }

    #[test]
    fn truncation_keeps_graphemes_whole() {
        assert_eq!(shortened("東京都庁", 6), "東京…");
        assert_eq!(shortened("e\u{301}e\u{301}ee", 3), "e\u{301}e\u{301}…");
        assert_eq!(shortened("👩\u{200d}💻👩\u{200d}💻", 3), "👩\u{200d}💻…");
        assert_eq!(tail("東京e\u{301}", 4), "京e\u{301}");
    }

    #[test]
    fn a_wrapping_cell_loses_no_text_on_any_screen() {
        let text = format!(
            "role=db {} zone=z1 city={}",
            "x".repeat(50),
            "東".repeat(20)
        );
        let rows = [vec!["a".into(), Cell::wrapping(text.clone())]];
        for screen in 14..130 {
            let lines = lines(&["NAME", "TAGS"], &rows, screen);
            assert!(lines.iter().all(|line| width(line) <= screen), "{lines:?}");
            let shown: String = lines[1..].iter().map(|line| &line[6..]).collect();
            assert_eq!(shown.replace(' ', ""), text.replace(' ', ""));
            assert!(
                lines.iter().any(|line| line.contains("zone=z1")),
                "{lines:?}"
            );
        }
    }

    #[test]
    fn durations_and_sizes_are_printed_with_one_unit() {
        let spans = [0, 119, 180, 7200, 200_000].map(span);
        assert_eq!(spans, ["0s", "119s", "3m", "2h", "2d"]);
        let amounts = [0.0, 999.0, 1024.0, 64e6].map(amount);
        assert_eq!(amounts, ["0 B", "999 B", "1.0 kB", "64.0 MB"]);
    }
}

//! Lays out and draws the member table to fit the screen width.

use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Modifier, Style};

use super::super::members::MEMBER_TITLES;
use super::board::{Board, Row};
use super::view::{ITEM_GAP_COLUMNS, NARROW_SCREEN_COLUMNS, lines, split, style};
use crate::output::printable;
use crate::output::report::Tone;
use crate::output::table::{fit, shortened};

/// The width of the bar that shows phi, the failure detector's suspicion level for a member.
const PHI_BAR_COLUMNS: u16 = 8;

/// The columns to drop on a narrow screen, in that order.
const DROPPABLE_COLUMNS: [&str; 7] = [
    "FLAPS",
    "DC",
    "ADDRESS",
    "ROLE",
    "VOTES",
    "SINCE",
    "MEMBER_STATE",
];

struct Column {
    /// The column's index in [`MEMBER_TITLES`].
    at: usize,
    width: u16,
    has_bars: bool,
}

impl Column {
    fn whole_width(&self) -> u16 {
        match self.has_bars {
            true => self.width + 1 + PHI_BAR_COLUMNS,
            false => self.width,
        }
    }
}

/// The columns of the member table that have content and fit the screen.
pub(super) struct Columns(Vec<Column>);

impl Columns {
    pub(super) fn of(board: &Board, screen: u16) -> Self {
        let rows = &board.rows;
        let width = |(at, title): (usize, &&str)| {
            let cells = rows.iter().filter_map(|row| row.cells.get(at));
            let widest = cells.map(|cell| printable::width(&cell.text)).max();
            let is_used = at == 0 || widest > Some(0);
            is_used.then(|| (at, widest.unwrap_or(0).max(title.len())))
        };
        let has_bars =
            screen >= NARROW_SCREEN_COLUMNS && rows.iter().any(|row| row.phi().is_some());
        let bar = if has_bars { PHI_BAR_COLUMNS + 1 } else { 0 };
        let screen = usize::from(screen.saturating_sub(bar));
        let mut found: Vec<_> = MEMBER_TITLES.iter().enumerate().filter_map(width).collect();
        let mut spare = DROPPABLE_COLUMNS.iter();
        loop {
            let mut widths: Vec<usize> = found.iter().map(|(_, width)| *width).collect();
            // Truncating a size would hide its limit.
            let is_intact = |((at, needed), width): (&(usize, usize), &usize)| {
                needed == width || MEMBER_TITLES.get(*at) != Some(&"MEMBER_STATE")
            };
            let fits = fit(&mut widths, screen) && found.iter().zip(&widths).all(is_intact);
            if let Some(title) = spare.next().filter(|_| !fits) {
                found.retain(|(at, _)| MEMBER_TITLES.get(*at) != Some(title));
                continue;
            }
            let column = |((at, _), width): (&(usize, usize), usize)| Column {
                at: *at,
                width: lines(width),
                has_bars: has_bars && MEMBER_TITLES.get(*at) == Some(&"PHI"),
            };
            return Self(found.iter().zip(widths).map(column).collect());
        }
    }

    pub(super) fn width(&self) -> u16 {
        let widths = self
            .0
            .iter()
            .map(|column| column.whole_width() + ITEM_GAP_COLUMNS);
        widths.sum::<u16>().saturating_sub(ITEM_GAP_COLUMNS)
    }

    pub(super) fn draw(&self, board: &Board, area: Rect, buffer: &mut Buffer) {
        let (titles, body) = split(area, 1);
        let shown = board.shown();
        let height = usize::from(body.height);
        let cursor = board.cursor(&shown);
        // Keep the cursor centred, except near the ends of the list.
        let last = shown.len().saturating_sub(height);
        let first = cursor.saturating_sub(height / 2).min(last);
        let seen = shown.get(first..).unwrap_or_default();
        let limit = board.status.phi_suspect.unwrap_or(f64::MAX);
        let mut x = area.x;
        for column in &self.0 {
            let title = MEMBER_TITLES.get(column.at).copied().unwrap_or_default();
            put(buffer, titles, x, title, Style::new().bold());
            for (row, line) in seen.iter().zip(body.rows()) {
                column.draw(row, limit, x, line, buffer);
            }
            x += column.whole_width() + ITEM_GAP_COLUMNS;
        }
        match body.rows().nth(cursor - first) {
            Some(line) if !seen.is_empty() => {
                buffer.set_style(line, Style::new().add_modifier(Modifier::REVERSED));
            }
            Some(line) if !board.rows.is_empty() => {
                let message = "No member matches. Esc shows all.";
                put(buffer, line, area.x, message, Style::new());
            }
            _ => {}
        }
    }
}

impl Column {
    fn draw(&self, row: &Row, limit: f64, x: u16, line: Rect, buffer: &mut Buffer) {
        let Some(cell) = row.cells.get(self.at) else {
            return;
        };
        let tone = match cell.text.is_empty() {
            true => Style::new().dim(),
            false => style(cell.tone),
        };
        put(
            buffer,
            line,
            x,
            &shortened(&cell.text, self.width.into()),
            tone,
        );
        if let Some(phi) = row.phi().filter(|_| self.has_bars) {
            draw_bar(phi / limit, line, x + self.width + 1, buffer);
        }
    }
}

/// Draws text clipped to `area`.
fn put(buffer: &mut Buffer, area: Rect, x: u16, text: &str, style: Style) {
    let available = area.right().saturating_sub(x);
    if available > 0 && !area.is_empty() {
        buffer.set_stringn(x, area.y, text, available.into(), style);
    }
}

/// Draws a member's suspicion level (phi) as a bar, which is full when the member becomes suspect.
fn draw_bar(share: f64, area: Rect, x: u16, buffer: &mut Buffer) {
    const PARTIAL_BLOCKS: [&str; 8] = ["", "▏", "▎", "▍", "▌", "▋", "▊", "▉"];
    let tone = match share {
        ..0.5 => Tone::Good,
        ..1.0 => Tone::Doubt,
        _ => Tone::Bad,
    };
    let max_eighths = PHI_BAR_COLUMNS * 8;
    let is_reached = |eighth: &u16| f64::from(*eighth) <= share * f64::from(max_eighths);
    let eighths = (1..=max_eighths).take_while(is_reached).count();
    let part = PARTIAL_BLOCKS.get(eighths % 8).copied().unwrap_or_default();
    put(
        buffer,
        area,
        x,
        &"·".repeat(PHI_BAR_COLUMNS.into()),
        Style::new().dim(),
    );
    put(
        buffer,
        area,
        x,
        &("█".repeat(eighths / 8) + part),
        style(tone),
    );
}

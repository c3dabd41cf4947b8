//! Draws the dashboard at any screen size.
//!
//! From top to bottom: the header, the member table, the pane and the key help. The pane shows the
//! selected member's details and recent events. On a wide screen it is beside the table.

use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Color, Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::Widget;

use super::super::events;
use super::super::members::summary;
use super::super::print::tone_of;
use super::super::summary::usage_tone;
use super::board::{Board, STATUS_ORDER};
use super::columns::Columns;
use crate::output::printable::{padded, plain};
use crate::output::report::Tone;
use crate::output::table::{Cell, amount, shortened, span};

/// The minimum screen width at which the details pane is beside the member table.
const WIDE_SCREEN_COLUMNS: u16 = 140;

/// The space between columns or header items.
pub(super) const ITEM_GAP_COLUMNS: u16 = 2;

/// Below this width, phi bars are omitted and texts are shortened.
pub(super) const NARROW_SCREEN_COLUMNS: u16 = 70;

pub(super) fn style(tone: Tone) -> Style {
    match tone {
        Tone::Plain => Style::new(),
        Tone::Strong => Style::new().bold(),
        Tone::Good => Style::new().fg(Color::Green),
        Tone::Doubt => Style::new().fg(Color::Yellow),
        Tone::Bad => Style::new().fg(Color::Red),
    }
}

fn toned(text: impl Into<String>, tone: Tone) -> Span<'static> {
    Span::styled(text.into(), style(tone))
}

/// Splits an area into its top `height` lines and the rest.
pub(super) fn split(area: Rect, height: u16) -> (Rect, Rect) {
    let height = height.min(area.height);
    let rest = Rect {
        y: area.y + height,
        height: area.height - height,
        ..area
    };
    (Rect { height, ..area }, rest)
}

/// Wraps header items into lines of at most `width` columns.
fn wrap_spans(statements: Vec<Span<'static>>, width: u16) -> Vec<Line<'static>> {
    let mut lines = vec![Line::default()];
    for statement in statements {
        let Some(line) = lines.last_mut() else { break };
        let needed = line.width() + usize::from(ITEM_GAP_COLUMNS) + statement.width();
        if line.spans.is_empty() {
            line.push_span(statement);
        } else if needed <= usize::from(width) {
            line.push_span(" ".repeat(ITEM_GAP_COLUMNS.into()));
            line.push_span(statement);
        } else {
            lines.push(statement.into());
        }
    }
    lines
}

fn print(lines: &[Line<'_>], area: Rect, buffer: &mut Buffer) {
    for (line, row) in lines.iter().zip(area.rows()) {
        line.render(row, buffer);
    }
}

pub(super) fn lines(count: usize) -> u16 {
    u16::try_from(count).unwrap_or(u16::MAX)
}

impl Widget for &Board {
    fn render(self, area: Rect, buffer: &mut Buffer) {
        let header = wrap_spans(self.header(), area.width);
        let (top, rest) = split(area, lines(header.len()).min(area.height / 3));
        print(&header, top, buffer);
        let (body, keys) = split(rest, rest.height.saturating_sub(1));
        self.draw_keys(keys, buffer);
        // A small screen omits the blank line.
        let (_, body) = split(body, u16::from(area.height >= 20));
        if area.width >= WIDE_SCREEN_COLUMNS {
            let columns = Columns::of(self, body.width * 3 / 5);
            let width = columns.width();
            let table = Rect { width, ..body };
            let pane = Rect {
                x: body.x + width + ITEM_GAP_COLUMNS,
                width: body.width - width - ITEM_GAP_COLUMNS,
                ..body
            };
            columns.draw(self, table, buffer);
            return self.draw_pane(pane, buffer);
        }
        let wanted = match self.member() {
            Some(member) => {
                lines(summary(member, None).aligned().len() + 2).min(body.height * 2 / 3)
            }
            None => body.height / 3,
        };
        let needed = lines(self.shown().len() + 1);
        let height = wanted.max(body.height.saturating_sub(needed));
        // Omit a pane that would show at most one event: member rows are more useful.
        let height = if height < 3 { 0 } else { height };
        let (table, pane) = split(body, body.height - height);
        Columns::of(self, table.width).draw(self, table, buffer);
        let (_, pane) = split(pane, 1);
        self.draw_pane(pane, buffer);
    }
}

impl Board {
    fn header(&self) -> Vec<Span<'static>> {
        let (standing, uptime) = (plain(&self.status.standing), self.status.uptime_s);
        let mut spans = vec![toned(plain(&self.status.name), Tone::Strong)];
        let mut push = |text: String, tone| spans.push(toned(text, tone));
        match self.silence() {
            Some(lasts) => {
                let lasts = span(lasts.as_secs());
                push(format!("no response for {lasts}, retrying"), Tone::Bad);
                push("Showing stale data.".to_owned(), Tone::Doubt);
            }
            None => push(
                format!("{standing} for {}", span(uptime)),
                tone_of(&standing),
            ),
        }
        // The number of members that are up comes first, as the baseline for the others.
        let (up, others): (Vec<_>, Vec<_>) = STATUS_ORDER.iter().partition(|one| **one == "up");
        for status in up.into_iter().chain(others) {
            match self.count(status) {
                0 => {}
                count => push(format!("{count} {status}"), tone_of(status)),
            }
        }
        match self.status.missing.len() {
            0 => {}
            count => push(format!("{count} missing"), Tone::Bad),
        }
        let expected = usize::from(self.status.expected);
        if self.rows.len() < expected {
            push(format!("{expected} expected"), Tone::Doubt);
        }
        match self.settled() {
            Some(time) => push(format!("settled for {time}"), Tone::Plain),
            None if self.rows.is_empty() => {}
            None => push("not settled".to_owned(), Tone::Doubt),
        }
        if self.status.isolated {
            push("isolated: probably partitioned".to_owned(), Tone::Bad);
        }
        if let Some(fullest) = self.status.member_state_owners.first() {
            let (usage, name) = (fullest.usage, plain(fullest.name.as_str()));
            push(format!("member state {usage} on {name}"), usage_tone(usage));
        }
        if let Some(traffic) = self.traffic {
            let (received, sent) = (amount(traffic.received), amount(traffic.sent));
            push(format!("in {received}/s"), Tone::Plain);
            push(format!("out {sent}/s"), Tone::Plain);
        }
        match self.status.seeds.len() {
            0 => {}
            1 => push("1 seed".to_owned(), Tone::Plain),
            count => push(format!("{count} seeds"), Tone::Plain),
        }
        for (seeds, problem) in [
            (&self.status.unresolved_seeds, "does not resolve"),
            (&self.status.silent_seeds, "does not answer"),
        ] {
            for one in seeds {
                push(format!("seed {} {problem}", plain(&one.seed)), Tone::Doubt);
            }
        }
        if self.only.is_some() || !self.find.is_empty() {
            let count = self.shown().len();
            let all = self.rows.len();
            let (only, find) = (self.only.unwrap_or_default(), &self.find);
            let wanted = match find.is_empty() {
                true => only.to_owned(),
                false => format!("{only} \"{find}\"").trim_start().to_owned(),
            };
            push(format!("{count} of {all} shown: {wanted}"), Tone::Strong);
        }
        spans
    }

    fn draw_keys(&self, area: Rect, buffer: &mut Buffer) {
        if self.is_typing {
            let line = Line::from(vec![
                "find: ".bold(),
                self.find.clone().into(),
                "▏".into(),
                "  Enter applies, Esc clears".dim(),
            ]);
            return line.render(area, buffer);
        }
        let (status, order) = match area.width < NARROW_SCREEN_COLUMNS {
            true => ("status".to_owned(), "sort".to_owned()),
            false => (
                format!("status: {}", self.only.unwrap_or("all")),
                format!("sort: {}", self.order.name()),
            ),
        };
        let keys = [
            ("q", "quit"),
            ("Enter", "details"),
            ("/", "find"),
            ("f", &status),
            ("s", &order),
            ("↑↓", "move"),
        ];
        let mut line = Line::default();
        for (key, does) in keys {
            let spans = [key.bold(), " ".into(), does.to_owned().dim(), "  ".into()];
            let width: usize = spans.iter().map(Span::width).sum();
            if line.width() + width <= usize::from(area.width + ITEM_GAP_COLUMNS) {
                line.extend(spans);
            }
        }
        line.render(area, buffer);
    }

    /// Draws the selected member's details, and below them as many events as fit.
    fn draw_pane(&self, area: Rect, buffer: &mut Buffer) {
        let mut rest = area;
        if let Some(member) = self.member() {
            let details = summary(member, None).aligned();
            let line = |(label, cell): (String, Cell)| {
                Line::from(vec![label.dim(), toned(cell.text, cell.tone)])
            };
            let lines: Vec<_> = details.map(line).collect();
            let (member, below) = split(area, self::lines(lines.len()));
            print(&lines, member, buffer);
            (_, rest) = split(below, 1);
        }
        let (title, rest) = split(rest, 1);
        if rest.is_empty() {
            return;
        }
        Line::from("EVENTS".bold()).render(title, buffer);
        let is_narrow = area.width < NARROW_SCREEN_COLUMNS;
        let latest = self.events.len().saturating_sub(rest.height.into());
        for (event, row) in self.events.iter().skip(latest).zip(rest.rows()) {
            let kind = plain(&event.event);
            let tone = style(events::tone_of(&kind));
            let time = plain(&event.time);
            let time = time.get(11..19).unwrap_or_default().to_owned();
            let (name, details) = (
                plain(event.name.as_deref().unwrap_or_default()),
                plain(&event.text),
            );
            let (time, kind, text) = match is_narrow {
                true => (format!("{time} "), kind, format!(" {name} {details}")),
                false => (
                    format!("{time}Z  "),
                    format!("{kind:<17}"),
                    format!("  {}  {details}", padded(&name, 12)),
                ),
            };
            let mut line = Line::from(vec![time.dim(), Span::styled(kind, tone)]);
            let columns = usize::from(row.width).saturating_sub(line.width());
            line.push_span(shortened(&text, columns));
            line.render(row, buffer);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Instant, SystemTime, UNIX_EPOCH};

    use ratatui::Terminal;
    use ratatui::backend::TestBackend;
    use ratatui::crossterm::event::KeyCode;
    use serde_json::{Value, json};

    use super::super::board::Poll;
    use super::*;
    use crate::api::cluster::Member;

    /// Renders the board on a terminal of this size.
    fn screen(board: &Board, width: u16, height: u16) -> String {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        let draw = |frame: &mut ratatui::Frame<'_>| frame.render_widget(board, frame.area());
        terminal.draw(draw).unwrap();
        let buffer = terminal.backend().buffer();
        let line = |row: &[ratatui::buffer::Cell]| {
            let line: String = row.iter().map(ratatui::buffer::Cell::symbol).collect();
            line.trim_end().to_owned() + "\n"
        };
        let rows = buffer.content().chunks(width.into());
        rows.map(line).collect()
    }

    /// The Unix time an hour ago, in milliseconds.
    fn then() -> u64 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        u64::try_from(now.as_millis()).unwrap() - 3_600_500
    }

    fn member(number: usize, status: &str, phi: Option<f64>) -> Value {
        json!({
            "id": format!("{number:016x}"), "name": format!("node-{number}"), "status": status, "phi": phi,
            "address": format!("10.0.{}.{}:7946", number / 256, number % 256), "since_ms": then(),
            "votes": if status == "down" { 3 } else { 0 }, "attributes": { "role": "db" },
        })
    }

    fn board(members: Vec<Value>) -> Board {
        let mut board = Board::default();
        let status = json!({
            "name": "node-1", "standing": "up", "uptime_s": 3600, "phi_suspect": 8.0, "seeds": ["10.0.0.1:7946"],
        });
        board.on_poll(Poll {
            status: serde_json::from_value(status).unwrap(),
            members: Some(members.into_iter().map(Member::example).collect()),
            ..Poll::default()
        });
        for number in 1..=3 {
            let event = json!({
                "time": format!("2026-01-02T03:04:0{number}.000Z"), "event": "member_down",
                "name": format!("node-{number}"), "text": "phi 9.0, 3 votes: by its observers",
            });
            board.on_event(serde_json::from_value(event).unwrap());
        }
        board
    }

    fn small() -> Board {
        board(vec![
            member(1, "up", None),
            member(2, "up", Some(3.0)),
            member(3, "down", Some(9.0)),
        ])
    }

    #[test]
    fn standard_terminal_shows_phi_bars_and_events() {
        let expected = "\
node-1  up for 60m  2 up  1 down  settled for 60m  1 seed
NAME    STATUS  ADDRESS        SINCE  PHI           VOTES  ROLE
node-3  down    10.0.0.3:7946  60m    9.0 ████████  3      db
node-1  up      10.0.0.1:7946  60m    -             -      db
node-2  up      10.0.0.2:7946  60m    3.0 ███·····  -      db

EVENTS
03:04:01Z  member_down        node-1        phi 9.0, 3 votes: by its observers
03:04:02Z  member_down        node-2        phi 9.0, 3 votes: by its observers
03:04:03Z  member_down        node-3        phi 9.0, 3 votes: by its observers

q quit  Enter details  / find  f status: all  s sort: status  ↑↓ move
";
        assert_eq!(screen(&small(), 80, 12), expected);
    }

    #[test]
    fn narrow_terminal_omits_what_does_not_fit() {
        let mut board = small();
        board.on_key(KeyCode::Enter.into());
        board.on_poll_failed(Instant::now());
        let expected = "\
node-1  no response for 0s, retrying
Showing stale data.  2 up  1 down
settled for 60m  1 seed

NAME    STATUS  SINCE  PHI  VOTES  ROLE
node-3  down    60m    9.0  3      db
node-1  up      60m    -    -      db
node-2  up      60m    3.0  -      db

name        node-3
status      down for 60m
address     10.0.0.3:7946
id          0000000000000003
generation  1.0
phi         9.0
attributes  96 B
attribute   role = db

EVENTS
03:04:02 member_down node-2 phi 9.0, 3 …
03:04:03 member_down node-3 phi 9.0, 3 …
q quit  Enter details  / find  f status
";
        assert_eq!(screen(&board, 40, 22), expected);
    }

    #[test]
    fn member_state_is_shown_whole_with_its_limit() {
        let mut owner = member(1, "down", Some(9.0));
        owner["member_state"] = json!({ "bytes": 8_320_000, "limit_bytes": 8 << 20 });
        let screen = screen(&board(vec![owner]), 80, 12);
        assert!(screen.contains("  7.9 MiB of 8 MiB  "), "{screen}");
    }

    #[test]
    fn wide_names_are_shown_whole_and_aligned() {
        let mut wide = member(1, "up", None);
        wide["name"] = "東京サーバー".into();
        let screen = screen(&board(vec![wide, member(2, "up", None)]), 80, 12);
        // The buffer has one cell per column: a wide character is followed by a blank cell.
        assert!(screen.contains("\n東 京 サ ー バ ー   up "), "{screen}");
        assert!(screen.contains("\nnode-2        up "), "{screen}");
    }

    #[test]
    fn a_thousand_members_are_drawn_at_any_size() {
        let status = |number| if number % 100 == 7 { "down" } else { "up" };
        let members = (0..1000).map(|number| member(number, status(number), Some(0.1)));
        let mut board = board(members.collect());
        for (width, height) in [
            (80, 24),
            (200, 50),
            (40, 10),
            (1, 1),
            (3, 2),
            (500, 3),
            (10, 200),
        ] {
            for key in [
                KeyCode::End,
                KeyCode::Enter,
                KeyCode::Home,
                KeyCode::Char('f'),
            ] {
                board.on_key(key.into());
                screen(&board, width, height);
            }
        }
        board.on_key(KeyCode::Esc.into());
        board.on_key(KeyCode::Esc.into());
        let wide = screen(&board, 200, 50);
        assert!(wide.contains("990 up  10 down"), "{wide}");
        assert_eq!(wide.matches("  down  ").count(), 10, "{wide}");
        for c in "/NODE-99".chars() {
            board.on_key(KeyCode::Char(c).into());
        }
        let found = screen(&board, 80, 24);
        assert!(found.contains("11 of 1000 shown: \"NODE-99\""), "{found}");
        assert!(found.contains("\nfind: NODE-99▏"), "{found}");
    }
}

//! The dashboard's state and key handling. It does no I/O and no drawing.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use super::super::members::{MEMBER_TITLES, row};
use super::super::summary::age;
use crate::api::cluster::{Event, Member, Sample, Status};
use crate::output::table::Cell;

/// The number of events kept, which exceeds the height of a screen.
const MAX_DASHBOARD_EVENTS: usize = 256;

/// The number of rows that a page key moves the cursor.
const PAGE_ROWS: isize = 10;

/// The member statuses, the most urgent first.
pub(super) const STATUS_ORDER: [&str; 6] = ["down", "suspect", "leaving", "joining", "up", "left"];

/// The responses from one poll of the agent.
#[derive(Debug, Default)]
pub(super) struct Poll {
    pub(super) status: Status,
    /// The list of all members, if this poll fetched it.
    pub(super) members: Option<Vec<Member>>,
    pub(super) neighbours: Vec<Member>,
    pub(super) metrics: Vec<Sample>,
    /// The member in the details pane, including the votes against it.
    pub(super) member: Option<Member>,
}

/// What the main loop must do after an input.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Act {
    Draw,
    /// The details pane changed its member or closed, so poll the agent now.
    Ask,
    End,
}

/// The sort order of the member table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Order {
    #[default]
    Status,
    Name,
    Phi,
    Since,
}

impl Order {
    const fn next(self) -> Self {
        match self {
            Self::Status => Self::Name,
            Self::Name => Self::Phi,
            Self::Phi => Self::Since,
            Self::Since => Self::Status,
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Name => "name",
            Self::Phi => "phi",
            Self::Since => "since",
        }
    }
}

/// A member as a row of the table.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) member: Member,
    pub(super) cells: [Cell; MEMBER_TITLES.len()],
    id: String,
    status: String,
    /// The index of the status in [`STATUS_ORDER`].
    rank: Option<usize>,
    /// The member's name, address, datacenter and role in lower case, against which a search is
    /// matched.
    words: String,
}

impl Row {
    fn of(member: Member) -> Self {
        let cells = row(&member);
        let status = member.snapshot.status.to_string();
        let [name, _, address, datacenter, .., role] = &cells;
        let words = [name, address, datacenter, role].map(|cell| cell.text.as_str());
        Self {
            words: words.join("\n").to_lowercase(),
            id: member.snapshot.id.to_string(),
            rank: STATUS_ORDER.iter().position(|one| *one == status),
            status,
            member,
            cells,
        }
    }

    /// Refreshes the age of the member's status.
    fn refresh_age(&mut self) {
        let since = MEMBER_TITLES.iter().position(|title| *title == "SINCE");
        if let Some(cell) = since.and_then(|at| self.cells.get_mut(at)) {
            *cell = age(self.member.since_ms).into();
        }
    }

    pub(super) fn phi(&self) -> Option<f64> {
        self.member.snapshot.phi
    }

    fn since(&self) -> Option<u64> {
        self.member.since_ms
    }
}

/// Traffic in bytes per second.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Traffic {
    pub(super) received: f64,
    pub(super) sent: f64,
}

/// The agent's uptime and total bytes received and sent at one poll, from which traffic rates are
/// computed.
#[derive(Clone, Copy, Debug)]
struct Counters {
    uptime: f64,
    received: f64,
    sent: f64,
}

impl Counters {
    fn of(metrics: &[Sample]) -> Self {
        let sum = |name: &str| {
            let named = metrics.iter().filter(|one| one.name == name);
            named.filter_map(|one| one.value).sum()
        };
        Self {
            uptime: sum("gossip_uptime_seconds"),
            received: sum("gossip_received_bytes_total"),
            sent: sum("gossip_sent_bytes_total"),
        }
    }

    /// The rates since an earlier sample, or `None` if the agent has restarted in between.
    fn since(&self, before: &Self) -> Option<Traffic> {
        let time = self.uptime - before.uptime;
        (time > 0.0).then(|| Traffic {
            received: (self.received - before.received) / time,
            sent: (self.sent - before.sent) / time,
        })
    }
}

/// The dashboard's state.
#[derive(Debug, Default)]
pub(super) struct Board {
    pub(super) status: Status,
    pub(super) rows: Vec<Row>,
    pub(super) traffic: Option<Traffic>,
    pub(super) events: VecDeque<Event>,
    pub(super) order: Order,
    /// The search text. Only members that contain it are shown.
    pub(super) find: String,
    /// Whether the search text is being edited.
    pub(super) is_typing: bool,
    /// The only member status that is shown, or `None` to show all.
    pub(super) only: Option<&'static str>,
    counters: Option<Counters>,
    /// The times of the first and the latest failed poll, while the agent is unresponsive.
    silent: Option<(Instant, Instant)>,
    /// The id of the selected member. `None` keeps the cursor on the top row, whoever is in it.
    chosen: Option<String>,
    is_open: bool,
    member: Option<Member>,
}

impl Board {
    pub(super) fn on_poll(&mut self, poll: Poll) -> Act {
        self.silent = None;
        let counters = Counters::of(&poll.metrics);
        let before = self.counters.replace(counters);
        self.traffic = before.and_then(|before| counters.since(&before));
        if let Some(members) = poll.members {
            self.rows = members.into_iter().map(Row::of).collect();
        }
        for neighbour in poll.neighbours.into_iter().map(Row::of) {
            let known = self.rows.iter_mut().find(|row| row.id == neighbour.id);
            if let Some(known) = known {
                *known = neighbour;
            }
        }
        self.rows.iter_mut().for_each(Row::refresh_age);
        self.status = poll.status;
        self.member = poll.member;
        Act::Draw
    }

    pub(super) fn on_poll_failed(&mut self, now: Instant) -> Act {
        let begun = self.silent.map_or(now, |(begun, _)| begun);
        self.silent = Some((begun, now));
        Act::Draw
    }

    /// How long the agent has been unresponsive, if it is.
    pub(super) fn silence(&self) -> Option<Duration> {
        let (begun, last) = self.silent?;
        Some(last.saturating_duration_since(begun))
    }

    pub(super) fn on_event(&mut self, event: Event) -> Act {
        self.events.push_back(event);
        if self.events.len() > MAX_DASHBOARD_EVENTS {
            self.events.pop_front();
        }
        Act::Draw
    }

    pub(super) fn on_key(&mut self, key: KeyEvent) -> Act {
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            return match key.code {
                KeyCode::Char('c') => Act::End,
                _ => Act::Draw,
            };
        }
        let opened = self.opened();
        match key.code {
            _ if self.is_typing => self.on_typed(key.code),
            KeyCode::Char('q') => return Act::End,
            KeyCode::Char('/') => self.is_typing = true,
            KeyCode::Char('s') => self.order = self.order.next(),
            KeyCode::Char('f') => self.only = self.next_status(),
            KeyCode::Down | KeyCode::Char('j') => self.step(1),
            KeyCode::Up | KeyCode::Char('k') => self.step(-1),
            KeyCode::PageDown | KeyCode::Char(' ') => self.step(PAGE_ROWS),
            KeyCode::PageUp => self.step(-PAGE_ROWS),
            KeyCode::Home | KeyCode::Char('g') => self.chosen = None,
            KeyCode::End | KeyCode::Char('G') => self.step(isize::MAX),
            KeyCode::Enter => self.is_open = !self.is_open,
            KeyCode::Esc if self.is_open => self.is_open = false,
            KeyCode::Esc => (self.find, self.only) = (String::new(), None),
            _ => {}
        }
        match self.opened() == opened {
            true => Act::Draw,
            false => Act::Ask,
        }
    }

    fn on_typed(&mut self, key: KeyCode) {
        match key {
            KeyCode::Char(c) => self.find.push(c),
            KeyCode::Backspace => drop(self.find.pop()),
            KeyCode::Esc => (self.find, self.is_typing) = (String::new(), false),
            KeyCode::Enter => self.is_typing = false,
            _ => {}
        }
    }

    /// The next setting of the status filter: the next status that any member has, or `None` (show
    /// all) after the last.
    fn next_status(&self) -> Option<&'static str> {
        let current = STATUS_ORDER.iter().position(|one| Some(*one) == self.only);
        let mut rest = STATUS_ORDER.iter().skip(current.map_or(0, |at| at + 1));
        let found = rest.find(|status| self.count(status) > 0);
        found.copied()
    }

    pub(super) fn count(&self, status: &str) -> usize {
        let of_status = self.rows.iter().filter(|row| row.status == status);
        of_status.count()
    }

    /// The filtered and sorted rows.
    pub(super) fn shown(&self) -> Vec<&Row> {
        let find = self.find.to_lowercase();
        let is_wanted = |row: &&Row| {
            self.only.is_none_or(|only| row.status == only) && row.words.contains(&find)
        };
        let mut rows: Vec<&Row> = self.rows.iter().filter(is_wanted).collect();
        match self.order {
            // The agent already sorts by name.
            Order::Name => {}
            Order::Status => rows.sort_by_key(|row| row.rank),
            Order::Phi => {
                let phi = |row: &Row| row.phi().unwrap_or(-1.0);
                rows.sort_by(|a, b| phi(b).total_cmp(&phi(a)));
            }
            Order::Since => rows.sort_by_key(|row| Reverse(row.since())),
        }
        rows
    }

    /// The index of the selected row in `shown`.
    pub(super) fn cursor(&self, shown: &[&Row]) -> usize {
        let chosen = |row: &&Row| Some(&row.id) == self.chosen.as_ref();
        shown.iter().position(chosen).unwrap_or(0)
    }

    fn step(&mut self, by: isize) {
        let shown = self.shown();
        let last = shown.len().saturating_sub(1);
        let at = self.cursor(&shown).saturating_add_signed(by).min(last);
        let chosen = shown.get(at).filter(|_| at > 0);
        self.chosen = chosen.map(|row| row.id.clone());
    }

    /// The id of the member in the details pane.
    pub(super) fn opened(&self) -> Option<String> {
        let shown = self.shown();
        let row = shown.get(self.cursor(&shown)).filter(|_| self.is_open);
        row.map(|row| row.id.clone())
    }

    /// The member in the details pane. Its table row is used until the details arrive.
    pub(super) fn member(&self) -> Option<&Member> {
        let id = self.opened()?;
        let same = |one: &&Member| one.snapshot.id.to_string() == id;
        let row = self.rows.iter().find(|row| row.id == id);
        let row = row.map(|row| &row.member);
        self.member.as_ref().filter(same).or(row)
    }

    /// The time since any member last changed status, or `None` while one is suspect, joining or
    /// leaving.
    pub(super) fn settled(&self) -> Option<String> {
        let is_moving = ["suspect", "joining", "leaving"].map(|status| self.count(status) > 0);
        if is_moving.contains(&true) {
            return None;
        }
        let latest = self.rows.iter().max_by_key(|row| row.since())?;
        Some(age(latest.since()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn board() -> Board {
        let member = |(name, status, phi, since): (&str, &str, Option<f64>, u64)| {
            let id = format!("{since:016x}");
            Member::example(
                json!({ "id": id, "name": name, "status": status, "phi": phi, "since_ms": since }),
            )
        };
        let members = [
            ("a", "up", None, 1),
            ("b", "up", Some(0.5), 4),
            ("c", "down", Some(9.0), 3),
            ("db-1", "suspect", None, 2),
        ];
        let members = members.into_iter().map(member).collect();
        let mut board = Board::default();
        board.on_poll(Poll {
            members: Some(members),
            ..Poll::default()
        });
        board
    }

    fn press(board: &mut Board, keys: &str) -> Vec<Act> {
        let code = |c| match c {
            '\n' => KeyCode::Enter,
            '\x1b' => KeyCode::Esc,
            c => KeyCode::Char(c),
        };
        let keys = keys.chars().map(code);
        keys.map(|code| board.on_key(code.into())).collect()
    }

    fn names(board: &Board) -> String {
        let shown = board.shown();
        let names = shown.iter().map(|row| row.cells[0].text.as_str());
        names.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn unhealthy_members_sort_first_and_s_cycles_the_order() {
        let mut board = board();
        for expected in ["c db-1 a b", "a b c db-1", "c b a db-1", "b c db-1 a"] {
            assert_eq!(names(&board), expected, "{:?}", board.order);
            press(&mut board, "s");
        }
        assert_eq!(board.order, Order::Status);
    }

    #[test]
    fn filters_by_status_and_search_text() {
        let mut board = board();
        for expected in ["c", "db-1", "a b", "c db-1 a b"] {
            press(&mut board, "f");
            assert_eq!(names(&board), expected);
        }
        // Shortcuts are disabled while the search text is being edited.
        press(&mut board, "/DBq");
        assert_eq!((names(&board).as_str(), board.is_typing), ("", true));
        board.on_key(KeyCode::Backspace.into());
        press(&mut board, "\nf");
        assert_eq!((names(&board).as_str(), board.only), ("", Some("down")));
        press(&mut board, "\x1b");
        assert_eq!(names(&board), "c db-1 a b");
    }

    #[test]
    fn cursor_follows_its_member_and_requests_details() {
        let mut board = board();
        assert_eq!(
            press(&mut board, "j\njk"),
            [Act::Draw, Act::Ask, Act::Ask, Act::Ask]
        );
        assert_eq!(board.opened().as_deref(), Some("0000000000000002"));
        press(&mut board, "ss");
        assert_eq!(board.cursor(&board.shown()), 3);
        press(&mut board, "G");
        assert_eq!(board.cursor(&board.shown()), 3);
        assert_eq!(board.member().unwrap().snapshot.name, "db-1");
        press(&mut board, "g\x1b");
        assert_eq!((board.opened(), board.cursor(&board.shown())), (None, 0));
        let control_c = KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL);
        assert_eq!(board.on_key(control_c), Act::End);
        assert_eq!(press(&mut board, "q"), [Act::End]);
    }

    #[test]
    fn traffic_is_the_rate_of_the_counters() {
        let poll = |uptime, received| Poll {
            metrics: serde_json::from_value(json!([
                { "name": "gossip_uptime_seconds", "value": uptime },
                { "name": "gossip_received_bytes_total", "value": received },
                { "name": "gossip_sent_bytes_total", "value": 50 },
                { "name": "gossip_sent_bytes_total", "value": received },
            ]))
            .unwrap(),
            ..Poll::default()
        };
        let mut board = board();
        board.on_poll(poll(10, 100));
        board.on_poll(poll(12, 300));
        let (received, sent) = (100.0, 100.0);
        assert_eq!(board.traffic, Some(Traffic { received, sent }));
        // A restarted agent's counters start from zero.
        board.on_poll(poll(1, 10));
        assert_eq!(board.traffic, None);
    }

    #[test]
    fn neighbour_data_overrides_member_rows() {
        let mut board = board();
        let neighbours = vec![Member::example(json!({ "status": "down", "phi": 7.0 }))];
        board.on_poll(Poll {
            neighbours,
            ..Poll::default()
        });
        assert_eq!(names(&board), "a c db-1 b");
        assert_eq!(board.rows[0].phi(), Some(7.0));
    }

    #[test]
    fn silence_starts_at_the_first_failed_poll() {
        let (mut board, now) = (board(), Instant::now());
        for seconds in [0, 3] {
            let lasts = Duration::from_secs(seconds);
            board.on_poll_failed(now + lasts);
            assert_eq!(board.silence(), Some(lasts));
        }
        board.on_poll(Poll::default());
        assert_eq!(board.silence(), None);
    }
}

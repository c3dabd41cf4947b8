//! `gossip top` on a pseudo-terminal that the test controls.

use std::fs::File;
use std::io::{Read, Write};
use std::process::{Child, Command};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Instant;

use rustix::fs::{Mode, OFlags};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};

use crate::agent::{Agent, LIMIT, gossip, output};
use crate::control::pair;

/// Columns and rows.
const SIZE: (u16, u16) = (80, 24);

struct Terminal {
    top: Child,
    keyboard: File,
    line: File,
    printed: Receiver<Vec<u8>>,
    screen: vt100::Parser,
}

/// Opens a pseudo-terminal, and returns its keyboard and its line.
pub(crate) fn open_terminal(columns: u16, rows: u16) -> (File, File) {
    let keyboard = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&keyboard).unwrap();
    unlockpt(&keyboard).unwrap();
    let path = ptsname(&keyboard, Vec::new()).unwrap();
    let flags = OFlags::RDWR | OFlags::NOCTTY;
    let line = File::from(rustix::fs::open(path, flags, Mode::empty()).unwrap());
    set_size(&line, columns, rows);
    (keyboard.into(), line)
}

fn set_size(line: &File, columns: u16, rows: u16) {
    let size = Winsize {
        ws_row: rows,
        ws_col: columns,
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    tcsetwinsize(line, size).unwrap();
}

impl Terminal {
    /// Runs `gossip top` for an agent on a new terminal.
    fn of(agent: &Agent) -> Self {
        Self::run(gossip(&[]), agent, SIZE)
    }

    /// The screen has [`SIZE`], whatever size the terminal reports.
    fn run(mut top: Command, agent: &Agent, reported: (u16, u16)) -> Self {
        let (columns, rows) = SIZE;
        let (keyboard, line) = open_terminal(reported.0, reported.1);
        top.args(["top", "--interval", "100ms"]);
        top.env("GOSSIP_SOCKET", &agent.socket)
            .stdin(line.try_clone().unwrap())
            .stdout(line.try_clone().unwrap())
            .stderr(line.try_clone().unwrap());
        let mut out = keyboard.try_clone().unwrap();
        let (sender, printed) = mpsc::channel();
        thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(length @ 1..) = out.read(&mut buffer) {
                let _ = sender.send(buffer[..length].to_vec());
            }
        });
        Self {
            top: top.spawn().unwrap(),
            keyboard,
            line,
            printed,
            screen: vt100::Parser::new(rows.try_into().unwrap(), columns.try_into().unwrap(), 0),
        }
    }

    fn wait_for(&mut self, is_there: impl Fn(&vt100::Screen) -> bool) {
        let deadline = Instant::now() + LIMIT;
        while !is_there(self.screen.screen()) {
            let left = deadline.saturating_duration_since(Instant::now());
            let printed = self.printed.recv_timeout(left);
            let contents = self.screen.screen().contents();
            self.screen.process(&printed.expect(&contents));
        }
    }

    fn shows(&mut self, text: &str) {
        self.wait_for(|screen| screen.contents().contains(text));
    }

    fn is_raw(&self) -> bool {
        let modes = tcgetattr(&self.line).unwrap().local_modes;
        !modes.intersects(LocalModes::ICANON | LocalModes::ECHO)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.top.kill();
        let _ = self.top.wait();
    }
}

#[test]
fn top_shows_members_and_restores_the_terminal() {
    let (a, _b) = pair();
    let end: [fn(&mut Terminal); 4] = [
        |terminal| terminal.keyboard.write_all(b"q").unwrap(),
        |terminal| terminal.keyboard.write_all(b"\x03").unwrap(),
        |terminal| signal("-TERM", &terminal.top),
        |terminal| signal("-INT", &terminal.top),
    ];
    for end in end {
        let mut terminal = Terminal::of(&a);
        terminal.shows("2 up  settled for");
        terminal.keyboard.write_all(b"/B\r\r").unwrap();
        terminal.shows("1 of 2 shown: \"B\"");
        terminal.shows("attribute   role = db");
        assert!(terminal.is_raw() && terminal.screen.screen().alternate_screen());
        end(&mut terminal);
        assert_eq!(terminal.top.wait().unwrap().code(), Some(0));
        assert!(!terminal.is_raw());
        terminal.wait_for(|screen| !screen.alternate_screen() && !screen.hide_cursor());
    }
}

#[test]
fn top_reports_a_stopped_agent_and_reconnects() {
    let a = Agent::start("a", &[]);
    let mut terminal = Terminal::of(&a);
    terminal.shows("a  up for");
    let socket = a.socket.clone();
    drop(a);
    terminal.shows("retrying");
    let socket = ["--socket", socket.to_str().unwrap()];
    let _a = Agent::start("again", &socket);
    terminal.shows("again  up for");
    // It also receives the events of the new process.
    terminal.shows("started            again");
}

#[test]
#[cfg(target_os = "linux")]
fn top_follows_the_size_of_its_output_and_not_of_the_controlling_terminal() {
    let a = Agent::start("a", &[]);
    let (controlling, _line) = open_terminal(40, 10);
    let path = ptsname(&controlling, Vec::new()).unwrap();
    // The first terminal that a session leader opens becomes its controlling terminal.
    let mut top = Command::new("setsid");
    top.args(["sh", "-c", r#"exec "$@" 3<>"$0""#, path.to_str().unwrap()]);
    top.arg(crate::harness::GOSSIP);
    let mut terminal = Terminal::run(top, &a, SIZE);
    for (columns, rows) in [(80_u16, 24_u16), (100, 30), (90, 20)] {
        let screen = terminal.screen.screen_mut();
        screen.set_size(rows.try_into().unwrap(), columns.try_into().unwrap());
        set_size(&terminal.line, columns, rows);
        terminal.wait_for(|screen| {
            let mut lines = screen.rows(0, columns);
            lines.position(|line| line.contains("quit")) == Some(usize::from(rows) - 1)
        });
    }
}

/// A serial console reports 0 x 0 until `stty` sets its columns or rows.
#[test]
fn top_assumes_80_by_24_on_a_terminal_without_a_size() {
    let a = Agent::start("a", &[]);
    for reported in [(0, 0), (80, 0), (0, 24)] {
        let mut terminal = Terminal::run(gossip(&[]), &a, reported);
        terminal.shows("a  up for");
        terminal.wait_for(|screen| {
            let mut lines = screen.rows(0, SIZE.0);
            lines.position(|line| line.contains("quit")) == Some(23)
        });
    }
}

fn signal(signal: &str, to: &Child) {
    let status = Command::new("kill")
        .args([signal, &to.id().to_string()])
        .status();
    assert!(status.unwrap().success());
}

#[test]
fn top_requires_a_terminal() {
    let printed = output(&["top"]);
    assert_eq!(printed.status.code(), Some(2));
    let printed = String::from_utf8(printed.stderr).unwrap();
    assert!(printed.contains("gossip members --watch"), "{printed}");
}

//! `gossip top`: a live dashboard of the cluster.
//!
//! [`board`] holds the state and handles keys. [`view`] draws it, and [`columns`] draws the member
//! table. None of them needs a terminal or an agent. [`watch`] runs one thread per input source.

mod board;
mod columns;
mod view;
mod watch;

use std::io::{self, IsTerminal};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{panic, process, thread};

use anstream::ColorChoice;
use clap::Args;
use ratatui::crossterm::execute;
use ratatui::crossterm::style::force_color_output;
use ratatui::crossterm::terminal::EnterAlternateScreen;
use ratatui::layout::Rect;
use ratatui::{DefaultTerminal, TerminalOptions, Viewport};

use self::board::{Act, Board};
use self::watch::Input;
use crate::api::cluster::Status;
use crate::base::failure::Failure;
use crate::base::parse;
use crate::client::options::AgentSelector;
use crate::platform::system;

/// The minimum interval between redraws.
const MIN_REDRAW_INTERVAL: Duration = Duration::from_millis(50);

/// Show a live dashboard of members, phi and events
///
/// Unhealthy members are listed first. "Settled" is the time since the last status change. The bar
/// next to phi is full at the suspicion threshold.
#[derive(Args, Debug)]
#[command(
    after_help = "Keys: / find, f filter by status, s sort, arrows or j and k move, Enter details, q quit"
)]
pub(crate) struct Top {
    /// The refresh interval
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parse::duration)]
    interval: Duration,

    #[command(flatten)]
    selector: AgentSelector,
}

impl Top {
    pub(super) fn run(&self) -> Result<(), Failure> {
        if !io::stdin().is_terminal() || !io::stdout().is_terminal() {
            return Err(Failure::Usage(
                "gossip top needs a terminal: use gossip members --watch instead".to_owned(),
            ));
        }
        let link = self.selector.link()?;
        // Report a missing agent before switching to the alternate screen.
        link.get_as::<Status>("/v1/status")?;
        match ColorChoice::global() {
            ColorChoice::Auto => {}
            choice => force_color_output(choice != ColorChoice::Never),
        }
        let (sender, inputs) = mpsc::channel();
        let wanted = watch::start(&link, self.interval, &sender)?;
        let mut screen = Screen::open()?;
        let mut board = Board::default();
        let mut drawn = Instant::now();
        let mut due = Some(drawn);
        loop {
            let left = due.map(|due| due.saturating_duration_since(Instant::now()));
            if left == Some(Duration::ZERO) {
                screen.draw(&board)?;
                (drawn, due) = (Instant::now(), None);
                continue;
            }
            let input = match left {
                Some(left) => inputs.recv_timeout(left),
                None => inputs.recv().map_err(|_| RecvTimeoutError::Disconnected),
            };
            let act = match input {
                Ok(Input::Poll(poll)) => board.on_poll(*poll),
                Ok(Input::Silence) => board.on_poll_failed(Instant::now()),
                Ok(Input::Event(event)) => board.on_event(event),
                Ok(Input::Key(key)) => board.on_key(key),
                Ok(Input::Resized) => Act::Draw,
                Ok(Input::End) | Err(RecvTimeoutError::Disconnected) => return Ok(()),
                Err(RecvTimeoutError::Timeout) => continue,
            };
            match act {
                Act::End => return Ok(()),
                // The polling thread runs until this function returns.
                Act::Ask => drop(wanted.send(board.opened())),
                Act::Draw => {}
            }
            due.get_or_insert(drawn + MIN_REDRAW_INTERVAL);
        }
    }
}

/// The terminal in dashboard mode. It is restored on drop and on panic.
struct Screen {
    terminal: DefaultTerminal,
    /// Serialises drawing with the panic messages of other threads.
    pen: Arc<Mutex<()>>,
}

impl Screen {
    fn open() -> io::Result<Self> {
        // A full-screen viewport takes its size from `/dev/tty`, which may be another terminal.
        let viewport = Viewport::Fixed(output_area()?);
        // This installs a hook that restores the terminal before a panic is printed.
        let terminal = ratatui::try_init_with_options(TerminalOptions { viewport })?;
        let pen = Arc::new(Mutex::new(()));
        let (restore, pen_of_draw, draws) =
            (panic::take_hook(), Arc::clone(&pen), thread::current().id());
        panic::set_hook(Box::new(move |info| {
            // Stop the drawing thread from overwriting another thread's panic message.
            let _pen = (thread::current().id() != draws).then(|| pen_of_draw.lock());
            restore(info);
            process::exit(101);
        }));
        let screen = Self { terminal, pen };
        execute!(io::stdout(), EnterAlternateScreen)?;
        Ok(screen)
    }

    fn draw(&mut self, board: &Board) -> io::Result<()> {
        let _pen = self.pen.lock();
        let area = output_area()?;
        if area != self.terminal.get_frame().area() {
            self.terminal.resize(area)?;
        }
        let draw = |frame: &mut ratatui::Frame<'_>| frame.render_widget(board, frame.area());
        self.terminal.draw(draw).map(drop)
    }
}

/// The area of the terminal on standard output.
fn output_area() -> io::Result<Rect> {
    let (columns, rows) = system::terminal_size()?;
    // A serial console reports 0 x 0.
    let columns = if columns == 0 { 80 } else { columns };
    let rows = if rows == 0 { 24 } else { rows };
    Ok(Rect::new(0, 0, columns, rows))
}

impl Drop for Screen {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        let _ = ratatui::try_restore();
    }
}

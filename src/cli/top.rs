//! `serf top`: shows the cluster in the terminal and updates the display continuously.
//!
//! | file | contents |
//! | --- | --- |
//! | `poller` | thread that polls the agent |
//! | `cluster` | data about the cluster |
//! | `keys` | parses keys |
//! | `view` | state of the display, and how keys change it |
//! | `pages`, `table` | draw the pages, and the table of members with its numbers |
//! | `screen` | screen buffer, and the output that updates the terminal |
//! | `terminal` | switches the terminal to full-screen mode and back |
//!
//! This file contains the main loop. Only this file, `poller` and `terminal` do I/O. The other files get the time and
//! their input as parameters, so that tests can run them without a terminal.

mod cluster;
mod keys;
mod pages;
mod poller;
mod screen;
mod table;
mod terminal;
mod view;

use super::connection::{RPC_ADDR, RPC_AUTH, client_config, connect_to};
use super::console::{Console, Failure};
use crate::config::Flags;
use crate::config::options::{CommandSpec, Operands};
use crate::model::Moment;
use cluster::AgentUpdate;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use keys::Key;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use screen::{Screen, TerminalCaps};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGWINCH};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;
use std::io::IsTerminal;
use std::time::{Duration, Instant};
use terminal::Terminal;
use view::View;

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "top",
    arguments: "[options]",
    operands: Operands::None,
    synopsis: "Shows the cluster in the terminal, live",
    about: "Shows the members of the cluster with their status, round-trip times and tags, and the latest \
            events. The view is updated all the time. Press '?' for a list of keys, and 'q' to quit. This \
            command does not change anything in the cluster.",
    options: &[RPC_ADDR.spec, RPC_AUTH.spec],
};

/// Capacity of the main loop's input queue. If a slow terminal lets the queue fill up, the polling thread blocks, and
/// the agent may close its connection. No state is lost, because the thread then reconnects and fetches everything
/// again.
const MAX_WAITING: usize = 256;
/// Maximum time between two updates of the screen, which shows the age of each status.
const TICK: Duration = Duration::from_secs(1);
/// Time during which updates from the agent are collected before the screen is drawn.
const UPDATE_WINDOW: Duration = Duration::from_millis(150);
/// Maximum time to wait for the rest of a key press that sends several bytes, such as an arrow key.
const KEY_TIMEOUT: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };
/// Time that the main loop gets to exit after a signal, before the signal thread terminates the process.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Input of the main loop.
enum Input {
    Typed(Vec<Key>),
    Resized,
    /// The user has pressed Ctrl-Z.
    Suspended,
    /// The process received a signal to stop, or the terminal was closed.
    Ended,
    AgentUpdate(Box<AgentUpdate>),
}

/// Runs `serf top` until a key press or a signal ends it.
pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let variable = |name| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned());
    let kind = variable("TERM").unwrap_or_default();
    if !std::io::stdin().is_terminal() || !std::io::stdout().is_terminal() || ["", "dumb"].contains(&&*kind) {
        let text = "'top' needs a terminal. In a script, use 'members -format=json' instead.";
        return Err(Failure::Message(text.into()));
    }
    let locale = ["LC_ALL", "LC_CTYPE", "LANG"].map(variable);
    let caps = terminal::detect_capabilities(&kind, locale, console.has_colour);
    let agent = client_config(flags);
    let client = connect_to(&agent)?;

    let (sender, inputs) = bounded(MAX_WAITING);
    let start = |name: &str, run: Box<dyn FnOnce() + Send>| {
        std::thread::Builder::new().name(name.into()).spawn(run).map(drop)
    };
    let to_signals = sender.clone();
    let to_keys = sender.clone();
    let signals = Signals::new([SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGWINCH])?;
    start("serf-signals", Box::new(move || forward_signals(signals, &to_signals)))?;
    let terminal = Terminal::open()?;
    start("serf-keys", Box::new(move || forward_keys(&to_keys)))?;
    // Sending fails only after the main loop has ended, when the process is about to exit.
    let deliver = move |update| drop(sender.send(Input::AgentUpdate(Box::new(update))));
    start("serf-link", Box::new(move || poller::poll_agent(client, &agent, &deliver)))?;
    let top = Top {
        terminal,
        terminal_caps: caps,
        view: View::default(),
        drawn_screen: None,
        started: Instant::now(),
    };
    Ok(top.run(&inputs)?)
}

fn forward_signals(mut signals: Signals, to_loop: &Sender<Input>) {
    for signal in signals.forever() {
        let input = match signal {
            SIGWINCH => Input::Resized,
            SIGTSTP => Input::Suspended,
            _ => Input::Ended,
        };
        let ends = matches!(input, Input::Ended);
        // If the channel is full, a resize can be dropped: the main loop is busy and will read the new terminal size
        // anyway. A blocking send could wait forever if the main loop is stuck.
        let _ = to_loop.try_send(input);
        if ends {
            // Give the main loop time to exit. If the loop is stuck writing to a blocked terminal, try to restore the
            // terminal, and exit from this thread.
            std::thread::sleep(EXIT_TIMEOUT);
            std::thread::spawn(terminal::restore_terminal);
            std::thread::sleep(EXIT_TIMEOUT);
            std::process::exit(128 + signal);
        }
    }
}

fn forward_keys(to_loop: &Sender<Input>) {
    let stdin = std::io::stdin();
    let mut chunk = [0; 256];
    let mut typed = Vec::new();
    loop {
        match rustix::io::read(&stdin, &mut chunk) {
            Ok(len @ 1..) => typed.extend_from_slice(chunk.get(..len).unwrap_or_default()),
            Err(rustix::io::Errno::INTR) => continue,
            Ok(0) | Err(_) => {
                let _ = to_loop.send(Input::Ended);
                return;
            }
        }
        let more = || {
            poll(&mut [PollFd::new(&stdin, PollFlags::IN)], Some(&KEY_TIMEOUT)).is_ok_and(|ready| ready > 0)
        };
        if typed.len() < chunk.len() && keys::is_incomplete_key(&typed) && more() {
            continue;
        }
        if to_loop.send(Input::Typed(keys::parse_keys(&typed))).is_err() {
            return;
        }
        typed.clear();
    }
}

/// State of the main loop of `serf top`.
struct Top {
    terminal: Terminal,
    terminal_caps: TerminalCaps,
    view: View,
    /// Content of the terminal. `None` if it is unknown and everything must be drawn again.
    drawn_screen: Option<Screen>,
    started: Instant,
}

impl Top {
    fn run(mut self, inputs: &Receiver<Input>) -> std::io::Result<()> {
        loop {
            let screen = self.view.draw(self.terminal.size(), self.terminal_caps, self.now());
            let changes = screen.diff(self.drawn_screen.as_ref());
            self.terminal.write(&changes)?;
            self.drawn_screen = Some(screen);
            if !self.handle_inputs(inputs)? {
                return Ok(());
            }
        }
    }

    fn now(&self) -> Moment {
        Moment::from_start(self.started.elapsed())
    }

    /// Processes inputs until the screen must be drawn again. Returns whether the program continues.
    fn handle_inputs(&mut self, inputs: &Receiver<Input>) -> std::io::Result<bool> {
        let mut due = Instant::now() + TICK;
        while let Some(left) = due.checked_duration_since(Instant::now()) {
            match inputs.recv_timeout(left) {
                Ok(Input::AgentUpdate(update)) => {
                    self.view.cluster.handle_update(*update, self.now());
                    due = due.min(Instant::now() + UPDATE_WINDOW);
                }
                Ok(Input::Typed(keys)) => {
                    if keys.contains(&Key::Redraw) {
                        self.drawn_screen = None;
                    }
                    return Ok(keys.iter().all(|key| self.view.handle_key(*key)));
                }
                Ok(Input::Resized) => {
                    self.drawn_screen = None;
                    break;
                }
                Ok(Input::Suspended) => {
                    terminal::restore_terminal();
                    emulate_default_handler(SIGTSTP)?;
                    self.terminal.enter_full_screen()?;
                    self.drawn_screen = None;
                    break;
                }
                Ok(Input::Ended) | Err(RecvTimeoutError::Disconnected) => return Ok(false),
                Err(RecvTimeoutError::Timeout) => break,
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests;

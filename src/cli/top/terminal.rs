//! Switches the terminal to full-screen mode, and restores it when the program ends for any reason.

use super::screen::TerminalCaps;
use crate::model::Lock;
use rustix::termios::{Action, LocalModes, OptionalActions, SpecialCodeIndex, Termios};
use rustix::termios::{tcflow, tcgetattr, tcgetwinsize, tcsetattr};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;

/// Escape sequences that switch to the alternate screen, hide the cursor and disable line wrapping.
const ENTER: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
/// Escape sequences that undo `ENTER`. They first move the cursor to the last row, so that a terminal without an
/// alternate screen continues below the last output.
const LEAVE: &str = "\x1b[0m\x1b[?7h\x1b[999;1H\r\n\x1b[?25h\x1b[?1049l";
const USUAL_SIZE: (usize, usize) = (80, 24);
/// Maximum number of columns and rows. The size that a terminal reports may be wrong.
const MAX_SIZE: u16 = 1000;

/// Terminal settings from before the switch to full-screen mode. They are global, so that they can also be restored
/// after a panic or a signal.
static SAVED_SETTINGS: Lock<Option<Termios>> = Lock::new(None);

/// Terminal of the process in full-screen mode. Dropping it restores the terminal.
#[derive(Debug)]
pub(super) struct Terminal {
    /// Standard output, without a buffer.
    out: File,
}

impl Terminal {
    /// Switches the terminal to full-screen mode, and installs a panic hook that restores the terminal.
    pub(super) fn open() -> io::Result<Terminal> {
        let out = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let mut terminal = Terminal { out };
        terminal.enter_full_screen()?;
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            restore_terminal();
            report(panic);
        }));
        Ok(terminal)
    }

    /// Switches the terminal to full-screen mode. Also called when the process resumes after Ctrl-Z.
    pub(super) fn enter_full_screen(&mut self) -> io::Result<()> {
        let before = tcgetattr(io::stdin())?;
        let mut modes = before.clone();
        // Keys such as Ctrl-C still send signals, so that the user can stop the program even if it hangs.
        modes.local_modes -= LocalModes::ICANON | LocalModes::ECHO;
        modes.special_codes[SpecialCodeIndex::VMIN] = 1;
        modes.special_codes[SpecialCodeIndex::VTIME] = 0;
        *SAVED_SETTINGS.lock() = Some(before);
        tcsetattr(io::stdin(), OptionalActions::Now, &modes)?;
        self.write(ENTER)
    }

    /// Writes to the terminal. Blocks if the connection is slow.
    pub(super) fn write(&mut self, text: &str) -> io::Result<()> {
        self.out.write_all(text.as_bytes())
    }

    pub(super) fn size(&self) -> (usize, usize) {
        match tcgetwinsize(&self.out) {
            // Terminals on serial lines report a size of 0.
            Ok(size) if size.ws_col > 0 && size.ws_row > 0 => {
                (size.ws_col.min(MAX_SIZE).into(), size.ws_row.min(MAX_SIZE).into())
            }
            _ => USUAL_SIZE,
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        restore_terminal();
    }
}

/// Restores the terminal if it is in full-screen mode. If another thread is already doing this, waits until it has
/// finished.
pub(super) fn restore_terminal() {
    let mut before = SAVED_SETTINGS.lock();
    if let Some(before) = before.take() {
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &before);
        // The user may have paused the terminal's output with Ctrl-S, so resume it. `tcflow` resumes (`OOn`) only
        // output that it has paused itself (`OOff`), which is why both calls are needed.
        let _ = tcflow(io::stdout(), Action::OOff).and_then(|()| tcflow(io::stdout(), Action::OOn));
        let _ = io::stdout().write_all(LEAVE.as_bytes()).and_then(|()| io::stdout().flush());
    }
}

/// Returns the capabilities of a terminal. `kind` is the value of `TERM`. `locale` holds the values of `LC_ALL`,
/// `LC_CTYPE` and `LANG`; the first one that is not empty is used.
pub(super) fn detect_capabilities(kind: &str, locale: [Option<String>; 3], colour: bool) -> TerminalCaps {
    let locale =
        locale.into_iter().flatten().find(|value| !value.is_empty()).unwrap_or_default().to_lowercase();
    let unicode = locale.contains("utf-8") || locale.contains("utf8");
    TerminalCaps { colour, unicode, blocks: unicode && kind != "linux" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capabilities_depend_on_terminal_and_locale() {
        let caps = |kind, locale: [&str; 3]| {
            let caps = detect_capabilities(kind, locale.map(|value| Some(value.to_string())), true);
            (caps.unicode, caps.blocks)
        };
        assert_eq!(caps("xterm-256color", ["", "", "en_US.UTF-8"]), (true, true));
        assert_eq!(caps("xterm", ["C", "", "en_US.UTF-8"]), (false, false));
        assert_eq!(caps("linux", ["", "C.utf8", ""]), (true, false));
        assert_eq!(caps("vt100", ["", "", ""]), (false, false));
    }
}

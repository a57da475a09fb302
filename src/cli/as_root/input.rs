//! Copies the standard input of the caller to the program. A read error must never look like the end of the input to
//! the program.

use super::signals::{StopSignals, block_signals_in_thread};
use crate::system::thread::spawn_named;
use nix::sys::signal::SigSet;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Size of the buffer for copying a stream, in bytes.
pub(super) const CHUNK_BYTES: usize = 8 * 1024;
/// Interval at which this process, when it runs as a background job, checks whether it has been moved to the
/// foreground.
const FOREGROUND_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Fails if standard input can never be read, for example because it is a directory. Called before the program starts.
pub(super) fn check_input() -> io::Result<()> {
    if io::stdin().is_terminal() {
        return Ok(());
    }
    match rustix::io::read(io::stdin(), &mut [0_u8; 0]) {
        Err(why @ (rustix::io::Errno::BADF | rustix::io::Errno::ISDIR)) => Err(why.into()),
        // Ignore other errors. Some devices are readable, but reject a zero-length read.
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Starts a thread that copies standard input to `pipe`. After a read error, the thread stores the error in the
/// returned cell, and asks the runner to end the program.
pub(super) fn start_input_copy(
    pipe: File,
    socket: UnixStream,
    signals: StopSignals,
) -> io::Result<Arc<OnceLock<io::Error>>> {
    let error = Arc::new(OnceLock::new());
    let shared_error = Arc::clone(&error);
    block_signals_in_thread();
    spawn_named("serf-input", move || {
        let _ = SigSet::all().thread_unblock();
        if let Err(why) = copy_input(&pipe) {
            let _ = shared_error.set(why);
            let _ = socket.shutdown(Shutdown::Write);
        }
        // The input may be truncated after a read error, or after a signal (Ctrl-C also kills the process that writes
        // the input). In these cases, keep the pipe open. Closing it would tell the program that it has received the
        // complete input.
        let _open = (shared_error.get().is_some() || signals.have_arrived()).then_some(pipe);
        // Keep this thread alive to receive signals. All other threads block them.
        loop {
            std::thread::park();
        }
    })?;
    Ok(error)
}

fn copy_input(mut pipe: &File) -> io::Result<()> {
    let input = io::stdin();
    let mut chunk = [0_u8; CHUNK_BYTES];
    loop {
        // Poll before reading, because standard input may be in non-blocking mode.
        retry_on_intr(|| poll(&mut [PollFd::new(&input, PollFlags::IN)], None))?;
        // Wait while this process is in the background. Reading from the terminal would stop it (SIGTTIN), even if the
        // program needs no input.
        if rustix::termios::tcgetpgrp(&input).is_ok_and(|group| group != rustix::process::getpgrp()) {
            std::thread::sleep(FOREGROUND_POLL_INTERVAL);
            continue;
        }
        let length = match rustix::io::read(&input, &mut chunk) {
            Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => continue,
            result => result?,
        };
        // A failed write is not an error, because the program may close its input without reading it.
        if length == 0 || pipe.write_all(&chunk[..length]).is_err() {
            return Ok(());
        }
    }
}

//! Non-blocking pipes to the standard streams of a child process.

use super::output::OutputTail;
use crate::system::shell::Output;
use mio::unix::pipe::{Receiver, Sender};
use mio::{Interest, Registry, Token};
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::process::Command;

/// Poll token of all pipes. The thread checks all pipes after each wake-up, because there are few and checking an empty
/// pipe is cheap.
pub(super) const PIPES: Token = Token(0);

/// The parent's ends of the pipes, and the output that has been read.
#[derive(Debug)]
pub(super) struct Pipes {
    /// Pipe for standard input. `None` after all input has been written.
    input: Option<Sender>,
    unwritten: Vec<u8>,
    /// Pipe for both standard output and standard error. Sharing one pipe keeps their lines in order. `None` after end
    /// of file.
    output: Option<Receiver>,
    tail: OutputTail,
}

impl Pipes {
    /// Connects pipes to the standard streams of `command`, and registers the output pipe with the poll. The last
    /// `output_limit` bytes of output are kept.
    pub(super) fn connect(
        command: &mut Command,
        output_limit: usize,
        registry: &Registry,
    ) -> io::Result<Pipes> {
        let (child_input, input) = io::pipe()?;
        let (output, child_output) = io::pipe()?;
        let input = Sender::from(OwnedFd::from(input));
        let mut output = Receiver::from(OwnedFd::from(output));
        input.set_nonblocking(true)?;
        output.set_nonblocking(true)?;
        registry.register(&mut output, PIPES, Interest::READABLE)?;
        command.stdin(child_input).stdout(child_output.try_clone()?).stderr(child_output);
        Ok(Pipes {
            input: Some(input),
            unwritten: Vec::new(),
            output: Some(output),
            tail: OutputTail::with_limit(output_limit),
        })
    }

    /// Sets the whole input of the process, and writes as much of it as the pipe accepts.
    pub(super) fn set_input(&mut self, bytes: Vec<u8>) {
        self.unwritten = bytes;
        self.write_input();
    }

    /// Registers the input pipe with the poll if some input is still unwritten, so that the poll reports when the pipe
    /// has room.
    pub(super) fn watch_input(&mut self, registry: &Registry) -> io::Result<()> {
        match &mut self.input {
            Some(pipe) => registry.register(pipe, PIPES, Interest::WRITABLE),
            None => Ok(()),
        }
    }

    /// Writes as much input as the pipe accepts, and closes the pipe after the last byte. A broken pipe is not an error,
    /// because a script may ignore its input.
    pub(super) fn write_input(&mut self) {
        let Some(pipe) = &mut self.input else { return };
        while !self.unwritten.is_empty() {
            match pipe.write(&self.unwritten) {
                Ok(len @ 1..) => drop(self.unwritten.drain(..len)),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return,
                Ok(0) | Err(_) => break,
            }
        }
        self.close_input();
    }

    pub(super) fn close_input(&mut self) {
        self.input = None;
        self.unwritten = Vec::new();
    }

    pub(super) fn has_unwritten_input(&self) -> bool {
        self.input.is_some()
    }

    /// Reads up to about `limit` bytes of output. Returns whether there may be more.
    pub(super) fn read_output(&mut self, limit: usize) -> bool {
        let Some(pipe) = &mut self.output else { return false };
        let mut chunk = [0; 8 * 1024];
        let mut taken = 0;
        while taken < limit {
            match pipe.read(&mut chunk) {
                Ok(len @ 1..) => {
                    taken += len;
                    self.tail.push(chunk.get(..len).unwrap_or_default());
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return false,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Ok(0) | Err(_) => {
                    self.output = None;
                    return false;
                }
            }
        }
        true
    }

    pub(super) fn output_state(&self) -> Output {
        if self.output.is_some() { Output::Open } else { Output::Closed }
    }

    pub(super) fn tail(&self) -> &OutputTail {
        &self.tail
    }

    /// Deregisters the output pipe from the poll and returns it. Returns `None` if the pipe has reached end of file.
    pub(super) fn take_output(&mut self, registry: &Registry) -> Option<Receiver> {
        let mut output = self.output.take()?;
        // Deregister explicitly, because the poll keeps reporting the pipe as long as any process has its read end
        // open. An error is harmless and only causes spurious wake-ups.
        let _ = registry.deregister(&mut output);
        Some(output)
    }
}

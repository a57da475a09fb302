//! The messages between the two processes of `serf as-root`: the caller, and the runner, which runs as root.
//!
//! The caller sends one request. The runner either refuses it, or starts the program and replies with the program's
//! pipes. A second reply reports the exit status. To have the program terminated, the caller shuts down the write half
//! of the socket.
//!
//! Each message consists of a two-byte length, a tag and the content. The meaning of a tag must never change, because
//! the caller and the runner can be from different releases during an upgrade.

use crate::daemon::is_script_variable;
use crate::model::{Problem, Text};
use rustix::io::retry_on_intr;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

/// Path of the socket for callers other than root. The socket is owned by the agent's user. It is outside `/run/serf`,
/// because that user could replace any file in that directory.
pub(super) const SOCKET: &str = "/run/serf-root.sock";

/// Maximum time to receive a whole request, so that idle connections cannot use up the limit of parallel calls.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of pipes in a reply: one for each standard stream.
const MAX_PIPES: usize = 3;

const RUN_WITH_SEPARATE_OUTPUTS: u8 = 1;
const RUN_WITH_SHARED_OUTPUT: u8 = 2;
const REFUSED: u8 = 3;
const STARTED: u8 = 4;
const EXITED: u8 = 5;
const KILLED: u8 = 6;

/// Whether the caller's standard output and standard error are the same file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outputs {
    Separate,
    /// Standard output and standard error are the same file, as in an event handler. One pipe keeps their lines in order.
    Shared,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) name: Text,
    pub(super) outputs: Outputs,
    /// Names and values of the variables that the agent sets for scripts.
    pub(super) variables: Vec<(Text, Text)>,
}

impl Request {
    pub(super) fn send(&self, mut socket: &UnixStream) -> io::Result<()> {
        socket.write_all(&add_length(&self.encode())?)
    }

    pub(super) fn receive(socket: &UnixStream) -> io::Result<Request> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let mut length = [0; 2];
        read_until(socket, &mut length, deadline)?;
        let mut message = vec![0; u16::from_be_bytes(length).into()];
        read_until(socket, &mut message, deadline)?;
        Request::decode(&message).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// Encodes the request as a tag byte followed by NUL-separated fields. Neither arguments nor variables can contain
    /// a NUL.
    fn encode(&self) -> Vec<u8> {
        let mut message = vec![match self.outputs {
            Outputs::Separate => RUN_WITH_SEPARATE_OUTPUTS,
            Outputs::Shared => RUN_WITH_SHARED_OUTPUT,
        }];
        message.extend_from_slice(self.name.as_bytes());
        for (name, value) in &self.variables {
            message.extend_from_slice(&[b"\0", name.as_bytes(), b"\0", value.as_bytes()].concat());
        }
        message
    }

    /// Decodes a request. Keeps only the variables that the agent sets for scripts, because the caller is not trusted.
    fn decode(message: &[u8]) -> Option<Request> {
        let (tag, content) = message.split_first()?;
        let outputs = match *tag {
            RUN_WITH_SEPARATE_OUTPUTS => Outputs::Separate,
            RUN_WITH_SHARED_OUTPUT => Outputs::Shared,
            _ => return None,
        };
        let mut fields = content.split(|byte| *byte == 0);
        let name = fields.next()?.into();
        let mut variables = Vec::new();
        while let Some(variable) = fields.next() {
            let value = fields.next()?;
            if is_script_variable(variable) {
                variables.push((variable.into(), value.into()));
            }
        }
        Some(Request { name, outputs, variables })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Exited { status: u8 },
    Killed { signal: u8 },
}

pub(super) enum Reply {
    /// The program has not run.
    Refused(Problem),
    /// The program has started. The reply carries file descriptors: first the program's input pipe, then its output
    /// pipes.
    Started,
    Ended(Ending),
}

impl Reply {
    pub(super) fn send(&self, socket: &UnixStream, pipes: &[BorrowedFd<'_>]) -> io::Result<()> {
        let message = add_length(&match self {
            Reply::Refused(why) => [&[REFUSED], why.to_string().as_bytes()].concat(),
            Reply::Started => vec![STARTED],
            Reply::Ended(Ending::Exited { status }) => vec![EXITED, *status],
            Reply::Ended(Ending::Killed { signal }) => vec![KILLED, *signal],
        })?;
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_PIPES))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !pipes.is_empty() {
            control.push(SendAncillaryMessage::ScmRights(pipes));
        }
        // This send never blocks, because all replies to one call fit into the socket buffer.
        retry_on_intr(|| sendmsg(socket, &[IoSlice::new(&message)], &mut control, SendFlags::empty()))?;
        Ok(())
    }

    /// Waits for a reply, and appends the file descriptors that are attached to it to `pipes`.
    pub(super) fn receive(mut socket: &UnixStream, pipes: &mut Vec<OwnedFd>) -> io::Result<Reply> {
        let mut length = [0; 2];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_PIPES))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let received = retry_on_intr(|| {
            recvmsg(socket, &mut [IoSliceMut::new(&mut length)], &mut control, RecvFlags::empty())
        })?;
        for attachment in control.drain() {
            if let RecvAncillaryMessage::ScmRights(files) = attachment {
                pipes.extend(files);
            }
        }
        socket.read_exact(&mut length[received.bytes..])?;
        let mut message = vec![0; u16::from_be_bytes(length).into()];
        socket.read_exact(&mut message)?;
        match *message.as_slice() {
            [REFUSED, ref why @ ..] => Ok(Reply::Refused(Text::from(why).to_lossy().into_owned().into())),
            [STARTED] => Ok(Reply::Started),
            [EXITED, status] => Ok(Reply::Ended(Ending::Exited { status })),
            [KILLED, signal] => Ok(Reply::Ended(Ending::Killed { signal })),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

fn add_length(message: &[u8]) -> io::Result<Vec<u8>> {
    let length = u16::try_from(message.len()).map_err(|_| io::ErrorKind::ArgumentListTooLong)?;
    Ok([&length.to_be_bytes(), message].concat())
}

/// Fills `buffer` from the socket, or fails at `deadline`. Uses `read` rather than `recvmsg`, so that the kernel
/// discards any file descriptors that the untrusted caller sends along.
fn read_until(mut socket: &UnixStream, mut buffer: &mut [u8], deadline: Instant) -> io::Result<()> {
    while !buffer.is_empty() {
        let time = deadline.saturating_duration_since(Instant::now());
        if time.is_zero() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        socket.set_read_timeout(Some(time))?;
        match socket.read(buffer) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(length) => buffer = &mut buffer[length..],
            Err(e) if [io::ErrorKind::Interrupted, io::ErrorKind::WouldBlock].contains(&e.kind()) => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_keeps_only_the_variables_of_scripts() {
        let request = |names: &[&str]| Request {
            name: "deploy".into(),
            outputs: Outputs::Shared,
            variables: names.iter().map(|name| ((*name).into(), "a=b\n".into())).collect(),
        };
        let sent = request(&["PATH", "SERF_EVENT", "SERF_RPC_ADDR", "SERF_TAG_A=", "SERF_TAG_B_2", ""]);
        assert_eq!(Request::decode(&sent.encode()), Some(request(&["SERF_EVENT", "SERF_TAG_B_2"])));
    }

    #[test]
    fn incomplete_and_unknown_requests_are_invalid() {
        for message in [&b""[..], b"\x09deploy", b"\x01deploy\0SERF_EVENT"] {
            assert_eq!(Request::decode(message), None, "{message:?}");
        }
    }
}

//! Resolves host names with the program `getent`.
//!
//! The packaged binaries are linked with musl, which cannot load Name Service Switch (NSS) modules. On a glibc host,
//! `getent` can use these modules, so it resolves additional names such as `pi.local`.

use super::spawn::spawn;
use crate::model::{canonical_addr, format_duration};
use std::io::{self, Read};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Whether `getent` is worth trying after a failed host name lookup. This is true only for musl builds. A glibc build
/// already uses the same resolver as `getent`.
const IS_USEFUL: bool = cfg!(all(target_env = "musl", feature = "programs"));
/// Maximum size of the output that is read, in bytes. This is enough for about 40 IPv4 addresses.
const MAX_OUTPUT_BYTES: u64 = 4096;
/// Maximum time to wait for `getent`. A join resolves all seed names first, so a hanging NSS module would block it. The
/// timeout must exceed ten seconds: glibc waits that long for a dead name server before it tries other modules, such as
/// nss-mdns.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Returns the addresses of a host that this program could not resolve itself. Returns `None` if there is no `getent`,
/// or if it finds no address within [`TIMEOUT`].
pub(crate) fn look_up_host(host: &str, port: u16) -> Option<Vec<SocketAddr>> {
    if !IS_USEFUL {
        return None;
    }
    let output = read_output("getent", &["ahosts", "--", host], TIMEOUT);
    if output.as_ref().is_err_and(|why| why.kind() == io::ErrorKind::WouldBlock) {
        log::warn!(
            target: "agent",
            "'getent ahosts {host}' was ended after {} without a result. Check the name servers and /etc/nsswitch.conf",
            format_duration(TIMEOUT)
        );
    }
    Some(parse_addresses(&String::from_utf8_lossy(&output.ok()?), port)).filter(|addrs| !addrs.is_empty())
}

/// Runs a program, and returns the beginning of its output. Kills the program if it is silent for `timeout`.
fn read_output(program: &str, arguments: &[&str], timeout: Duration) -> io::Result<Vec<u8>> {
    // Read the output through a socket pair, because a pipe does not support read timeouts.
    let (reader, writer) = UnixStream::pair()?;
    reader.set_read_timeout(Some(timeout))?;
    let mut child = spawn(
        Command::new(program)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(OwnedFd::from(writer))
            .stderr(Stdio::null()),
    )?;
    let mut output = Vec::new();
    let read = reader.take(MAX_OUTPUT_BYTES).read_to_end(&mut output);
    if read.is_err() {
        let _ = child.kill();
    }
    // Ignore the result, because the exit status is not needed. The wait can fail if the agent runs as PID 1, where
    // another thread reaps all child processes.
    let _ = child.wait();
    read.map(|_| output)
}

/// Parses lines such as `10.0.0.5 STREAM pi.local`. `getent` prints each address once for each type of socket.
fn parse_addresses(output: &str, port: u16) -> Vec<SocketAddr> {
    let ips = output.lines().filter_map(|line| line.split_once(" STREAM")?.0.trim().parse().ok());
    ips.map(|ip| canonical_addr(SocketAddr::new(ip, port))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_that_hangs_is_killed() {
        assert_eq!(read_output("echo", &["a"], Duration::from_secs(600)).unwrap(), b"a\n");
        let error = read_output("sleep", &["600"], Duration::from_millis(10)).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
    }

    #[test]
    fn each_complete_address_is_returned_once() {
        let output = "10.0.0.5        STREAM pi.local\n10.0.0.5        DGRAM  \n10.0.0.5        RAW    \n\
                      fd00::5         STREAM \n::ffff:10.0.0.6 STREAM \nnone STREAM\n10.0.0.1";
        let found: Vec<String> = parse_addresses(output, 80).iter().map(ToString::to_string).collect();
        assert_eq!(found, ["10.0.0.5:80", "[fd00::5]:80", "10.0.0.6:80"]);
    }
}

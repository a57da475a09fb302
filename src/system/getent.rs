//! Resolves host names with the program `getent`.
//!
//! The programs in the packages contain the C library musl, which cannot load the modules of the Name Service Switch.
//! On a host with glibc, `getent` also finds the names that only such a module knows, for example `pi.local`.

use crate::model::canonical_addr;
use std::io::Read;
use std::net::SocketAddr;
use std::process::{Command, Stdio};

/// Whether `getent` can resolve more names than this program. With glibc, it would only repeat the lookup that has just
/// failed.
const IS_USEFUL: bool = cfg!(all(target_env = "musl", feature = "programs"));
/// Maximum size of the output that is read, in bytes. This is enough for about 40 IPv4 addresses.
const MAX_OUTPUT_BYTES: u64 = 4096;

/// Returns the addresses of a host that this program could not resolve itself. Returns `None` if there is no `getent`,
/// or if it finds no address either. Blocks until the system's resolver has replied.
pub(crate) fn look_up_host(host: &str, port: u16) -> Option<Vec<SocketAddr>> {
    if !IS_USEFUL {
        return None;
    }
    let mut command = Command::new("getent");
    command.args(["ahosts", "--", host]).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().ok()?;
    let mut output = Vec::new();
    let read = child.stdout.take().map(|pipe| pipe.take(MAX_OUTPUT_BYTES).read_to_end(&mut output));
    // The exit status is not needed. As process 1, the agent reaps all children, so another thread may get it first.
    let _ = child.wait();
    read?.ok()?;
    Some(parse_addresses(&String::from_utf8_lossy(&output), port)).filter(|addrs| !addrs.is_empty())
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
    fn each_complete_address_is_returned_once() {
        let output = "10.0.0.5        STREAM pi.local\n10.0.0.5        DGRAM  \n10.0.0.5        RAW    \n\
                      fd00::5         STREAM \n::ffff:10.0.0.6 STREAM \nnone STREAM\n10.0.0.1";
        let found: Vec<String> = parse_addresses(output, 80).iter().map(ToString::to_string).collect();
        assert_eq!(found, ["10.0.0.5:80", "[fd00::5]:80", "10.0.0.6:80"]);
    }
}

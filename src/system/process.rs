//! Reads information about another process from `/proc`. Most of it is readable only by root and by the process's
//! owner.

use rustix::process::Pid;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

/// State of a listening socket in `/proc/net/tcp`.
const LISTENING: &str = "0A";

/// Process, identified by its PID.
#[derive(Clone, Copy)]
pub(crate) struct Process(pub(crate) u32);

/// Selected fields of `/proc/<pid>/stat`.
pub(crate) struct Stat {
    /// Whether the process has exited and is a zombie.
    pub(crate) has_ended: bool,
    /// PID of the parent process, or `None` if the parent is outside this PID namespace (container).
    pub(crate) parent: Option<Pid>,
    /// Time of the start, in clock ticks since the boot.
    pub(crate) started: u64,
}

impl From<Pid> for Process {
    fn from(id: Pid) -> Process {
        Process(id.as_raw_nonzero().get().unsigned_abs())
    }
}

impl Process {
    fn path(self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.0).into()
    }

    pub(crate) fn stat(self) -> Option<Stat> {
        let line = fs::read(self.path("stat")).ok()?;
        // The format is `pid (name) state parent …`. The name can contain any byte.
        let after_name = line.rsplit(|byte| *byte == b')').next()?;
        let fields: Vec<&str> = std::str::from_utf8(after_name).ok()?.split_whitespace().collect();
        Some(Stat {
            has_ended: matches!(*fields.first()?, "Z" | "X"),
            parent: Pid::from_raw(fields.get(1)?.parse().ok()?),
            started: fields.get(19)?.parse().ok()?,
        })
    }

    /// Returns whether the program of the process has this name.
    pub(crate) fn has_name(self, name: &str) -> bool {
        fs::read(self.path("comm")).is_ok_and(|line| line.trim_ascii_end() == name.as_bytes())
    }

    /// Returns the command line without the name of the program.
    pub(crate) fn arguments(self) -> Option<Vec<OsString>> {
        let line = fs::read(self.path("cmdline")).ok()?;
        let words = line.strip_suffix(b"\0")?.split(|byte| *byte == 0);
        Some(words.skip(1).map(|word| OsStr::from_bytes(word).into()).collect())
    }

    /// Changes the caller's root directory and working directory to those of the target process, `self`. The caller
    /// then sees the same files as the target, even if the target is sandboxed. Fails if the target is in another
    /// network namespace.
    pub(crate) fn enter_surroundings(self) -> io::Result<()> {
        let folder = fs::read_link(self.path("cwd"))?;
        if fs::read_link(self.path("ns/net")).ok() != fs::read_link("/proc/self/ns/net").ok() {
            return Err(io::Error::other("it has a network namespace of its own"));
        }
        std::os::unix::fs::chroot(self.path("root"))?;
        std::env::set_current_dir(folder)
    }

    /// Returns the addresses at which the process accepts TCP connections.
    pub(crate) fn listen_addresses(self) -> Option<Vec<SocketAddr>> {
        let descriptors = fs::read_dir(self.path("fd")).ok()?.flatten();
        let open: Vec<PathBuf> = descriptors.filter_map(|entry| fs::read_link(entry.path()).ok()).collect();
        // An empty list means that access was denied. In a container, even root may be allowed to list `/proc/PID/fd`
        // but not to read the links in it.
        if open.is_empty() {
            return None;
        }
        let mut addresses = Vec::new();
        let tables = [Some(File::open(self.path("net/tcp")).ok()?), File::open(self.path("net/tcp6")).ok()];
        for table in tables.into_iter().flatten() {
            for line in BufReader::new(table).lines().map_while(Result::ok).skip(1) {
                let columns: Vec<&str> = line.split_whitespace().collect();
                // Stop at the first socket that is not listening. The kernel lists listeners first, and the rest of the
                // table can be very long on a load balancer.
                let [_, address, _, LISTENING, _, _, _, _, _, inode, ..] = columns[..] else { break };
                if open.contains(&format!("socket:[{inode}]").into()) {
                    addresses.push(parse_address(address)?);
                }
            }
        }
        Some(addresses)
    }
}

/// Parses an address of `/proc/net/tcp`, whose IP address consists of 32-bit words in the byte order of this host.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for at in (0..words.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(words.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(v4) => IpAddr::from(v4),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(&bytes[..]).ok()?),
    };
    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

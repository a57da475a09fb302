//! Facts about another process, from `/proc`. Most of them are readable only for root and for the user of the process.

use rustix::process::Pid;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

/// State of a listening socket in `/proc/net/tcp`.
const LISTENING: &str = "0A";

/// Process with this id.
#[derive(Clone, Copy)]
pub(crate) struct Process(pub(crate) u32);

/// Fields of the file `stat` of a process.
pub(crate) struct Stat {
    /// Whether the process only waits to be reaped.
    pub(crate) has_ended: bool,
    /// `None` if the parent is outside of the container.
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

    /// Gives the calling process the same view of the files, which a sandbox may have changed, and the same working
    /// folder. Fails if the two processes are in different networks.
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
        // In a container, root may be able to list the descriptors, but not to read them.
        if open.is_empty() {
            return None;
        }
        let mut addresses = Vec::new();
        let tables = [Some(File::open(self.path("net/tcp")).ok()?), File::open(self.path("net/tcp6")).ok()];
        for table in tables.into_iter().flatten() {
            for line in BufReader::new(table).lines().map_while(Result::ok).skip(1) {
                let columns: Vec<&str> = line.split_whitespace().collect();
                // The listeners precede the connections, of which a load balancer has very many.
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

//! Reads the privileges of a process, so that error messages can explain why an operation was denied. In a container,
//! root may lack some capabilities, and the file system may be read-only.

use std::fs;
use std::io::{self, ErrorKind};

/// Lowest unprivileged port on kernels that do not have the `ip_unprivileged_port_start` sysctl.
const DEFAULT_FIRST_FREE_PORT: u16 = 1024;

/// Capability of Linux, with its number (capabilities(7)).
#[derive(Clone, Copy)]
pub(crate) struct Capability {
    name: &'static str,
    number: u32,
}

impl Capability {
    const CHOWN: Capability = Capability { name: "cap_chown", number: 0 };
    const DAC_OVERRIDE: Capability = Capability { name: "cap_dac_override", number: 1 };
    const DAC_READ_SEARCH: Capability = Capability { name: "cap_dac_read_search", number: 2 };
    pub(crate) const NET_BIND_SERVICE: Capability = Capability { name: "cap_net_bind_service", number: 10 };
    pub(crate) const NET_ADMIN: Capability = Capability { name: "cap_net_admin", number: 12 };
    pub(crate) const NET_RAW: Capability = Capability { name: "cap_net_raw", number: 13 };

    /// Returns whether `names`, a capability list in systemd or OpenRC syntax, contains this capability.
    pub(crate) fn is_in(&self, names: &str) -> bool {
        names.to_ascii_lowercase().contains(self.name)
    }
}

/// User, groups and capabilities that are in effect for a process.
pub(crate) struct ProcessRights {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) supplementary_groups: Vec<u32>,
    capabilities: u64,
}

impl ProcessRights {
    /// Reads the rights of a process. `process` is a process id or `self`, as in `/proc`.
    pub(crate) fn read(process: &str) -> Option<ProcessRights> {
        let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name));
        Some(ProcessRights {
            uid: field("Uid:")?.split_whitespace().nth(1)?.parse().ok()?,
            gid: field("Gid:")?.split_whitespace().nth(1)?.parse().ok()?,
            supplementary_groups: field("Groups:")?
                .split_whitespace()
                .filter_map(|id| id.parse().ok())
                .collect(),
            capabilities: u64::from_str_radix(field("CapEff:")?.trim(), 16).ok()?,
        })
    }

    pub(crate) fn has(&self, capability: &Capability) -> bool {
        self.capabilities & (1 << capability.number) != 0
    }

    /// Returns whether this is a non-root process with a capability that bypasses file permissions.
    pub(crate) fn exceeds_file_rights_of_user(&self) -> bool {
        self.uid != 0 && (self.has(&Capability::DAC_OVERRIDE) || self.has(&Capability::DAC_READ_SEARCH))
    }
}

/// Returns the lowest port at which a process without `CAP_NET_BIND_SERVICE` may listen.
pub(crate) fn lowest_unprivileged_port() -> u16 {
    let setting = fs::read_to_string("/proc/sys/net/ipv4/ip_unprivileged_port_start").unwrap_or_default();
    setting.trim().parse().unwrap_or(DEFAULT_FIRST_FREE_PORT)
}

/// Returns the lowest port at which this process may listen, or 0 if its rights are unknown.
pub(crate) fn lowest_own_port() -> u16 {
    let is_restricted =
        ProcessRights::read("self").is_some_and(|own| !own.has(&Capability::NET_BIND_SERVICE));
    if is_restricted { lowest_unprivileged_port() } else { 0 }
}

/// Returns whether `setcap` has given capabilities to the file of this program.
pub(crate) fn has_file_capabilities() -> bool {
    cfg_select! {
        target_os = "linux" => rustix::fs::getxattr("/proc/self/exe", "security.capability", &mut [0_u8; 32]).is_ok(),
        _ => false,
    }
}

/// Permanently switches this process to the given user and groups.
#[cfg(target_os = "linux")]
pub(crate) fn become_user(uid: u32, gid: u32, supplementary_groups: &[u32]) -> io::Result<()> {
    use nix::unistd::{Gid, Uid, setgid, setgroups, setuid};
    setgroups(&supplementary_groups.iter().copied().map(Gid::from_raw).collect::<Vec<_>>())?;
    setgid(Gid::from_raw(gid))?;
    Ok(setuid(Uid::from_raw(uid))?)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn become_user(_: u32, _: u32, _: &[u32]) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

pub(crate) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Returns a hint for the user if this process is root but lacks some of the `needed` capabilities, as can happen in a
/// container. The hint names the missing capabilities.
pub(crate) fn describe_what_root_lacks(needed: &[Capability]) -> Option<String> {
    let rights = ProcessRights::read("self").filter(|_| is_root())?;
    let missing = needed.iter().filter(|capability| !rights.has(capability));
    let names: Vec<String> = missing.map(|capability| capability.name.to_ascii_uppercase()).collect();
    let names = Some(names.join(" and ")).filter(|names| !names.is_empty())?;
    Some(format!("This command runs as root, but without {names}. In a container, use --cap-add."))
}

/// Formats an error from writing or changing a file, and appends advice for the user if the cause is known.
pub(crate) fn explain_file_error(error: io::Error) -> String {
    let remedy = match error.kind() {
        ErrorKind::ReadOnlyFilesystem => Some("Mount a writable folder there.".into()),
        ErrorKind::PermissionDenied if is_root() => {
            describe_what_root_lacks(&[Capability::CHOWN, Capability::DAC_OVERRIDE])
        }
        ErrorKind::PermissionDenied => Some("Run this command as root.".into()),
        _ => None,
    };
    remedy.map_or_else(|| error.to_string(), |remedy| format!("{error}. {remedy}"))
}

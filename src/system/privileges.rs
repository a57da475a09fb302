//! Reads the privileges of a process, so that error messages can explain why an operation was denied. In a container,
//! root may lack some capabilities, and the file system may be read-only.

use std::fs;
use std::io::{self, ErrorKind};

/// Capability of Linux, with its number (capabilities(7)).
#[derive(Clone, Copy)]
pub(crate) struct Capability {
    name: &'static str,
    number: u32,
}

impl Capability {
    const CHOWN: Capability = Capability { name: "cap_chown", number: 0 };
    const DAC_OVERRIDE: Capability = Capability { name: "cap_dac_override", number: 1 };
    pub(crate) const NET_BIND_SERVICE: Capability = Capability { name: "cap_net_bind_service", number: 10 };
    pub(crate) const NET_ADMIN: Capability = Capability { name: "cap_net_admin", number: 12 };
    pub(crate) const NET_RAW: Capability = Capability { name: "cap_net_raw", number: 13 };
}

/// User and capabilities that are in effect for a process.
pub(crate) struct ProcessRights {
    pub(crate) uid: u32,
    capabilities: u64,
}

impl ProcessRights {
    /// Reads the user and the capabilities of a process. `process` is a process id or `self`, as in `/proc`.
    pub(crate) fn read(process: &str) -> Option<ProcessRights> {
        let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name));
        Some(ProcessRights {
            uid: field("Uid:")?.split_whitespace().nth(1)?.parse().ok()?,
            capabilities: u64::from_str_radix(field("CapEff:")?.trim(), 16).ok()?,
        })
    }

    pub(crate) fn has(&self, capability: &Capability) -> bool {
        self.capabilities & (1 << capability.number) != 0
    }
}

pub(crate) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Returns a sentence that lists the `needed` capabilities that this process lacks although it runs as root. Returns
/// `None` for other users, and if no capability is known to be missing.
pub(crate) fn describe_what_root_lacks(needed: &[Capability]) -> Option<String> {
    let rights = ProcessRights::read("self").filter(|_| is_root())?;
    let missing = needed.iter().filter(|capability| !rights.has(capability));
    let names: Vec<String> = missing.map(|capability| capability.name.to_ascii_uppercase()).collect();
    let names = Some(names.join(" and ")).filter(|names| !names.is_empty())?;
    Some(format!("This command runs as root, but without {names}. In a container, use --cap-add."))
}

/// Returns the text of an error in changing a file, with a remedy if the cause is known.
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

//! Access control lists (ACLs) of files. Linux stores them in an extended attribute. On other systems, files count as
//! having none.

use std::fs::File;
use std::io;
use std::path::Path;

#[cfg(target_os = "linux")]
const ATTRIBUTE: &str = "system.posix_acl_access";

/// Returns the ACL of a file in the kernel's encoding, or `None` if the file has only its permissions.
#[cfg(target_os = "linux")]
pub(super) fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    use rustix::io::Errno;
    /// Maximum size of an extended attribute, in bytes.
    const MAX_BYTES: usize = 64 << 10;
    let mut acl = vec![0; MAX_BYTES];
    match rustix::fs::getxattr(path, ATTRIBUTE, &mut acl[..]) {
        Ok(len) => Ok(Some(acl[..len].to_vec())),
        Err(Errno::NODATA | Errno::NOTSUP) => Ok(None),
        Err(why) => Err(why.into()),
    }
}

/// Gives `to` the ACL of the file at `from`. If that file has none, removes the ACL that `to` has inherited from its
/// directory.
#[cfg(target_os = "linux")]
pub(super) fn copy(from: &Path, to: &File) -> io::Result<()> {
    use rustix::fs::{XattrFlags, fremovexattr, fsetxattr};
    use rustix::io::Errno;
    match read(from)? {
        Some(acl) => Ok(fsetxattr(to, ATTRIBUTE, &acl, XattrFlags::empty())?),
        None => match fremovexattr(to, ATTRIBUTE) {
            Ok(()) | Err(Errno::NODATA | Errno::NOTSUP) => Ok(()),
            Err(why) => Err(why.into()),
        },
    }
}

#[cfg(not(target_os = "linux"))]
pub(super) fn read(_path: &Path) -> io::Result<Option<Vec<u8>>> {
    Ok(None)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn copy(_from: &Path, _to: &File) -> io::Result<()> {
    Ok(())
}

/// Returns whether a file has an ACL with an entry that lacks the right to read.
pub(super) fn denies_reading(path: &Path) -> io::Result<bool> {
    const VERSION_BYTES: usize = 4;
    const READ: u8 = 4;
    let acl = read(path)?.unwrap_or_default();
    // An entry has two bytes for its kind, two for the rights, and four for the id of a user or group.
    let (entries, _) = acl.get(VERSION_BYTES..).unwrap_or_default().as_chunks::<8>();
    Ok(entries.iter().any(|[_, _, rights, ..]| rights & READ == 0))
}

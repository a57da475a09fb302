//! Protects commands that run as root against symlink attacks by the service user. Any cluster member can trigger event
//! handlers, which run as the service user. That user can replace any file or folder in the state folder with a named
//! pipe or with a link to an arbitrary file.
//!
//! A path is *foreign* (untrusted) from the first component that is owned by the service user, or by any non-root user
//! inside a shared folder like `/tmp`. Root follows no links in the foreign part of a path. This includes links owned
//! by root, because the owner of a folder can rename the links in it. For other paths, and for processes that are not
//! root, the functions in this module behave like those of the standard library.

use super::accounts::may_be_unmapped;
use super::privileges::is_root;
use super::service::{self, WORKING_FOLDER};
use rustix::fs::{Mode, OFlags, openat};
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

/// Maximum number of symbolic links to follow, as in the Linux kernel. A longer chain is treated as a loop.
pub(crate) const MAX_LINKS: usize = 40;

/// Flag with which the folders of a path are opened. On Linux, `O_PATH` does not require permission to list a folder.
const FOLDER_ACCESS: OFlags = cfg_select! {
    target_os = "linux" => OFlags::PATH,
    _ => OFlags::RDONLY,
};

/// Resolves the symbolic links in an absolute path, one component at a time. For `/a/b`, `inspect` is called with `/`,
/// `/a` and `/a/b`. It returns the target of a link to follow, or `None` to keep the component.
pub(crate) fn walk<E>(
    start: &Path,
    mut inspect: impl FnMut(&Path) -> Result<Option<PathBuf>, E>,
) -> Result<PathBuf, E> {
    let mut remaining: Vec<OsString> = start.iter().rev().map(OsString::from).collect();
    let mut passed = PathBuf::new();
    while let Some(part) = remaining.pop() {
        if part == ".." {
            passed.pop();
        } else if part != "." {
            // If a link target is absolute, its first component `/` makes `join` discard the path so far.
            let path = passed.join(part);
            match inspect(&path)? {
                Some(target) => remaining.extend(target.iter().rev().map(OsString::from)),
                None => passed = path,
            }
        }
    }
    Ok(passed)
}

/// Users whom a command running as root treats as possible symlink attackers. The command follows no link that such a
/// user owns, and no link inside such a user's folders.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Distrust {
    /// The service user. In a shared folder like `/tmp`, every user except root is untrusted as well.
    Service,
    /// All users except root. This also covers a custom service definition that runs the agent as an unknown user.
    AllUsers,
}

/// Returns whether a file or folder belongs to an untrusted user, who could use it for a symlink attack on root.
///
/// Two kinds of files are always trusted:
///
/// * Character devices, such as a user's terminal, because only root can create them.
/// * Files whose owner has no uid in this user namespace. Inside a container, the files of the host's root look like
///   that.
fn is_foreign_file(
    path: &Path,
    file: &Metadata,
    distrust: Distrust,
    is_service_user: fn(u32) -> bool,
) -> bool {
    let owner = file.uid();
    if owner == 0 || file.file_type().is_char_device() || may_be_unmapped(owner) {
        return false;
    }
    distrust == Distrust::AllUsers || is_service_user(owner) || is_in_shared_folder(path)
}

/// Returns whether the parent of `path` is a sticky, world-writable folder like `/tmp`, in which any user can plant a
/// file.
fn is_in_shared_folder(path: &Path) -> bool {
    const STICKY_AND_WORLD_WRITABLE: u32 = 0o1002;
    let folder = path.parent().and_then(|folder| folder.metadata().ok());
    folder.is_some_and(|it| it.mode() & STICKY_AND_WORLD_WRITABLE == STICKY_AND_WORLD_WRITABLE)
}

/// Resolves the symbolic links in a path, and guards root against symlink attacks. Fails if an untrusted user owns one
/// of the links or a folder above it, because that user could have planted the link.
///
/// Returns `None` if no attack is possible, because this process is not root or the whole path has trusted owners.
fn resolve_foreign(path: &Path, distrust: Distrust) -> io::Result<Option<PathBuf>> {
    if !is_root() {
        return Ok(None);
    }
    let mut is_foreign = false;
    let mut links = 0;
    let resolved = walk(&std::path::absolute(Path::new(".").join(path))?, |part| {
        let Ok(found) = fs::symlink_metadata(part) else { return Ok(None) };
        is_foreign = is_foreign || is_foreign_file(part, &found, distrust, service::may_run_as);
        if is_foreign && found.is_symlink() {
            return Err(io::Error::other(format!(
                "{} is a link that another user may have made, so root does not follow it. Delete the link. If you \
                 have made it, use the path of its target instead.",
                part.display()
            )));
        }
        links += usize::from(found.is_symlink());
        (found.is_symlink() && links <= MAX_LINKS).then(|| fs::read_link(part)).transpose()
    })?;
    Ok(is_foreign.then_some(resolved))
}

/// Follows symbolic links and returns the path of the target, which need not exist. If the links form a loop, the
/// returned path is still a link. An untrusted user may swap parts of the path after this call, so access the result
/// only through the functions of this module.
pub(crate) fn resolve(path: &Path) -> io::Result<PathBuf> {
    Ok(resolve_foreign(path, Distrust::Service)?.unwrap_or_else(|| follow(path)))
}

/// Resolves all links in a path that was given on the command line.
///
/// Unlike [`resolve`], this function also follows links that the service user owns. An event handler may create such
/// links on purpose, for example `current` for the latest deployment. Paths through the service's state folder still
/// get the symlink attack checks.
pub(crate) fn resolve_named(path: &Path) -> io::Result<PathBuf> {
    let state_folder = Path::new(WORKING_FOLDER).canonicalize().ok();
    let mut enters_state_folder = false;
    let mut links = 0;
    let resolved = walk(&std::path::absolute(path)?, |part| {
        enters_state_folder |= state_folder.as_deref() == Some(part);
        let target = fs::read_link(part).ok().filter(|_| links < MAX_LINKS);
        links += usize::from(target.is_some());
        io::Result::Ok(target)
    })?;
    if enters_state_folder { resolve(path) } else { Ok(resolved) }
}

/// Follows the links in the last part of a path.
fn follow(path: &Path) -> PathBuf {
    let mut path = path.to_path_buf();
    for _ in 0..MAX_LINKS {
        let Ok(target) = fs::read_link(&path) else { break };
        // The target of a link is relative to the directory of the link.
        path = path.parent().unwrap_or(Path::new("")).join(target);
    }
    path
}

/// Calls `action` with a path that refers to the same file as `path`, but is safe from symlink races. The path goes
/// through an open descriptor of the parent folder, so the service user cannot swap that folder for a link. The file
/// itself can still be swapped, so `action` must not follow a link in the last component.
pub(super) fn in_folder<T>(path: &Path, action: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    in_folder_distrusting(Distrust::Service, path, action)
}

/// Like [`in_folder`], but `distrust` selects the users whose links are refused.
pub(crate) fn in_folder_distrusting<T>(
    distrust: Distrust,
    path: &Path,
    action: impl FnOnce(&Path) -> io::Result<T>,
) -> io::Result<T> {
    let Some(parent) = resolve_foreign(path.parent().unwrap_or(path), distrust)? else { return action(path) };
    let flags = FOLDER_ACCESS | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let top = rustix::fs::open("/", flags, Mode::empty())?;
    let folder = parent.iter().try_fold(top, |folder, part| openat(folder, part, flags, Mode::empty()))?;
    // The `/proc/self/fd` path refers to the open folder even if the folder is renamed. If `/proc` is not mounted, fall
    // back to the path that was just checked.
    let pinned = PathBuf::from(format!("/proc/self/fd/{}", folder.as_raw_fd()));
    action(&if pinned.exists() { pinned } else { parent }.join(path.iter().next_back().unwrap_or_default()))
}

/// Opens a file. A new file is readable only by its owner. If this process is root and an untrusted user owns a
/// component of the path, only a regular file is accepted.
pub(crate) fn open(path: &Path, flags: OFlags) -> io::Result<File> {
    let open = |path: &Path, more| {
        Ok(File::from(rustix::fs::open(path, flags | more | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR)?))
    };
    let Some(path) = resolve_foreign(path, Distrust::Service)? else { return open(path, OFlags::empty()) };
    let file = in_folder(&path, |path| open(path, OFlags::NOFOLLOW | OFlags::NONBLOCK))?;
    let found = file.metadata()?;
    // Reject anything but a regular file. Also reject a root-owned file with several hard links: if
    // `fs.protected_hardlinks` is off, any user can plant a hard link to a file such as `/etc/shadow`.
    if !found.is_file() || found.uid() == 0 && found.nlink() > 1 {
        let what = if found.is_file() { "a hard link to a file of root" } else { "no regular file" };
        return Err(io::Error::other(format!("{} is {what}. Replace or delete it.", path.display())));
    }
    Ok(file)
}

pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    open(path, OFlags::RDONLY)?.read_to_end(&mut content).map(|_| content)
}

pub(crate) fn remove_file(path: &Path) -> io::Result<()> {
    in_folder(path, |path| fs::remove_file(path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::atomic_file;
    use std::os::unix::fs::{PermissionsExt, chown, lchown, symlink};

    /// Uid that plays the service user in these tests.
    const SERVICE_UID: u32 = 64_007;

    /// Runs a test in a temporary folder that contains `root/file`, owned by root, and `state/sub/file`, whose folders
    /// are owned by [`SERVICE_UID`]. The setup requires root. Tests cannot create a real service account, so the
    /// temporary folder gets the mode of `/tmp`, where every non-root owner is untrusted.
    fn with_folders(test: impl FnOnce(&dyn Fn(&str) -> PathBuf)) {
        let top = tempfile::tempdir().unwrap();
        let at = |name: &str| top.path().join(name);
        for folder in ["root", "state/sub"] {
            fs::create_dir_all(at(folder)).unwrap();
            fs::write(at(folder).join("file"), folder).unwrap();
        }
        fs::set_permissions(&top, fs::Permissions::from_mode(0o1777)).unwrap();
        if !is_root()
            || ["state", "state/sub"].iter().any(|name| chown(at(name), Some(SERVICE_UID), None).is_err())
        {
            return report_lack_of_root();
        }
        test(&at);
        assert_eq!(fs::read(at("root/file")).unwrap(), b"root");
        assert_eq!(fs::read_dir(at("root")).unwrap().count(), 1);
    }

    /// Prints the `SKIPPED` line that `scripts/test` uses to list skipped tests. Writes to stderr directly, because the
    /// test harness captures the output of `eprintln!`.
    fn report_lack_of_root() {
        let line =
            format!("SKIPPED: {}: needs root\n", std::thread::current().name().unwrap_or("a test of links"));
        io::Write::write_all(&mut io::stderr(), line.as_bytes()).unwrap();
    }

    #[test]
    fn folder_of_the_service_is_foreign_in_any_place() {
        with_folders(|at| {
            let path = at("state/sub");
            let is_foreign = |is_service_user| {
                is_foreign_file(&path, &path.metadata().unwrap(), Distrust::Service, is_service_user)
            };
            assert!(is_foreign(|uid| uid == SERVICE_UID));
            assert!(!is_foreign(|_| false));
        });
    }

    #[test]
    fn root_uses_no_link_and_no_pipe_of_the_service() {
        with_folders(|at| {
            symlink(at("root/file"), at("state/link")).unwrap();
            symlink(at("root"), at("state/folder")).unwrap();
            symlink("state/link", at("chain")).unwrap();
            symlink("root/file", at("given")).unwrap();
            lchown(at("given"), Some(SERVICE_UID), None).unwrap();
            for name in ["state/link", "state/folder/file", "state/folder/new", "chain", "given"] {
                for result in [read(&at(name)).map(drop), atomic_file::replace(&at(name), b"new")] {
                    assert!(result.unwrap_err().to_string().contains("is a link that"), "{name}");
                }
            }
            assert!(remove_file(&at("state/folder/file")).is_err());
            assert!(atomic_file::create_private_file(&at("state/folder/new")).is_err());
            fs::hard_link(at("root/file"), at("state/hard")).unwrap();
            assert!(read(&at("state/hard")).unwrap_err().to_string().contains("is a hard link"));
            assert!(std::process::Command::new("mkfifo").arg(at("state/pipe")).status().unwrap().success());
            assert!(read(&at("state/pipe")).unwrap_err().to_string().contains("is no regular file"));
        });
    }

    #[test]
    fn root_follows_the_link_of_any_other_user_except_in_a_shared_folder() {
        with_folders(|at| {
            fs::set_permissions(at(""), fs::Permissions::from_mode(0o755)).unwrap();
            fs::create_dir(at("app")).unwrap();
            for name in ["link", "app/link"] {
                symlink(at("root/file"), at(name)).unwrap();
                lchown(at(name), Some(SERVICE_UID + 1), None).unwrap();
                assert_eq!(read(&at(name)).unwrap(), b"root");
            }
            chown(at("app"), Some(SERVICE_UID + 1), None).unwrap();
            fs::set_permissions(at(""), fs::Permissions::from_mode(0o1777)).unwrap();
            for name in ["link", "app/link"] {
                let refusal = atomic_file::replace(&at(name), b"new").unwrap_err();
                assert!(refusal.to_string().contains("is a link that"), "{refusal}");
            }
        });
    }

    #[test]
    fn links_of_root_may_lead_into_the_folder_of_the_service() {
        with_folders(|at| {
            symlink("./root/../state", at("folder")).unwrap();
            symlink(at("folder/sub/file"), at("link")).unwrap();
            atomic_file::replace(&at("link"), b"new").unwrap();
            assert!(at("link").is_symlink());
            assert_eq!(read(&at("link")).unwrap(), b"new");
            remove_file(&at("folder/sub/file")).unwrap();
            assert!(!at("state/sub/file").exists());
        });
    }

    #[test]
    fn output_file_may_be_behind_the_links_of_the_service() {
        with_folders(|at| {
            symlink("sub", at("state/current")).unwrap();
            symlink("current/file", at("state/link")).unwrap();
            atomic_file::replace_keeping_permissions(&at("state/link"), b"new", &[]).unwrap();
            assert_eq!(fs::read(at("state/sub/file")).unwrap(), b"new");
        });
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn folder_that_is_replaced_after_the_check_leads_nowhere_else() {
        with_folders(|at| {
            let replace_and_remove = |path: &Path| {
                fs::rename(at("state/sub"), at("state/moved"))?;
                symlink(at("root"), at("state/sub"))?;
                fs::remove_file(path)
            };
            in_folder(&at("state/sub/file"), replace_and_remove).unwrap();
            assert!(!at("state/moved/file").exists());
        });
    }
}

//! Atomic replacement of files. After a crash, a file has either its old or its new content. New files are readable
//! only by their owner, except files that other programs read.
//!
//! If the path is a symbolic link, the link is kept and its target is replaced. When running as root, some links are
//! refused (see `links.rs`). Some files cannot be replaced, because they are mount points, because their directory is
//! not writable, or because a new file cannot get their owner or ACL. Such a file is overwritten in place, so a crash
//! during the write may leave it incomplete.

use super::{acl, links};
use rustix::fs::{Access, OFlags};
use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

/// Permissions of new files. The files contain tags, keys and addresses, which other users should not read.
pub(crate) const MODE: u32 = 0o600;

/// Suffix of the temporary file that is renamed to the final name. An existing file with this name is deleted.
const TEMP_FILE_SUFFIX: &str = ".serf-new";

#[derive(Clone, Copy, PartialEq, Eq)]
enum FileAccess {
    /// Only the owner can read and write the file.
    Owner,
    /// The file keeps its owner, permissions and ACL. A new file gets `new_mode`, as far as the umask allows.
    KeepPermissions { new_mode: u32 },
}

/// Replaces the file at `path` atomically. Readers see either the complete old content or the complete new content,
/// even after a power failure. If permissions or a mount point prevent the replacement, the file is overwritten
/// instead, which is not atomic. If an error is returned, the old file is unchanged.
pub(crate) fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    replace_and_open(path, content).map(drop)
}

/// Returns whether the permissions of the file at `path` and of its directory allow [`replace`] to replace or
/// overwrite the file.
pub(crate) fn is_replaceable(path: &Path) -> bool {
    let Ok(path) = links::resolve(path) else { return false };
    [parent_directory(&path), &path].iter().any(|path| rustix::fs::access(*path, Access::WRITE_OK).is_ok())
}

/// Replaces a file that other programs read. The file keeps its owner, permissions and ACL.
///
/// `sources` are the files from which parts of the content were copied. Unless all users may read them, a new file is
/// readable only by its owner.
pub(crate) fn replace_keeping_permissions(path: &Path, content: &[u8], sources: &[&Path]) -> io::Result<()> {
    let new_mode = if sources.iter().all(|source| is_readable_by_all(source)) { 0o666 } else { MODE };
    replace_or_overwrite(&links::resolve_named(path)?, content, FileAccess::KeepPermissions { new_mode })
        .map(drop)
}

fn is_readable_by_all(path: &Path) -> bool {
    const GROUP_AND_OTHERS_READ: u32 = 0o044;
    const GROUP_AND_OTHERS_SEARCH: u32 = 0o011;
    let grants = |path: &Path, rights| fs::metadata(path).is_ok_and(|found| found.mode() & rights == rights);
    let Ok(path) = fs::canonicalize(path) else { return false };
    grants(&path, GROUP_AND_OTHERS_READ)
        && path.ancestors().skip(1).all(|folder| grants(folder, GROUP_AND_OTHERS_SEARCH))
        && acl::denies_reading(&path).is_ok_and(|denies| !denies)
}

/// Replaces the file at `path` as [`replace`] does, and returns the new file, opened for appending.
pub(crate) fn replace_and_open(path: &Path, content: &[u8]) -> io::Result<File> {
    replace_or_overwrite(path, content, FileAccess::Owner)
}

fn replace_or_overwrite(path: &Path, content: &[u8], readers: FileAccess) -> io::Result<File> {
    let path = links::resolve(path)?;
    if fs::metadata(&path).is_ok_and(|found| !found.is_file()) {
        return Err(io::Error::other("it is no regular file"));
    }
    links::in_folder(&path, |path| replace_atomically(path, content, readers)).or_else(|why| {
        match why.kind() {
            // `InvalidInput` is the error for an owner or an ACL with a user from outside this user namespace.
            io::ErrorKind::InvalidInput
            | io::ErrorKind::Unsupported
            | io::ErrorKind::PermissionDenied
            | io::ErrorKind::ReadOnlyFilesystem
            | io::ErrorKind::ResourceBusy => overwrite(&path, content).map_err(|_| why),
            _ => Err(why),
        }
    })
}

/// Returns the path at which the new content of a file is written first.
pub(crate) fn temporary_path(path: &Path) -> PathBuf {
    append_to_file_name(path, TEMP_FILE_SUFFIX)
}

/// Writes a temporary file and renames it to `path`.
fn replace_atomically(path: &Path, content: &[u8], readers: FileAccess) -> io::Result<File> {
    let temporary = temporary_path(path);
    // Delete any temporary file left over from a crash. Reusing that file could give the result the wrong permissions.
    match fs::remove_file(&temporary) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
        _ => {}
    }
    let before = fs::symlink_metadata(path).ok().filter(|it| it.is_file() && readers != FileAccess::Owner);
    let mode = match readers {
        FileAccess::KeepPermissions { new_mode } if before.is_none() => new_mode,
        _ => MODE,
    };
    let written = create_with_mode(&temporary, mode).and_then(|mut file| {
        file.write_all(content)?;
        if let Some(before) = before {
            fchown(&file, Some(before.uid()), Some(before.gid()))?;
            // The ACL comes before the permissions. Otherwise the group, or the users in the default ACL of the
            // directory, could open the file in between.
            acl::copy(path, &file)?;
            file.set_permissions(before.permissions())?;
        }
        file.sync_all()?;
        Ok(file)
    });
    let moved = written.and_then(|file| move_into_place(&temporary, path).map(|()| file));
    if moved.is_err() {
        let _ = fs::remove_file(&temporary);
    }
    moved
}

/// Overwrites the existing file. If this fails, restores the old content.
fn overwrite(path: &Path, content: &[u8]) -> io::Result<File> {
    fn write_and_sync(mut file: &File, content: &[u8]) -> io::Result<()> {
        file.set_len(0)?;
        file.write_all(content)?;
        file.sync_all()
    }
    let before = links::read(path)?;
    let file = links::open(path, OFlags::WRONLY | OFlags::APPEND)?;
    if let Err(why) = write_and_sync(&file, content) {
        // Try to restore the old content. This is likely to work even on a full disk, because that content fitted
        // before.
        let _ = write_and_sync(&file, &before);
        return Err(why);
    }
    Ok(file)
}

/// Creates a new file and opens it for appending. Fails if the file exists.
pub(crate) fn create_private_file(path: &Path) -> io::Result<File> {
    links::in_folder(path, |path| create_with_mode(path, MODE))
}

fn create_with_mode(path: &Path, mode: u32) -> io::Result<File> {
    OpenOptions::new().append(true).create_new(true).mode(mode).open(path)
}

/// Renames a complete, synced file to its final name, and syncs the directory so that the new name survives a power
/// failure. If the file system cannot sync directories, the file is still replaced.
fn move_into_place(temporary: &Path, path: &Path) -> io::Result<()> {
    fs::rename(temporary, path)?;
    if let Err(why) = File::open(parent_directory(path)).and_then(|directory| directory.sync_all()) {
        log::debug!(target: "agent", "A power failure may undo the last change of {}: {why}", path.display());
    }
    Ok(())
}

fn parent_directory(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

pub(crate) fn append_to_file_name(path: &Path, suffix: &str) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(suffix);
    PathBuf::from(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn replaced_file_has_new_content_and_private_permissions() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("tags");
        replace(&path, b"one").unwrap();
        // Simulates a temporary file that remains from a crash.
        fs::write(append_to_file_name(&path, TEMP_FILE_SUFFIX), b"half").unwrap();
        replace(&path, b"two").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"two");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, MODE);
        assert_eq!(fs::read_dir(scratch.path()).unwrap().count(), 1);
    }

    #[test]
    fn owner_and_permissions_are_kept_on_request() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("hosts");
        let described =
            || fs::metadata(&path).map(|m| (m.uid(), m.gid(), m.permissions().mode() & 0o777)).unwrap();
        replace_keeping_permissions(&path, b"one", &[]).unwrap();
        assert_ne!(described().2, MODE, "other users must be able to read a new file");
        fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        // Only root can change the owner of a file.
        let _ = std::os::unix::fs::chown(&path, Some(7), Some(8));
        let before = described();
        replace_keeping_permissions(&path, b"two", &[]).unwrap();
        assert_eq!((described(), fs::read(&path).unwrap()), (before, b"two".to_vec()));
    }

    /// Sets an ACL with which the owner may read and write, and user 33, the group and others have the given rights.
    /// Returns false if the file system has no ACLs.
    #[cfg(target_os = "linux")]
    fn set_acl(path: &Path, kind: &str, [user, group, others]: [u16; 3]) -> bool {
        const NO_ID: u32 = u32::MAX;
        let mut acl = 2_u32.to_le_bytes().to_vec();
        for (tag, rights, id) in [
            (1_u16, 6, NO_ID),
            (2, user, 33),
            (4, group, NO_ID),
            (16, user | group, NO_ID),
            (32, others, NO_ID),
        ] {
            acl.extend([&tag.to_le_bytes()[..], &rights.to_le_bytes(), &id.to_le_bytes()].concat());
        }
        rustix::fs::setxattr(path, format!("system.posix_acl_{kind}"), &acl, rustix::fs::XattrFlags::empty())
            .is_ok()
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn file_keeps_its_acl_and_inherits_none() {
        for (own_acl, default_acl) in
            [(Some([4, 0, 0]), None), (None, Some([4, 4, 4])), (Some([0, 4, 4]), Some([4, 4, 4]))]
        {
            let scratch = tempfile::tempdir().unwrap();
            let path = scratch.path().join("peers");
            fs::write(&path, "old").unwrap();
            fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
            if !own_acl.is_none_or(|rights| set_acl(&path, "access", rights))
                || !default_acl.is_none_or(|rights| set_acl(scratch.path(), "default", rights))
            {
                return;
            }
            let access = || (fs::metadata(&path).unwrap().mode(), acl::read(&path).unwrap());
            let before = access();
            assert_eq!(before.1.is_some(), own_acl.is_some());
            replace_keeping_permissions(&path, b"new", &[]).unwrap();
            assert_eq!(access(), before, "{own_acl:?}, {default_acl:?}");
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn new_file_is_private_unless_all_may_read_its_sources() {
        for (folder_mode, mode, own_acl, is_private) in [
            (0o755, 0o644, None, false),
            (0o700, 0o644, None, true),
            (0o755, 0o600, None, true),
            (0o755, 0o640, None, true),
            (0o755, 0o604, None, true),
            (0o755, 0o644, Some([6, 4, 4]), false),
            (0o755, 0o644, Some([0, 4, 4]), true),
        ] {
            // The folder in `TMPDIR` can be private.
            let scratch = tempfile::tempdir_in("/tmp").unwrap();
            fs::set_permissions(&scratch, Permissions::from_mode(folder_mode)).unwrap();
            let [source, path] = ["head", "peers"].map(|name| scratch.path().join(name));
            fs::write(&source, "secret").unwrap();
            fs::set_permissions(&source, Permissions::from_mode(mode)).unwrap();
            // The default ACL takes the place of the umask.
            if !set_acl(scratch.path(), "default", [4, 4, 4])
                || !own_acl.is_none_or(|rights| set_acl(&source, "access", rights))
            {
                return;
            }
            replace_keeping_permissions(&path, b"secret", &[&source]).unwrap();
            let expected = if is_private { MODE } else { 0o644 };
            assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, expected, "{mode:o}, {own_acl:?}");
        }
    }

    #[test]
    fn target_of_symbolic_link_is_replaced() {
        let scratch = tempfile::tempdir().unwrap();
        let path = |name: &str| scratch.path().join(name);
        fs::create_dir(path("data")).unwrap();
        std::os::unix::fs::symlink("second", path("first")).unwrap();
        std::os::unix::fs::symlink("data/file", path("second")).unwrap();
        for content in [b"one", b"two"] {
            replace(&path("first"), content).unwrap();
            assert_eq!(fs::read(path("data/file")).unwrap(), content);
        }
        assert!(path("first").is_symlink() && path("second").is_symlink());
        std::os::unix::fs::symlink("circle", path("circle")).unwrap();
        assert!(links::resolve(&path("circle")).unwrap().is_symlink());
        // Tests that run as root cannot make `replace` fail, so `overwrite` is called directly.
        fs::write(path("file"), b"a longer one").unwrap();
        overwrite(&path("file"), b"short").unwrap().write_all(b"er").unwrap();
        assert_eq!(fs::read(path("file")).unwrap(), b"shorter");
        assert!(overwrite(&path("none"), b"x").is_err() && !path("none").exists());
    }

    #[test]
    fn file_is_replaced_if_directory_cannot_be_synced() {
        let scratch = tempfile::tempdir().unwrap();
        // The directory can be written but not opened, except by root.
        fs::set_permissions(scratch.path(), Permissions::from_mode(0o300)).unwrap();
        let replaced = replace(&scratch.path().join("tags"), b"new");
        fs::set_permissions(scratch.path(), Permissions::from_mode(0o700)).unwrap();
        assert!(replaced.is_ok(), "{replaced:?}");
    }

    #[test]
    fn old_file_is_unchanged_after_error() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("taken");
        fs::create_dir(&path).unwrap();
        fs::write(path.join("inside"), b"x").unwrap();
        assert!(replace(&path, b"new").is_err());
        assert!(path.join("inside").exists() && !append_to_file_name(&path, TEMP_FILE_SUFFIX).exists());
        assert!(replace(&scratch.path().join("no/such/directory"), b"new").is_err());
    }
}

//! Deletes the files that an agent has stored.
//!
//! This code runs as root, and does not follow symbolic links that other users have created. The agent's user owns the
//! directory, and could use a link to make root delete an arbitrary file.

use crate::config::StoredFiles;
use crate::model::{Problem, problem};
use crate::system::links::{self, Distrust};
use crate::system::privileges::explain_file_error;
use crate::system::service::{CONFIG_FOLDER, WORKING_FOLDER};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// File that lists the paths left over by a failed reset, one per line. The next reset needs this list, because the
/// agent that reported the paths is no longer running.
const LEFT_FILES: &str = "/etc/serf/left-by-reset";

/// Deletes the keyring. An error is ignored here, because [`delete_all`] tries again and reports it.
pub(super) fn delete_keyring(files: &StoredFiles) {
    if let Some(path) = &files.keyring {
        let _ =
            links::in_folder_distrusting(Distrust::AllUsers, &as_seen_by_service(path), delete_configured);
    }
}

/// Deletes the stored files, continuing after errors. Returns an error that lists the files that could not be deleted.
pub(super) fn delete_all(sets: &[StoredFiles]) -> Result<(), Problem> {
    let mut failures: Vec<String> = Vec::new();
    let mut delete_each = |paths: Vec<PathBuf>, delete: fn(&Path) -> io::Result<()>| {
        for path in paths.iter().map(|path| as_seen_by_service(path)) {
            let Err(why) = links::in_folder_distrusting(Distrust::AllUsers, &path, delete) else { continue };
            let is_absent = [ErrorKind::NotFound, ErrorKind::NotADirectory].contains(&why.kind());
            let failure = format!("Error deleting {}: {}", path.display(), explain_file_error(why));
            if !is_absent && !failures.contains(&failure) {
                failures.push(failure);
            }
        }
    };
    for files in sets {
        delete_each(files.configured_paths(), delete_configured);
        delete_each(files.derived_paths(), delete_derived);
    }
    if failures.is_empty() {
        return Ok(());
    }
    Err(problem!("{}\nDelete what is left yourself, and repeat this command.", failures.join("\n")))
}

/// Checks that `files` have been deleted, along with any leftovers from an earlier reset. The error lists the files
/// that still exist.
pub(super) fn check_are_gone(files: &StoredFiles) -> Result<(), Problem> {
    let mut left = files.configured_paths();
    left.retain(|path| path.is_file());
    left.extend(files.derived_paths().into_iter().filter(|path| path.exists()));
    for path in fs::read_to_string(LEFT_FILES).unwrap_or_default().lines().map(PathBuf::from) {
        if path.exists() && !left.contains(&path) {
            left.push(path);
        }
    }
    let _ = fs::remove_file(LEFT_FILES);
    if left.is_empty() {
        return Ok(());
    }
    let names: Vec<String> = left.iter().map(|path| path.display().to_string()).collect();
    // A write error is ignored, because the command fails anyway and its message lists the files.
    let _ = File::create_new(LEFT_FILES).and_then(|mut file| writeln!(file, "{}", names.join("\n")));
    Err(problem!(
        "The agent has also used files that no setting in {CONFIG_FOLDER} names: {}\nDelete them yourself, check the \
         flags of the service, and repeat this command.",
        names.join(", ")
    ))
}

fn as_seen_by_service(path: &Path) -> PathBuf {
    Path::new(WORKING_FOLDER).join(path)
}

/// Deletes a file whose path comes from the configuration. Skips a device such as `/dev/null` or a directory, because
/// the agent stores nothing there.
fn delete_configured(path: &Path) -> io::Result<()> {
    if !fs::metadata(path)?.is_file() {
        return Ok(());
    }
    match fs::read_link(path) {
        Ok(target) => Err(io::Error::other(format!("it is a link to {}", target.display()))),
        Err(_) => fs::remove_file(path),
    }
}

/// Deletes a file or directory that the agent has named itself, such as a temporary file next to the snapshot.
fn delete_derived(path: &Path) -> io::Result<()> {
    if fs::symlink_metadata(path)?.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn no_link_is_followed_and_no_configured_folder_is_deleted() {
        let scratch = tempfile::tempdir().unwrap();
        let folder = scratch.path();
        let at = |name: &str| folder.join(name);
        fs::create_dir_all(at("other")).unwrap();
        for name in ["other/file", "snapshot", "snapshot.lock", "keyring.serf-new"] {
            fs::write(at(name), "").unwrap();
        }
        symlink(at("other/file"), at("keyring")).unwrap();
        symlink(at("other"), at("snapshot.jobs")).unwrap();
        let files = StoredFiles {
            keyring: Some(at("keyring")),
            snapshot: Some(at("snapshot")),
            tags: Some(at("other")),
        };

        let why = delete_all(&[files]).unwrap_err();
        assert!(why.contains("keyring: it is a link to") && why.lines().count() == 2, "{why}");
        let mut left: Vec<_> =
            fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        left.sort();
        assert_eq!(left, ["keyring", "other"]);
        assert!(at("other/file").exists());
    }
}

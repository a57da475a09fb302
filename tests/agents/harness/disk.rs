//! File systems that a test can fill or make read-only.

use super::notes::skip;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Mounted file system, which is unmounted on drop.
pub(crate) struct Disk(PathBuf);

impl Disk {
    /// Mounts a new file system of this size.
    pub(crate) fn mount(at: &Path, size: &str) -> Option<Disk> {
        Disk::with_options(at, &["-t", "tmpfs", "-o", &format!("size={size},mode=700"), "serf-test"])
    }

    /// Makes a directory read-only with a bind mount. Processes can still write to files that they have already
    /// opened.
    pub(crate) fn read_only(at: &Path) -> Option<Disk> {
        let here = at.to_str().expect("the path is UTF-8");
        let disk = Disk::with_options(at, &["--bind", here])?;
        let remounted = mount(at, &["-o", "remount,bind,ro"]);
        remounted.unwrap_or_else(|why| panic!("{here} cannot be made read-only: {why}"));
        Some(disk)
    }

    fn with_options(at: &Path, options: &[&str]) -> Option<Disk> {
        match mount(at, options) {
            Ok(()) => Some(Disk(at.to_path_buf())),
            Err(why) => skip(&format!("no test file system can be mounted: {why}")),
        }
    }

    /// Fills the file system completely.
    pub(crate) fn fill(&self) {
        let mut filler = fs::File::create(self.0.join("filler")).expect("a file can be created");
        for size in [4096, 1] {
            while filler.write_all(&vec![b'x'; size]).is_ok() {}
        }
    }

    pub(crate) fn free_space(&self) {
        fs::remove_file(self.0.join("filler")).expect("the filler exists");
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // If a process still has a file open, only a lazy unmount succeeds.
        for options in [&[][..], &["-l"]] {
            if Command::new("umount").args(options).arg(&self.0).status().is_ok_and(|s| s.success()) {
                return;
            }
        }
    }
}

fn mount(at: &Path, options: &[&str]) -> Result<(), String> {
    let mounted = Command::new("mount").args(options).arg(at).output().map_err(|e| e.to_string())?;
    if mounted.status.success() { Ok(()) } else { Err(String::from_utf8_lossy_owned(mounted.stderr)) }
}

//! Reads the processes of this host from `/proc`.

use std::{fs, io};

/// Returns the numbers in a folder of `/proc`: the ids of processes, threads or open files.
pub(super) fn list_ids(folder: &str) -> io::Result<Vec<u32>> {
    let mut ids = Vec::new();
    for entry in fs::read_dir(folder)? {
        ids.extend(entry?.file_name().to_str().and_then(|name| name.parse::<u32>().ok()));
    }
    Ok(ids)
}

/// Returns whether the standard output or the standard error of any process is one of the pipes with these inodes. If
/// that is unknown, returns true.
pub(super) fn has_writer(pipes: &[u64]) -> bool {
    let Ok(pids) = list_ids("/proc") else { return true };
    let mut streams = pids.into_iter().flat_map(|pid| [1, 2].map(|file| format!("/proc/{pid}/fd/{file}")));
    // Only the link is read, because the file itself may be on a disk that hangs.
    streams.any(|stream| {
        let target = fs::read_link(stream).unwrap_or_default();
        pipes.iter().any(|inode| target.as_os_str() == format!("pipe:[{inode}]").as_str())
    })
}

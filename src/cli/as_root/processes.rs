//! Reads the processes of this host from `/proc`.

use crate::model::{Text, split_pair};
use crate::system::process::Process;
use std::{fs, io, iter};

/// Maximum number of ancestors that are read. Reused process ids could otherwise form a loop.
const MAX_ANCESTORS: usize = 256;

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

/// Returns the environment variables with which the ancestors of this process have started, beginning with its parent.
/// The environment of another user's process cannot be read, and is returned as empty.
pub(in crate::cli) fn read_ancestor_environments() -> impl Iterator<Item = Vec<(Text, Text)>> {
    let ancestors = iter::successors(Some(std::os::unix::process::parent_id()), |pid| read_parent(*pid));
    ancestors.take(MAX_ANCESTORS).map(|pid| {
        let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        let variables = environment.split(|byte| *byte == 0).filter_map(split_pair);
        variables.map(|(name, value)| (name.into(), value.into())).collect()
    })
}

fn read_parent(pid: u32) -> Option<u32> {
    Some(Process::from(Process(pid).stat()?.parent?).0)
}

//! Reads the processes of this host from `/proc`.

use crate::model::{Text, split_pair};
use crate::system::process::Process;
use std::{fs, io, iter};

/// Maximum number of ancestors that are read. Reused process ids could otherwise form a loop.
const MAX_ANCESTORS: usize = 256;

/// Returns the numeric entries of a directory in `/proc`, such as process ids, thread ids or file descriptors.
pub(super) fn list_ids(folder: &str) -> io::Result<Vec<u32>> {
    let mut ids = Vec::new();
    for entry in fs::read_dir(folder)? {
        ids.extend(entry?.file_name().to_str().and_then(|name| name.parse::<u32>().ok()));
    }
    Ok(ids)
}

/// Returns whether any process has one of `pipes` (inode numbers) as its standard output or standard error. Returns
/// true if `/proc` cannot be read.
pub(super) fn has_writer(pipes: &[u64]) -> bool {
    let Ok(pids) = list_ids("/proc") else { return true };
    let mut streams = pids.into_iter().flat_map(|pid| [1, 2].map(|file| format!("/proc/{pid}/fd/{file}")));
    // Use `read_link` rather than `stat`, which could block if the target is on an unresponsive disk.
    streams.any(|stream| {
        let target = fs::read_link(stream).unwrap_or_default();
        pipes.iter().any(|inode| target.as_os_str() == format!("pipe:[{inode}]").as_str())
    })
}

/// Returns the initial environment of each ancestor of this process, starting with the parent. The environment of
/// another user's process cannot be read, and is returned as empty.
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

//! Warnings about resource limits (`ulimit`) that can make the agent fail without a clear error message.
//!
//! Other limits need no warning. If threads or disk space run out, the agent logs the resulting error. If memory runs
//! out, it aborts with a message.

use rustix::process::{Resource, getrlimit};

/// Limit on open files below which the agent logs a warning. A busy agent with a few event handlers needs this many
/// file descriptors, including sockets and pipes.
const MIN_OPEN_FILES: u64 = 64;

/// Returns a warning for each resource limit that is too low.
pub(crate) fn resource_limit_warnings() -> Vec<String> {
    warnings_for_limits(getrlimit(Resource::Cpu).maximum, getrlimit(Resource::Nofile).current)
}

fn warnings_for_limits(cpu_seconds: Option<u64>, files: Option<u64>) -> Vec<String> {
    let cpu = cpu_seconds.map(|seconds| {
        format!("Limited to {seconds} s of CPU time (ulimit -t): the kernel will kill this agent after that")
    });
    let files = files.filter(|files| *files < MIN_OPEN_FILES).map(|files| {
        format!(
            "Limited to {files} open files (ulimit -n): members, RPC clients and event handlers will find \
             none free at times; give it {MIN_OPEN_FILES} at least"
        )
    });
    cpu.into_iter().chain(files).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_low_limits_cause_warnings() {
        assert!(
            warnings_for_limits(None, None).is_empty()
                && warnings_for_limits(None, Some(MIN_OPEN_FILES)).is_empty()
        );
        let [cpu, files] = &warnings_for_limits(Some(60), Some(32))[..] else { panic!("both hurt") };
        assert!(cpu.starts_with("Limited to 60 s of CPU time"), "{cpu}");
        assert!(files.starts_with("Limited to 32 open files"), "{files}");
    }
}

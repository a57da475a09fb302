//! External programs that have to work with these agents: HashiCorp's `serf`, Python RPC clients, shells and
//! terminals.
//!
//! Tests whose program is not installed are skipped with a notice, or fail if `CI=true` is set.

use super::notes::skip;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns HashiCorp's `serf` (Debian package `serf`), or the program that `SERF_TEST_PEER` names.
pub(crate) fn hashicorp_serf() -> Option<PathBuf> {
    let found = match std::env::var_os("SERF_TEST_PEER") {
        Some(path) => Some(PathBuf::from(path)).filter(|path| path.is_file()),
        None => return installed_hashicorp_serf(),
    };
    found.or_else(|| skip("SERF_TEST_PEER names no file"))
}

/// Returns HashiCorp's `serf`, even if `SERF_TEST_PEER` names another program.
pub(crate) fn installed_hashicorp_serf() -> Option<PathBuf> {
    let found = ["/usr/bin/serf", "/usr/local/bin/serf"]
        .into_iter()
        .map(PathBuf::from)
        .find(|path| is_hashicorps(path));
    found.or_else(|| skip("HashiCorp's serf is not installed (Debian package `serf`)"))
}

/// Returns the program that `SERF_TEST_PEER` names, if it is an earlier release of this project.
pub(crate) fn earlier_release() -> Option<PathBuf> {
    let found = std::env::var_os("SERF_TEST_PEER").and_then(|path| std::fs::canonicalize(path).ok());
    let found = found.filter(|path| path.is_file() && !is_hashicorps(path));
    found.or_else(|| skip("SERF_TEST_PEER names no earlier release (scripts/test released)"))
}

/// Our own program is installed under the same names. Only HashiCorp's contains the runtime of Go.
fn is_hashicorps(program: &Path) -> bool {
    Command::new("grep").args(["-qsF", "runtime.goexit"]).arg(program).status().is_ok_and(|it| it.success())
}

/// Returns the Python interpreter of the virtual environment in `SERF_TEST_VENV`, which has `serfclient` and `serfio`
/// installed. `scripts/test` creates the environment.
pub(crate) fn python_with_clients() -> Option<PathBuf> {
    let found = std::env::var_os("SERF_TEST_VENV").map(|venv| Path::new(&venv).join("bin/python"));
    found
        .filter(|python| python.exists())
        .or_else(|| skip("SERF_TEST_VENV names no Python environment (with serfclient and serfio)"))
}

/// Returns the path of another program on this machine.
pub(crate) fn tool(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    // On Debian, only root has these folders in its search path.
    let folders = std::env::split_paths(&path).chain(["/usr/sbin", "/sbin"].map(PathBuf::from));
    let found = folders.map(|folder| folder.join(name)).find(|path| path.is_file());
    found.or_else(|| skip(&format!("{name} is not installed (scripts/test-setup peers)")))
}

/// Returns a shell command that runs systemd-resolved from the folder into which `scripts/test-setup` unpacks it.
pub(crate) fn systemd_resolved() -> Option<String> {
    let home = || std::env::var("HOME").unwrap_or("/var/cache".into()) + "/.cache";
    let folder = std::env::var("XDG_CACHE_HOME").unwrap_or_else(|_| home()) + "/serf-test/resolved";
    let command = format!("env LD_LIBRARY_PATH='{folder}' '{folder}/systemd-resolved'");
    let found = Path::new(&folder).join("systemd-resolved").exists().then_some(command);
    found.or_else(|| skip("systemd-resolved is not unpacked (scripts/test-setup peers)"))
}

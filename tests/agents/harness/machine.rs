//! Coordinates tests that share one machine: a lock for tests that need the machine for themselves, and a detector for
//! stalls, in which the machine is paused or overloaded.

use super::notes::test_name;
use std::cell::Cell;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::{Mutex, Once};
use std::thread;
use std::time::{Duration, Instant};

// ---- Lock ----

/// Name of the lock file in the temporary directory. All test processes of this machine use the same file.
const LOCK_FILE: &str = "serf-tests.lock";

thread_local! {
    static HAS_LEASE: Cell<bool> = const { Cell::new(false) };
}

/// Permission to run agents, held until dropped. A test may hold only one: with two, it could wait for itself.
///
/// The kernel grants a shared lock even if an exclusive one is waiting. Ordinary tests therefore keep running in
/// parallel, and the exclusive ones follow them.
pub(crate) struct MachineLease {
    _lock: File,
}

impl MachineLease {
    /// Waits until no exclusive test runs, then runs in parallel with other tests.
    pub(crate) fn shared() -> MachineLease {
        MachineLease::acquire(File::lock_shared)
    }

    /// Waits until no test of any process holds a lease. Only tests of `scripts/test release` may call this function,
    /// because they hold up all others.
    pub(crate) fn exclusive() -> MachineLease {
        let name = test_name();
        assert!(
            name.starts_with("attacks::") || name.contains("::release::"),
            "a test that needs the machine for itself belongs into `attacks`, or into a module `release`"
        );
        MachineLease::acquire(File::lock)
    }

    fn acquire(lock: fn(&File) -> io::Result<()>) -> MachineLease {
        assert!(!HAS_LEASE.replace(true), "a test may hold only one lease");
        MachineLease { _lock: lock_file(&std::env::temp_dir().join(LOCK_FILE), lock) }
    }
}

impl Drop for MachineLease {
    fn drop(&mut self) {
        HAS_LEASE.set(false);
    }
}

/// Waits for a lock on a file, which is created if necessary. Closing the returned file releases the lock.
pub(super) fn lock_file(path: &Path, lock: fn(&File) -> io::Result<()>) -> File {
    // The file may belong to another user. A lock needs no permission to write.
    let file = File::open(path).or_else(|_| File::create(path));
    let file = file.unwrap_or_else(|e| panic!("cannot open {}: {e}", path.display()));
    lock(&file).expect("the file system supports locks");
    file
}

#[test]
fn lease_is_visible_to_other_processes() {
    let _lease = MachineLease::shared();
    let can_lock = |mode: &str| {
        let path = std::env::temp_dir().join(LOCK_FILE);
        let status =
            std::process::Command::new("flock").args(["--nonblock", mode]).arg(path).arg("true").status();
        status.expect("flock is installed").success()
    };
    assert!(can_lock("--shared") && !can_lock("--exclusive"));
}

// ---- Stalls ----

/// Minimum delay that counts as a stall: half of the shortest ping timeout.
const MIN_STALL: Duration = Duration::from_millis(100);
/// Minimum number of ready threads per processor core that counts as a stall. The detector's own delay does not show
/// such an overload: the kernel runs a thread that mostly sleeps at once, while busy threads of agents have to wait.
const MIN_READY_THREADS_PER_CORE: usize = 16;
/// Time for which a stall can have consequences: a probe, the suspicion and its refutation.
pub(crate) const STALL_EFFECTS: Duration = Duration::from_secs(10);
/// Interval at which the detector checks the clock and the load.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Time at which the latest stall was detected, and its description.
static LATEST_STALL: Mutex<Option<(Instant, String)>> = Mutex::new(None);

/// Starts a thread that records when the machine probably does not run the agents in time.
pub(crate) fn start_stall_detector() {
    static WATCH: Once = Once::new();
    WATCH.call_once(|| {
        let min_ready = MIN_READY_THREADS_PER_CORE * thread::available_parallelism().map_or(1, usize::from);
        thread::spawn(move || {
            let mut last_check = Instant::now();
            loop {
                thread::sleep(CHECK_INTERVAL);
                let ready = num_ready_threads();
                let now = Instant::now();
                let late = (now - last_check).saturating_sub(CHECK_INTERVAL);
                last_check = now;
                let stall = match ready {
                    _ if late >= MIN_STALL => format!("the tests did not run for {late:?}"),
                    Some(ready) if ready >= min_ready => format!("{ready} threads were ready to run"),
                    _ => continue,
                };
                *LATEST_STALL.lock().expect("no thread panics while it holds the lock") = Some((now, stall));
            }
        });
    });
}

/// Returns the number of threads on this machine that run or wait for a processor. Returns `None` except on Linux.
fn num_ready_threads() -> Option<usize> {
    // The file looks like `0.20 0.18 0.12 3/80 11206`, for 3 of 80 threads.
    let load = fs::read_to_string("/proc/loadavg").ok()?;
    load.split_once('/')?.0.rsplit(' ').next()?.parse().ok()
}

/// Describes the latest stall, if it was detected after `then`.
pub(crate) fn stall_since(then: Instant) -> Option<String> {
    let latest = LATEST_STALL.lock().expect("no thread panics while it holds the lock");
    latest.clone().filter(|(at, _)| *at >= then).map(|(_, description)| description)
}

//! Coordinates tests that share one machine: locks for tests that need the machine for themselves, and a detector for
//! stalls, in which the machine is paused or overloaded.

use std::cell::Cell;
use std::fs;
use std::sync::{Mutex, Once, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::thread;
use std::time::{Duration, Instant};

// ---- Locks ----

/// Read-locked by each test that runs agents. A test that needs the machine for itself takes the write lock.
static RUNNING_TESTS: RwLock<()> = RwLock::new(());
/// Read-locked by tests that continue after they released their exclusive use of the machine. Only tests that need a
/// quiet machine wait for these.
static CONTINUING_TESTS: RwLock<()> = RwLock::new(());

thread_local! {
    static HAS_LEASE: Cell<bool> = const { Cell::new(false) };
}

/// Permission to run agents, held until dropped. A test may hold only one: with two, it could wait for an exclusive
/// test that in turn waits for the first lease.
pub(crate) struct MachineLease {
    _guards: Guards,
}

#[expect(dead_code, reason = "held until it is dropped")]
enum Guards {
    Shared(RwLockReadGuard<'static, ()>),
    Exclusive(RwLockWriteGuard<'static, ()>),
    Quiet([RwLockWriteGuard<'static, ()>; 2]),
}

impl MachineLease {
    /// Waits for exclusive tests to finish, then runs in parallel with other tests.
    pub(crate) fn shared() -> MachineLease {
        MachineLease::acquire(|| Guards::Shared(read(&RUNNING_TESTS)))
    }

    /// Runs in parallel with all other tests, unless a test needs a quiet machine.
    pub(crate) fn shared_unless_quiet() -> MachineLease {
        MachineLease::acquire(|| Guards::Shared(read(&CONTINUING_TESTS)))
    }

    /// Waits until no other test runs, except tests that released their exclusive use.
    pub(crate) fn exclusive() -> MachineLease {
        MachineLease::acquire(|| Guards::Exclusive(write(&RUNNING_TESTS)))
    }

    /// Waits until no other test of this process runs. A test that is just releasing its exclusive use may still have
    /// running agents.
    pub(crate) fn quiet() -> MachineLease {
        MachineLease::acquire(|| Guards::Quiet([write(&CONTINUING_TESTS), write(&RUNNING_TESTS)]))
    }

    fn acquire(lock: impl FnOnce() -> Guards) -> MachineLease {
        assert!(!HAS_LEASE.replace(true), "a test may hold only one lease");
        MachineLease { _guards: lock() }
    }
}

fn read(lock: &'static RwLock<()>) -> RwLockReadGuard<'static, ()> {
    lock.read().unwrap_or_else(PoisonError::into_inner)
}

fn write(lock: &'static RwLock<()>) -> RwLockWriteGuard<'static, ()> {
    lock.write().unwrap_or_else(PoisonError::into_inner)
}

impl Drop for MachineLease {
    fn drop(&mut self) {
        HAS_LEASE.set(false);
    }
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
                let (ready, now) = (num_ready_threads(), Instant::now());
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

//! The `serf-launch` threads, which spawn processes for the script thread (`serf-handlers`). That thread must not
//! block, and `execve` can block on the disk.
//!
//! Normally a single thread runs the tasks in order. It is started as soon as a script is configured, because starting
//! it later could fail on a host that is close to its process limit. If a task hangs, extra threads take over the
//! queued tasks. The queue needs no limit, because each caller has at most one unfinished task per script.
//!
//! An extra thread does not exit until all the processes that it has spawned have ended. A process can ask Linux for a
//! signal when its parent dies (`setpriv --pdeathsig`, `bwrap --die-with-parent`), and Linux sends that signal as soon
//! as the spawning thread exits.

use crate::model::{Lock, Moment};
use crate::system::clock::Clock;
use crate::system::process_groups::{current_thread_has_children, kill_children_named};
use crate::system::thread::{rename_current, spawn_named};
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const THREAD_NAME: &str = "serf-launch";

/// Temporary name of a launcher thread while it spawns a script. The child process has the same name until its `execve`
/// succeeds, so a stuck launch can be found by name and killed.
const SCRIPT_NAME: &str = "serf-script";

/// Maximum time that a task stays queued before an extra thread takes it over.
///
/// The wait is not zero, because parallel launches are best avoided. A forked child holds copies of all the agent's
/// file descriptors until its `execve` succeeds. If it hangs in `execve`, it keeps open the pipes of any script that
/// was being launched at the same time.
const MAX_WAIT: Duration = Duration::from_millis(10);

/// Delay before retrying after an extra thread could not be started.
const THREAD_RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Interval at which an idle extra thread checks whether its child processes have ended, so that it can exit. Idle
/// threads should not linger, because each counts against the process limit.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

type Task = Box<dyn FnOnce() + Send>;

/// Handle to the future result of a task.
pub(super) struct Pending<T>(Arc<Lock<Option<T>>>);

impl<T> Pending<T> {
    /// Takes the result. Returns `None` if the task has not finished yet, or if the result has already been taken.
    pub(super) fn take(&self) -> Option<T> {
        self.0.lock().take()
    }
}

/// State shared between the launcher threads and the `Launcher` that owns them.
struct Progress {
    num_unfinished: AtomicUsize,
    wake_owner: Box<dyn Fn() + Send + Sync>,
}

impl Progress {
    fn run(&self, task: Task) {
        task();
        self.num_unfinished.fetch_sub(1, Ordering::Release);
        (self.wake_owner)();
    }
}

/// Handle to the launcher threads. The threads exit when it is dropped.
pub(super) struct Launcher {
    tasks: Sender<Task>,
    waiting: Receiver<Task>,
    progress: Arc<Progress>,
    has_first_thread: bool,
    /// Channel on which idle extra threads wait. It is unbuffered, so a send succeeds only if a thread is waiting.
    wake_ups: (Sender<()>, Receiver<()>),
    /// Time at which an extra thread is woken or started, if tasks are still queued.
    next_thread: Moment,
    clock: Clock,
}

impl Launcher {
    /// Creates a launcher, without starting a thread yet. `wake_owner` is called after each finished task.
    pub(super) fn new(wake_owner: impl Fn() + Send + Sync + 'static, clock: Clock) -> Launcher {
        let (tasks, waiting) = crossbeam_channel::unbounded();
        let progress = Progress { num_unfinished: AtomicUsize::new(0), wake_owner: Box::new(wake_owner) };
        Launcher {
            tasks,
            waiting,
            progress: Arc::new(progress),
            has_first_thread: false,
            wake_ups: crossbeam_channel::bounded(0),
            next_thread: Moment::NEVER,
            clock,
        }
    }

    /// Starts the first thread, unless it is running.
    pub(super) fn prepare(&mut self) -> io::Result<()> {
        if !self.has_first_thread {
            self.spawn_thread(|waiting| waiting.recv().ok())?;
            self.has_first_thread = true;
        }
        Ok(())
    }

    /// Queues a task. Fails if no launcher thread is running and none can be started.
    pub(super) fn submit<T: Send + 'static>(
        &mut self,
        task: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<Pending<T>> {
        self.prepare()?;
        let result = Arc::new(Lock::new(None));
        let pending = Pending(Arc::clone(&result));
        self.progress.num_unfinished.fetch_add(1, Ordering::Relaxed);
        // Sending cannot fail, because this handle has a receiver too.
        let _ = self.tasks.send(Box::new(move || {
            let value = task();
            *result.lock() = Some(value);
        }));
        self.next_thread = self.next_thread.min(self.clock.now() + MAX_WAIT);
        Ok(pending)
    }

    /// Like [`Launcher::submit`], for a task that starts a script. The thread is renamed during the task, so that
    /// `kill_unlaunched_scripts` can find the child process.
    pub(super) fn submit_script<T: Send + 'static>(
        &mut self,
        task: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<Pending<T>> {
        self.submit(|| {
            rename_current(SCRIPT_NAME);
            let result = task();
            rename_current(THREAD_NAME);
            result
        })
    }

    /// Returns whether all tasks have finished.
    pub(super) fn is_idle(&self) -> bool {
        self.progress.num_unfinished.load(Ordering::Acquire) == 0
    }

    /// Kills the script processes that are still blocked in `execve`. They are found by name, because their process ids
    /// are not known until `execve` returns.
    ///
    /// Other pending launches are left alone. One of them may be a `cat` process that reads the output of a script, and
    /// that script may keep running after the agent has exited.
    pub(super) fn kill_unlaunched_scripts(&self) {
        if !self.is_idle() {
            kill_children_named(SCRIPT_NAME);
        }
    }

    /// Returns the time at which [`Launcher::poll`] has to be called.
    pub(super) fn deadline(&self) -> Moment {
        self.next_thread
    }

    /// Wakes or starts an extra thread if tasks have been queued for too long.
    pub(super) fn poll(&mut self, now: Moment) {
        if self.waiting.is_empty() {
            self.next_thread = Moment::NEVER;
        } else if now >= self.next_thread {
            let has_thread = self.wake_ups.0.try_send(()).is_ok() || self.spawn_further_thread().is_ok();
            self.next_thread = now + if has_thread { MAX_WAIT } else { THREAD_RETRY_INTERVAL };
        }
    }

    /// Starts an extra thread, which runs all queued tasks and then sleeps until the next wake-up.
    fn spawn_further_thread(&self) -> io::Result<()> {
        let wake_ups = self.wake_ups.1.clone();
        self.spawn_thread(move |waiting| {
            loop {
                match waiting.try_recv() {
                    Ok(task) => return Some(task),
                    Err(_) => sleep_until_needed(&wake_ups)?,
                }
            }
        })
    }

    /// Starts a thread that runs tasks until `next_task` returns `None`.
    fn spawn_thread(
        &self,
        next_task: impl Fn(&Receiver<Task>) -> Option<Task> + Send + 'static,
    ) -> io::Result<()> {
        let waiting = self.waiting.clone();
        let progress = Arc::clone(&self.progress);
        let work = move || std::iter::from_fn(|| next_task(&waiting)).for_each(|task| progress.run(task));
        spawn_named(THREAD_NAME, work).map(drop)
    }
}

/// Sleeps until the calling thread is woken for more work. Returns `None` if the thread can exit, because it has no
/// child processes left or the launcher has been dropped.
fn sleep_until_needed(wake_ups: &Receiver<()>) -> Option<()> {
    while current_thread_has_children() {
        match wake_ups.recv_timeout(IDLE_CHECK_INTERVAL) {
            Err(RecvTimeoutError::Timeout) => {}
            result => return result.ok(),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_that_hang_do_not_hold_up_a_later_one() {
        let clock = Clock::start();
        let mut launcher = Launcher::new(|| (), clock);
        let (release, released) = crossbeam_channel::bounded::<()>(0);
        let hanging = [released.clone(), released].map(|it| launcher.submit(move || it.recv()).unwrap());
        let later = launcher.submit(|| ()).unwrap();
        let mut poll_until = |is_done: &dyn Fn(&Launcher) -> bool| {
            while !is_done(&launcher) {
                assert!(clock.now().since_start() < Duration::from_secs(60));
                launcher.poll(clock.now());
                std::thread::sleep(Duration::from_millis(1));
            }
        };
        poll_until(&|launcher| later.take().is_some() && !launcher.is_idle());
        drop(release);
        poll_until(&Launcher::is_idle);
        assert!(hanging.iter().all(|task| task.take().is_some()));
    }
}

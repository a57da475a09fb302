//! The common structure of all threads of the agent. Each thread runs an actor, which owns the state, and the rest of
//! the agent has a handle to stop the thread.
//!
//! * An [`Actor`] consists of its state, an `enum` of the messages that it receives and a loop. The loop
//!   waits for sockets with [`wait_for_events`], or for a channel alone with
//!   [`ParkedReceiver`](crate::channel::ParkedReceiver), then handles the messages and the expired deadlines.
//! * A [`Thread`] is the handle. It has a name, a waker and a stop flag, and it waits for the end of the thread for a
//!   limited time.
//!
//! A thread is stopped with a flag. A stop message would not work, because the channel can be full. Closing the channel
//! is not possible either, because every other thread holds a sender. When a thread sees the flag, all messages sent
//! before the flag was raised are already in its channel. A thread that must not lose messages therefore checks the
//! flag after each wait, drains its channel, and then exits.
//!
//! The thread `serf-log` (`telemetry/logger.rs`) has the same structure but its own code, because `telemetry` must
//! not depend on the agent. Short-lived threads that end by themselves are started with [`spawn_named`].

use crate::model::format_duration;
use crate::telemetry::explain_spawn_error;
use crossbeam_channel::{Receiver, RecvTimeoutError, bounded};
use mio::{Events, Poll};
use std::convert::Infallible;
use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, Builder, JoinHandle};
use std::time::Duration;

/// Stack size of a thread, in bytes. The default of 2 MiB is too large for systems with a limited address space. The
/// threads need only tens of kilobytes, because input never causes recursion and large buffers are on the heap. Unused
/// stack pages take no memory.
const STACK_BYTES: usize = 512 * 1024;

pub(crate) type OnPanic = Box<dyn FnOnce() + Send>;

/// State and main loop of a thread.
pub(crate) trait Actor {
    /// Name of the thread, as `ps -T` shows it. Linux allows 15 bytes at most.
    const NAME: &'static str;
    /// Maximum time that the thread may take to end after it was asked to stop.
    const END_TIMEOUT: Duration = Duration::from_secs(1);

    /// Runs the actor until `stop` is raised, then handles the remaining messages.
    ///
    /// `self` is boxed to save memory. An actor holds kilobytes of state, and passing it by value would use more stack
    /// pages, which stay allocated for the life of the thread.
    fn run(self: Box<Self>, stop: &StopFlag);
}

/// Flag that asks a thread to end. All clones share the same flag.
#[derive(Clone, Debug, Default)]
pub(crate) struct StopFlag(Arc<AtomicBool>);

impl StopFlag {
    /// Returns whether the thread was asked to stop.
    pub(crate) fn is_raised(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    /// Asks the thread to stop. The caller also has to wake the thread if it is waiting.
    pub(crate) fn raise(&self) {
        self.0.store(true, Ordering::Release);
    }
}

/// Handle of a running thread. Dropping the handle stops the thread.
pub(crate) struct Thread {
    name: &'static str,
    end_timeout: Duration,
    stop: StopFlag,
    wake: Box<dyn Fn() + Send + Sync>,
    /// Channel that carries no messages and is closed when the thread ends. Unlike `join`, waiting on the channel can
    /// have a timeout.
    ended: Receiver<Infallible>,
    thread: Option<JoinHandle<()>>,
}

/// Running thread, with the sender for its messages.
pub(crate) struct Service<S> {
    pub(crate) sender: S,
    pub(crate) thread: Thread,
}

impl Thread {
    /// Starts a thread. `build` creates the actor on the new thread, so that the actor can contain values that are not
    /// `Send`. `wake` is called to wake the thread when it has to stop, and must not block.
    pub(crate) fn spawn<A: Actor>(
        build: impl FnOnce() -> A + Send + 'static,
        wake: impl Fn() + Send + Sync + 'static,
    ) -> io::Result<Thread> {
        Thread::spawn_with_panic_handler(build, wake, Box::new(|| ()))
    }

    /// Starts a thread like [`Thread::spawn`]. If the thread panics, it calls `on_panic` before it ends.
    pub(crate) fn spawn_with_panic_handler<A: Actor>(
        build: impl FnOnce() -> A + Send + 'static,
        wake: impl Fn() + Send + Sync + 'static,
        on_panic: OnPanic,
    ) -> io::Result<Thread> {
        let stop = StopFlag::default();
        let (alive, ended) = bounded(0);
        let inside = stop.clone();
        let thread = spawn_named(A::NAME, move || {
            if panic::catch_unwind(AssertUnwindSafe(|| Box::new(build()).run(&inside))).is_err() {
                on_panic();
            }
            drop(alive);
        })?;
        let wake = Box::new(wake);
        let thread = Some(thread);
        Ok(Thread { name: A::NAME, end_timeout: A::END_TIMEOUT, stop, wake, ended, thread })
    }

    /// Asks the thread to stop, and waits up to [`Actor::END_TIMEOUT`] for it to end. If the thread takes longer, its
    /// name is logged and it keeps running. Returns whether the thread has ended.
    pub(crate) fn stop(&mut self) -> bool {
        let Some(thread) = self.thread.take() else { return true };
        self.stop.raise();
        (self.wake)();
        if let Err(RecvTimeoutError::Timeout) = self.ended.recv_timeout(self.end_timeout) {
            let timeout = format_duration(self.end_timeout);
            log::error!(target: "agent", "{} has not ended within {timeout}; leaving it behind", self.name);
            return false;
        }
        // The result can be ignored, because the thread catches its own panics.
        drop(thread.join());
        true
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Starts a thread that performs a single task and then ends. The agent exits without waiting for the thread.
pub(crate) fn spawn_named(
    name: &'static str,
    run: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    // The closure is boxed, so that the code of the standard library for starting a thread is compiled once instead
    // of once per caller.
    let run: Box<dyn FnOnce() + Send> = Box::new(run);
    thread_builder(name).spawn(run).map_err(explain_spawn_error)
}

/// Sets the Linux thread name of the calling thread. Processes that the thread forks inherit the name. Does nothing on
/// other systems.
#[cfg(feature = "programs")]
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux gets the name"))]
pub(crate) fn rename_current(name: &str) {
    #[cfg(target_os = "linux")]
    if let Ok(name) = std::ffi::CString::new(name) {
        // A sandbox can forbid the call. The thread then keeps its name.
        let _ = rustix::thread::set_name(&name);
    }
}

/// Runs a function in a temporary thread and waits for its result. This saves memory: the temporary thread's stack is
/// released afterwards, whereas stack pages used on the calling thread would stay allocated.
pub(crate) fn run_in_thread<T: Send>(name: &'static str, run: impl FnOnce() -> T + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let thread = thread_builder(name).spawn_scoped(scope, run).map_err(explain_spawn_error)?;
        Ok(thread.join().unwrap_or_else(|why| panic::resume_unwind(why)))
    })
}

fn thread_builder(name: &'static str) -> Builder {
    debug_assert!(name.len() <= 15, "the kernel cuts {name} off");
    Builder::new().name(name.to_string()).stack_size(STACK_BYTES)
}

/// Waits until a socket is ready, the waker is triggered, or `timeout` expires (`None` waits forever). A signal also
/// ends the wait, with no events. If polling fails, logs the error and returns `false`.
///
/// The wait never times out early, because mio rounds `timeout` up to whole milliseconds.
pub(crate) fn wait_for_events(
    name: &str,
    poll: &mut Poll,
    events: &mut Events,
    timeout: Option<Duration>,
) -> bool {
    match poll.poll(events, timeout) {
        Ok(()) => true,
        Err(e) if e.kind() == io::ErrorKind::Interrupted => {
            events.clear();
            true
        }
        Err(e) => {
            log::error!(target: "agent", "{name} cannot wait: {e}");
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::channel::{self, Mailbox, ParkedReceiver};
    use crate::model::Moment;
    use crate::system::clock::Clock;
    use crossbeam_channel::Sender;
    use std::time::Instant;

    const TIMEOUT: Duration = Duration::from_secs(20);

    #[test]
    fn deeply_nested_input_does_not_overflow_stack() {
        use crate::model::Tags;
        use crate::wire::payload::{keys::read_key_response, read_conflict_response};
        let nested = |kind: u8, level: &[u8]| [&[kind, 0x81, 0xa1, b'x'], &*level.repeat(100_000)].concat();
        let decoded = thread_builder("deep").spawn(move || {
            for level in [&b"\x91"[..], b"\x81\xa1x"] {
                assert!(read_conflict_response(&nested(6, level)).is_err());
                assert!(read_key_response(&nested(8, level)).is_err());
                assert!(Tags::decode(&nested(0xff, level)[..512]).is_err());
            }
        });
        decoded.unwrap().join().unwrap();
    }

    /// Forwards all messages that it receives.
    struct Echo {
        messages: ParkedReceiver<u32>,
        received: Sender<(String, u32)>,
    }

    impl Actor for Echo {
        const NAME: &'static str = "serf-echo";
        const END_TIMEOUT: Duration = TIMEOUT;

        fn run(self: Box<Self>, stop: &StopFlag) {
            let name = std::thread::current().name().unwrap_or_default().to_string();
            let clock = Clock::start();
            loop {
                self.messages.wait(Moment::NEVER, |at| clock.time_until(at));
                let stopping = stop.is_raised();
                while let Some(message) = self.messages.next() {
                    self.received.send((name.clone(), message)).unwrap();
                }
                if stopping {
                    return;
                }
            }
        }
    }

    fn echo() -> (Thread, Mailbox<u32>, Receiver<(String, u32)>) {
        let (mailbox, messages) = Mailbox::with_parking(channel::bounded(16));
        let (received_sender, received) = bounded(64);
        let waker = mailbox.clone();
        let build = move || Echo { messages, received: received_sender };
        let thread = Thread::spawn(build, move || waker.wake()).unwrap();
        (thread, mailbox, received)
    }

    #[test]
    fn stopped_thread_handles_remaining_messages_first() {
        let (mut thread, sender, received) = echo();
        for i in 1..=16 {
            sender.send(i).unwrap();
        }
        assert!(thread.stop());
        let received: Vec<_> = received.try_iter().collect();
        assert!((1..=16).all(|i| received.contains(&("serf-echo".to_string(), i))), "{received:?}");
        assert!(sender.send(17).is_err(), "the actor has ended");
    }

    #[test]
    fn dropping_the_handle_stops_the_thread() {
        let (thread, sender, _received) = echo();
        drop(thread);
        assert!(sender.send(1).is_err());
    }

    /// Ignores the stop flag.
    struct Stuck(Receiver<()>);

    impl Actor for Stuck {
        const NAME: &'static str = "serf-stuck";
        const END_TIMEOUT: Duration = Duration::from_millis(20);

        fn run(self: Box<Self>, _: &StopFlag) {
            let _ = self.0.recv();
        }
    }

    #[test]
    fn stop_returns_after_timeout_if_thread_hangs() {
        let (release, wait_for) = bounded(0);
        let mut thread = Thread::spawn(move || Stuck(wait_for), || {}).unwrap();
        let before = Instant::now();
        assert!(!thread.stop());
        assert!(before.elapsed() < TIMEOUT);
        drop(release);
    }

    #[test]
    fn wait_does_not_end_before_deadline() {
        let mut poll = Poll::new().unwrap();
        let mut events = Events::with_capacity(1);
        let clock = Clock::start();
        let deadline = clock.now() + Duration::from_micros(1300);
        assert!(wait_for_events("test", &mut poll, &mut events, clock.time_until(deadline)));
        assert!(clock.now() >= deadline);
        assert_eq!(clock.time_until(Moment::NEVER), None);
    }
}

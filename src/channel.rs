//! Bounded channels between threads. They use memory only for queued messages, not for the whole capacity.
//!
//! A bounded channel of crossbeam allocates all slots in advance, and each slot has the size of the largest message.
//! These slots would be most of the memory of an idle agent. The unbounded channels of crossbeam allocate 31 slots at a
//! time. This module adds a limit to them. Channels for large messages, or for messages from other members, also have a
//! limit in bytes.
//!
//! A [`Mailbox`] is a channel that wakes the receiving thread. Threads with sockets wait in a mio poll, and threads
//! that only have their channel are parked. The waker is independent of the channel, so a thread can also be woken
//! without a message or if the channel is full.

use crate::model::Moment;
use crossbeam_channel::{RecvTimeoutError, TryRecvError, TrySendError, unbounded};
#[cfg(not(target_has_atomic = "64"))]
use portable_atomic::AtomicU64;
use rustix::time::{ClockId, clock_gettime};
#[cfg(target_has_atomic = "64")]
use std::sync::atomic::AtomicU64;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

/// Interval at which a blocked sender checks for free space.
const SEND_RETRY_INTERVAL: Duration = Duration::from_millis(1);

/// Limit for the memory of the queued messages, with the function that returns the size of a message.
#[derive(Debug)]
struct ByteLimit<T> {
    memory_size: fn(&T) -> usize,
    max_bytes: usize,
    queued_bytes: AtomicUsize,
}

/// Creates a channel that holds up to `bound` messages. If several threads send at the same time, each of them can
/// exceed the limit by one message.
pub(crate) fn bounded<T>(bound: usize) -> (Sender<T>, Receiver<T>) {
    bounded_with_byte_limit(bound, usize::MAX, |_| 0)
}

/// Creates a channel that holds up to `bound` messages with a total size of at most `max_bytes`. A single message that
/// is larger than `max_bytes` is accepted if the channel is empty.
pub(crate) fn bounded_with_byte_limit<T>(
    bound: usize,
    max_bytes: usize,
    memory_size: fn(&T) -> usize,
) -> (Sender<T>, Receiver<T>) {
    let (queue, receiver) = unbounded();
    let byte_limit = Arc::new(ByteLimit { memory_size, max_bytes, queued_bytes: AtomicUsize::new(0) });
    (Sender { queue, bound, byte_limit: Arc::clone(&byte_limit) }, Receiver { queue: receiver, byte_limit })
}

/// Sending side of a channel. Clones send to the same receiver.
#[derive(Debug)]
pub(crate) struct Sender<T> {
    queue: crossbeam_channel::Sender<T>,
    bound: usize,
    byte_limit: Arc<ByteLimit<T>>,
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Sender { queue: self.queue.clone(), bound: self.bound, byte_limit: Arc::clone(&self.byte_limit) }
    }
}

impl<T> Sender<T> {
    /// Sends a message without waiting. Returns the message as an error if the channel is full or closed.
    pub(crate) fn try_send(&self, message: T) -> Result<(), TrySendError<T>> {
        self.try_send_within(1, message)
    }

    /// Like [`Sender::try_send`], but with `factor` times the limits of the channel.
    fn try_send_within(&self, factor: usize, message: T) -> Result<(), TrySendError<T>> {
        if self.queue.len() >= self.bound.saturating_mul(factor) {
            return Err(TrySendError::Full(message));
        }
        let ByteLimit { memory_size, max_bytes, queued_bytes } = &*self.byte_limit;
        let size = memory_size(&message);
        // Add the size before checking the limit, so that two senders cannot both take the remaining space.
        let before = queued_bytes.fetch_add(size, Ordering::Relaxed);
        if before > 0 && before.saturating_add(size) > max_bytes.saturating_mul(factor) {
            queued_bytes.fetch_sub(size, Ordering::Relaxed);
            return Err(TrySendError::Full(message));
        }
        self.queue.send(message).map_err(|e| TrySendError::Disconnected(e.0))
    }

    /// Sends a message even if the channel is full. Use this only for rare messages whose loss would leave another
    /// program waiting forever.
    pub(crate) fn force_send(&self, message: T) {
        let ByteLimit { memory_size, queued_bytes, .. } = &*self.byte_limit;
        queued_bytes.fetch_add(memory_size(&message), Ordering::Relaxed);
        // Sending fails only if the receiver no longer exists. In this case the message is not needed.
        let _ = self.queue.send(message);
    }

    /// Sends a message. If the channel is full, waits for free space for up to `timeout`. Only for threads that may
    /// block.
    // The real clock is allowed here, because the time that a sender waits does not affect the protocol.
    #[allow(clippy::disallowed_methods)]
    pub(crate) fn send_timeout(&self, mut message: T, timeout: Duration) -> Result<(), TrySendError<T>> {
        let started = Instant::now();
        loop {
            match self.try_send(message) {
                Err(TrySendError::Full(unsent)) if started.elapsed() < timeout => message = unsent,
                result => return result,
            }
            thread::park_timeout(SEND_RETRY_INTERVAL);
        }
    }

    /// Returns whether another message of `size` bytes fits into the channel.
    pub(crate) fn has_room(&self, size: usize) -> bool {
        let queued_bytes = self.byte_limit.queued_bytes.load(Ordering::Relaxed);
        self.queue.len() < self.bound
            && (queued_bytes == 0 || queued_bytes.saturating_add(size) <= self.byte_limit.max_bytes)
    }

    /// Returns whether the channel has reached half of its maximum number of messages, or half of its limit in bytes.
    pub(crate) fn is_half_full(&self) -> bool {
        2 * self.queue.len() >= self.bound || !self.has_room(self.byte_limit.max_bytes / 2)
    }

    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }
}

#[derive(Debug)]
pub(crate) struct Receiver<T> {
    queue: crossbeam_channel::Receiver<T>,
    byte_limit: Arc<ByteLimit<T>>,
}

impl<T> Receiver<T> {
    pub(crate) fn try_recv(&self) -> Result<T, TryRecvError> {
        self.queue.try_recv().inspect(|message| self.release_queued_bytes(message))
    }

    /// Waits up to `timeout` for the next message. Meant for the threads of an embedding program, not for the agent's
    /// own threads.
    pub(crate) fn recv(&self, timeout: Option<Duration>) -> Result<T, RecvTimeoutError> {
        self.queue
            .recv_timeout(timeout.unwrap_or(Duration::MAX))
            .inspect(|message| self.release_queued_bytes(message))
    }

    fn release_queued_bytes(&self, message: &T) {
        self.byte_limit.queued_bytes.fetch_sub((self.byte_limit.memory_size)(message), Ordering::Relaxed);
    }

    /// Returns all queued messages.
    pub(crate) fn try_iter(&self) -> impl Iterator<Item = T> {
        std::iter::from_fn(|| self.try_recv().ok())
    }

    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }
}

/// Shared state that lets a thread sleep until another thread wakes it or a deadline passes.
///
/// crossbeam's blocking receive is not used, because it spins and yields before it sleeps. If a thread is woken for
/// each message, the spinning takes as much processor time as the wake-up itself.
#[derive(Debug, Default)]
struct Parking {
    /// Whether the thread has been woken since its last wait. While this is set, senders skip the system call that
    /// wakes the thread.
    woken: AtomicBool,
    /// The sleeping thread. Set when it waits for the first time.
    thread: OnceLock<Thread>,
    /// Time at which the thread will wake up by itself (see [`sleep_clock_after`]). Senders use it to skip needless
    /// wake-ups. It is 0 while the thread is running. Senders must then call `wake`, because the thread may be about to
    /// sleep.
    waits_until: AtomicU64,
}

impl Parking {
    /// Wakes the thread. If the thread is not sleeping, its next wait ends immediately.
    fn wake(&self) {
        // `thread` is unset until the receiver waits for the first time. That wait will see `woken` and return at once.
        if !self.woken.swap(true, Ordering::SeqCst)
            && let Some(thread) = self.thread.get()
        {
            thread.unpark();
        }
    }

    /// Returns whether the thread will check its messages within `delay` without being woken.
    fn is_due_to_wake_within(&self, delay: Duration) -> bool {
        (1..=sleep_clock_after(delay)).contains(&self.waits_until.load(Ordering::SeqCst))
    }
}

/// Returns the current `CLOCK_MONOTONIC` time plus `duration`, in nanoseconds.
///
/// This predicts when a sleep ends, because `CLOCK_MONOTONIC` and sleep timers both pause while the host is suspended.
/// The agent's own clock keeps running during a suspend, so it would predict the wake-up too early.
fn sleep_clock_after(duration: Duration) -> u64 {
    let now = Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default();
    u64::try_from(now.saturating_add(duration).as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
impl Parking {
    /// Returns whether the next wait ends immediately.
    fn is_woken(&self) -> bool {
        self.woken.load(Ordering::SeqCst)
    }

    /// Resets the wake-up flag without waiting.
    fn clear_woken_flag(&self) {
        self.woken.store(false, Ordering::SeqCst);
    }
}

/// Queue length at which the receiving thread is woken even for messages that are not urgent. If thousands of messages
/// piled up, the thread would forward them in one burst and overflow the downstream queues.
const WAKE_THRESHOLD: usize = 256;

/// Sending side of a channel to a thread. Wakes the thread after each message.
#[derive(Debug)]
pub(crate) struct Mailbox<T> {
    sender: Sender<T>,
    waker: Waker,
}

impl<T> Clone for Mailbox<T> {
    fn clone(&self) -> Self {
        Mailbox { sender: self.sender.clone(), waker: self.waker.clone() }
    }
}

#[derive(Clone, Debug)]
enum Waker {
    /// Wakes a thread that waits in a mio poll.
    Poll(Arc<mio::Waker>),
    /// Wakes a thread by calling this function.
    Function(fn()),
    /// Wakes a parked thread.
    Park(Arc<Parking>),
}

impl<T> Mailbox<T> {
    /// Creates a mailbox for a thread that waits in a mio `Poll`. `waker` wakes that thread.
    pub(crate) fn with_poll_waker(
        (sender, receiver): (Sender<T>, Receiver<T>),
        waker: mio::Waker,
    ) -> (Mailbox<T>, Receiver<T>) {
        (Mailbox { sender, waker: Waker::Poll(Arc::new(waker)) }, receiver)
    }

    /// Creates a mailbox that wakes the receiving thread by calling `wake`.
    pub(crate) fn with_wake_fn(
        (sender, receiver): (Sender<T>, Receiver<T>),
        wake: fn(),
    ) -> (Mailbox<T>, Receiver<T>) {
        (Mailbox { sender, waker: Waker::Function(wake) }, receiver)
    }

    /// Creates a mailbox for a thread that parks while it waits, instead of using a mio `Poll`.
    pub(crate) fn with_parking(
        (sender, messages): (Sender<T>, Receiver<T>),
    ) -> (Mailbox<T>, ParkedReceiver<T>) {
        let parking = Arc::<Parking>::default();
        (Mailbox { sender, waker: Waker::Park(Arc::clone(&parking)) }, ParkedReceiver { messages, parking })
    }

    /// Sends a message without waiting. Returns the message as an error if the channel is full or its thread has ended.
    pub(crate) fn send(&self, message: T) -> Result<(), T> {
        self.try_send(message).map_err(TrySendError::into_inner)
    }

    /// Sends a message like [`Mailbox::send`], but the error also shows whether the channel is full or closed.
    pub(crate) fn try_send(&self, message: T) -> Result<(), TrySendError<T>> {
        let sent = self.sender.try_send(message);
        self.wake();
        sent
    }

    /// Like [`Mailbox::send`], but does not wake the receiving thread. The caller is responsible for the wake-up, if
    /// the message cannot wait for the thread's next timer.
    pub(crate) fn send_without_waking(&self, message: T) -> Result<(), T> {
        self.sender.try_send(message).map_err(TrySendError::into_inner)
    }

    /// Sends an important message even if ordinary messages have filled the channel. Important messages may fill it to
    /// twice its limits. Returns whether the message was sent.
    pub(crate) fn send_into_reserve(&self, message: T) -> bool {
        let sent = self.sender.try_send_within(2, message).is_ok();
        self.wake();
        sent
    }

    /// Sends a message even if the channel is full. See [`Sender::force_send`].
    pub(crate) fn force_send(&self, message: T) {
        self.sender.force_send(message);
        self.wake();
    }

    /// Sends a message. If the channel is full, waits for free space for up to `timeout`. Returns whether the message
    /// was sent. Only for threads that may block.
    pub(crate) fn send_timeout(&self, message: T, timeout: Duration) -> bool {
        let sent = self.sender.send_timeout(message, timeout).is_ok();
        self.wake();
        sent
    }

    /// Sends a message that the thread has to process within `delay`. See [`Mailbox::send_all_within`].
    pub(crate) fn send_within(&self, message: T, delay: Duration) -> Result<(), T> {
        self.send_all_within([message], delay).pop().map_or(Ok(()), Err)
    }

    /// Sends messages, and ensures that the receiving thread wakes up within `delay`. Returns the messages that did not
    /// fit into the channel.
    ///
    /// If the thread's own timer expires within `delay`, the wake-up is skipped, unless the channel is filling up.
    pub(crate) fn send_all_within(&self, messages: impl IntoIterator<Item = T>, delay: Duration) -> Vec<T> {
        let mut messages = messages.into_iter().peekable();
        if messages.peek().is_none() {
            return Vec::new();
        }
        let dropped = messages.filter_map(|message| self.sender.try_send(message).err());
        let dropped = dropped.map(TrySendError::into_inner).collect();
        if self.sender.is_half_full() || self.sender.len() >= WAKE_THRESHOLD {
            self.wake();
        } else {
            self.ensure_awake_within(delay);
        }
        dropped
    }

    /// Wakes the thread unless it wakes up within `delay` anyway.
    pub(crate) fn ensure_awake_within(&self, delay: Duration) {
        if !matches!(&self.waker, Waker::Park(parking) if parking.is_due_to_wake_within(delay)) {
            self.wake();
        }
    }

    /// Wakes the thread, even if there is no message.
    pub(crate) fn wake(&self) {
        match &self.waker {
            Waker::Poll(waker) => {
                if let Err(e) = waker.wake() {
                    log::debug!(target: "agent", "cannot wake a thread: {e}");
                }
            }
            Waker::Function(wake) => wake(),
            Waker::Park(parking) => parking.wake(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.sender.len()
    }

    pub(crate) fn is_half_full(&self) -> bool {
        self.sender.is_half_full()
    }
}

/// Receiving side of a channel to a parked thread.
#[derive(Debug)]
pub(crate) struct ParkedReceiver<T> {
    messages: Receiver<T>,
    parking: Arc<Parking>,
}

impl<T> ParkedReceiver<T> {
    /// Waits until there is a message, the thread is woken, or the deadline has passed. The `until` callback converts
    /// the deadline to the remaining time, or to `None` if there is no time limit. Only one thread may call this
    /// function.
    pub(crate) fn wait(&self, deadline: Moment, until: impl Fn(Moment) -> Option<Duration>) {
        let Parking { woken, thread, waits_until } = &*self.parking;
        thread.get_or_init(thread::current);
        waits_until.store(until(deadline).map_or(u64::MAX, sleep_clock_after), Ordering::SeqCst);
        // Reset the flag before checking the messages, so that a message that arrives in between is not missed. The
        // loop is necessary because `park` can return spuriously.
        while !woken.swap(false, Ordering::SeqCst) && self.messages.is_empty() {
            match until(deadline) {
                None => thread::park(),
                Some(Duration::ZERO) => break,
                Some(left) => thread::park_timeout(left),
            }
        }
        waits_until.store(0, Ordering::SeqCst);
    }

    pub(crate) fn next(&self) -> Option<T> {
        self.messages.try_recv().ok()
    }

    pub(crate) fn len(&self) -> usize {
        self.messages.len()
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "channels connect real threads")]
mod tests {
    use super::*;

    /// Waits for the next message.
    fn next<T>(receiver: &Receiver<T>) -> T {
        loop {
            match receiver.try_recv() {
                Ok(message) => return message,
                Err(TryRecvError::Empty) => thread::yield_now(),
                Err(TryRecvError::Disconnected) => panic!("no sender is left"),
            }
        }
    }

    #[test]
    fn full_channel_returns_message_until_there_is_space() {
        let (sender, receiver) = bounded(2);
        assert_eq!((sender.try_send(1), sender.try_send(2)), (Ok(()), Ok(())));
        assert_eq!(sender.try_send(3), Err(TrySendError::Full(3)));
        assert_eq!(sender.len(), 2);
        assert_eq!(receiver.try_recv(), Ok(1));
        assert_eq!(sender.try_send(3), Ok(()));
        assert_eq!(receiver.try_iter().collect::<Vec<_>>(), [2, 3]);
    }

    #[test]
    fn closed_channel_returns_disconnected_even_if_full() {
        let (sender, receiver) = bounded(1);
        sender.try_send(1).unwrap();
        drop(receiver);
        assert_eq!(sender.send_timeout(2, Duration::ZERO), Err(TrySendError::Disconnected(2)));
    }

    #[test]
    fn blocked_sender_continues_with_free_space_or_after_timeout() {
        let (sender, receiver) = bounded(1);
        sender.try_send(1).unwrap();
        assert_eq!(sender.send_timeout(2, Duration::from_millis(5)), Err(TrySendError::Full(2)));
        let waiting = sender.clone();
        let thread = thread::Builder::new().spawn(move || waiting.send_timeout(2, Duration::from_secs(20)));
        assert_eq!(next(&receiver), 1);
        assert_eq!(thread.unwrap().join().unwrap(), Ok(()));
        assert_eq!(next(&receiver), 2);
    }

    #[test]
    fn total_size_is_limited_except_for_single_large_message() {
        let (sender, receiver) = bounded_with_byte_limit(10, 100, String::len);
        let text = |len| "x".repeat(len);
        for (len, fits) in [(60, true), (41, false), (40, true), (1, false), (0, true)] {
            assert_eq!(sender.try_send(text(len)).is_ok(), fits, "{len}");
        }
        assert_eq!(receiver.try_recv().map(|text| text.len()), Ok(60));
        assert!(sender.try_send(text(60)).is_ok());
        assert_eq!(receiver.try_iter().map(|text| text.len()).collect::<Vec<_>>(), [40, 0, 60]);
        assert!(sender.try_send(text(1000)).is_ok(), "a large message is accepted if the channel is empty");
        assert!(sender.try_send(text(1)).is_err());
        assert_eq!(receiver.try_iter().count(), 1);
        assert_eq!(receiver.byte_limit.queued_bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn no_message_is_lost_with_several_senders() {
        const SENDERS: usize = 4;
        let (sender, receiver) = bounded(3);
        let threads: Vec<_> = (0..SENDERS)
            .map(|_| {
                let sender = sender.clone();
                thread::Builder::new()
                    .spawn(move || (0..1000).all(|i| sender.send_timeout(i, Duration::from_secs(20)).is_ok()))
            })
            .collect();
        let mut sum = 0;
        for _ in 0..SENDERS * 1000 {
            assert!(receiver.len() <= 3 + SENDERS);
            sum += next(&receiver);
        }
        assert_eq!(sum, SENDERS * (0..1000).sum::<usize>());
        assert!(threads.into_iter().all(|thread| thread.unwrap().join().unwrap()));
    }

    #[test]
    fn wait_does_not_end_before_deadline() {
        let (_mailbox, messages) = Mailbox::<()>::with_parking(bounded(1));
        let start = Instant::now();
        let now = || Moment::from_start(start.elapsed());
        let deadline = now() + Duration::from_micros(1300);
        messages.wait(deadline, |at| Some(at.since(now())));
        assert!(now() >= deadline);
    }

    #[test]
    fn earlier_messages_and_wakes_end_next_wait() {
        let (mailbox, messages) = Mailbox::with_parking(bounded(2));
        mailbox.wake();
        messages.wait(Moment::NEVER, |_| None);
        assert_eq!(messages.next(), None);
        mailbox.send(1).unwrap();
        mailbox.send(2).unwrap();
        assert_eq!(mailbox.send(3), Err(3), "the channel is full");
        messages.wait(Moment::NEVER, |_| None);
        assert_eq!(messages.next(), Some(1));
        // The remaining message ends the next wait without another wake-up.
        messages.wait(Moment::NEVER, |_| None);
        assert_eq!((messages.next(), messages.next()), (Some(2), None));
        assert_eq!(
            mailbox.send_all_within([4, 5, 6], Duration::ZERO),
            [6],
            "the channel has room for two messages"
        );
        messages.wait(Moment::NEVER, |_| None);
        assert_eq!((messages.next(), messages.next()), (Some(4), Some(5)));
    }

    #[test]
    fn sender_does_not_wake_thread_that_wakes_up_in_time() {
        let (mailbox, messages) = Mailbox::with_parking(bounded(4));
        let parking = Arc::clone(&messages.parking);
        let soon = Duration::from_secs(1000);
        let woken = || parking.is_woken();
        mailbox.send_within(1, soon).unwrap();
        assert!(woken(), "a running thread may already have checked its messages");
        for (sleep, delay, expected) in
            [(Duration::MAX, soon, true), (soon, soon, false), (soon, Duration::ZERO, true)]
        {
            parking.clear_woken_flag();
            parking.waits_until.store(sleep_clock_after(sleep), Ordering::SeqCst);
            mailbox.ensure_awake_within(delay);
            assert_eq!(woken(), expected, "sleeps for {sleep:?}, needed within {delay:?}");
        }
        parking.clear_woken_flag();
        parking.waits_until.store(sleep_clock_after(soon), Ordering::SeqCst);
        mailbox.send_within(2, soon).unwrap();
        assert!(woken(), "the channel is half full");
    }

    #[test]
    fn sleeping_thread_is_woken_although_its_deadline_has_passed_in_a_suspend() {
        let (mailbox, messages) = Mailbox::<()>::with_parking(bounded(4));
        let parking = Arc::clone(&messages.parking);
        let long_ago = Moment::ZERO + Duration::from_nanos(1);
        let sleeper =
            thread::Builder::new().spawn(move || messages.wait(long_ago, |_| Some(Duration::from_hours(1))));
        while parking.waits_until.load(Ordering::SeqCst) == 0 {
            thread::yield_now();
        }
        assert!(!parking.is_due_to_wake_within(Duration::from_secs(1)));
        mailbox.ensure_awake_within(Duration::from_secs(1));
        sleeper.unwrap().join().unwrap();
    }

    #[test]
    fn no_wake_up_is_lost_between_threads() {
        const ROUNDS: u32 = 20_000;
        let (mailbox, messages) = Mailbox::with_parking(bounded(1));
        let (reply_mailbox, replies) = Mailbox::with_parking(bounded(1));
        let echo = thread::Builder::new().spawn(move || {
            for _ in 0..ROUNDS {
                messages.wait(Moment::NEVER, |_| None);
                while let Some(message) = messages.next() {
                    reply_mailbox.send(message).unwrap();
                }
            }
        });
        let echo = echo.unwrap();
        // If a wake-up were lost, this loop would never end.
        for round in 0..ROUNDS / 2 {
            mailbox.send(round).unwrap();
            let reply = loop {
                replies.wait(Moment::NEVER, |_| None);
                if let Some(reply) = replies.next() {
                    break reply;
                }
            };
            assert_eq!(reply, round);
        }
        // The echo thread counts its waits, not its messages, so it may have rounds left. Keep waking it until it has
        // finished.
        while !echo.is_finished() {
            mailbox.wake();
        }
        echo.join().unwrap();
    }
}

//! Checks that threads only wake up if there is work for them.

use crate::harness::rpc::{client, counter};
use crate::harness::{Network, Scratch, check_exact_members, soon, wait_until};

#[test]
fn user_events_do_not_wake_unrelated_threads() {
    const EVENTS: u64 = 40;
    let net = Network::claim();
    let scratch = Scratch::new("wakeups");
    let quiet = |name, host| net.agent(name, host).flag("-log-level=warn");
    let n1 = quiet("n1", 1).start();
    let spec = quiet("n2", 2).flag(format!("-snapshot={}", scratch.path().join("snapshot").display()));
    // The event handlers do not apply to user events.
    let n2 = spec.flag("-event-handler=member-leave,query=true").join(net.gossip(1)).start();
    wait_until(soon(), "both agents agree", || {
        check_exact_members(&[&n1, &n2], &[("n1", "alive"), ("n2", "alive")])
    });

    let idle = ["serf-log", "serf-handlers"];
    let before = idle.map(|thread| n2.sleeps(thread));
    let mut sender = client(&n1);
    for n in 1..=EVENTS {
        sender.event("e", n.to_string().as_bytes(), false).expect("the agent accepts the event");
        // The events are sent one after the other, because a burst could wake a thread only once.
        wait_until(soon(), "the event arrives", || match counter(&n2, "user_events") {
            count if count >= n => Ok(()),
            count => Err(format!("{count} of {n}")),
        });
    }
    for (thread, before) in idle.into_iter().zip(before) {
        let woken = n2.sleeps(thread) - before;
        assert!(woken < EVENTS / 4, "{thread} was woken {woken} times for {EVENTS} events");
    }
    // The snapshot thread has to write the event times, but only the latest one matters.
    wait_until(soon(), "the snapshot contains the last event time", || {
        let text = std::fs::read_to_string(scratch.path().join("snapshot")).unwrap_or_default();
        if text.contains(&format!("event-clock: {EVENTS}\n")) { Ok(()) } else { Err(text) }
    });
}

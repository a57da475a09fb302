//! Direct use of the RPC protocol, for streams and for requests that are sent faster than command processes can
//! start.

use super::agent::Agent;
use super::wait::{Deadline, wait_until};
use serf::rpc::record::UserEventRecord;
use serf::rpc::{Client, ClientConfig, ClientError, Record};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Interval at which the reader thread checks whether to stop.
const READ_TIMEOUT: Duration = Duration::from_millis(50);

/// Connects to an agent that is ready.
pub(crate) fn client(agent: &Agent) -> Client {
    let config = ClientConfig::new(agent.rpc().to_string());
    Client::connect(&config).unwrap_or_else(|e| panic!("cannot connect to {}: {e}", agent.name()))
}

/// Subscription to an agent's event stream. A thread collects the records until the value is dropped.
pub(crate) struct Listener {
    name: String,
    received: Arc<Mutex<Vec<Record>>>,
    stop: Arc<AtomicBool>,
    reader: Option<JoinHandle<()>>,
}

impl Listener {
    /// Subscribes to the events that match `filter`. All events after the return are delivered.
    pub(crate) fn new(agent: &Agent, filter: &str) -> Listener {
        let mut client = client(agent);
        client.stream(filter).expect("the agent accepts the subscription");
        // HashiCorp's agent confirms the subscription before it is active. The reply to a second command shows that
        // the subscription is active.
        client.members().expect("the agent replies after the subscription");
        let received = Arc::<Mutex<Vec<Record>>>::default();
        let stop = Arc::<AtomicBool>::default();
        let delivered = Arc::clone(&received);
        let ended = Arc::clone(&stop);
        let reader = thread::spawn(move || {
            while !ended.load(Ordering::Relaxed) {
                match client.next_record(Some(READ_TIMEOUT)) {
                    Ok(Some((_, record))) => {
                        delivered.lock().expect("no thread panics while it holds the lock").push(record)
                    }
                    Err(ClientError::TimedOut(_)) => {}
                    // If records are missing because of this, the waiting test reports it.
                    Ok(None) | Err(_) => return,
                }
            }
        });
        Listener { name: agent.name().to_string(), received, stop, reader: Some(reader) }
    }

    /// Returns the records received so far.
    pub(crate) fn records(&self) -> Vec<Record> {
        self.received.lock().expect("no thread panics while it holds the lock").clone()
    }

    /// Returns the number of records received so far.
    pub(crate) fn count(&self) -> usize {
        self.received.lock().expect("no thread panics while it holds the lock").len()
    }

    /// Returns the user events received so far.
    pub(crate) fn user_events(&self) -> Vec<UserEventRecord> {
        let user = |record| match record {
            Record::User(event) => Some(event),
            _ => None,
        };
        self.records().into_iter().filter_map(user).collect()
    }

    /// Waits until at least `count` records have been received.
    #[track_caller]
    pub(crate) fn wait_for(&self, count: usize, limit: Deadline) {
        wait_until(limit, &format!("{count} records at {}", self.name), || {
            let so_far = self.count();
            if so_far >= count { Ok(()) } else { Err(format!("{so_far}")) }
        });
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(reader) = self.reader.take() {
            let _ = reader.join();
        }
    }
}

/// Returns the value of a counter. Agents omit counters that are zero.
pub(crate) fn counter(agent: &Agent, name: &str) -> u64 {
    let stats = client(agent).stats().expect("the agent shows its counters");
    let value = stats.get("counters").and_then(|counters| counters.get(format!("{name}_total").as_bytes()));
    value.map_or(0, |value| value.to_lossy().parse().expect("a counter is a number"))
}

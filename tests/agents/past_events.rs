//! A member runs each event that was sent in its cluster after it joined that cluster, once. These tests check that
//! rule at joins, merges and restarts.

use crate::harness::event_records::{EventRecords, wait_until_spread};
use crate::harness::rpc::{client, counter};
use crate::harness::{Agent, AgentSpec, Network, Relay, Signal, check_statuses, soon, wait_until};
use std::fs;
use std::net::SocketAddr;

/// Hosts of one test, whose agents have the settings of `serf init` and record their events.
struct Site {
    net: Network,
    records: EventRecords,
    /// Flag for a configuration file with which agents contact their seeds every second.
    config_flag: String,
}

impl Site {
    fn new() -> Site {
        let records = EventRecords::new();
        let file = records.directory.file("serf.json", r#"{"reconnect_interval": "1s"}"#);
        Site { net: Network::claim(), records, config_flag: format!("-config-file={file}") }
    }

    /// Returns the agent `n1`, `n2`, … of a host, with the agents of other hosts as its seeds.
    fn agent(&self, host: u8, seeds: &[u8]) -> AgentSpec {
        let spec = self.records.configure_with_snapshot(self.net.agent(&format!("n{host}"), host));
        seeds.iter().fold(spec.flag(&self.config_flag), |spec, seed| add_seed(spec, self.net.gossip(*seed)))
    }

    /// Starts a cluster of two agents, in which the second one has the first as its seed.
    fn start_pair(&self, [first, second]: [u8; 2]) -> [Agent; 2] {
        let pair = [self.agent(first, &[]).start(), self.agent(second, &[first]).start()];
        wait_until_connected(&pair.each_ref());
        pair
    }

    /// Sends an event through the first agent, and waits until all these agents have run it and no longer spread it.
    #[track_caller]
    fn broadcast(&self, members: &[&Agent], event: &str) {
        send(members[0], event);
        members.iter().for_each(|member| self.wait_until_run(member, event));
        wait_until_spread(members);
    }

    /// Returns the names of the events that an agent has run, in alphabetical order.
    fn event_names(&self, agent: &Agent) -> Vec<String> {
        let events = self.records.events(agent.name());
        let mut names: Vec<String> = events.iter().map(|event| event.trim_end().to_string()).collect();
        names.sort();
        names
    }

    #[track_caller]
    fn wait_until_run(&self, agent: &Agent, event: &str) {
        wait_until(soon(), &format!("{} runs '{event}'", agent.name()), || {
            let names = self.event_names(agent);
            if names.iter().any(|name| name == event) { Ok(()) } else { Err(format!("{names:?}")) }
        });
    }

    /// Checks that an agent runs exactly these events, even after another sync with a peer. The agent runs a later
    /// event of the peer only after those of the sync.
    #[track_caller]
    fn expect_events(&self, agent: &Agent, peer: &Agent, expected: &[&str]) {
        expected.iter().for_each(|event| self.wait_until_run(agent, event));
        join(peer, agent);
        let marker = format!("marker-{}", agent.name());
        send(peer, &marker);
        self.wait_until_run(agent, &marker);
        let mut names = self.event_names(agent);
        names.retain(|name| !name.starts_with("marker-"));
        let mut expected = expected.to_vec();
        expected.sort_unstable();
        assert_eq!(names, expected, "events of {}:\n{}", agent.name(), agent.log());
    }
}

fn add_seed(spec: AgentSpec, seed: SocketAddr) -> AgentSpec {
    spec.flag(format!("-retry-join={seed}"))
}

fn send(agent: &Agent, event: &str) {
    client(agent).event(event, b"", false).expect("the agent accepts the event");
}

fn join(agent: &Agent, other: &Agent) {
    agent.ctl(&["join", &other.gossip().to_string()]).expect_success();
}

#[track_caller]
fn wait_until_connected(agents: &[&Agent]) {
    let expected: Vec<_> = agents.iter().map(|agent| (agent.name(), "alive")).collect();
    wait_until(soon(), "the agents list each other as alive", || check_statuses(agents, &expected));
}

#[test]
fn host_that_a_member_adds_runs_no_past_events() {
    let site = Site::new();
    let [n1, n2] = &site.start_pair([1, 2]);
    site.broadcast(&[n1, n2], "past");
    let added = &site.agent(3, &[]).start();
    join(n1, added);
    send(n2, "new");
    site.expect_events(added, n1, &["new"]);
}

#[test]
fn new_hosts_that_meet_each_other_before_the_cluster_run_no_past_events() {
    let site = Site::new();
    let [n1, n2] = &site.start_pair([1, 2]);
    site.broadcast(&[n1, n2], "past");
    // The cluster cannot be reached at this seed until the relay starts.
    const GATE: u8 = 9;
    let new_hosts = [3, 4, 5].map(|host| site.agent(host, &[GATE, 3, 4, 5]).start());
    let [n3, n4, n5] = &new_hosts;
    wait_until_connected(&[n3, n4, n5]);

    let _relay = Relay::start_without_datagrams(site.net.gossip(GATE), n1.gossip());
    wait_until_connected(&[n1, n2, n3, n4, n5]);
    send(n1, "new");
    for host in &new_hosts {
        site.expect_events(host, n1, &["new"]);
    }
}

#[test]
fn moved_host_runs_no_past_events_of_a_cluster_with_a_familiar_name() {
    let site = Site::new();
    let [mut former_peer, mut moving] = site.start_pair([1, 2]);
    site.broadcast(&[&former_peer, &moving], "seen");
    let namesake = &site.net.agent("n1", 3).start();
    let other = &site.agent(4, &[3]).start();
    wait_until_connected(&[namesake, other]);
    // The Lamport times of the later events are above that in the snapshot of the moving host.
    for event in ["past1", "past2", "past3"] {
        site.broadcast(&[other], event);
    }
    wait_until_spread(&[namesake, other]);
    moving.stop(Signal::Terminate);
    former_peer.kill();

    let moved = &site.agent(2, &[3]).start();
    wait_until_connected(&[moved, namesake, other]);
    send(other, "new");
    site.expect_events(moved, namesake, &["seen", "new"]);
}

#[test]
fn host_that_is_rebooted_after_an_outage_runs_the_missed_event() {
    let site = Site::new();
    let mut peer = site.agent(1, &[]).flag("-detection-time=2s").start();
    site.broadcast(&[&peer], "past");
    let mut host = site.agent(2, &[1]).flag("-detection-time=2s").start();
    wait_until_connected(&[&peer, &host]);
    site.broadcast(&[&peer, &host], "seen");
    // To the host, a silent peer looks like the loss of its network. Its snapshot then lists no other member.
    peer.signal(Signal::Stop);
    wait_until(soon(), "the host is cut off", || check_statuses(&[&host], &[("n1", "failed")]));
    host.stop(Signal::Interrupt);
    peer.signal(Signal::Continue);
    // The news of the leave may have waited in the socket of the paused peer.
    wait_until(soon(), "the peer misses the host", || {
        check_statuses(&[&peer], &[("n2", "failed")]).or_else(|_| check_statuses(&[&peer], &[("n2", "left")]))
    });
    site.broadcast(&[&peer], "missed");

    let rebooted = &host.spec().start();
    site.expect_events(rebooted, &peer, &["seen", "missed"]);
}

#[test]
fn host_whose_only_peer_was_replaced_runs_the_missed_event() {
    let site = Site::new();
    let [mut replaced, mut host] = site.start_pair([1, 2]);
    site.broadcast(&[&replaced, &host], "seen");
    host.stop(Signal::Interrupt);
    let successor = &site.agent(3, &[1]).start();
    wait_until_connected(&[&replaced, successor]);
    replaced.stop(Signal::Interrupt);
    successor.ctl(&["force-leave", "-prune", "n1"]).expect_success();
    site.broadcast(&[successor], "missed");

    let restarted = &host.spec().start();
    join(successor, restarted);
    site.expect_events(restarted, successor, &["seen", "missed"]);
}

#[test]
fn merged_clusters_share_only_the_events_after_the_merge() {
    let site = Site::new();
    let [n1, n2] = &site.start_pair([1, 2]);
    let [n3, n4] = &site.start_pair([3, 4]);
    site.broadcast(&[n1, n2], "past-left");
    site.broadcast(&[n3, n4], "past-right1");
    site.broadcast(&[n3, n4], "past-right2");

    // The senders take no part in the join, and may not have learned of it yet.
    let mut left_sender = client(n2);
    let mut right_sender = client(n4);
    join(n1, n3);
    left_sender.event("from-left", b"", false).expect("the agent accepts the event");
    right_sender.event("from-right", b"", false).expect("the agent accepts the event");
    for member in [n1, n2] {
        site.expect_events(member, n4, &["past-left", "from-left", "from-right"]);
    }
    for member in [n3, n4] {
        site.expect_events(member, n2, &["past-right1", "past-right2", "from-left", "from-right"]);
    }
}

#[test]
fn lone_agent_and_its_new_cluster_keep_their_past_events_to_themselves() {
    let site = Site::new();
    // The lone agent is older than the cluster, and has the later Lamport time.
    let lone = &site.agent(3, &[]).start();
    let [n1, n2] = &site.start_pair([1, 2]);
    site.broadcast(&[n1, n2], "past");
    site.broadcast(&[lone], "private1");
    site.broadcast(&[lone], "private2");

    join(lone, n1);
    send(lone, "new");
    site.expect_events(lone, n2, &["private1", "private2", "new"]);
    for member in [n1, n2] {
        site.expect_events(member, lone, &["past", "new"]);
    }
}

#[test]
fn first_host_that_is_installed_anew_runs_no_past_events() {
    let site = Site::new();
    let [mut first, second] = site.start_pair([1, 2]);
    site.broadcast(&[&first, &second], "seen");
    first.stop(Signal::Interrupt);
    site.broadcast(&[&second], "past");
    fs::remove_file(site.records.snapshot_path(first.spec())).unwrap();

    // The first host has no seeds, so the cluster contacts it.
    let installed = &first.spec().start();
    wait_until_connected(&[installed, &second]);
    send(&second, "new");
    site.expect_events(installed, &second, &["seen", "new"]);
}

#[test]
fn cluster_that_was_shut_down_runs_the_events_of_its_first_restarted_host() {
    let site = Site::new();
    let mut agents =
        [site.agent(1, &[]), site.agent(2, &[1]), site.agent(3, &[1, 2])].map(|spec| spec.start());
    wait_until_connected(&agents.each_ref());
    site.broadcast(&agents.each_ref(), "seen");
    // The snapshot of the last host to leave lists no other member.
    agents.iter_mut().for_each(|agent| agent.stop(Signal::Interrupt));

    let n1 = &agents[0].spec().start();
    site.broadcast(&[n1], "early");
    let n3 = &agents[2].spec().start();
    let n2 = &agents[1].spec().start();
    wait_until_connected(&[n1, n2, n3]);
    site.expect_events(n3, n1, &["seen", "early"]);
    site.expect_events(n2, n1, &["seen", "early"]);
    site.expect_events(n1, n2, &["seen", "early"]);
}

#[test]
fn events_of_many_hosts_that_restart_during_an_outage_reach_all_members() {
    let site = Site::new();
    let mut seed = site.agent(1, &[]).start();
    let mut hosts: Vec<Agent> = (2..=12).map(|host| site.agent(host, &[]).start()).collect();
    hosts.iter().for_each(|host| join(host, &seed));
    hosts.iter_mut().for_each(|host| host.stop(Signal::Terminate));
    // Each host sends an event while it reaches nobody, and dates it with a clock of its own.
    let names: Vec<String> = hosts.iter().map(|host| format!("boot-{}", host.name())).collect();
    seed.signal(Signal::Stop);
    let mut restarted = Vec::new();
    for (host, name) in hosts.iter().zip(&names) {
        let mut agent = host.spec().start();
        send(&agent, name);
        agent.signal(Signal::Stop);
        restarted.push(agent);
    }
    seed.signal(Signal::Continue);
    restarted.iter_mut().for_each(|agent| agent.signal(Signal::Continue));
    restarted.iter().for_each(|agent| join(agent, &seed));

    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    restarted.iter().for_each(|agent| site.expect_events(agent, &seed, &names));
}

#[test]
fn skipped_events_are_logged_and_counted_once() {
    let site = Site::new();
    let [n1, n2] = &site.start_pair([1, 2]);
    for event in ["a", "b", "c"] {
        site.broadcast(&[n1, n2], event);
    }
    let newcomer = &site.agent(3, &[1]).start();
    wait_until_connected(&[n1, n2, newcomer]);
    site.expect_events(newcomer, n2, &[]);

    let line = "Skipped 3 user events that were sent before this agent joined the cluster: a, b, c";
    newcomer.wait_logged(1, line);
    assert_eq!(newcomer.log_count("Skipped"), 1, "{}", newcomer.log());
    assert_eq!([n1, n2, newcomer].map(|agent| counter(agent, "events_skipped")), [0, 0, 3]);
}

#[test]
fn stamp_does_not_count_towards_the_size_limit() {
    /// Size of the event `full` without its payload, in HashiCorp's encoding.
    const OVERHEAD_BYTES: usize = 34;
    let site = Site::new();
    // The default, and the maximum.
    for (limit, [first, second]) in [(512, [1, 2]), (9216, [3, 4])] {
        let settings = format!(r#"{{"user_event_size_limit": {limit}}}"#);
        let file = site.records.directory.file("limit.json", &settings);
        let sender = &site.agent(first, &[]).flag(format!("-config-file={file}")).start();
        let receiver = &site.agent(second, &[first]).start();
        wait_until_connected(&[sender, receiver]);

        let payload = "x".repeat(limit - OVERHEAD_BYTES);
        let refusal = sender.ctl(&["event", "full", &format!("{payload}x")]).expect_failure();
        assert!(refusal.contains(&format!("limit of {limit} bytes")), "{refusal}");
        sender.ctl(&["event", "-coalesce=false", "full", &payload]).expect_success();
        site.wait_until_run(receiver, &format!("full {payload}"));
    }
}

#[test]
fn rule_holds_among_agents_that_refuse_hashicorps_dialect() {
    let site = Site::new();
    let member = &site.agent(1, &[]).flag("-native-only").start();
    site.broadcast(&[member], "past");
    let mut added = site.agent(2, &[]).flag("-native-only").start();
    join(member, &added);
    site.broadcast(&[member, &added], "seen");
    added.stop(Signal::Interrupt);
    site.broadcast(&[member], "missed");

    let restarted = &added.spec().start();
    site.expect_events(restarted, member, &["seen", "missed"]);
}
